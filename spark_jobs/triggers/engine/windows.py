"""Sliding windows over a ticker's recent ticks: extremes, prices and sums of amounts.

One window serves all conditions of a ticker, whatever their lengths: each asks for its own start.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import NamedTuple

import msgspec

__all__ = ["Extremes", "Lookback", "TickHistory", "TickWindow"]

_COMPACT_MIN = 64


class Lookback(NamedTuple):
    """The look-back times that conditions need, for price extremes and for individual ticks; 0 if not needed."""

    extremes_ns: int = 0
    history_ns: int = 0


class Extremes(msgspec.Struct, omit_defaults=True):
    """Sliding maximum (sign 1) or minimum (sign -1), kept as a monotonic queue."""

    sign: int
    times: list[int] = msgspec.field(default_factory=list)
    values: list[int] = msgspec.field(default_factory=list)
    """The value at each time, multiplied by the sign, in descending order."""
    head: int = 0

    def push(self, time_ns: int, value: int) -> None:
        """Add a value, in amortised constant time. Times must not decrease."""
        signed = value * self.sign
        times = self.times
        values = self.values
        while len(values) > self.head and values[-1] <= signed:
            times.pop()
            values.pop()
        times.append(time_ns)
        values.append(signed)

    def since(self, start_ns: int) -> int | None:
        """Return the extreme of all values from a time on."""
        place = bisect_left(self.times, start_ns, lo=self.head)
        return self.values[place] * self.sign if place < len(self.times) else None

    def trim(self, start_ns: int, entries_max: int) -> int:
        """Drop the entries before a time and those beyond ``entries_max``; return the number of the latter."""
        self.head = bisect_left(self.times, start_ns, lo=self.head)
        over = max(0, len(self.times) - self.head - entries_max)
        self.head += over
        if self.head >= _COMPACT_MIN and self.head * 2 >= len(self.times):
            del self.times[: self.head], self.values[: self.head]
            self.head = 0
        return over


class TickHistory(msgspec.Struct, omit_defaults=True):
    """Prices and running sums of amounts by time.

    Attributes:
        times, prices, sums: each tick's time, price, and cumulative amount including that tick.
        before: the cumulative amount before the first tick that is kept.
    """

    times: list[int] = msgspec.field(default_factory=list)
    prices: list[int] = msgspec.field(default_factory=list)
    sums: list[int] = msgspec.field(default_factory=list)
    before: int = 0
    head: int = 0

    def push(self, time_ns: int, price: int, amount: int) -> None:
        """Add a tick. Times must not decrease."""
        self.times.append(time_ns)
        self.prices.append(price)
        self.sums.append((self.sums[-1] if self.sums else self.before) + amount)

    def first_price_since(self, start_ns: int) -> int | None:
        """Return the oldest price from a time on."""
        place = bisect_left(self.times, start_ns, lo=self.head)
        return self.prices[place] if place < len(self.times) else None

    def amount(self, start_ns: int, end_ns: int) -> int:
        """Return the sum of the amounts of [start, end)."""
        return self._sum_before(end_ns) - self._sum_before(start_ns)

    def trim(self, start_ns: int, entries_max: int) -> int:
        """Drop the entries before a time and those beyond ``entries_max``; return the number of the latter."""
        self.head = bisect_left(self.times, start_ns, lo=self.head)
        over = max(0, len(self.times) - self.head - entries_max)
        self.head += over
        if self.head >= _COMPACT_MIN and self.head * 2 >= len(self.times):
            self.before = self.sums[self.head - 1]
            del self.times[: self.head], self.prices[: self.head], self.sums[: self.head]
            self.head = 0
        return over

    def _sum_before(self, time_ns: int) -> int:
        place = bisect_left(self.times, time_ns, lo=self.head)
        return self.sums[place - 1] if place else self.before


class TickWindow(msgspec.Struct, omit_defaults=True):
    """One ticker's sliding windows of lows, highs and ticks. Those that no condition needs are None.

    The windows' lengths are not saved. After a restore, they are derived from the conditions again.
    """

    lows: Extremes | None = None
    highs: Extremes | None = None
    history: TickHistory | None = None

    def grow(self, reach: Lookback) -> None:
        """Create the windows that the conditions now need."""
        if reach.extremes_ns and self.lows is None:
            self.lows = Extremes(-1)
            self.highs = Extremes(1)
        if reach.history_ns and self.history is None:
            self.history = TickHistory()

    def shrink(self, reach: Lookback) -> None:
        """Drop the windows that no condition needs."""
        if not reach.extremes_ns:
            self.lows = self.highs = None
        if not reach.history_ns:
            self.history = None

    def is_positive(self) -> bool:
        """Return whether the lowest price held is above 0; False when lowest prices are not held."""
        lows = self.lows
        return lows is not None and lows.head < len(lows.values) and lows.values[lows.head] < 0

    def push(self, time_ns: int, price: int, amount: int, reach: Lookback, entries_max: int) -> int:
        """Add a tick and drop those outside the look-back time.

        Return how many further entries were dropped to stay within ``entries_max``.
        """
        over = 0
        if self.lows is not None and self.highs is not None:
            start_ns = time_ns - reach.extremes_ns + 1
            self.lows.push(time_ns, price)
            self.highs.push(time_ns, price)
            over += self.lows.trim(start_ns, entries_max) + self.highs.trim(start_ns, entries_max)
        if self.history is not None:
            self.history.push(time_ns, price, amount)
            over += self.history.trim(time_ns - reach.history_ns + 1, entries_max)
        return over
