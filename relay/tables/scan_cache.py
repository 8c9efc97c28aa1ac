"""Keeps decoded manifests and small data files. Iceberg never changes a file, so a path identifies its content.

Every history request scans the same files several times.
"""

from __future__ import annotations

import threading

import pyarrow as pa
from cachetools import LRUCache, cached
from pyiceberg.expressions import AlwaysTrue, BooleanExpression
from pyiceberg.expressions.visitors import bind
from pyiceberg.io import FileIO
from pyiceberg.io.pyarrow import ArrowScan, expression_to_pyarrow
from pyiceberg.manifest import ManifestContent, ManifestEntry, ManifestFile
from pyiceberg.table import DataScan, FileScanTask, ManifestGroupPlanner, Table
from pyiceberg.table.snapshots import Snapshot

from relay.tables.catalog import DamagedTableError
from relay.tables.recovery import is_whole_avro
from relay.tables.schema import fitted

__all__ = ["checked_entries", "checked_manifests", "manifests_of", "plan_files", "read_cached"]

_SNAPSHOTS_MAX, _ENTRIES_MAX = 16, 2_000
_ROWS_BYTES_MAX = 32 << 20
_FILE_OVERHEAD_BYTES = 16 << 10
_SMALL_FILE_ROWS = 10_000


class _CachedManifest(ManifestFile):
    def fetch_manifest_entry(self, io: FileIO, discard_deleted: bool = True) -> list[ManifestEntry]:
        return _live_entries(self, io) if discard_deleted else super().fetch_manifest_entry(io, discard_deleted)


@cached(
    LRUCache(_ENTRIES_MAX, lambda entries: len(entries) + 1),
    key=lambda manifest, _: manifest.manifest_path,
    lock=threading.Lock(),
)
def _live_entries(manifest: ManifestFile, io: FileIO) -> list[ManifestEntry]:
    return checked_entries(manifest, io)


def checked_entries(manifest: ManifestFile, io: FileIO) -> list[ManifestEntry]:
    """Return the live entries of a manifest that is not truncated."""
    _check_whole(io, manifest.manifest_path, size_min=manifest.manifest_length)
    return ManifestFile.fetch_manifest_entry(manifest, io)


@cached(LRUCache(_SNAPSHOTS_MAX), key=lambda snapshot, _: snapshot.manifest_list, lock=threading.Lock())
def manifests_of(snapshot: Snapshot, io: FileIO) -> list[_CachedManifest]:
    """Return the manifests of a snapshot."""
    return [_CachedManifest(*manifest._data) for manifest in checked_manifests(snapshot, io)]


def checked_manifests(snapshot: Snapshot, io: FileIO) -> list[ManifestFile]:
    """Return the same without caching, from a manifest list that is not truncated."""
    _check_whole(io, snapshot.manifest_list)
    manifests = snapshot.manifests(io)
    if not manifests and snapshot.summary and int(snapshot.summary["added-data-files"] or 0):
        raise _truncated(snapshot.manifest_list)
    return manifests


def _check_whole(io: FileIO, path: str, *, size_min: int = 0) -> None:
    """PyIceberg can read a truncated file as one with fewer entries, which would stay cached after a restore."""
    with io.new_input(path).open() as source:
        data = source.read()
    if len(data) < size_min or not is_whole_avro(data):
        raise _truncated(path)


def _truncated(path: str) -> DamagedTableError:
    return DamagedTableError(f"a table is damaged: {path} is truncated; restore the table's folder from a backup")


def plan_files(scan: DataScan) -> list[FileScanTask]:
    """Return the files that may hold rows of a scan."""
    snapshot = scan.snapshot()
    manifests = manifests_of(snapshot, scan.io) if snapshot else []
    if any(manifest.content != ManifestContent.DATA for manifest in manifests):
        return list(scan.plan_files())
    planner = ManifestGroupPlanner(scan.table_metadata, scan.io, scan.row_filter)
    groups = planner.plan_manifest_entries(manifests)
    return [FileScanTask(entry.data_file) for entries in groups for entry in entries]


def read_cached(table: Table, matching: BooleanExpression, columns: pa.Schema) -> pa.Table:
    """Return the matching rows, in any order, of a table that many small commits write."""
    small, others = list[FileScanTask](), list[FileScanTask]()
    for task in plan_files(table.scan(row_filter=matching)):
        (others if task.delete_files or task.file.record_count > _SMALL_FILE_ROWS else small).append(task)
    parts, schema = [], table.schema()
    if small:
        rows = pa.concat_tables([_file_rows(table, task) for task in small]).combine_chunks()
        parts.append(rows.filter(expression_to_pyarrow(bind(schema, matching, case_sensitive=True), schema)))
    if others:
        # Readers may start before the history job has added the columns of a newer format.
        present = schema.select(*(field.name for field in schema.fields if field.name in columns.names))
        parts.append(ArrowScan(table.metadata, table.io, present, matching).to_table(others))
    return pa.concat_tables([fitted(part, columns) for part in parts]) if parts else columns.empty_table()


@cached(
    LRUCache(_ROWS_BYTES_MAX, lambda rows: rows.nbytes + _FILE_OVERHEAD_BYTES),
    key=lambda table, task: (task.file.file_path, table.metadata.current_schema_id),
    lock=threading.Lock(),
)
def _file_rows(table: Table, task: FileScanTask) -> pa.Table:
    rows = ArrowScan(table.metadata, table.io, table.schema(), AlwaysTrue()).to_table([task])
    # Writers differ in whether they store large strings and lists.
    return rows.cast(table.schema().as_arrow())
