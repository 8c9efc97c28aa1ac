"""Removes the files that only expired snapshots named, without waiting for them to age as orphans."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from pyiceberg.manifest import ManifestFile
from pyiceberg.table import Table
from pyiceberg.table.snapshots import Snapshot

from relay.tables.iceberg.checked_scans import check_all_listed, checked_entries, checked_manifests
from relay.tables.iceberg.files import plain_path
from relay.tables.iceberg.parallel import map_in_parallel
from relay.tables.read.damage import was_set_aside_as_lost

__all__ = ["DeadFiles"]

_GRACE = timedelta(minutes=4)
"""How long files outlive their snapshots, so that running reads can finish. Less than the default expiry interval."""
_PLAUSIBLE_DELAY_MAX = timedelta(days=1)
"""A removal that is due further in the future than this was scheduled by a wrong clock, and is done at once."""


class _ScheduledRemoval(NamedTuple):
    due: datetime
    locations: set[str]
    shared: set[str]
    """The manifests that list none of the dead files."""


class DeadFiles:
    """Tracks a table's dead files, which only expired snapshots refer to, and removes them after a grace period.

    Args:
        journal: a file that preserves the list of dead files across a restart. Dead files that are forgotten are
            removed by :mod:`relay.tables.upkeep.orphans`, but only after days.
    """

    def __init__(self, journal: Path | None = None) -> None:
        self._journal = journal
        self._waiting = [] if journal is None else _read_journal(journal)
        self._lists: dict[str, list[ManifestFile]] = {}
        self._data_files: dict[str, list[str]] = {}

    def note(self, table: Table, expired: Sequence[Snapshot], now: datetime) -> None:
        """Schedule the removal of the files that only the expired snapshots refer to."""
        if table.properties.get("gc.enabled", "true").lower() != "true" or not expired:
            return
        lists = self._manifests_per_snapshot(table, [*expired, *table.metadata.snapshots])
        # Skip the manifests that all snapshots share. A snapshot lists each file once, so they contain no dead file.
        shared = set.intersection(*({one.manifest_path for one in manifests} for manifests in lists))
        dead = self._referenced_files(table, expired, shared)
        named = self._referenced_files(table, table.metadata.snapshots, shared)
        self._lists = {path: found for path, found in self._lists.items() if plain_path(path) in named}
        self._data_files = {path: files for path, files in self._data_files.items() if plain_path(path) in named}
        self._waiting.append(_ScheduledRemoval(now + _GRACE, {dead[path] for path in dead.keys() - named}, shared))
        self._save_journal()

    def is_due(self, now: datetime) -> bool:
        return bool(self._waiting) and not timedelta() < self._waiting[0].due - now < _PLAUSIBLE_DELAY_MAX

    def remove(self, table: Table, now: datetime) -> int:
        """Remove the files whose grace is over; return how many."""

        def delete(location: str) -> bool:
            if was_set_aside_as_lost(table.location(), location):
                return False
            with suppress(FileNotFoundError):
                table.io.delete(location)
                return True
            return False

        # Delete only inside this table's folder, because a copied table or journal may refer to the original's files.
        own = plain_path(table.location()).rstrip("/") + "/"
        removed = 0
        while self.is_due(now):
            # Check again which files are in use, because the catalog may have been restored meanwhile.
            named = self._referenced_files(table, table.metadata.snapshots, self._waiting[0].shared)
            dead = {plain_path(one): one for one in self._waiting.pop(0).locations}
            unnamed = [dead[path] for path in dead.keys() - named if path.startswith(own)]
            removed += sum(map_in_parallel(delete, unnamed, location=table.location()))
        self._save_journal()
        return removed

    def _save_journal(self) -> None:
        if self._journal is None:
            return
        rows = [(one.due.isoformat(), sorted(one.locations), sorted(one.shared)) for one in self._waiting]
        draft = self._journal.with_suffix(".draft")
        # A full disk must not keep the files from being removed.
        with suppress(OSError):
            draft.parent.mkdir(parents=True, exist_ok=True)
            draft.write_text(json.dumps(rows))
            draft.replace(self._journal)

    def _manifests_per_snapshot(self, table: Table, snapshots: Sequence[Snapshot]) -> list[list[ManifestFile]]:
        unread = [one for one in snapshots if one.manifest_list not in self._lists]
        # Snapshots have nearly all their manifests in common, so each record is kept once.
        known = {one.manifest_path: one for manifests in self._lists.values() for one in manifests}

        def read(snapshot: Snapshot) -> None:
            manifests = checked_manifests(snapshot, table.io)
            check_all_listed(snapshot, manifests)
            self._lists[snapshot.manifest_list] = [known.setdefault(one.manifest_path, one) for one in manifests]

        map_in_parallel(read, unread, location=table.location())
        return [self._lists[one.manifest_list] for one in snapshots]

    def _referenced_files(self, table: Table, snapshots: Sequence[Snapshot], skipped: set[str]) -> dict[str, str]:
        """Return the files that snapshots refer to, keyed by plain path because engines spell locations differently."""
        manifests = {
            one.manifest_path: one for found in self._manifests_per_snapshot(table, snapshots) for one in found
        }
        paths = manifests.keys() - skipped
        unread = sorted(paths - self._data_files.keys())

        def read(path: str) -> None:
            self._data_files[path] = [one.data_file.file_path for one in checked_entries(manifests[path], table.io)]

        map_in_parallel(read, unread, location=table.location())
        found = {*paths, *(snapshot.manifest_list for snapshot in snapshots)}
        found.update(*(self._data_files[path] for path in paths))
        return {plain_path(location): location for location in found}


def _read_journal(journal: Path) -> list[_ScheduledRemoval]:
    try:
        rows = json.loads(journal.read_text())
        return [
            _ScheduledRemoval(datetime.fromisoformat(due), set(locations), set(shared))
            for due, locations, shared in rows
        ]
    except OSError, ValueError, TypeError:
        return []
