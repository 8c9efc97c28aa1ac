"""A set of integers stored as intervals: sequence numbers, trade ids and time ranges."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable

__all__ = ["Interval", "IntervalSet"]

Interval = tuple[int, int]
"""First and last number, inclusive."""


class IntervalSet:
    """A set of integers. Adding the successor of the highest member takes constant time.

    Args:
        spans: the initial members.
        spans_max: above this many spans the lowest is dropped, and every number up to its end counts as a member.
    """

    __slots__ = ("_firsts", "_floor", "_lasts", "_spans_max")

    def __init__(self, spans: Iterable[Interval] = (), *, spans_max: int | None = None) -> None:
        self._firsts: list[int] = []
        self._lasts: list[int] = []
        self._spans_max = spans_max
        self._floor = -(2**127)
        for first, last in sorted(spans):
            self.add_span(first, last)

    def __bool__(self) -> bool:
        return bool(self._firsts)

    def __contains__(self, number: int) -> bool:
        index = bisect_right(self._firsts, number) - 1
        return number <= self._floor or (index >= 0 and number <= self._lasts[index])

    @property
    def spans(self) -> list[Interval]:
        """All spans, ascending."""
        return list(zip(self._firsts, self._lasts, strict=True))

    def add(self, number: int) -> bool:
        """Add a number; return whether it was not there."""
        lasts = self._lasts
        if lasts and number == lasts[-1] + 1:
            lasts[-1] = number
            return True
        if number in self:
            return False
        self.add_span(number, number)
        return True

    def add_span(self, first: int, last: int) -> None:
        """Add the numbers from first to last."""
        if last < first:
            return
        firsts = self._firsts
        lasts = self._lasts
        low = bisect_left(lasts, first - 1)
        high = bisect_right(firsts, last + 1)
        if low < high:
            first = min(first, firsts[low])
            last = max(last, lasts[high - 1])
        firsts[low:high] = [first]
        lasts[low:high] = [last]
        if self._spans_max is not None and len(firsts) > self._spans_max:
            self._floor = max(self._floor, lasts[0])
            del firsts[0], lasts[0]

    def remove(self, number: int) -> bool:
        """Remove a number; return whether it was a member."""
        return bool(self._firsts) and self.remove_span(number, number) == 1

    def remove_span(self, first: int, last: int) -> int:
        """Remove all numbers from first to last; return how many were members."""
        gone = self.present(first, last)
        for low, high in gone:
            self._remove_from_interval(low, high)
        return sum(high - low + 1 for low, high in gone)

    def present(self, first: int, last: int) -> list[Interval]:
        """Return which numbers from first to last are there."""
        low = bisect_left(self._lasts, first)
        high = bisect_right(self._firsts, last)
        return [(max(first, self._firsts[i]), min(last, self._lasts[i])) for i in range(low, high)]

    def absent(self, first: int, last: int) -> list[Interval]:
        """Return which numbers from first to last are not there."""
        found: list[Interval] = []
        next_number = max(first, self._floor + 1)
        for low, high in self.present(first, last):
            if low > next_number:
                found.append((next_number, low - 1))
            next_number = max(next_number, high + 1)
        if next_number <= last:
            found.append((next_number, last))
        return found

    def count(self, first: int, last: int) -> int:
        """Return how many numbers from first to last are there."""
        return sum(high - low + 1 for low, high in self.present(first, last))

    def _remove_from_interval(self, low: int, high: int) -> None:
        index = bisect_right(self._firsts, low) - 1
        first = self._firsts[index]
        last = self._lasts[index]
        rest = [span for span in ((first, low - 1), (high + 1, last)) if span[0] <= span[1]]
        self._firsts[index : index + 1] = [span[0] for span in rest]
        self._lasts[index : index + 1] = [span[1] for span in rest]
