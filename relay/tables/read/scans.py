"""Reads a scan with pyarrow directly: a file that lies wholly inside the filter is neither filtered nor cast."""

from __future__ import annotations

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.dataset as ds
import pyarrow.parquet as pq
from pyiceberg.expressions.visitors import bind
from pyiceberg.io.pyarrow import expression_to_pyarrow
from pyiceberg.manifest import FileFormat
from pyiceberg.table import DataScan, FileScanTask

from relay.tables.commits.scan_cache import plan_files
from relay.tables.iceberg.parallel import decode_in_parallel
from relay.tables.schema import conform_to_schema

__all__ = ["read_scan"]

_FIELD_ID = b"PARQUET:field_id"


def read_scan(
    scan: DataScan, columns: pa.Schema, *, order_by: str, tasks: list[FileScanTask] | None = None
) -> pa.Table:
    """Return a scan's rows, files in the order of their first value of a column.

    The filter may name only ``columns``, and none that can be null. Delete files and renamed columns, which other
    engines can leave, go through PyIceberg. ``tasks`` are the scan's files, if the caller has planned them.
    """
    schema = scan.table_metadata.schema()
    matching = expression_to_pyarrow(bind(schema, scan.row_filter, case_sensitive=True), schema)
    ids = {field.name: b"%d" % field.field_id for field in schema.fields if field.name in columns.names}
    if tasks is None:
        tasks = plan_files(scan)

    def read(task: FileScanTask) -> pa.Table | None:
        if task.delete_files or task.file.file_format is not FileFormat.PARQUET:
            return None
        with scan.io.new_input(task.file.file_path).open() as source:
            return _read_file(source, matching, ids, columns)

    parts = [
        part for part in decode_in_parallel(read, tasks, location=scan.table_metadata.location) if part is not None
    ]
    if len(parts) < len(tasks):
        return conform_to_schema(scan.to_arrow(), columns)
    parts = sorted(filter(len, parts), key=lambda part: part[order_by][0].as_py())
    return pa.concat_tables(parts) if parts else columns.empty_table()


def _read_file(source: object, matching: pc.Expression, ids: dict[str, bytes], columns: pa.Schema) -> pa.Table | None:
    fragment = ds.ParquetFileFormat().make_fragment(source)
    stored = {field.name: (field.metadata or {}).get(_FIELD_ID) for field in fragment.physical_schema}
    if any(ids.get(name) != found for name, found in stored.items() if name in ids or found in ids.values()):
        return None
    overlapping = fragment.subset(filter=matching)
    groups = [group.id for group in overlapping.row_groups]
    file = pq.ParquetFile(source, metadata=fragment.metadata, pre_buffer=True)
    rows = file.read_row_groups(groups, [name for name in ids if name in stored], use_threads=False)
    if overlapping.subset(filter=~matching).num_row_groups:
        rows = rows.filter(matching)
    return pa.table(rows.columns, schema=columns) if rows.schema.equals(columns) else conform_to_schema(rows, columns)
