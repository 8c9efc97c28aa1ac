"""Reads manifests and plans scans, and refuses truncated files, which PyIceberg reads as having fewer entries."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from pyiceberg.io import FileIO
from pyiceberg.manifest import ManifestEntry, ManifestFile
from pyiceberg.table import DataScan, FileScanTask, ManifestGroupPlanner, Table
from pyiceberg.table.snapshots import Snapshot

from relay.tables.avro_files import is_whole_avro
from relay.tables.errors import DamagedTableError
from relay.tables.internals import fields_of, listed_manifests, live_entries

__all__ = ["CheckedScan", "CheckedTable", "adds_files", "checked_entries", "checked_manifests", "whole_avro"]


class CheckedTable(Table):
    """A table whose every scan is a :class:`CheckedScan`."""

    @classmethod
    def of(cls, table: Table) -> CheckedTable:
        """Return the same version of a table."""
        return cls(table.name(), table.metadata, table.metadata_location, table.io, table.catalog, table.config)

    def scan(self, *arguments: Any, **options: Any) -> DataScan:
        """Return a scan, with PyIceberg's arguments."""
        return CheckedScan(self.metadata, self.io, *arguments, **options)


class CheckedScan(DataScan):
    """A scan that raises ``DamagedTableError`` instead of leaving rows out."""

    def plan_files(self) -> Iterable[FileScanTask]:
        """Return the files that may hold matching rows, with their delete files."""
        snapshot = self.snapshot()
        if snapshot is None:
            return []
        manifests = [_CheckedManifest(*fields_of(one)) for one in checked_manifests(snapshot, self.io)]
        planner = ManifestGroupPlanner(self.table_metadata, self.io, self.row_filter, self.case_sensitive, self.options)
        return planner.plan_files(manifests)


class _CheckedManifest(ManifestFile):
    def fetch_manifest_entry(self, io: FileIO, discard_deleted: bool = True) -> list[ManifestEntry]:
        return checked_entries(self, io) if discard_deleted else super().fetch_manifest_entry(io, discard_deleted)


def checked_entries(manifest: ManifestFile, io: FileIO) -> list[ManifestEntry]:
    """Return the live entries of a manifest that is not truncated."""
    return live_entries(manifest, whole_avro(io, manifest.manifest_path, size_min=manifest.manifest_length))


def checked_manifests(snapshot: Snapshot, io: FileIO) -> list[ManifestFile]:
    """Return a snapshot's manifests without caching, after checking that the manifest list is not truncated."""
    manifests = listed_manifests(whole_avro(io, snapshot.manifest_list))
    if not manifests and adds_files(snapshot):
        raise _truncated(snapshot.manifest_list)
    return manifests


def adds_files(snapshot: Snapshot) -> bool:
    """Return whether a snapshot must have a manifest. Iceberg records no size for the list of them."""
    return snapshot.summary is not None and int(snapshot.summary["added-data-files"] or 0) > 0


def whole_avro(io: FileIO, path: str, *, size_min: int = 0) -> bytes:
    """Return an Avro file's content, unless it is truncated."""
    with io.new_input(path).open() as source:
        data = source.read()
    if len(data) < size_min or not is_whole_avro(data):
        raise _truncated(path)
    return data


def _truncated(path: str) -> DamagedTableError:
    return DamagedTableError(f"a table is damaged: {path} is truncated; restore the table's folder from a backup")
