"""Executes one read request against the tables."""

from __future__ import annotations

import threading
from collections.abc import Iterable, Sequence
from dataclasses import asdict
from functools import partial
from typing import Any

import pyarrow as pa

from relay.errors import RelayError
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import TICK, readable_kind
from relay.model.ranges import Range, subtract, to_wire
from relay.protocol.v1.market_pb2 import Market
from relay.protocol.v1.read_pb2 import ReadPart, ReadRequest
from relay.reader.released import as_released
from relay.tables import TableSettings
from relay.tables.pages import PagedTables
from relay.tables.read.catalog_file import FollowedCatalog
from relay.tables.rows.inventories import inventory_table
from relay.tables.verify.verdicts import results_to_json

__all__ = ["scan"]

_PART_BYTES = 1024 * 1024
_VERDICTS_A_PAGE = 20_000
_CHECKED_MAX = 1_000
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
        rows = as_released(request, rows)
    step = max(1, _PART_BYTES * len(rows) // max(1, rows.nbytes))
    options = pa.ipc.IpcWriteOptions(compression="lz4" if request.compress else None, use_threads=False)
    # Not Table.slice, which gives a table without columns as many rows as it is asked for.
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
    ticker = request.ticker
    period = request.period_seconds
    span = Range(request.start, request.end)
    match request.kind:
        case ReadRequest.BARS if request.at_snapshot_id:
            span = tables.bars_page(ticker, period, span, page_rows)
            rows = tables.read_bars(ticker, period, within=span, snapshot_id=request.at_snapshot_id)
        case ReadRequest.BARS:
            span = tables.bars_page(ticker, period, span, page_rows)
            rows, header.snapshot_id, unseen = tables.read_bars_since(
                ticker, period, within=span, snapshot_ids=request.snapshot_ids
            )
            header.unseen_snapshot_ids.extend(unseen)
        case ReadRequest.BAR_COUNT:
            span = tables.bars_page(ticker, period, span, 16 * page_rows)
            rows = pa.table({"count": [tables.count_bars(ticker, period, within=span)]})
        case ReadRequest.TICKS | ReadRequest.RECORDS:
            rows, span = _records_page(tables, request, page_rows)
        case ReadRequest.TICK_NUMBERS:
            rows, span = _series_page(tables, request, 16 * page_rows, _kind(request).storage.number_columns)
        case ReadRequest.DISAGREEMENTS:
            span = tables.all_periods_page(ticker, span, page_rows // 2)
            rows = tables.disagreements(ticker, within=span)
        case ReadRequest.COVERAGE:
            rows = _records([tables.series_coverage(ticker, period, within=span)])
        case ReadRequest.STORED_PERIODS:
            rows = pa.table({"period_seconds": tables.stored_periods(ticker, within=span)})
        case ReadRequest.INVENTORY:
            found = tables.inventory(
                request.text, kind=request.data_kind, since_ns=span.start_ns, allowed=request.allowed
            )
            rows = inventory_table(found)
        case ReadRequest.FILES | ReadRequest.VERDICTS | ReadRequest.BOOK_INCOMPLETE | ReadRequest.BOOK_REPEATS:
            rows, span = _read_checks(tables, request, span)
        case _:
            rows = _read_whole(tables, request, header)
    if span.end_ns < request.end and not (request.HasField("limit") and len(rows) >= request.limit):
        header.next_start = span.end_ns
    return rows


def _read_checks(tables: PagedTables, request: ReadRequest, span: Range) -> tuple[pa.Table, Range]:
    if request.kind == ReadRequest.BOOK_INCOMPLETE:
        return _ranges(tables.read_incomplete(request.ticker, within=span)), span
    if request.kind == ReadRequest.BOOK_REPEATS:
        return _ranges(tables.read_repeats(request.ticker, within=span)), span
    if request.kind == ReadRequest.FILES:
        said = tables.check_data_files(_kind(request), list(request.tickers), within=span)
        return pa.table({"witnesses": [results_to_json([one]) for one in said]}), span
    read = partial(tables.read_verdicts, request.text, verdict=request.verdict, allowed=request.allowed)
    ends = read(within=span, names=["end_ns"])["end_ns"]
    if len(ends) > _VERDICTS_A_PAGE:
        span = Range(span.start_ns, min(span.end_ns, ends.sort()[_VERDICTS_A_PAGE].as_py()))
    return read(within=span, names=list(request.columns)), span


def _records_page(tables: PagedTables, request: ReadRequest, page_rows: int) -> tuple[pa.Table, Range]:
    if not request.columns:
        return _series_page(tables, request, page_rows)
    stored = _kind(request).storage.columns
    columns = pa.schema(map(stored.field, dict.fromkeys([*request.columns, "time_ns"])))
    # A page of few columns takes no more memory with more rows. Only books have columns of unbounded size.
    is_flat = not any(pa.types.is_list(column.type) for column in columns)
    rows, span = _series_page(tables, request, page_rows * (len(stored) // len(columns) if is_flat else 1), columns)
    return rows.select(list(request.columns)), span


def _series_page(
    tables: PagedTables, request: ReadRequest, rows_max: int, columns: pa.Schema | None = None
) -> tuple[pa.Table, Range]:
    wanted = min(rows_max, request.page_rows or rows_max)
    snapshot = tables.snapshot(_kind(request))
    rows, end_ns = snapshot.page(request.ticker, Range(request.start, request.end), wanted, columns)
    if len(rows) > rows_max:
        times = rows["time_ns"].to_numpy()
        end_ns = int(times[rows_max - 1]) + 1
        rows = rows.slice(0, int(times.searchsorted(end_ns)))
    return rows, Range(request.start, end_ns)


def _read_whole(tables: PagedTables, request: ReadRequest, header: ReadPart) -> pa.Table:
    match request.kind:
        case ReadRequest.GAPS:
            rows = tables.read_gaps(request.ticker)
        case ReadRequest.SPANS:
            # A report begins with the spans.
            tables.prepare(_kind(request), request.ticker, within=Range(request.start, request.end))
            rows = tables.read_spans(_kind(request), request.ticker, within=Range(request.start, request.end))
        case ReadRequest.NEIGHBORS:
            rows = tables.read_neighbors(_kind(request), request.ticker, within=Range(request.start, request.end))
            header.checked.extend(to_wire(_checked(tables, request)))
        case ReadRequest.RUNS:
            runs, header.unnumbered = tables.read_runs(
                _kind(request), request.ticker, within=Range(request.start, request.end)
            )
            rows = pa.Table.from_pylist([run._asdict() for run in runs])
        case ReadRequest.IS_STORED:
            rows = pa.table(
                {"is_stored": [tables.is_stored(request.ticker)], "is_imported": [tables.is_imported(request.ticker)]}
            )
        case ReadRequest.MARKET_CHANGES | ReadRequest.MARKETS_AT | ReadRequest.MARKETS:
            rows = _markets(_read_markets(tables, request, header))
        case ReadRequest.PREMATURE_RANGES if request.unproven:
            rows = _records(tables.unproven_ranges())
        case ReadRequest.PREMATURE_RANGES:
            seconds = request.settling_seconds if request.HasField("settling_seconds") else None
            rows = _records(tables.premature_ranges(settling_seconds=seconds))
        case ReadRequest.JOB_COVERAGE:
            rows = _records(tables.job_coverage(list(request.job_ids)))
        case ReadRequest.LOG_REACHED:
            reached = tables.log_reached(request.cluster_id, request.topic_id)
            rows = pa.table({"partition": list(reached), "offset": list(reached.values())})
        case _:
            rows = _records([])
            header.snapshot_id = tables.bars_snapshot_id()
    return rows


def _read_markets(tables: PagedTables, request: ReadRequest, header: ReadPart) -> Sequence[Market]:
    if request.kind == ReadRequest.MARKET_CHANGES:
        return tables.market_changes(request.ticker)
    if request.kind == ReadRequest.MARKETS_AT:
        return tables.markets_at(request.start, exchange=request.exchange, allowed=request.allowed)
    found, header.snapshot_id = tables.markets(
        ticker=request.ticker, exchange=request.exchange, text=request.text, limit=request.limit
    )
    return found


def _checked(tables: PagedTables, request: ReadRequest) -> list[Range]:
    """Return the longest parts of the range that need not be rebuilt."""
    within = Range(request.start, request.end)
    parts = subtract(within, tables.read_doubts(_kind(request), request.ticker, within=within))
    return sorted(sorted(parts, key=lambda one: one.start_ns - one.end_ns)[:_CHECKED_MAX])


def _kind(request: ReadRequest) -> Kind:
    return readable_kind(request.data_kind or TICK.name)


def _ranges(ranges: Iterable[Range]) -> pa.Table:
    return pa.Table.from_pylist([{"start": one.start_ns, "end": one.end_ns} for one in ranges])


def _records(values: Iterable[Any]) -> pa.Table:
    return pa.Table.from_pylist([asdict(value) for value in values])


def _markets(markets: Iterable[Market]) -> pa.Table:
    return pa.table({"market": pa.array([market.SerializeToString() for market in markets], pa.binary())})
