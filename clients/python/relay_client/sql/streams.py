"""The rows of a table as an Arrow stream, page by page and with only the columns that a query names."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa

from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import FUNDING
from relay.model.ranges import Range, intersect
from relay.model.times import TIME_NS_MAX, TIME_NS_MIN, format_ns
from relay.protocol.recordings import BARS
from relay.tables.port import StoredSeries
from relay.tables.read.quote_joins import ProvedTime
from relay.tables.read.quote_times import COMPUTED_COLUMNS, EXCHANGE_COLUMNS, with_exchange_validity, with_valid_until
from relay.tables.time_limits import bind_current_time_limit
from relay_client.common.flow import run
from relay_client.live.tick_player import parse_stored_topic
from relay_client.sql.bounds import RowFilter
from relay_client.stored.inventory import read_series
from relay_client.stored.lasting_proofs import Proof
from relay_client.stored.lives import (
    batches_within_lifetime,
    log_market_end,
    possibly_ended_tickers,
    read_omitted_funding_ranges,
)
from relay_client.stored.quotes.exchange_times import exchange_clock
from relay_client.stored.record_pages import PAGE_ROWS, DistinctPages, RecordPages
from relay_client.stored.stored_batches import read_batches
from relay_client.stored.tick_flows import read_count

if TYPE_CHECKING:
    from relay_client.connection.context import ClientContext

__all__ = ["QueryScope", "RowStream", "omitted_funding_ranges", "stored_series"]

_FIRST_ROWS = 512
_TICKER = pa.field("ticker", pa.dictionary(pa.int8(), pa.string()))
"""The ticker column. It is dictionary-encoded, and not read or sent per row, since a page has only one ticker."""


@dataclass(frozen=True, slots=True)
class QueryScope:
    """The tickers, time range and other options that apply to every table of a query."""

    context: ClientContext
    patterns: tuple[str, ...]
    span: Range
    timeout_s: float | None
    stopped: threading.Event
    after_end: bool


def stored_series(
    scope: QueryScope, kind: str | None, bounds: Sequence[RowFilter], *, with_grades: bool = False
) -> list[StoredSeries]:
    """Return the series of a kind, or of all, that a query may need."""
    since_ns = max(scope.span.start_ns, min(need.start_ns for need in bounds))
    since = format_ns(since_ns) if TIME_NS_MIN <= since_ns <= TIME_NS_MAX else None
    # Read the inventory by pattern and filter it, because the query may name a ticker that does not exist.
    found = {
        (one.ticker, one.kind, one.period_seconds): one
        for pattern in scope.patterns
        for one in run(
            read_series(
                scope.context, pattern, kind=kind, since=since, with_grades=with_grades, timeout_s=scope.timeout_s
            )
        )
    }
    return [one for one in found.values() if any(need.allows(one.ticker, one.period_seconds) for need in bounds)]


def omitted_funding_ranges(scope: QueryScope, bounds: Sequence[RowFilter]) -> list[tuple[str, Range]]:
    """Return the tickers and ranges whose funding rows a query omits, because the market had ended."""
    found = []
    for ticker in sorted(_possibly_ended_tickers(scope, stored_series(scope, FUNDING.name, bounds))):
        needs = (Range(need.start_ns, need.end_ns) for need in bounds if need.allows(ticker, 0))
        for span in intersect(scope.span, needs):
            run(log_market_end(scope.context, ticker, span))
            ended = run(read_omitted_funding_ranges(scope.context, ticker, span))
            found += [(ticker, one) for one in intersect(span, ended)]
    return found


def _possibly_ended_tickers(scope: QueryScope, series: Sequence[StoredSeries]) -> set[str]:
    """Return the tickers whose markets may have ended, so that rows after the end must be omitted."""
    return set() if scope.after_end else run(possibly_ended_tickers(scope.context, {one.ticker for one in series}))


class RowStream:
    """A table's rows as an Arrow stream, which DuckDB opens once for each reference to the table.

    Args:
        kind: None for bars.
        columns: the table's full schema.
        names: the columns that the query may read.
    """

    def __init__(
        self,
        scope: QueryScope,
        kind: Kind | None,
        columns: pa.Schema,
        names: Sequence[str],
        bounds: Sequence[RowFilter],
    ) -> None:
        self._scope = scope
        self._kind = kind
        self._bounds = bounds
        self._series = stored_series(scope, BARS if kind is None else kind.name, bounds)
        self._possibly_ended = _possibly_ended_tickers(scope, self._series) if kind is None else set()
        self.schema = pa.schema([_TICKER, *(columns.field(name) for name in names if name != "ticker")])
        self.failure: BaseException | None = None
        # Carry the call's time limit over to DuckDB's threads, which request the batches.
        self._next = bind_current_time_limit(_next_batch)
        self.sent_rows = 0
        self.expected_rows = len(bounds) * sum(map(self._expected_rows, self._series))

    def __arrow_c_schema__(self) -> Any:
        return self.schema.__arrow_c_schema__()

    def __arrow_c_stream__(self, requested_schema: Any = None) -> Any:
        return pa.RecordBatchReader.from_batches(self.schema, self._batches()).__arrow_c_stream__(requested_schema)

    def _needed_ranges(self, series: StoredSeries) -> list[Range]:
        needs = [need for need in self._bounds if need.allows(series.ticker, series.period_seconds)]
        wanted = intersect(self._scope.span, (Range(need.start_ns, need.end_ns) for need in needs))
        return intersect(series.span, wanted)

    def _expected_rows(self, series: StoredSeries) -> int:
        wanted_ns = sum(span.end_ns - span.start_ns for span in self._needed_ranges(series))
        return series.rows * wanted_ns // max(1, series.span.end_ns - series.span.start_ns)

    def _batches(self) -> Iterator[pa.RecordBatch]:
        try:
            for series in self._series:
                for span in self._needed_ranges(series):
                    batches = self._read_series_batches(series, span)
                    while (batch := self._next(batches)) is not None:
                        yield batch
        except Exception as error:
            self.failure = error
            raise

    def _read_series_batches(self, series: StoredSeries, span: Range) -> Iterator[pa.RecordBatch]:
        for rows in self._pages(series, span):
            if self._scope.stopped.is_set():
                raise InterruptedError("the query was stopped")
            tickers = pa.DictionaryArray.from_arrays(np.zeros(len(rows), np.int8), [series.ticker], safe=False)
            self.sent_rows += len(rows)
            columns = [tickers, *(rows[name] for name in self.schema.names[1:])]
            yield from pa.Table.from_arrays(columns, schema=self.schema).to_batches()

    def _pages(self, series: StoredSeries, span: Range) -> Iterator[pa.Table | pa.RecordBatch]:
        context = self._scope.context
        timeout_s = self._scope.timeout_s
        if self._kind is None:
            topic = parse_stored_topic(f"{series.ticker}|{BARS}:{series.period_seconds}")
            times: dict[str, Any] = {"start": span.start_ns, "end": span.end_ns, "last": None, "unit": "ns"}
            reading = read_batches(context, topic, **times, timeout_s=timeout_s)
            if series.ticker in self._possibly_ended:
                run(log_market_end(context, series.ticker, span))
                reading = batches_within_lifetime(context, topic, reading, after_end=False)
            return iter(run(reading))
        reply = run(context.fetch_probe_reply(timeout_s=timeout_s))
        pages = DistinctPages(context, reply, self._kind)
        names = [name for name in self.schema.names[1:] if name not in COMPUTED_COLUMNS.names]
        if len(names) < len(self.schema) - 1:
            proof = Proof(context, reply, self._kind, series.ticker, series.covered)
            if not set(self.schema.names) & set(EXCHANGE_COLUMNS.names):
                return _pages_with_valid_until(pages, proof, span, names)
            clock = exchange_clock(context, reply, series.ticker)
            quotes = _pages_with_valid_until(pages, proof, span, [*names, "received_ns"])
            return (with_exchange_validity(part, clock) for part in _growing_slices(quotes))
        if not names:
            return self._placeholder_pages(self._kind, series.ticker, span)
        return pages.each(series.ticker, span, names)

    def _placeholder_pages(self, kind: Kind, ticker: str, span: Range) -> Iterator[pa.Table]:
        """Yield one placeholder for each stored row, counted from file statistics, for a query that needs no column."""
        count = run(read_count(self._scope.context, kind, ticker, span, timeout_s=self._scope.timeout_s))
        for start in range(0, count, PAGE_ROWS):
            yield pa.table({"none": pa.nulls(min(PAGE_ROWS, count - start))})


def _next_batch(batches: Iterator[pa.RecordBatch]) -> pa.RecordBatch | None:
    return next(batches, None)


def _growing_slices(pages: Iterator[pa.Table]) -> Iterator[pa.Table]:
    """Yield pages in slices of growing size, so that a query with ``LIMIT`` ends early.

    Estimating exchange times reads the trades and books of every hour in a slice.
    """
    count = _FIRST_ROWS
    for page in pages:
        start = 0
        while start < len(page):
            yield page.slice(start, count)
            start += count
            count = min(2 * count, PAGE_ROWS * 2)


def _pages_with_valid_until(pages: RecordPages, proof: Proof, span: Range, names: Sequence[str]) -> Iterator[pa.Table]:
    """Yield pages of quotes with ``valid_until``. Reads one page ahead, to find the end of each page's last quote."""
    proved = ProvedTime(proof.proved)

    def add_valid_until(quotes: pa.Table, next_ns: int) -> pa.Table:
        return with_valid_until(quotes, np.append(quotes["time_ns"].to_numpy()[1:], next_ns), proved)

    waiting = None
    for page in proof.checked(pages.each(proof.ticker, span, sorted({*names, "time_ns", "number"})), span.end_ns):
        if waiting is not None:
            yield add_valid_until(waiting, page["time_ns"][0].as_py())
        waiting = page
    if waiting is not None:
        end_ns = int(proved.end_after(waiting["time_ns"][-1:].to_numpy())[0])
        later = pages.each(proof.ticker, Range(span.end_ns, max(span.end_ns, end_ns)), ["time_ns"], rows=1)
        yield add_valid_until(waiting, next((page["time_ns"][0].as_py() for page in later), end_ns))
