"""Bars of a stored book: the mid price's OHLC, the spread, and the depth near the mid, weighted by time."""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal
from typing import Any

import pyarrow as pa

from relay.model.books.confirmation import StoredQuotes
from relay.model.books.levels import Bounds, is_best_within_bounds
from relay.model.books.stored import BookCursor, ReadPage, read_stretches
from relay.model.kinds.storage import STORED_NUMBER, STORED_TIME, required
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.scaled import STORED_DECIMALS, from_scaled

__all__ = ["BOOK_BAR_COLUMNS", "bar_table", "prices_near_mid"]

_BASIS_POINTS = (10, 50)
_DEPTHS = [f"{side}_depth_{points}bp" for points in _BASIS_POINTS for side in ("bid", "ask")]
BOOK_BAR_COLUMNS = pa.schema(
    [
        required("ticker", pa.string()),
        required("period_seconds", pa.int32()),
        required("start", STORED_TIME),
        *(required(name, STORED_NUMBER) for name in ("open", "high", "low", "close", "spread_mean", "spread_max")),
        *(pa.field(name, STORED_NUMBER) for name in _DEPTHS),
        required("valid_seconds", STORED_NUMBER),
    ]
)
_State = tuple[int, int, list[int | None]]
"""Twice the mid, the spread and the depths, in units of 10^-18. A depth beyond the book's known range is None."""


class _Bar:
    def __init__(self, mids: int) -> None:
        self.open = self.high = self.low = self.close = mids
        self.valid_ns = 0
        self.spreads = 0
        self.spread_max = -(2**200)
        self.depths = [0] * len(_DEPTHS)
        self.depths_ns = [0] * len(_DEPTHS)

    def add(self, state: _State, held_ns: int) -> None:
        mids, spread, depths = state
        self.high = max(self.high, mids)
        self.low = min(self.low, mids)
        self.close = mids
        self.valid_ns = self.valid_ns + held_ns
        self.spreads = self.spreads + spread * held_ns
        self.spread_max = max(self.spread_max, spread)
        for at, depth in enumerate(depths):
            if depth is not None:
                self.depths[at] += depth * held_ns
                self.depths_ns[at] += held_ns

    def row(self) -> dict[str, Any]:
        return {
            **{name: _mean(getattr(self, name), 2) for name in ("open", "high", "low", "close")},
            "spread_mean": _mean(self.spreads, self.valid_ns),
            "spread_max": _mean(self.spread_max, 1),
            **dict(zip(_DEPTHS, map(_mean, self.depths, self.depths_ns, strict=False), strict=True)),
            "valid_seconds": from_scaled(self.valid_ns, 9),
        }


def bar_table(
    read: ReadPage, ticker: str, span: Range, period_seconds: int, quotes: StoredQuotes | None = None
) -> pa.Table:
    """Return the bars of a range that begins on the period's grid. A period without a two-sided book has none."""
    bars = dict[int, _Bar]()
    period_ns = period_seconds * SECOND_NS
    for state, since_ns, until_ns in _two_sided_book_states(read, span, quotes):
        start_ns = max(since_ns, span.start_ns)
        end_ns = min(until_ns, span.end_ns)
        while start_ns < end_ns:
            bar_ns = start_ns - (start_ns - span.start_ns) % period_ns
            held_ns = min(end_ns, bar_ns + period_ns) - start_ns
            (bars.get(bar_ns) or bars.setdefault(bar_ns, _Bar(state[0]))).add(state, held_ns)
            start_ns += held_ns
    head = {"ticker": ticker, "period_seconds": period_seconds}
    rows = [head | {"start": start_ns // 1000} | bar.row() for start_ns, bar in bars.items()]
    return pa.Table.from_pylist(rows, BOOK_BAR_COLUMNS)


def prices_near_mid(best: tuple[int, int, int, int], bounds: Bounds, points: int) -> Bounds:
    """Return the lowest and the highest price within some basis points of the mid; None beyond the known range."""
    bid, bid_amount, ask, ask_amount = best
    if not (bid_amount and ask_amount):
        return None, None
    low, high = bounds
    lowest = -(-(bid + ask) * (10_000 - points) // 20_000)
    highest = min((bid + ask) * (10_000 + points) // 20_000, 2**63 - 1)
    return lowest if low is None or low <= lowest else None, highest if high is None or high >= highest else None


def _two_sided_book_states(
    read: ReadPage, span: Range, quotes: StoredQuotes | None
) -> Iterator[tuple[_State, int, int]]:
    """Yield each complete, two-sided state of the book, and from when to when it held."""
    cursor = BookCursor(quotes)
    since_ns = 0
    state: _State | None = None
    for stretch in read_stretches(read, Range(span.start_ns, span.end_ns + 1)):
        start = stretch.index_at(span.start_ns)
        state = state if stretch.is_continued else None
        if start > stretch.start:
            cursor.play(stretch.page, stretch.start, start)
            state = _mid_spread_and_depths(cursor)
            since_ns = span.start_ns
        for time_ns in cursor.each(stretch, start, stretch.end):
            if state is not None:
                yield state, since_ns, time_ns
            if time_ns >= span.end_ns:
                return
            state = _mid_spread_and_depths(cursor)
            since_ns = time_ns


def _mid_spread_and_depths(cursor: BookCursor) -> _State | None:
    levels = cursor.levels
    low, high = cursor.bounds
    bid, bid_amount, ask, ask_amount = best = levels.best()
    if not (bid_amount and ask_amount and is_best_within_bounds(best, (low, high))):
        return None
    price, amount = (10 ** (STORED_DECIMALS - decimals) for decimals in levels.decimals)
    depths: list[int | None] = []
    for points in _BASIS_POINTS:
        for is_ask, limit in zip((False, True), prices_near_mid(best, (low, high), points), strict=True):
            depths.append(None if limit is None else amount * levels.amount_to(is_ask, limit))
    return (bid + ask) * price, (ask - bid) * price, depths


def _mean(total: int, weight: int) -> Decimal | None:
    """Return ``total / weight``, rounded half up to 18 decimals; None if the weight is 0."""
    return from_scaled((2 * total + weight) // (2 * weight), STORED_DECIMALS) if weight else None
