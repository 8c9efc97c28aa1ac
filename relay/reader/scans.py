"""Executes one read request against the tables."""

from __future__ import annotations

import threading
from collections.abc import Sequence
from copy import copy
from typing import Any

import pyarrow as pa

from relay.errors import RelayError
from relay.model.ranges import Range
from relay.protocol.v1.read_pb2 import ReadPart, ReadRequest
from relay.reader.released import to_legacy_columns
from relay.tables import TableSettings
from relay.tables.pages import PagedTables
from relay.tables.read.catalog_file import FollowedCatalog
from relay.tables.wire.arguments import kind_of
from relay.tables.wire.declaration import DeclaredRead, PageBy, reads_for

__all__ = ["scan"]

_PART_BYTES = 1024 * 1024
_VERDICTS_A_PAGE = 20_000
_NARROW_PAGE_FACTOR = 16
"""A scan of only times and numbers may take this many times the rows of a page."""
_opened = threading.local()


def scan(where: TableSettings, request: ReadRequest, page_rows: int) -> tuple[ReadPart, list[memoryview]]:
    """Return the header and the parts of one page. Each thread keeps its own catalog open."""
    if not hasattr(_opened, "tables"):
        _opened.tables = PagedTables(FollowedCatalog(where))
    header = ReadPart(read_id=request.read_id)
    try:
        rows = _read_page(_opened.tables, request, header, page_rows)
    except RelayError:
        vars(_opened).pop("tables").close()
        raise
    if not request.takes_new_columns:
        rows = to_legacy_columns(request, rows)
    step = max(1, _PART_BYTES * len(rows) // max(1, rows.nbytes))
    options = pa.ipc.IpcWriteOptions(compression="lz4" if request.compress else None, use_threads=False)
    # Table.slice is avoided: on a table without columns, it returns as many rows as it is asked for.
    if request.HasField("limit"):
        rows = rows[: request.limit]
    parts = [_serialize(rows[at : at + step], options) for at in range(0, max(1, len(rows)), step)]
    header.parts = len(parts)
    return header, parts


def _serialize(rows: pa.Table, options: pa.ipc.IpcWriteOptions) -> memoryview:
    def write(sink: pa.NativeFile) -> pa.NativeFile:
        with pa.ipc.new_stream(sink, rows.schema, options=options) as writer:
            writer.write_table(rows)
        return sink

    if options.compression:
        return memoryview(write(pa.BufferOutputStream()).getvalue())
    # A growing buffer would copy the rows again and reserve up to twice their size.
    buffer = pa.allocate_buffer(write(pa.MockOutputStream()).size())
    write(pa.FixedSizeBufferWriter(buffer))
    return memoryview(buffer)


def _read_page(tables: PagedTables, request: ReadRequest, header: ReadPart, page_rows: int) -> pa.Table:
    reads = reads_for(request)
    match reads[0].page_by:
        # The end of a page of a feed's rows is only known once the page has been read.
        case PageBy.ROWS:
            rows, span = _records_page(tables, request, page_rows)
        case PageBy.ROW_NUMBERS:
            numbers = kind_of(request).storage.number_columns
            rows, span = _series_page(tables, request, _NARROW_PAGE_FACTOR * page_rows, numbers)
        case page_by:
            span = _page_span(tables, request, page_by, page_rows)
            rows = _run_reads(tables, reads, request, span, header)
    if span.end_ns < request.end and not (request.HasField("limit") and len(rows) >= request.limit):
        header.next_start = span.end_ns
    return rows


def _page_span(tables: PagedTables, request: ReadRequest, page_by: PageBy, page_rows: int) -> Range:
    """Return the part of the requested range that fits into the first page."""
    span = Range(request.start, request.end)
    match page_by:
        case PageBy.BARS:
            return tables.bars_page(request.ticker, request.period_seconds, span, page_rows)
        case PageBy.BAR_STARTS:
            return tables.bars_page(request.ticker, request.period_seconds, span, _NARROW_PAGE_FACTOR * page_rows)
        case PageBy.BARS_OF_ALL_PERIODS:
            return tables.all_periods_page(request.ticker, span, page_rows // 2)
        case PageBy.VERDICTS:
            days = tables.read_verdicts(
                request.text, within=span, verdict=request.verdict, names=["end_ns"], allowed=request.allowed
            )
            if len(days) > _VERDICTS_A_PAGE:
                return Range(span.start_ns, min(span.end_ns, days["end_ns"].sort()[_VERDICTS_A_PAGE].as_py()))
    return span


def _run_reads(
    tables: PagedTables, reads: Sequence[DeclaredRead[Any]], request: ReadRequest, span: Range, header: ReadPart
) -> pa.Table:
    """Run the reads on one page's time range, and combine the columns of their results into one table."""
    if request.kind == ReadRequest.SPANS:
        # A client's report reads the spans first, so this prefetches what its next requests need.
        tables.prepare(kind_of(request), request.ticker, within=span)
    page_request = copy(request)
    page_request.end = span.end_ns
    rows, *others = (read.call_local(tables, page_request, header) for read in reads)
    for other in others:
        for name in other.column_names:
            rows = rows.append_column(name, other[name])
    return rows


def _records_page(tables: PagedTables, request: ReadRequest, page_rows: int) -> tuple[pa.Table, Range]:
    if not request.columns:
        return _series_page(tables, request, page_rows)
    stored = kind_of(request).storage.columns
    columns = pa.schema(map(stored.field, dict.fromkeys([*request.columns, "time_ns"])))
    # With fewer columns, more rows fit into the same memory. That does not hold for a book's lists of levels.
    is_flat = not any(pa.types.is_list(column.type) for column in columns)
    rows, span = _series_page(tables, request, page_rows * (len(stored) // len(columns) if is_flat else 1), columns)
    return rows.select(list(request.columns)), span


def _series_page(
    tables: PagedTables, request: ReadRequest, rows_max: int, columns: pa.Schema | None = None
) -> tuple[pa.Table, Range]:
    wanted = min(rows_max, request.page_rows or rows_max)
    snapshot = tables.snapshot(kind_of(request))
    rows, end_ns = snapshot.page(request.ticker, Range(request.start, request.end), wanted, columns)
    if len(rows) > rows_max:
        times = rows["time_ns"].to_numpy()
        end_ns = int(times[rows_max - 1]) + 1
        rows = rows.slice(0, int(times.searchsorted(end_ns)))
    return rows, Range(request.start, end_ns)
