"""Keeps decoded manifests and small data files. Iceberg never changes a file, so a path identifies its content.

Every history request scans the same files several times.
"""

from __future__ import annotations

import threading
from collections.abc import Sequence

import pyarrow as pa
import pyarrow.parquet as pq
from cachetools import LRUCache, cached
from pyiceberg.expressions import AlwaysTrue, BooleanExpression
from pyiceberg.expressions.visitors import bind, inclusive_projection, manifest_evaluator
from pyiceberg.io import FileIO
from pyiceberg.io.pyarrow import PYARROW_PARQUET_FIELD_ID_KEY, ArrowScan, expression_to_pyarrow
from pyiceberg.manifest import DataFile, FileFormat, ManifestContent, ManifestEntry, ManifestFile
from pyiceberg.schema import Schema
from pyiceberg.table import DataScan, FileScanTask, ManifestGroupPlanner, Table
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Snapshot

from relay.tables.iceberg.checked_scans import checked_entries, checked_manifests
from relay.tables.iceberg.file_cache import FileCache
from relay.tables.iceberg.files import is_local
from relay.tables.iceberg.internals import manifest_field_values
from relay.tables.iceberg.parallel import map_in_parallel, prefetch
from relay.tables.schema import conform_to_schema

__all__ = [
    "files_in",
    "head_manifests",
    "manifests_of",
    "matching_manifests",
    "plan_files",
    "read_cached",
    "read_whole_file",
]

_SNAPSHOTS_MAX = 16
_ENTRIES_MAX = 2_000
_ROWS_BYTES_MAX = 32 << 20
_FILE_OVERHEAD_BYTES = 16 << 10
_SMALL_FILE_ROWS = 10_000
_SCHEMAS_MAX = 32


class _CachedManifest(ManifestFile):
    def fetch_manifest_entry(self, io: FileIO, discard_deleted: bool = True) -> list[ManifestEntry]:
        return _live_entries(self, io) if discard_deleted else super().fetch_manifest_entry(io, discard_deleted)


@cached(
    FileCache(_ENTRIES_MAX, lambda entries: len(entries) + 1),
    key=lambda manifest, _: manifest.manifest_path,
    lock=threading.Lock(),
)
def _live_entries(manifest: ManifestFile, io: FileIO) -> list[ManifestEntry]:
    return checked_entries(manifest, io)


@cached(LRUCache(_SNAPSHOTS_MAX), key=lambda snapshot, _: snapshot.manifest_list, lock=threading.Lock())
def manifests_of(snapshot: Snapshot, io: FileIO) -> list[_CachedManifest]:
    """Return the manifests of a snapshot."""
    return [_CachedManifest(*manifest_field_values(manifest)) for manifest in checked_manifests(snapshot, io)]


def head_manifests(table: Table) -> Sequence[ManifestFile]:
    """Return the manifests of a table's current snapshot."""
    snapshot = table.current_snapshot()
    return [] if snapshot is None else manifests_of(snapshot, table.io)


def matching_manifests(
    metadata: TableMetadata, manifests: Sequence[ManifestFile], matching: BooleanExpression
) -> list[ManifestFile]:
    """Return the manifests whose partitions may hold matching rows."""
    schema = metadata.schema()
    tests = {
        spec_id: manifest_evaluator(spec, schema, inclusive_projection(schema, spec)(matching))
        for spec_id, spec in metadata.specs().items()
    }
    return [one for one in manifests if tests[one.partition_spec_id](one)]


def plan_files(scan: DataScan, among: Sequence[ManifestFile] | None = None) -> list[FileScanTask]:
    """Return the files that may hold rows of a scan, from all its manifests or from some."""
    snapshot = scan.snapshot()
    manifests: Sequence[ManifestFile] = manifests_of(snapshot, scan.io) if snapshot else []
    if any(manifest.content != ManifestContent.DATA for manifest in manifests):
        return list(scan.plan_files())
    manifests = manifests if among is None else among
    planner = ManifestGroupPlanner(scan.table_metadata, scan.io, scan.row_filter)
    if not is_local(scan.table_metadata.location):
        # PyIceberg's own threads are too few to hide the latency of a store.
        manifests = matching_manifests(scan.table_metadata, manifests, scan.row_filter)
        map_in_parallel(lambda one: one.fetch_manifest_entry(scan.io), manifests, location=scan.table_metadata.location)
    groups = planner.plan_manifest_entries(manifests)
    return [FileScanTask(entry.data_file) for entries in groups for entry in entries]


def files_in(table: Table, manifests: Sequence[ManifestFile] | None = None) -> list[FileScanTask]:
    """Return the files of some manifests of a table's head, or of all. They are not cached."""
    head = head_manifests(table)
    chosen = head if manifests is None else manifests
    data = [one for one in chosen if one.content == ManifestContent.DATA]
    groups = map_in_parallel(lambda one: checked_entries(one, table.io), data, location=table.location())
    tasks = [FileScanTask(entry.data_file) for entries in groups for entry in entries]
    if all(one.content == ManifestContent.DATA for one in head):
        return tasks
    paths = {task.file.file_path for task in tasks}
    return [task for task in table.scan().plan_files() if task.file.file_path in paths]


def read_cached(table: Table, matching: BooleanExpression, columns: pa.Schema) -> pa.Table:
    """Return the matching rows, in any order, of a table that many small commits write."""
    small = list[FileScanTask]()
    others = list[FileScanTask]()
    for task in plan_files(table.scan(row_filter=matching)):
        (others if task.delete_files or task.file.record_count > _SMALL_FILE_ROWS else small).append(task)
    parts = []
    schema = table.schema()
    if small:
        unread = (task for task in small if _file_rows.cache_key(table, task) not in _file_rows.cache)
        prefetch(table.io, [task.file.file_path for task in unread])
        rows = pa.concat_tables([_file_rows(table, task) for task in small]).combine_chunks()
        parts.append(rows.filter(expression_to_pyarrow(bind(schema, matching, case_sensitive=True), schema)))
    if others:
        # Readers may start before the history job has added the columns of a newer format.
        present = schema.select(*(field.name for field in schema.fields if field.name in columns.names))
        parts.append(ArrowScan(table.metadata, table.io, present, matching).to_table(others))
    return pa.concat_tables([conform_to_schema(part, columns) for part in parts]) if parts else columns.empty_table()


@cached(
    FileCache(_ROWS_BYTES_MAX, lambda rows: rows.nbytes + _FILE_OVERHEAD_BYTES),
    key=lambda table, task: (task.file.file_path, table.metadata.current_schema_id),
    lock=threading.Lock(),
)
def _file_rows(table: Table, task: FileScanTask) -> pa.Table:
    return read_whole_file(table, task)


def read_whole_file(table: Table, task: FileScanTask) -> pa.Table:
    """Return all rows of a file, in the table's current columns."""
    columns = _columns_of(table.schema())
    rows = None if task.delete_files else _read_without_projection(table.io, task.file, columns)
    if rows is None:
        rows = ArrowScan(table.metadata, table.io, table.schema(), AlwaysTrue()).to_table([task])
    # Cast to one schema, because only some writers use large strings and lists.
    return rows.cast(columns)


@cached(LRUCache(_SCHEMAS_MAX), key=repr, lock=threading.Lock())
def _columns_of(schema: Schema) -> pa.Schema:
    return schema.as_arrow()


def _read_without_projection(io: FileIO, file: DataFile, columns: pa.Schema) -> pa.Table | None:
    """Read a file that has the table's own columns; None for any other. PyIceberg's projection takes far longer."""
    if file.file_format is not FileFormat.PARQUET:
        return None
    with io.new_input(file.file_path).open() as source:
        stored = pq.ParquetFile(source, pre_buffer=True)
        return stored.read(use_threads=False) if _field_ids(stored.schema_arrow) == _field_ids(columns) else None


def _field_ids(columns: pa.Schema) -> list[tuple[str, bytes | None]]:
    return [(column.name, (column.metadata or {}).get(PYARROW_PARQUET_FIELD_ID_KEY)) for column in columns]
