"""Selects the rows of another set of tables that lie in missing time, and the spans that they prove."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

import pyarrow as pa

from relay.model.evidence import Span, SpanSource
from relay.model.kinds.registry import BOOK, KINDS
from relay.model.ranges import Range
from relay.tables.rows.spans import unordered_row
from relay.tables.store.batches import CopyBatch
from relay.tables.store.pending import ADDED, MatchedRows, PendingWrite
from relay.tables.store.rules.copy_bars import BarFill
from relay.tables.store.rules.copy_books import BookFill
from relay.tables.store.rules.copy_rows import RowFill
from relay.tables.store.spans import first_file_in_range, imported_span

__all__ = ["select_copied_rows"]

_WRITTEN_BYTES = 64 * 2**20


def select_copied_rows(batch: CopyBatch) -> Iterator[MatchedRows]:
    """Yield the rows in parts. The last part has only the evidence, which is known once all rows are compared."""
    fill = _create_filler(batch)
    for rows in _concat_small_tables(fill.tables()):
        yield MatchedRows(_with_source_name(rows, batch.name), PendingWrite(counts=Counter({ADDED: len(rows)})))
    offered = batch.offered
    evidence = PendingWrite(covered=fill.filled)
    if not offered.period_seconds:
        for one in fill.filled:
            name = batch.name or first_file_in_range(offered, one)
            evidence.spans.append(imported_span(offered.ticker, offered.kind, Span(one.start_ns, one.end_ns), name))
    for time_ns in fill.unordered_ns if isinstance(fill, RowFill) else ():
        name = batch.name or first_file_in_range(offered, Range(time_ns, time_ns + 1))
        evidence.spans.append(unordered_row(offered.ticker, time_ns, source=SpanSource.IMPORT, file=name))
    yield MatchedRows(pa.table({}), evidence)


def _create_filler(batch: CopyBatch) -> BarFill | BookFill | RowFill:
    if batch.offered.period_seconds:
        return BarFill(batch)
    return BookFill(batch) if batch.offered.kind == BOOK.name else RowFill(batch, KINDS[batch.offered.kind])


def _concat_small_tables(tables: Iterator[pa.Table]) -> Iterator[pa.Table]:
    """Join small tables, so that a thousand holes do not become a thousand files."""
    waiting: list[pa.Table] = []
    size_bytes = 0
    for rows in filter(len, tables):
        waiting.append(rows)
        size_bytes += rows.nbytes
        if size_bytes >= _WRITTEN_BYTES:
            yield pa.concat_tables(waiting)
            waiting = []
            size_bytes = 0
    if waiting:
        yield pa.concat_tables(waiting)


def _with_source_name(rows: pa.Table, name: str) -> pa.Table:
    """Return the rows with the source's name and without log positions: they were never in this event log."""
    values: dict[str, object] = {"log_partition": -1, "log_offset": -1}
    if name:
        values["imported_from"] = name
    for column, value in values.items():
        field = rows.schema.field(column)
        rows = rows.set_column(rows.schema.get_field_index(column), field, pa.repeat(value, len(rows)).cast(field.type))
    return rows
