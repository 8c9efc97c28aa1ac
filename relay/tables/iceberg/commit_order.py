"""Table properties by which rows and their evidence name the commits of each other that they rely on (decision 0077).

Unlike snapshots, properties do not expire, and backups keep them.
"""

from __future__ import annotations

from collections.abc import Mapping

from pyiceberg.table.metadata import TableMetadata

__all__ = ["follows_key", "follows_properties", "is_ahead_of"]


def follows_key(name: str) -> str:
    """Return the property that holds a sequence number of table ``name``."""
    return f"market-relay.follows.{name}"


def follows_properties(version: TableMetadata, numbers: Mapping[str, int]) -> dict[str, str]:
    """Return the properties for a commit on ``version`` that relies on these sequence numbers of other tables."""
    return {follows_key(name): str(max(number, _followed(version, name))) for name, number in numbers.items()}


def is_ahead_of(version: TableMetadata, name: str, other: TableMetadata) -> bool:
    """Return whether a version relies on a commit that ``other``, a version of table ``name``, does not have."""
    return _followed(version, name) > other.last_sequence_number


def _followed(version: TableMetadata, name: str) -> int:
    return int(version.properties.get(follows_key(name), 0))
