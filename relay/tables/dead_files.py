"""Removes the files that only expired snapshots named, without waiting for them to age as orphans."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime, timedelta

from pyiceberg.manifest import ManifestFile
from pyiceberg.table import Table
from pyiceberg.table.snapshots import Snapshot

from relay.tables.files import plain_path
from relay.tables.scan_cache import checked_entries, checked_manifests

__all__ = ["DeadFiles"]

_GRACE = timedelta(minutes=4)
"""For reads that began just before the expiry. It is shorter than the default time between two expiries."""


class DeadFiles:
    """Those of one table. What a restart forgets is left to :mod:`relay.tables.orphans`."""

    def __init__(self) -> None:
        self._waiting: list[tuple[datetime, set[str]]] = []
        self._data_files: dict[str, list[str]] = {}

    def note(self, table: Table, expired: Iterable[Snapshot], now: datetime) -> None:
        """Find the files of snapshots that ``table`` has just lost."""
        if table.properties.get("gc.enabled", "true").lower() != "true":
            return
        dead, named = self._named(table, expired), self._named(table, table.metadata.snapshots)
        self._data_files = {path: files for path, files in self._data_files.items() if plain_path(path) in named}
        # A copied table may name files of its original.
        own = plain_path(table.location()).rstrip("/") + "/"
        self._waiting.append((now + _GRACE, {dead[path] for path in dead.keys() - named if path.startswith(own)}))

    def is_due(self, now: datetime) -> bool:
        return bool(self._waiting) and self._waiting[0][0] <= now

    def remove(self, table: Table, now: datetime) -> int:
        """Remove the files whose grace is over; return how many."""
        # The catalog may have been restored meanwhile.
        named, removed = self._named(table, table.metadata.snapshots), 0
        while self.is_due(now):
            for path in self._waiting.pop(0)[1]:
                if plain_path(path) not in named:
                    with suppress(FileNotFoundError):
                        table.io.delete(path)
                        removed += 1
        return removed

    def _named(self, table: Table, snapshots: Iterable[Snapshot]) -> dict[str, str]:
        """Return locations by plain path, because engines spell the same location differently."""
        found, manifests = set[str](), dict[str, ManifestFile]()
        for snapshot in snapshots:
            found.add(snapshot.manifest_list)
            manifests |= {one.manifest_path: one for one in checked_manifests(snapshot, table.io)}
        for path, manifest in manifests.items():
            if path not in self._data_files:
                self._data_files[path] = [entry.data_file.file_path for entry in checked_entries(manifest, table.io)]
            found.update(self._data_files[path], [path])
        return {plain_path(location): location for location in found}
