"""Table properties by which rows and their evidence name the commits of each other that they rely on (decision 0077).

Unlike snapshots, properties do not expire, and backups keep them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from pyiceberg.table.metadata import TableMetadata

__all__ = ["CommitId", "follows_key", "follows_properties", "is_ahead_of", "newest_commit"]


class CommitId(NamedTuple):
    """A commit's sequence number, and its snapshot, which tells it from a commit that never reached the catalog."""

    number: int
    snapshot_id: int


def newest_commit(version: TableMetadata) -> CommitId:
    """Return the commit that made a version's current snapshot."""
    snapshot = version.current_snapshot()
    return CommitId(0, 0) if snapshot is None else CommitId(snapshot.sequence_number or 0, snapshot.snapshot_id)


def follows_key(name: str) -> str:
    """Return the property that names a commit of table ``name``."""
    return f"market-relay.follows.{name}"


def follows_properties(version: TableMetadata, commits: Mapping[str, CommitId]) -> dict[str, str]:
    """Return the properties that change if a commit on ``version`` relies on these commits of other tables."""
    return {
        follows_key(name): f"{commit.number}:{commit.snapshot_id}"
        for name, commit in commits.items()
        if commit.number > _followed(version, name).number
    }


def is_ahead_of(version: TableMetadata, name: str, other: TableMetadata | None) -> bool:
    """Return whether a version relies on a commit that ``other``, a version of table ``name``, does not have."""
    followed = _followed(version, name)
    newest = CommitId(0, 0) if other is None else newest_commit(other)
    return followed.number > 0 and followed.number >= newest.number and followed != newest


def _followed(version: TableMetadata, name: str) -> CommitId:
    number, _, snapshot_id = version.properties.get(follows_key(name), "0").partition(":")
    return CommitId(int(number), int(snapshot_id or 0))
