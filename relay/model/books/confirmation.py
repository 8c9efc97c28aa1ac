"""Uses a market's stored quotes to confirm a best level that lies outside the book's known price range. No I/O."""

from __future__ import annotations

from functools import lru_cache

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.levels import Bounds, PriceLevels
from relay.model.books.withdrawals import ReadPage, read_nonempty_pages
from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.kinds.registry import QUOTE
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range
from relay.model.scaled import from_scaled

__all__ = ["QUOTE_REACH_NS", "StoredQuotes"]

QUOTE_REACH_NS = 2 * MINUTE_NS
"""How far from a book row's time quotes are read.

A row is compared with the quotes of its own minute and of both adjacent minutes, because quotes may be timestamped by
the host's clock.
"""
_COLUMNS = pa.schema(map(QUOTE.storage.columns.field, ("number", "time_ns", "received_ns", "sequence", *QUOTE_NUMBERS)))


class _SortedQuotes:
    """Quotes in the order of one column."""

    def __init__(self, rows: pa.Table, column: str) -> None:
        self.rows = rows.sort_by([(column, "ascending"), ("number", "ascending")])
        self._keys = self.rows[column].to_numpy()
        self._has_successor = np.append(np.diff(self.rows["number"].to_numpy()) == 1, False)

    def index_at(self, key: int) -> int | None:
        """Return the index of the last quote at or before ``key``; None if a later quote may be missing."""
        index = int(self._keys.searchsorted(key, "right")) - 1
        is_proved = index >= 0 and (self._has_successor[index] or self._keys[index] == key)
        return index if is_proved else None

    def has_level(self, index: int, side: str, level: tuple[int, int], decimals: tuple[int, int]) -> bool:
        quoted = [self.rows[f"{side}_{what}"][index].as_py() for what in ("price", "amount")]
        return quoted == list(map(from_scaled, level, decimals, strict=False))


class StoredQuotes:
    """One market's quotes. A minute of them is read when a book first needs it."""

    def __init__(self, read: ReadPage) -> None:
        self._read = read
        self._quotes_of_minute = lru_cache(3)(self._read_minute)
        self._quotes_around = lru_cache(1)(self._read_around)

    def confirmed(self, levels: PriceLevels, bounds: Bounds, time_ns: int, sequence: int | None) -> Bounds:
        """Return the bounds, extended to each best level that equals the quote of that moment in price and amount.

        The quote is found by sequence number if both the book and the quotes have one, and otherwise by exchange time.
        """
        by_sequence, by_time = self._quotes_around(time_ns // MINUTE_NS)
        if sequence is not None and len(by_sequence.rows):
            quotes = by_sequence
            index = quotes.index_at(sequence)
        else:
            quotes = by_time
            index = quotes.index_at(time_ns)
        if index is None:
            return bounds
        bid, bid_amount, ask, ask_amount = levels.best()
        low, high = bounds
        if low is not None and bid < low and quotes.has_level(index, "bid", (bid, bid_amount), levels.decimals):
            low = bid
        if high is not None and ask > high and quotes.has_level(index, "ask", (ask, ask_amount), levels.decimals):
            high = ask
        return low, high

    def _read_around(self, minute: int) -> tuple[_SortedQuotes, _SortedQuotes]:
        rows = pa.concat_tables(map(self._quotes_of_minute, range(max(0, minute - 1), minute + 2)))
        numbered = rows.filter(rows["sequence"].is_valid())
        dated = rows.filter(pc.not_equal(rows["time_ns"], rows["received_ns"]))
        return _SortedQuotes(numbered, "sequence"), _SortedQuotes(dated, "time_ns")

    def _read_minute(self, minute: int) -> pa.Table:
        span = Range(minute * MINUTE_NS, (minute + 1) * MINUTE_NS)
        return pa.concat_tables([_COLUMNS.empty_table(), *read_nonempty_pages(self._read, span, _COLUMNS)])
