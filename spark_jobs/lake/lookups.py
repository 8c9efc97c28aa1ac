"""What a stored row does not say about itself: whether a reader leaves it out, and which quotes belong to it.

Each function takes some columns of any rows of a table, in any order, and returns a row for each of them.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.journal import CHECKPOINT_NS
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.lives import unlisted_periods
from relay.model.ranges import Range, intersect, subtract
from relay.model.times import TIME_NS_MAX
from relay.tables.market_ends import (
    bar_starts_ns,
    is_flat,
    listing_history,
    possibly_ended,
    shrink_to_whole_bars,
    untraded_ranges,
)
from relay.tables.read.book_proofs import duplicate_row_numbers
from relay.tables.read.exchange_clock import ExchangeClock
from relay.tables.read.quote_joins import ProvedTime, QuoteJoin
from relay.tables.read.quote_times import COMPUTED_COLUMNS, with_exchange_validity, with_valid_until
from relay.tables.read.rows_before import Times
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.reader import LocalTableReader
from spark_jobs.batch.research import quote_sources

__all__ = [
    "KEPT_COLUMNS",
    "Lookup",
    "kept_bars",
    "kept_book_rows",
    "kept_funding",
    "quote_validity",
    "quotes_of_trades",
    "stated_ends",
]

Lookup = Callable[[LocalTableReader, pa.Table], pa.Table]
KEPT_COLUMNS = pa.schema([("is_kept", pa.bool_())])
_PAGE_ROWS = 250_000


def stated_ends(tables: LocalTableReader, ticker: str, within: Range) -> list[Range]:
    """Return the periods after a delisting or expiry that the exchange has stated, if they overlap a range."""
    stated = (one.span for one in unlisted_periods(listing_history(tables, ticker)) if one.is_stated)
    return [span for span in stated if span.start_ns <= time.time_ns() and intersect(within, [span])]


def kept_book_rows(tables: LocalTableReader, rows: pa.Table) -> pa.Table:
    """Keep the rows of books that no overlapping run repeats."""
    span = _span_of(rows["time_ns"].to_numpy())
    # Look beyond the rows, so that the answer does not depend on where Spark has cut the batch.
    around = Range(max(0, span.start_ns - CHECKPOINT_NS), span.end_ns + CHECKPOINT_NS)
    first, *others = pc.unique(rows["ticker"]).to_pylist()
    repeats = duplicate_row_numbers(tables.snapshot(BOOK), None if others else first, around)
    is_repeat = np.zeros(len(rows), bool)
    for ticker, numbers in repeats.items():
        if numbers:
            is_repeat |= _has_ticker(rows, ticker) & _is_inside(rows["number"].to_numpy(), numbers)
    return pa.table([~is_repeat], schema=KEPT_COLUMNS)


def kept_funding(tables: LocalTableReader, rows: pa.Table) -> pa.Table:
    """Keep the settlements from before a market's end, and those while it still traded."""
    times = rows["time_ns"].to_numpy()
    is_omitted = np.zeros(len(rows), bool)
    for ticker in possibly_ended(tables, time.time_ns()) & set(pc.unique(rows["ticker"]).to_pylist()):
        is_own = _has_ticker(rows, ticker)
        # Search up to the newest candle, so that the answer does not depend on where Spark has cut the batch.
        later = Range(int(times[is_own].min()), TIME_NS_MAX)
        ended = stated_ends(tables, ticker, _span_of(times[is_own]))
        is_omitted |= is_own & _is_inside(times, untraded_ranges(tables, ticker, ended, later))
    return pa.table([~is_omitted], schema=KEPT_COLUMNS)


def kept_bars(tables: LocalTableReader, rows: pa.Table) -> pa.Table:
    """Keep all bars but flat ones after a market's end, and provisional ones that the final answer did not have."""
    starts = bar_starts_ns(rows).to_numpy()
    is_omitted = np.zeros(len(rows), bool)
    for ticker, period, own in _series_of(rows, rows["is_provisional"].fill_null(False)):
        covered = tables.coverage(ticker, period, within=_span_of(starts[own]))
        is_omitted[own] = _is_inside(starts[own], covered)
    flat = is_flat(rows)
    if pc.any(flat).as_py():
        may_have_ended = pc.is_in(rows["ticker"], pa.array(possibly_ended(tables, time.time_ns()), pa.string()))
        for ticker, period, own in _series_of(rows, pc.and_(flat, may_have_ended)):
            ended = [shrink_to_whole_bars(one, period) for one in stated_ends(tables, ticker, _span_of(starts[own]))]
            is_omitted[own] |= _is_inside(starts[own], ended)
    return pa.table([~is_omitted], schema=KEPT_COLUMNS)


def quote_validity(tables: LocalTableReader, quotes: pa.Table) -> pa.Table:
    """Return from when and until when quotes were valid."""
    return _by_ticker(quotes, partial(_validity_of_ticker, tables))


def quotes_of_trades(join: QuoteJoin, tables: LocalTableReader, trades: pa.Table) -> pa.Table:
    """Return the quotes and markouts of trades."""

    def join_ticker(ticker: str, own: pa.Table) -> pa.Table:
        near = join.quote_span(_span_of(own["time_ns"].to_numpy()))
        proved = subtract(near, tables.missing(QUOTE, ticker, within=near))
        sources = quote_sources(
            ticker, proved, trades=tables.snapshot(TICK), quotes=tables.snapshot(QUOTE), books=tables.snapshot(BOOK)
        )
        return join.apply(own, sources).select([field.name for field in join.columns])

    return _by_ticker(trades, join_ticker)


def _validity_of_ticker(tables: LocalTableReader, ticker: str, quotes: pa.Table) -> pa.Table:
    snapshot = tables.snapshot(QUOTE)
    next_ns = _next_quote_times(snapshot, ticker, quotes)
    within = Range(quotes["time_ns"][0].as_py(), min(int(next_ns.max()) + 1, TIME_NS_MAX))
    proved = ProvedTime(subtract(within, tables.missing(QUOTE, ticker, within=within)))
    trades, books = (tables.snapshot(kind).pages_of(ticker) for kind in (TICK, BOOK))
    clock = ExchangeClock(trades, books, snapshot.pages_of(ticker))
    return with_exchange_validity(with_valid_until(quotes, next_ns, proved), clock).select(COMPUTED_COLUMNS.names)


def _next_quote_times(snapshot: SeriesSnapshot, ticker: str, quotes: pa.Table) -> Times:
    """Return the time of the stored quote after each one, which a query's condition may have left out of the rows."""
    next_ns = np.full(len(quotes), TIME_NS_MAX)
    span = _span_of(quotes["time_ns"].to_numpy())
    left = Range(span.start_ns, TIME_NS_MAX)
    stored = QUOTE.storage.number_columns.empty_table()
    while left and not (len(stored) and stored["time_ns"][-1].as_py() >= span.end_ns):
        rows_max = _PAGE_ROWS if left.start_ns < span.end_ns else 1
        page, end_ns = snapshot.page(ticker, left, rows_max, QUOTE.storage.number_columns)
        left = Range(end_ns, left.end_ns)
        stored = pa.concat_tables([stored.slice(max(0, len(stored) - 1)), page])
        if len(stored) > 1:
            places = pc.index_in(quotes["number"], stored["number"][:-1].combine_chunks()).fill_null(-1).to_numpy()
            is_found = places >= 0
            next_ns[is_found] = stored["time_ns"].to_numpy()[places[is_found] + 1]
    return next_ns


def _by_ticker(rows: pa.Table, look_up: Callable[[str, pa.Table], pa.Table]) -> pa.Table:
    """Look up each ticker's rows in the order of time, and return the results in the order of the rows."""
    order = pc.sort_indices(rows, [("ticker", "ascending"), ("time_ns", "ascending")]).to_numpy()
    ordered = rows.take(order)
    parts = []
    start = 0
    for one in pc.value_counts(ordered["ticker"]).to_pylist():
        parts.append(look_up(one["values"], ordered.slice(start, one["counts"])))
        start += one["counts"]
    return pa.concat_tables(parts).take(np.argsort(order))


def _series_of(bars: pa.Table, is_wanted: pa.ChunkedArray) -> Iterator[tuple[str, int, list[int]]]:
    """Yield the ticker, the period and the row indexes of each series among the wanted bars."""
    keys = ["ticker", "period_seconds"]
    wanted = bars.select(keys).append_column("index", pa.array(np.arange(len(bars)))).filter(is_wanted)
    for one in wanted.group_by(keys).aggregate([("index", "list")]).to_pylist():
        yield one["ticker"], one["period_seconds"], one["index_list"]


def _span_of(times: Times) -> Range:
    return Range(int(times.min()), int(times.max()) + 1)


def _has_ticker(rows: pa.Table, ticker: str) -> np.ndarray:
    return np.asarray(pc.equal(rows["ticker"], ticker))


def _is_inside(values: Times, ranges: Sequence[Range]) -> np.ndarray:
    """Return which values lie in one of some ascending ranges."""
    edges = np.array([edge for one in ranges for edge in (one.start_ns, one.end_ns)], np.int64)
    return np.asarray(edges.searchsorted(values, "right") % 2 == 1)
