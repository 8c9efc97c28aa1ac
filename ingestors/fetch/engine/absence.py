"""Decides when a missing row means that nothing was traded: when enough answers to different windows agree.

Only time between two rows of one period can be empty (:class:`RowBounds`). Before the oldest row the exchange may have
dropped its bars, and after the newest it may be late.

An answer is evidence about an empty bucket only when it has some row of the requested window. A bucket is accepted as
empty when enough such answers agree.
Each is asked with another window, so that one fault of the endpoint cannot hide the same bucket twice::

    main      |rrrrr.....rrrrr|            a gap is found
    fine      |rrrrrrrrrr.....|            it lies at the end of the window
    fine               |.....rrrrrrrrrr|   it lies at its beginning
    coarse    |R  R  R  R  .  R  R  R|     a longer period with rows far around: for gaps longer than a window

If the exchange also sends rows for buckets without trades, a gap is an outage, and one more answer must agree. An
answer's empty range is disregarded if another answer has a row in it, because the page was then truncated.

An exchange may have lost the candles of a period and kept longer ones. So if empty time holds a whole longer candle,
that one is asked for (:class:`LostCandles`). If it has a volume, its time is not empty.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from ingestors.engine.values import Capabilities, FetchedBar
from relay.model.periods import DAY_NS, SECOND_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range, intersect, subtract, union

__all__ = [
    "AbsenceCounter",
    "CandleQuery",
    "LostCandles",
    "RowBounds",
    "SearchPlan",
    "largest_candle_query",
    "pause_ns",
]

_ANSWERS = 2
_DENSE_ANSWERS = 3
_COARSE_FACTOR_MIN = 8
_FINE_SHAPES = {1: (2, 0), 4: (0, 2), 7: (1, 1)}
"""Where the gap lies in the query window, by round: 0 at the start, 1 in the middle, 2 at the end.

Only the rounds that query the gap's own period are listed.

The first number is for endpoints that accept an end time, the second for those that answer up to the present."""
_WIDE_SHAPES = {1: (2, 0), 4: (1, 1), 7: (2, 0)}
"""Gaps that fill the range are queried in two halves.

By round, this says where each half lies in its query window: 0 at the start, 1 in the middle, 2 at the end.
"""

_GAPS_ONE_BY_ONE_MAX = 8
"""The most gaps that are queried separately. More are queried as one range."""
_PAUSES_NS = (0, 0, 0, SECOND_NS, 0, 5 * SECOND_NS, 15 * SECOND_NS)
"""The pause before each round, long enough that a transient fault is over by the last round."""


@dataclass(frozen=True, slots=True)
class CandleQuery:
    """A window of one period to be asked for."""

    period_seconds: int
    window: Range


class RowBounds:
    """By period, the oldest and the newest row that an attempt has seen."""

    def __init__(self) -> None:
        self._hulls: dict[int, Range] = {}

    def note(self, period_seconds: int, starts_ns: Sequence[int]) -> None:
        """Widen a period's bounds to include rows with these start times."""
        if starts_ns:
            first_ns = min(starts_ns)
            end_ns = max(starts_ns) + period_seconds * SECOND_NS
            known = self._hulls.get(period_seconds, Range(first_ns, end_ns))
            self._hulls[period_seconds] = Range(min(known.start_ns, first_ns), max(known.end_ns, end_ns))

    def of(self, period_seconds: int) -> Range:
        """Return the time from the oldest row to the end of the newest; empty without any."""
        return self._hulls.get(period_seconds, Range(0, 0))


class AbsenceCounter:
    """Counts how many valid answers had no row for each time.

    Args:
        is_dense: the exchange sends rows for buckets without trades too.
    """

    def __init__(self, *, is_dense: bool) -> None:
        self._levels: list[list[Range]] = [[] for _ in range(_DENSE_ANSWERS if is_dense else _ANSWERS)]
        self._empty_answers: list[list[Range]] = []
        self._rows_ns: list[int] = []
        self._longer: dict[int, list[Range]] = {}

    @property
    def repeatedly_empty_ranges(self) -> list[Range]:
        """The ranges for which enough answers had no row."""
        return self._levels[-1]

    def empty_ranges_around(self, gaps: Sequence[Range]) -> list[Range]:
        """Return the ranges without any row that hold some gaps. They may reach beyond the page that is being read."""
        return [empty for empty in self._levels[0] if intersect(empty, gaps)]

    def proven_empty_ranges(self, period_seconds: int, bounds: RowBounds) -> list[Range]:
        """Return the ranges that enough answers have shown as empty, and that have rows on both sides.

        Those rows may be of a longer period, if that period has no row in the range either.
        """
        longer = (part for period, empties in self._longer.items() for part in intersect(bounds.of(period), empties))
        return [
            part
            for between in union([bounds.of(period_seconds), *longer])
            for part in intersect(between, self.repeatedly_empty_ranges)
        ]

    def record_longer_period_gaps(self, period_seconds: int, empties: Sequence[Range]) -> None:
        """Record the ranges in which an answer for a longer period had no rows."""
        kept = (empty for empty in empties if not self._has_row(empty))
        self._longer[period_seconds] = union([*self._longer.get(period_seconds, ()), *kept])

    def deny(self, empties: Sequence[Range]) -> None:
        """Count one answer that held rows, but none in these ranges."""
        if not (empties := [empty for empty in empties if not self._has_row(empty)]):
            return
        self._empty_answers.append(empties)
        for level in range(len(self._levels) - 1, 0, -1):
            again = [part for empty in empties for part in intersect(empty, self._levels[level - 1])]
            self._levels[level] = union([*self._levels[level], *again])
        self._levels[0] = union([*self._levels[0], *empties])

    def record_rows(self, starts_ns: Sequence[int]) -> None:
        """Record an answer's rows, and discard the earlier empty ranges that contain one."""
        self._rows_ns = sorted({*self._rows_ns, *starts_ns})
        if any(self._has_row(empty) for empty in self._levels[0]):
            denials = self._empty_answers
            self._empty_answers = []
            self._levels = [[] for _ in self._levels]
            for empties in denials:
                self.deny(empties)

    def forget_before(self, time_ns: int) -> None:
        """Drop the state before a time, except the last row, which can still refute an empty range that spans it."""
        rest = Range(time_ns, 2**63)
        # A range that reaches this time stays whole, because a longer candle may lie across two pages.
        reaching = [empty for empty in self._levels[0] if empty.end_ns >= time_ns]
        self._levels = [reaching, *(intersect(rest, level) for level in self._levels[1:])]
        self._empty_answers = [kept for empties in self._empty_answers if (kept := intersect(rest, empties))]
        self._longer = {period: intersect(rest, empties) for period, empties in self._longer.items()}
        del self._rows_ns[: max(0, bisect_left(self._rows_ns, time_ns) - 1)]

    def _has_row(self, span: Range) -> bool:
        return bisect_left(self._rows_ns, span.start_ns) < bisect_left(self._rows_ns, span.end_ns)


class LostCandles:
    """Finds the time without rows in which a longer candle of the exchange shows trades.

    Attributes:
        ranges: the time of such candles.
    """

    def __init__(self, period_seconds: int, capabilities: Capabilities) -> None:
        self._capabilities = capabilities
        longer = (one for one in capabilities.native_periods if one > period_seconds and one % period_seconds == 0)
        # Exchanges begin their weeks on different days.
        self._periods = sorted((one for one in longer if one * SECOND_NS <= DAY_NS), reverse=True)
        self._asked: dict[int, list[Range]] = {period: [] for period in self._periods}
        self._traded: dict[int, list[Range]] = {period: [] for period in self._periods}
        self.ranges: list[Range] = []

    def question(self, empties: Sequence[Range]) -> CandleQuery | None:
        """Return the next query for the longest candles that lie inside empty ranges; None once all are judged."""
        for empty in empties:
            left = [empty]
            for period in self._periods:
                wholes = [whole for part in left if (whole := _whole_buckets(part, period))]
                if unasked := [part for whole in wholes for part in subtract(whole, self._asked[period])]:
                    return largest_candle_query(unasked[0].start_ns, period, self._capabilities)
                lost = (part for whole in wholes for part in intersect(whole, self._traded[period]))
                self.ranges = list(union([*self.ranges, *lost]))
                left = [rest for part in left for rest in subtract(part, wholes)]
        return None

    def on_answer(self, query: CandleQuery, bars: Iterable[FetchedBar]) -> None:
        """Record the answer to a query. A candle that was moved onto the grid says nothing about its bucket."""
        period = query.period_seconds
        starts_ns = (bar.start_ns for bar in bars if (bar.volume or bar.quote_volume) and not bar.incomplete)
        traded = (Range(start_ns, start_ns + period * SECOND_NS) for start_ns in starts_ns)
        self._traded[period] = list(union([*self._traded[period], *traded]))
        self._asked[period] = list(union([*self._asked[period], query.window]))

    def forget_before(self, time_ns: int) -> None:
        """Drop the candles that end before a time."""
        self.ranges = [one for one in self.ranges if one.end_ns > time_ns]
        self._traded = {period: [one for one in own if one.end_ns > time_ns] for period, own in self._traded.items()}


def _whole_buckets(span: Range, period_seconds: int) -> Range:
    start_ns = align_up_ns(span.start_ns, period_seconds)
    return Range(start_ns, max(start_ns, align_down_ns(span.end_ns, period_seconds)))


class SearchPlan:
    """Chooses the windows to query in each round, moving to a longer period when a shorter one returns no rows.

    Args:
        period_seconds: the period of the missing buckets.
    """

    def __init__(self, period_seconds: int, capabilities: Capabilities) -> None:
        self._period_seconds = period_seconds
        self._capabilities = capabilities
        natives = sorted(capabilities.native_periods)
        longer = [native for native in natives if native > period_seconds and native % period_seconds == 0]
        self._coarser = [native for native in longer if native >= _COARSE_FACTOR_MIN * period_seconds] or longer
        self._index = 0
        self._is_again = False

    @property
    def longest_multiple_period(self) -> int | None:
        """The exchange's longest period whose buckets are made of whole ones of this period."""
        return self._coarser[-1] if self._coarser else None

    def note(self, period_seconds: int, *, has_rows: bool) -> None:
        """Record an answer's outcome.

        After an empty answer, try a longer period. Otherwise query the same period with a shifted window.
        """
        if period_seconds == self._period_seconds:
            return
        self._is_again = has_rows and not self._is_again
        self._index += not has_rows

    def questions(self, round_number: int, gaps: Sequence[Range], *, is_silent: bool) -> list[CandleQuery]:
        """Return what to ask about gaps in a round, counted from 1; nothing when the round does not fit them.

        ``is_silent`` means that an answer for the buckets' own period had no rows.
        """
        if round_number in _FINE_SHAPES:
            return _same_period_queries(gaps, self._period_seconds, self._capabilities, round_number)
        # Longer periods help only if a whole window lies inside the gap. Each is queried with two different windows.
        if not (is_silent or self._is_again):
            return []
        for period_seconds in self._coarser[self._index :]:
            found = _longer_period_queries(gaps, period_seconds, self._capabilities, is_first=not self._is_again)
            if found:
                return found
            self._index += 1
        return []


def pause_ns(round_number: int, *, is_dense: bool) -> int:
    """Return the wait before a round, counted from 1. The checks of a suspected outage are spread over time."""
    return max(_PAUSES_NS[min(round_number, len(_PAUSES_NS)) - 1], SECOND_NS if is_dense else 0)


def largest_candle_query(start_ns: int, period_seconds: int, capabilities: Capabilities) -> CandleQuery:
    """Return the largest window of a period from a time on."""
    start_ns = align_down_ns(start_ns, period_seconds)
    rows_max = capabilities.window_rows_max or capabilities.page_rows_max
    return CandleQuery(period_seconds, Range(start_ns, start_ns + rows_max * period_seconds * SECOND_NS))


def _same_period_queries(
    gaps: Sequence[Range], period_seconds: int, capabilities: Capabilities, round_number: int
) -> list[CandleQuery]:
    """Return windows around the gaps that include neighboring rows, but are smaller than the main window.

    If there are many gaps, as in a sparse market, or one is longer than half a window, return two full-size windows
    instead.
    """
    period_ns = period_seconds * SECOND_NS
    rows_max = capabilities.window_rows_max or capabilities.page_rows_max
    hull = Range(gaps[0].start_ns, gaps[-1].end_ns)
    if len(gaps) > _GAPS_ONE_BY_ONE_MAX or any(_bar_count(gap, period_ns) > rows_max // 2 for gap in gaps):
        middle_ns = hull.start_ns + (_bar_count(hull, period_ns) + 1) // 2 * period_ns
        parts = [Range(hull.start_ns, middle_ns), Range(middle_ns, hull.end_ns)]
        shapes = zip(parts, _WIDE_SHAPES[round_number], strict=True)
        windows = [_window_around(part, rows_max, halves, period_ns) for part, halves in shapes if part]
    else:
        halves = _FINE_SHAPES[round_number][0 if capabilities.bounds_end else 1]
        piece_ns = max(1, rows_max // 6) * period_ns
        starts = [(ns, gap.end_ns) for gap in gaps for ns in range(gap.start_ns, gap.end_ns, piece_ns)]
        pieces = [Range(start_ns, min(start_ns + piece_ns, end_ns)) for start_ns, end_ns in starts]
        windows = [_window_around(piece, max(1, rows_max // 2), halves, period_ns) for piece in pieces]
    return [CandleQuery(period_seconds, window) for window in windows]


def _bar_count(span: Range, period_ns: int) -> int:
    return (span.end_ns - span.start_ns) // period_ns


def _window_around(part: Range, rows: int, halves_before: int, period_ns: int) -> Range:
    """Return a window of so many rows around a part of the time."""
    room = max(0, rows - _bar_count(part, period_ns))
    start_ns = max(0, part.start_ns - room * halves_before // 2 * period_ns)
    return Range(start_ns, start_ns + rows * period_ns)


def _longer_period_queries(
    gaps: Sequence[Range], period_seconds: int, capabilities: Capabilities, *, is_first: bool
) -> list[CandleQuery]:
    """Return one query of a longer period whose window contains all gaps.

    A third of the window's spare rows precede the gaps in the first query, and two thirds in the second.
    """
    rows_max = capabilities.window_rows_max or capabilities.page_rows_max
    period_ns = period_seconds * SECOND_NS
    hull = Range(align_down_ns(gaps[0].start_ns, period_seconds), align_up_ns(gaps[-1].end_ns, period_seconds))
    spare = rows_max - (hull.end_ns - hull.start_ns) // period_ns
    if spare < 2:
        return []
    before = spare // 3 if is_first else spare - spare // 3
    start_ns = max(0, hull.start_ns - before * period_ns)
    return [CandleQuery(period_seconds, Range(start_ns, start_ns + rows_max * period_ns))]
