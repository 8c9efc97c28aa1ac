"""What a market's stated end means for its stored rows: which time can have none, and which rows are filler.

The SDK and the views for Spark share this. It imports Arrow only when it is used, because the SDK starts without it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, FUNDING, KINDS, LIQUIDATION, QUOTE, TICK
from relay.model.periods import DAY_NS, MINUTE_NS, SECOND_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range, intersect, subtract, union
from relay.model.times import TIME_NS_MAX
from relay.protocol.recordings import BARS
from relay.protocol.v1.market_pb2 import Market
from relay.tables.port import StoredSeries, TableReader, holes_of

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = [
    "ENDING_KINDS",
    "bar_starts_ns",
    "covered_after_end",
    "empty_ranges",
    "is_flat",
    "listing_history",
    "may_end_in_hole",
    "possibly_ended",
    "ranges_without_due_funding",
    "shrink_to_whole_bars",
    "untraded_ranges",
]

ENDING_KINDS = (TICK.name, QUOTE.name, BOOK.name, LIQUIDATION.name)
"""The kinds that end with trading. An index or a mark price may go on, so their time after an end stays missing."""
_LAST_TRADES_NS = MINUTE_NS
"""How long after a stated end an exchange may print trades, such as those that close the open positions."""
_NEARBY_NS = DAY_NS
"""How far around a range candles are searched for trades, because a short range holds no whole candle."""


def listing_history(tables: TableReader, ticker: str) -> Sequence[Market]:
    """Return a market's states. An imported ticker has none, since a simulated listing does not apply to its rows."""
    states = tables.market_changes(ticker)
    return () if states and tables.is_imported(ticker) else states


def possibly_ended(tables: TableReader, now_ns: int) -> set[str]:
    """Return the tickers that may have been delisted or have expired: a cheap superset of those that have."""
    found = set()
    first_listed_ns: dict[str, int] = {}
    for state in tables.markets_at(now_ns):
        # Only a market's first and last states are read, so an end between them shows as a changed ``listed_at``.
        is_relisted = first_listed_ns.setdefault(state.market_id, state.listed_at) != state.listed_at
        if is_relisted or 0 < state.delisted_at <= now_ns or 0 < state.expires_at <= now_ns:
            found.add(state.market_id)
    return found


def may_end_in_hole(series: StoredSeries) -> bool:
    """Return whether a series has holes that the end of its market could explain."""
    return series.kind in (BARS, FUNDING.name, *ENDING_KINDS) and bool(holes_of(series))


def covered_after_end(tables: TableReader, series: StoredSeries, ended: Sequence[Range]) -> StoredSeries:
    """Return a series in which the holes after its market's stated ends count as covered."""
    with_holes = [one for one in ended if holes_of(series).inside(one)]
    if not with_holes:
        return series
    if series.kind in ENDING_KINDS:
        empty = empty_ranges(tables, series.ticker, KINDS[series.kind], ended)
    elif series.period_seconds:
        untraded = untraded_ranges(tables, series.ticker, with_holes, series.span, series.period_seconds)
        empty = [shrink_to_whole_bars(one, series.period_seconds) for one in untraded]
    else:
        untraded = untraded_ranges(tables, series.ticker, with_holes, series.span)
        empty = ranges_without_due_funding(tables.read_records(FUNDING, [series.ticker], within=series.span), untraded)
    return replace(series, covered=union([*series.covered, *intersect(series.span, empty)]))


def empty_ranges(tables: TableReader, ticker: str, kind: Kind, ended: Sequence[Range]) -> list[Range]:
    """Return the time after stated ends in which one of the :data:`ENDING_KINDS` has no rows."""
    found = []
    for span in ended:
        later = Range(min(span.start_ns + _LAST_TRADES_NS, span.end_ns), span.end_ns)
        # Later trades refute the stated end, and then nothing shows when trading did end.
        if not later or any(tables.read_runs(TICK, ticker, within=later)) or _traded_ranges(tables, ticker, [later], 0):
            continue
        runs, unnumbered = tables.read_runs(kind, ticker, within=span)
        last_ns = later.start_ns if unnumbered else max((run.last_ns for run in runs), default=0)
        found += subtract(span, [Range(0, last_ns + 1)])
    return found


def untraded_ranges(
    tables: TableReader, ticker: str, ended: Sequence[Range], within: Range, period_seconds: int = 0
) -> list[Range]:
    """Return the part of each range after its last stored candle with trades, since an end may be postponed.

    Args:
        period_seconds: consider only candles whose period divides this one; 0 for any.
    """
    if not period_seconds:
        within = Range(max(0, within.start_ns - _NEARBY_NS), min(within.end_ns + _NEARBY_NS, TIME_NS_MAX))
    traded = _traded_ranges(tables, ticker, intersect(within, ended), period_seconds)
    return [part for span in ended for part in subtract(span, traded)]


def ranges_without_due_funding(settlements: pa.Table, ended: Sequence[Range]) -> list[Range]:
    """Return the ranges in which no funding was due: after each end, and from the final settlement up to it."""
    known = list(ended)
    for row in settlements.select(["time_ns", "interval_seconds"]).to_pylist():
        due_ns = row["time_ns"] + (row["interval_seconds"] or 0) * SECOND_NS
        known += [Range(row["time_ns"], one.start_ns) for one in ended if row["time_ns"] < one.start_ns <= due_ns]
    return known


def is_flat(bars: pa.Table) -> pa.ChunkedArray:
    """Return which bars have one price, no volume and no trades."""
    import pyarrow.compute as pc

    has_no_volume = pc.equal(pc.sign(pc.coalesce(bars["volume"], bars["quote_volume"])), 0)
    has_no_trades = pc.equal(bars["trades"].fill_null(0), 0)
    return pc.and_(pc.and_(has_no_volume, has_no_trades), pc.equal(bars["high"], bars["low"])).fill_null(False)


def bar_starts_ns(bars: pa.Table) -> pa.ChunkedArray:
    """Return the starts of bars in nanoseconds."""
    import pyarrow.compute as pc

    return pc.multiply(bars["start"].cast("int64"), 1_000)


def shrink_to_whole_bars(span: Range, period_seconds: int) -> Range:
    """Return the time of the bars that lie wholly in a range."""
    start_ns = align_up_ns(span.start_ns, period_seconds)
    return Range(start_ns, max(start_ns, align_down_ns(span.end_ns, period_seconds)))


def _traded_ranges(tables: TableReader, ticker: str, ended: Iterable[Range], period_seconds: int) -> list[Range]:
    import pyarrow.compute as pc

    traded = []
    for span in ended:
        if periods := [one for one in tables.stored_periods(ticker, within=span) if not period_seconds % one]:
            bars = tables.read_bars(ticker, max(periods), within=shrink_to_whole_bars(span, max(periods)))
            if last_ns := pc.max(bar_starts_ns(bars).filter(pc.invert(is_flat(bars)))).as_py():
                traded.append(Range(span.start_ns, last_ns + max(periods) * SECOND_NS))
    return traded
