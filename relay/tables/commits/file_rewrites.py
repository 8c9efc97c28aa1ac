"""Rewrites data files without some of their rows. The caller commits the change."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

import pyarrow as pa
from pyiceberg.expressions import AlwaysTrue, BooleanExpression
from pyiceberg.expressions.visitors import bind
from pyiceberg.io.pyarrow import ArrowScan, expression_to_pyarrow
from pyiceberg.manifest import DataFile
from pyiceberg.schema import Schema
from pyiceberg.table import FileScanTask, Table

from relay.tables.commits.scan_cache import plan_files, read_whole_file
from relay.tables.iceberg.checked_reads import clear_verification_cache
from relay.tables.iceberg.data_files import write_files
from relay.tables.iceberg.files import plain_path
from relay.tables.iceberg.internals import all_rows_match
from relay.tables.iceberg.parallel import map_in_parallel, prefetch
from relay.tables.schema import TABLE_COLUMNS, conform_to_schema

__all__ = ["file_rows", "read_verified_files", "rewritten", "without"]

_ROWS_AT_ONCE = 1_000_000


def file_rows(table: Table, tasks: Sequence[FileScanTask], names: Sequence[str] = ()) -> pa.Table:
    """Return all rows of some files, in our columns of the table or in those named."""
    columns = TABLE_COLUMNS[table.name()[-1]]
    if names:
        columns = pa.schema(map(columns.field, names))
    schema = table.schema()
    present = schema.select(*(field.name for field in schema.fields if field.name in columns.names))

    return conform_to_schema(read_verified_files(table, tasks, present), columns)


def read_verified_files(table: Table, tasks: Sequence[FileScanTask], schema: Schema) -> pa.Table:
    """Return all rows of some files, verifying their checksums even if that was done recently."""
    clear_verification_cache(plain_path(task.file.file_path) for task in tasks)
    prefetch(table.io, [task.file.file_path for task in tasks])
    if tasks and schema == table.schema():
        return pa.concat_tables(map_in_parallel(partial(read_whole_file, table), tasks, location=table.location()))
    return ArrowScan(table.metadata, table.io, schema, AlwaysTrue()).to_table(tasks)


def rewritten(
    table: Table,
    tasks: Sequence[FileScanTask],
    keep: Callable[[pa.Table], pa.Table],
    is_gone: Callable[[DataFile], bool],
) -> tuple[list[DataFile], list[DataFile]]:
    """Filter each file's rows with ``keep``; return the changed files and their replacements.

    A file for which ``is_gone`` is true is dropped without being read.
    """

    def rewrite(task: FileScanTask) -> list[DataFile] | None:
        if is_gone(task.file):
            return []
        rows = file_rows(table, [task])
        kept = keep(rows)
        if kept.equals(rows):
            return None
        return write_files(table.metadata, kept, table.io, sources=[task.file], may_share=True)

    if sum(task.file.record_count for task in tasks) <= _ROWS_AT_ONCE:
        results = map_in_parallel(rewrite, tasks, location=table.location())
    else:
        results = [rewrite(task) for task in tasks]
    old = [task.file for task, files in zip(tasks, results, strict=True) if files is not None]
    return old, [file for files in results for file in files or ()]


def without(
    table: Table, matching: BooleanExpression, tasks: Sequence[FileScanTask] | None = None
) -> tuple[list[DataFile], list[DataFile]]:
    """Rewrite files without the rows that match a filter; return the changed files and their replacements.

    Args:
        tasks: the files that may match, if the caller has planned them.
    """
    schema = table.schema()
    found = expression_to_pyarrow(bind(schema, matching, case_sensitive=True), schema)
    stays = ~found | found.is_null()
    if tasks is None:
        tasks = plan_files(table.scan(matching))
    return rewritten(table, tasks, lambda rows: rows.filter(stays), all_rows_match(schema, matching))
