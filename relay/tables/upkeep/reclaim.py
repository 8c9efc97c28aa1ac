"""Immediately deletes the files that a table's current version does not need, when the disk is nearly full.

Earlier snapshots are expired unless they are tagged, as during a backup. A read of an expired snapshot fails.
"""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial

from pyiceberg.catalog import Catalog
from pyiceberg.table import Table
from pyiceberg.table.snapshots import Snapshot

from relay.tables.catalog import open_table, storage_errors
from relay.tables.commits.file_changes import FileChange
from relay.tables.commits.transaction import commit
from relay.tables.iceberg.checked_scans import checked_manifests
from relay.tables.offsets import snapshots_with_offsets
from relay.tables.upkeep.dead_files import DeadFiles
from relay.tables.upkeep.expiry import expire_snapshots

__all__ = ["reclaim_disk_space", "release_pinned_snapshots"]

_NEVER = datetime.max.replace(tzinfo=UTC)
_PREFIX = "market-relay."
_OWNER = (f"{_PREFIX}job", f"{_PREFIX}source")
_COVERED = f"{_PREFIX}covered-offsets"


def reclaim_disk_space(catalog: Catalog, name: str, dead: DeadFiles) -> int:
    """Expire all earlier snapshots and remove the dead files; return how many.

    Raises:
        RetryableError: the table is unavailable.
    """
    with storage_errors(f"freeing the space of market.{name}"):
        table = open_table(catalog, name)
        if table is None:
            return 0
        _release_if_pinned(catalog, name, table, _NEVER)
        now = datetime.now(UTC)
        expire_snapshots(catalog, name, older_than=now, count_max=1, on_expired=partial(dead.note, now=now))
        table = open_table(catalog, name)
        return 0 if table is None else dead.remove(table, _NEVER)


def release_pinned_snapshots(catalog: Catalog, name: str, *, older_than: datetime) -> None:
    """Copy idle jobs' offsets into new snapshots, so that the old snapshots and their replaced files can expire.

    Raises:
        RetryableError: the table is unavailable.
    """
    with storage_errors(f"carrying the offsets of market.{name} forward"):
        if (table := open_table(catalog, name)) is not None:
            _release_if_pinned(catalog, name, table, older_than)


def _release_if_pinned(catalog: Catalog, name: str, table: Table, older_than: datetime) -> None:
    if _is_pinned(table, older_than):
        # Oldest first, so that the jobs and logs keep their order.
        for owner in _offsets_by_owner(table):
            commit(catalog, name, partial(_recommit_offsets, owner))


def _is_pinned(table: Table, older_than: datetime) -> bool:
    """Return whether an old snapshot that keeps a job's offsets may name files that the head does not."""

    def manifests(snapshot: Snapshot) -> set[str]:
        return {manifest.manifest_path for manifest in checked_manifests(snapshot, table.io)}

    head = table.current_snapshot()
    old = [one for one in _sorted_offset_snapshots(table) if one.timestamp_ms < older_than.timestamp() * 1000]
    return head is not None and any(not manifests(one) <= manifests(head) for one in old)


def _recommit_offsets(owner: tuple[str, ...], table: Table) -> None:
    if offsets := _offsets_by_owner(table).get(owner):
        FileChange(keeps_rows=True).commit(table, offsets)


def _offsets_by_owner(table: Table) -> dict[tuple[str, ...], dict[str, str]]:
    """Return the properties that keep the newest offsets of each job and log, oldest first."""
    found: dict[tuple[str, ...], dict[str, str]] = {}
    for snapshot in _sorted_offset_snapshots(table):
        properties = snapshot.summary.additional_properties if snapshot.summary is not None else {}
        own = {key: text for key, text in properties.items() if key.startswith(_PREFIX)}
        owner = tuple(own[key] for key in _OWNER)
        earlier = found.pop(owner, {})
        if _COVERED in earlier:
            own.setdefault(_COVERED, earlier[_COVERED])
        found[owner] = own
    return found


def _sorted_offset_snapshots(table: Table) -> list[Snapshot]:
    ids = snapshots_with_offsets(table)
    snapshots = (one for one in table.metadata.snapshots if one.snapshot_id in ids)
    return sorted(snapshots, key=lambda one: one.sequence_number or 0)
