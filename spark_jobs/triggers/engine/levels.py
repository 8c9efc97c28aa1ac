"""Conditions sorted by level, so that a price move visits only the levels that it crosses."""

from __future__ import annotations

from bisect import bisect_left, bisect_right

from relay.patterns.values import RATIO_DECIMALS, Direction, PriceMove, Reference, TickSurge
from spark_jobs.triggers.engine.listeners import Hits, SourceListener
from spark_jobs.triggers.engine.windows import TickWindow

__all__ = ["CrossIndex", "MoveSeries", "RatioSeries", "SurgeSeries", "create_ratio_series"]

Entry = tuple[SourceListener, int, Direction]
"""A condition's listener, the bit mask of its signal, and its direction."""

_MULTIPLE: int = 10**RATIO_DECIMALS
_PERCENT: int = 100 * _MULTIPLE
_INFINITE: int = 10**100


class _Levels:
    """Parallel lists of levels, ascending, and entries."""

    def __init__(self) -> None:
        self.levels: list[int] = []
        self.entries: list[Entry] = []

    def __len__(self) -> int:
        return len(self.levels)

    def add(self, level: int, entry: Entry) -> None:
        place = bisect_right(self.levels, level)
        self.levels.insert(place, level)
        self.entries.insert(place, entry)

    def remove(self, level: int, listener: SourceListener) -> None:
        """Remove a listener's entries at a level, if there are any."""
        low = bisect_left(self.levels, level)
        high = bisect_right(self.levels, level)
        kept = [entry for entry in self.entries[low:high] if entry[0] is not listener]
        self.levels[low:high] = [level] * len(kept)
        self.entries[low:high] = kept

    def collect(self, low: int, high: int, way: Direction, hits: Hits) -> None:
        """Add the entries in [low, high) to the hits, except those for the opposite direction."""
        for listener, mask, direction in self.entries[low:high]:
            if direction is way or direction is Direction.EITHER:
                hits[listener] = hits.get(listener, 0) | mask


class CrossIndex(_Levels):
    """The price levels of all crossing conditions on one ticker, sorted.

    A level is crossed when the price is beyond it and the last price that differed from it was on the other side; so
    only the last price and the last one that differed from that are needed, for all thresholds together.
    """

    def cross(self, before: int | None, last: int, price: int, hits: Hits) -> None:
        """Add the conditions whose level is crossed by a move from ``last`` to ``price`` to the hits.

        Args:
            before: the last price that was not ``last``; None when there was none.
            hits: receives the signals of the crossed levels.
        """
        levels = self.levels
        if price > last:
            came_from_below = before is not None and before < last
            low = bisect_left(levels, last) if came_from_below else bisect_right(levels, last)
            self.collect(low, bisect_left(levels, price), Direction.UP, hits)
        else:
            came_from_above = before is not None and before > last
            high = bisect_right(levels, last) if came_from_above else bisect_left(levels, last)
            self.collect(bisect_right(levels, price), high, Direction.DOWN, hits)


class RatioSeries(_Levels):
    """A ratio, such as a price move, recomputed at each tick. A condition holds while the ratio is at least its level.

    Attributes:
        value: the ratio at the last tick; None if it was undefined.
        reach_ns: the length of the look-back window.
        needs_full_window: the ratio is valid only once the whole window lies after the trigger's start.
        grows_with_reach: whether, for positive prices, a shorter window never gives a higher value.
    """

    reach_ns = 0
    needs_full_window = False
    grows_with_reach = False

    def __init__(self) -> None:
        super().__init__()
        self.value: int | None = None

    def may_reach(self, level: int, time_ns: int, start_ns: int, *, is_positive: bool) -> bool:
        """Return whether the value at the last tick could reach a level if the window began at ``start_ns``.

        Args:
            time_ns: the time of the last tick.
            start_ns: the earliest time that the window may include.
            is_positive: whether all prices of the window are above 0.
        """
        if self.needs_full_window and time_ns - self.reach_ns + 1 < start_ns:
            return False
        is_bound = self.grows_with_reach and is_positive
        return not is_bound or (self.value is not None and self.value >= level)

    def at(self, window: TickWindow, time_ns: int, price: int, start_ns: int) -> int | None:
        """Return the ratio at a tick, ignoring ticks before ``start_ns``."""
        raise NotImplementedError

    def move(self, value: int | None, hits: Hits) -> None:
        """Set the value for the next tick, and add the conditions that have just become true to the hits."""
        before = self.value
        self.value = value
        if value is None or not self.levels or (before is not None and value <= before):
            return
        low = 0 if before is None else bisect_right(self.levels, before)
        self.collect(low, bisect_right(self.levels, value), Direction.EITHER, hits)


class MoveSeries(RatioSeries):
    """The price move in percent x 10^RATIO_DECIMALS, rounded down, which compares exactly with integer levels."""

    def __init__(self, window_ns: int, direction: Direction, reference: Reference) -> None:
        super().__init__()
        self.reach_ns = window_ns
        self.grows_with_reach = reference is Reference.EXTREME
        self._is_up = direction is not Direction.DOWN
        self._is_down = direction is not Direction.UP

    def at(self, window: TickWindow, time_ns: int, price: int, start_ns: int) -> int | None:
        """Return the move up to a tick; None without a reference above 0."""
        start_ns = max(start_ns, time_ns - self.reach_ns + 1)
        low = high = None
        if not self.grows_with_reach:
            low = high = window.history.first_price_since(start_ns) if window.history else None
        elif window.lows is not None and window.highs is not None:
            low = window.lows.since(start_ns) if self._is_up else None
            high = window.highs.since(start_ns) if self._is_down else None
        rise = (price - low) * _PERCENT // low if self._is_up and low is not None and low > 0 else None
        fall = (high - price) * _PERCENT // high if self._is_down and high is not None and high > 0 else None
        return fall if rise is None or (fall is not None and fall > rise) else rise


class SurgeSeries(RatioSeries):
    """A window's amount over the mean of the preceding windows, times 10^RATIO_DECIMALS, rounded up, minus 1.

    With this rounding, ``value >= level`` holds exactly when the true ratio is strictly above the level.
    """

    needs_full_window = True

    def __init__(self, window_ns: int, count: int) -> None:
        super().__init__()
        self.reach_ns = window_ns * (count + 1)
        self._window_ns = window_ns
        self._count = count

    def at(self, window: TickWindow, time_ns: int, price: int, start_ns: int) -> int | None:  # noqa: ARG002
        """Return the value at a tick, ignoring ``start_ns``; None if nothing was traded in any of the windows."""
        if window.history is None:
            return None
        first_ns = time_ns - self.reach_ns + 1
        middle_ns = time_ns - self._window_ns + 1
        amount = window.history.amount(middle_ns, time_ns + 1)
        base = window.history.amount(first_ns, middle_ns)
        if base > 0:
            return -(-amount * self._count * _MULTIPLE // base) - 1
        return _INFINITE if amount > 0 else None


def create_ratio_series(leaf: PriceMove | TickSurge) -> RatioSeries:
    """Return a new series for a condition; conditions that differ in their level alone share one."""
    if isinstance(leaf, PriceMove):
        return MoveSeries(leaf.window_ns, leaf.direction, leaf.reference)
    return SurgeSeries(leaf.window_ns, leaf.count)
