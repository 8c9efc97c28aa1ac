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
from relay.tables.iceberg.parallel import in_parallel
from relay.tables.read.damage import has_come_back

__all__ = ["DeadFiles"]

_GRACE = timedelta(minutes=4)
"""For reads that began just before the expiry. It is shorter than the default time between two expiries."""
_WRONG_CLOCK = timedelta(days=1)
"""Files that are due only after this long were noted by a clock that was ahead."""


class _Dead(NamedTuple):
    due: datetime
    locations: set[str]
    shared: set[str]
    """The manifests that list none of the dead files."""


class DeadFiles:
    """The dead files of one table.

    Args:
        journal: a file that carries them over a restart. Those that are forgotten are left to
            :mod:`relay.tables.upkeep.orphans`, which must wait for days.
    """

    def __init__(self, journal: Path | None = None) -> None:
        self._journal = journal
        self._waiting = [] if journal is None else _read(journal)
        self._lists: dict[str, list[ManifestFile]] = {}
        self._data_files: dict[str, list[str]] = {}

    def note(self, table: Table, expired: Sequence[Snapshot], now: datetime) -> None:
        """Find the files of snapshots that ``table`` has just lost."""
        if table.properties.get("gc.enabled", "true").lower() != "true" or not expired:
            return
        lists = self._manifests(table, [*expired, *table.metadata.snapshots])
        # A snapshot lists a file once, so no file of another manifest is in one that all snapshots share.
        shared = set.intersection(*({one.manifest_path for one in manifests} for manifests in lists))
        dead = self._named(table, expired, shared)
        named = self._named(table, table.metadata.snapshots, shared)
        self._lists = {path: found for path, found in self._lists.items() if plain_path(path) in named}
        self._data_files = {path: files for path, files in self._data_files.items() if plain_path(path) in named}
        self._waiting.append(_Dead(now + _GRACE, {dead[path] for path in dead.keys() - named}, shared))
        self._save()

    def is_due(self, now: datetime) -> bool:
        return bool(self._waiting) and not timedelta() < self._waiting[0].due - now < _WRONG_CLOCK

    def remove(self, table: Table, now: datetime) -> int:
        """Remove the files whose grace is over; return how many."""

        def delete(location: str) -> bool:
            if has_come_back(table.location(), location):
                return False
            with suppress(FileNotFoundError):
                table.io.delete(location)
                return True
            return False

        # A copied table may name files of its original, and so may a copied journal.
        own = plain_path(table.location()).rstrip("/") + "/"
        removed = 0
        while self.is_due(now):
            # The catalog may have been restored meanwhile.
            named = self._named(table, table.metadata.snapshots, self._waiting[0].shared)
            dead = {plain_path(one): one for one in self._waiting.pop(0).locations}
            unnamed = [dead[path] for path in dead.keys() - named if path.startswith(own)]
            removed += sum(in_parallel(delete, unnamed, location=table.location()))
        self._save()
        return removed

    def _save(self) -> None:
        if self._journal is None:
            return
        rows = [(one.due.isoformat(), sorted(one.locations), sorted(one.shared)) for one in self._waiting]
        draft = self._journal.with_suffix(".draft")
        # A full disk must not keep the files from being removed.
        with suppress(OSError):
            draft.parent.mkdir(parents=True, exist_ok=True)
            draft.write_text(json.dumps(rows))
            draft.replace(self._journal)

    def _manifests(self, table: Table, snapshots: Sequence[Snapshot]) -> list[list[ManifestFile]]:
        unread = [one for one in snapshots if one.manifest_list not in self._lists]
        # Snapshots have nearly all their manifests in common, so each record is kept once.
        known = {one.manifest_path: one for manifests in self._lists.values() for one in manifests}

        def read(snapshot: Snapshot) -> None:
            manifests = checked_manifests(snapshot, table.io)
            check_all_listed(snapshot, manifests)
            self._lists[snapshot.manifest_list] = [known.setdefault(one.manifest_path, one) for one in manifests]

        in_parallel(read, unread, location=table.location())
        return [self._lists[one.manifest_list] for one in snapshots]

    def _named(self, table: Table, snapshots: Sequence[Snapshot], skipped: set[str]) -> dict[str, str]:
        """Return locations by plain path, because engines spell the same location differently."""
        manifests = {one.manifest_path: one for found in self._manifests(table, snapshots) for one in found}
        paths = manifests.keys() - skipped
        unread = sorted(paths - self._data_files.keys())

        def read(path: str) -> None:
            self._data_files[path] = [one.data_file.file_path for one in checked_entries(manifests[path], table.io)]

        in_parallel(read, unread, location=table.location())
        found = {*paths, *(snapshot.manifest_list for snapshot in snapshots)}
        found.update(*(self._data_files[path] for path in paths))
        return {plain_path(location): location for location in found}


def _read(journal: Path) -> list[_Dead]:
    try:
        rows = json.loads(journal.read_text())
        return [_Dead(datetime.fromisoformat(due), set(locations), set(shared)) for due, locations, shared in rows]
    except (OSError, ValueError, TypeError):
        return []
