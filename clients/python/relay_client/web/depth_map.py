"""The data of the heat map: a stored book's amounts grouped by price, and the trades between its samples."""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from relay.model.books.confirmation import StoredQuotes
from relay.model.books.levels import known_counts
from relay.model.books.samples import cursors_at_times
from relay.model.books.stored import BookCursor
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.ranges import Range
from relay.model.scaled import INT64_MAX
from relay.tables.assets.states import float_column
from relay.tables.port import TableReader
from relay.tables.verify.reads import MarketReads

__all__ = ["PriceRows", "depth_columns"]


class PriceRows(NamedTuple):
    """Rows of equal height. Row ``n`` has the prices that are nearest to ``n * step``."""

    step: float
    first: int
    end: int


def depth_columns(tables: TableReader, ticker: str, times: range, rows: PriceRows) -> list[dict[str, Any]]:
    """Return for each time the amount in each row, or None without a book, and the trades until the next time."""
    reads = MarketReads(tables, ticker)
    cursors = cursors_at_times(reads.reader(BOOK), times, StoredQuotes(reads.reader(QUOTE)))
    amounts = [_grouped_amounts(cursor, rows) if cursor and cursor.is_complete else None for cursor in cursors]
    trades = _traded(reads, times)
    return [{"amounts": own, "trades": traded} for own, traded in zip(amounts, trades, strict=True)]


def _grouped_amounts(cursor: BookCursor, rows: PriceRows) -> list[float]:
    levels = cursor.levels
    price_unit, amount_unit = (10**decimals for decimals in levels.decimals)
    low, high = (min(int(row * rows.step * price_unit), INT64_MAX) for row in (max(0, rows.first - 1), rows.end + 1))
    bids, asks = map(min, known_counts(levels, cursor.bounds), known_counts(levels, (low, high)), strict=False)
    known = np.array([*levels.side(False, 0, bids), *levels.side(True, 0, asks)], np.float64).reshape(-1, 2)
    places = np.floor(known[:, 0] / price_unit / rows.step + 0.5) - rows.first
    is_shown = (places >= 0) & (places < rows.end - rows.first)
    sums = np.bincount(places[is_shown].astype(np.int64), known[is_shown, 1], rows.end - rows.first)
    return list((sums / amount_unit).tolist())


def _traded(reads: MarketReads, times: range) -> list[dict[str, float] | None]:
    """Return each interval's mean price and amount, and the part that takers have bought."""
    sums = np.zeros((3, len(times)))
    span = Range(times.start, times.start + len(times) * times.step)
    for page in reads.pages(TICK, span, ("time_ns", "price", "amount", "taker_buy")):
        places = (page["time_ns"].to_numpy() - times.start) // times.step
        amounts = float_column(page, "amount")
        bought = np.nan_to_num(float_column(page, "taker_buy"), nan=0.5)
        for index, weights in enumerate((amounts * float_column(page, "price"), amounts, amounts * bought)):
            sums[index] += np.bincount(places, weights, len(times))
    return [
        {"price": value / amount, "amount": amount, "bought": bought} if amount else None
        for value, amount, bought in sums.T.tolist()
    ]
