"""Searches for rows of a period outside the requested range: the next one, an earlier one, the oldest.

A search is a generator. It yields questions, is sent the bucket starts that each answer has inside its window
(ascending), and returns its result. Longer periods show where trades are, so that a quiet market costs few requests.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from typing import TypeVar

from ingestors.engine.values import Capabilities
from ingestors.fetch.engine.absence import CandleQuery
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range

__all__ = ["RowSearch", "Search"]

T = TypeVar("T")
Search = Generator[CandleQuery, Sequence[int], T]
_SCAN_WINDOWS_MAX = 64


class RowSearch:
    """The searches for one period, up to the exchange's time ``now_ns``."""

    def __init__(self, period_seconds: int, capabilities: Capabilities, *, now_ns: int) -> None:
        self._period = period_seconds
        self._rows = capabilities.window_rows_max or capabilities.page_rows_max
        self._periods = sorted({period_seconds, *(p for p in capabilities.native_periods if p % period_seconds == 0)})
        self._longest = self._periods[-1]
        self._now_ns = now_ns

    def later(self, from_ns: int) -> Search[int | None]:
        """Return the start of any row at or after a time."""
        newest = self._query_ending_at(
            self._period, align_down_ns(self._now_ns, self._period) + self._period * SECOND_NS
        )
        for question in (self._query_starting_at(self._period, from_ns), newest):
            if starts := [start for start in (yield question) if start >= from_ns]:
                return starts[-1]
            if question.window.end_ns > self._now_ns:
                break
        if question is not newest or self._longest == self._period:
            return None
        traded = yield (question := self._query_starting_at(self._longest, from_ns))
        if question.window.end_ns <= self._now_ns:
            traded = (yield self._query_ending_at(self._longest, self._now_ns + self._longest * SECOND_NS)) or traded
        found = (yield from self._find_edge_row_in_bucket(traded[-1], pick=-1)) if traded else None
        return found if found is not None and found >= from_ns else None

    def earlier(self, before_ns: int) -> Search[int | None]:
        """Return the start of a row shortly before a time."""
        if starts := (yield self._query_ending_at(self._period, before_ns)):
            return starts[0]
        if self._longest == self._period:
            return None
        longest_ns = self._longest * SECOND_NS
        traded = yield self._query_ending_at(self._longest, align_down_ns(before_ns, self._longest) + longest_ns)
        for start_ns in reversed(traded[-2:]):
            found = yield from self._find_edge_row_in_bucket(start_ns, pick=0)
            if found is not None and found < before_ns:
                return found
        return None

    def oldest(self, from_ns: int) -> Search[int | None]:
        """Return the first row at or after a time: at the listing, or where the exchange's retention begins."""
        if starts := (yield self._query_starting_at(self._period, from_ns)):
            return starts[0]
        if (traded := (yield from self._find_first_nonempty_page(from_ns))) is None:
            return None
        for start_ns in traded[:2]:
            found = yield from self._find_edge_row_in_bucket(start_ns, pick=0)
            if found is not None and found >= from_ns:
                return (yield from self._scan_for_first_row(max(from_ns, traded[0]), found))
        return (yield from self._bisect_retention_start(max(from_ns, traded[0])))

    def _bisect_retention_start(self, low_ns: int) -> Search[int | None]:
        """Find the retention edge after ``low_ns``, where longer periods have rows and this one has none."""
        high_ns = self._now_ns
        best = None
        while high_ns - low_ns > self._page_duration_ns(self._period):
            middle_ns = align_up_ns((low_ns + high_ns) // 2, self._period)
            found = next(iter((yield self._query_starting_at(self._period, middle_ns))), None)
            if found is None and (
                traded := (yield self._query_starting_at(self._longest, align_up_ns(middle_ns, self._longest)))
            ):
                # An empty answer may be a quiet market. It means expired bars only if a longer period shows trades.
                found = yield from self._find_edge_row_in_bucket(traded[0], pick=0)
                if found is None:
                    low_ns = middle_ns
                    continue
            high_ns = middle_ns
            best = min((one for one in (best, found) if one is not None), default=None)
        return None if best is None else (yield from self._scan_for_first_row(low_ns, best))

    def _scan_for_first_row(self, from_ns: int, known_ns: int) -> Search[int]:
        """Return the first row between a time and a known row."""
        length_ns = self._page_duration_ns(self._period)
        for start_ns in range(max(from_ns, known_ns - _SCAN_WINDOWS_MAX * length_ns), known_ns, length_ns):
            if starts := (yield self._query_starting_at(self._period, start_ns)):
                known_ns = starts[0]
                break
        # Bisect the last window, because some exchanges refuse a window that begins before their retention.
        low_ns = max(from_ns, known_ns - length_ns)
        high_ns = known_ns
        while (middle_ns := align_down_ns((low_ns + high_ns) // 2, self._period)) > low_ns:
            if starts := (yield self._query_starting_at(self._period, middle_ns)):
                high_ns = middle_ns
                known_ns = min(known_ns, starts[0])
            else:
                low_ns = middle_ns
        return known_ns

    def _find_first_nonempty_page(self, from_ns: int) -> Search[Sequence[int] | None]:
        """Return the first answer of the longest period that has rows. Bisection would miss a market that paused."""
        from_ns = align_down_ns(from_ns, self._longest)
        length_ns = self._page_duration_ns(self._longest)
        step_ns = max(length_ns, (self._now_ns - from_ns) // _SCAN_WINDOWS_MAX)
        for start_ns in range(from_ns, self._now_ns, step_ns):
            if starts := (yield self._query_starting_at(self._longest, start_ns)):
                # A step may be longer than a window, and the listing may lie in the part that was skipped.
                for skipped_ns in range(max(from_ns, start_ns - step_ns + length_ns), start_ns, length_ns):
                    if earlier := (yield self._query_starting_at(self._longest, skipped_ns)):
                        return earlier
                return starts
        return None

    def _find_edge_row_in_bucket(self, start_ns: int, *, pick: int) -> Search[int | None]:
        """Return the first (0) or last (-1) row inside a bucket of the longest period, through ever shorter ones."""
        outer = self._longest
        while outer > self._period:
            shorter = [period for period in self._periods if period < outer]
            inner = next((period for period in shorter if period * self._rows >= outer), shorter[-1])
            starts: Sequence[int] = ()
            windows = range(start_ns, min(start_ns + outer * SECOND_NS, self._now_ns), self._page_duration_ns(inner))
            for window_ns in (windows[::-1] if pick else windows)[:_SCAN_WINDOWS_MAX]:
                if starts := (yield self._query_starting_at(inner, window_ns)):
                    break
            if not starts:
                return None
            start_ns = starts[pick]
            outer = inner
        return start_ns

    def _page_duration_ns(self, period_seconds: int) -> int:
        return self._rows * period_seconds * SECOND_NS

    def _query_starting_at(self, period_seconds: int, start_ns: int) -> CandleQuery:
        start_ns = max(0, align_down_ns(start_ns, period_seconds))
        return CandleQuery(period_seconds, Range(start_ns, start_ns + self._page_duration_ns(period_seconds)))

    def _query_ending_at(self, period_seconds: int, end_ns: int) -> CandleQuery:
        return self._query_starting_at(period_seconds, end_ns - self._page_duration_ns(period_seconds))
