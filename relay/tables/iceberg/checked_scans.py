"""Reads manifests and plans scans, and refuses truncated files, which PyIceberg reads as having fewer entries."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from pyiceberg.io import FileIO
from pyiceberg.manifest import ManifestContent, ManifestEntry, ManifestFile
from pyiceberg.table import DataScan, FileScanTask, ManifestGroupPlanner, Table
from pyiceberg.table.snapshots import Snapshot

from relay.tables.errors import RESTORE_ADVICE, DamagedTableError
from relay.tables.iceberg.avro_files import fails_avro_checksum, is_whole_avro
from relay.tables.iceberg.internals import decode_live_entries, decode_manifest_list, manifest_field_values

__all__ = [
    "CheckedScan",
    "CheckedTable",
    "check_all_listed",
    "checked_entries",
    "checked_manifests",
    "read_complete_avro",
    "summary_file_count",
]


class CheckedTable(Table):
    """A table whose every scan is a :class:`CheckedScan`."""

    @classmethod
    def of(cls, table: Table) -> CheckedTable:
        """Wrap a table, at the same version."""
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
        manifests = [_CheckedManifest(*manifest_field_values(one)) for one in checked_manifests(snapshot, self.io)]
        planner = ManifestGroupPlanner(self.table_metadata, self.io, self.row_filter, self.case_sensitive, self.options)
        return planner.plan_files(manifests)


class _CheckedManifest(ManifestFile):
    def fetch_manifest_entry(self, io: FileIO, discard_deleted: bool = True) -> list[ManifestEntry]:
        return checked_entries(self, io) if discard_deleted else super().fetch_manifest_entry(io, discard_deleted)


def checked_entries(manifest: ManifestFile, io: FileIO) -> list[ManifestEntry]:
    """Return the live entries of a manifest that is not truncated."""
    return decode_live_entries(
        manifest, read_complete_avro(io, manifest.manifest_path, size_min=manifest.manifest_length)
    )


def checked_manifests(snapshot: Snapshot, io: FileIO) -> list[ManifestFile]:
    """Return a snapshot's manifests without caching, after checking that the manifest list is not truncated."""
    manifests = decode_manifest_list(read_complete_avro(io, snapshot.manifest_list))
    if not manifests and summary_file_count(snapshot):
        raise _truncated_file_error(snapshot.manifest_list)
    return manifests


def check_all_listed(snapshot: Snapshot, manifests: Iterable[ManifestFile]) -> None:
    """Refuse a list with fewer files than its snapshot counts. Spark writes a long list in several blocks.

    Reads skip this check: the count is a running total, so one writer's mistake would make a table unreadable.
    """
    data = [one for one in manifests if one.content == ManifestContent.DATA]
    counts = [count for one in data for count in (one.added_files_count, one.existing_files_count)]
    if None not in counts and sum(count or 0 for count in counts) < summary_file_count(snapshot):
        raise _truncated_file_error(snapshot.manifest_list)


def summary_file_count(snapshot: Snapshot) -> int:
    """Return how many data files a snapshot has by its summary. Iceberg records no size for a manifest list."""
    if snapshot.summary is None:
        return 0
    return max(int(snapshot.summary[name] or 0) for name in ("added-data-files", "total-data-files"))


def read_complete_avro(io: FileIO, path: str, *, size_min: int = 0) -> bytes:
    """Return an Avro file's content, unless it is truncated or differs from its checksum."""
    with io.new_input(path).open() as source:
        data = source.read()
    if len(data) < size_min or not is_whole_avro(data):
        raise _truncated_file_error(path)
    if fails_avro_checksum(data):
        raise DamagedTableError(
            f"a table is damaged: {path} is truncated or altered, since it differs from its checksum; {RESTORE_ADVICE}"
        )
    return data


def _truncated_file_error(path: str) -> DamagedTableError:
    return DamagedTableError(f"a table is damaged: {path} is truncated; {RESTORE_ADVICE}")
