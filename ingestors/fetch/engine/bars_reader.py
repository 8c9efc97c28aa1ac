"""Reads one segment of candles page by page. The paging contract for every exchange is enforced here, once.

A stretch is settled when each bucket has a row, or is accepted as empty (:mod:`ingestors.fetch.engine.absence`), or
could not be proven in so many rounds::

    MAIN window ──answer──► rows ──gap?──► round 1 … n of other windows ──no later row?──► search
    ──a gap holds a longer candle?──► that candle ──► settled
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from dataclasses import dataclass, field

from ingestors.engine.values import BarsPage, Capabilities, FetchedBar
from ingestors.fetch.engine.absence import (
    AbsenceCounter,
    CandleQuery,
    LostCandles,
    RowBounds,
    SearchPlan,
    largest_candle_query,
    pause_ns,
)
from ingestors.fetch.engine.plan import PlanSegment
from ingestors.fetch.engine.row_search import RowSearch, Search
from ingestors.fetch.engine.rows import BucketedRows, assign_rows_to_buckets
from ingestors.fetch.engine.values import BarsWanted, ReadCounts, Settled
from relay.errors import PeerError
from relay.model.periods import SECOND_NS, align_down_ns
from relay.model.ranges import Range, intersect, subtract, subtract_all
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode

__all__ = ["BarsReader", "BarsWanted", "ReadCounts", "Settled"]

_ROUNDS_MAX = 7
_MAIN_ANSWERS_MAX = 2
_GAP_BUCKETS_MIN = 60
"""The fewest empty buckets that the gap metric counts, on exchanges that omit buckets without trades."""


@dataclass(slots=True)
class _PageRangeState:
    """The rows and query state of the page-sized range that is being read."""

    span: Range
    bars: dict[int, FetchedBar] = field(default_factory=dict)
    bad: dict[int, str] = field(default_factory=dict)
    unplaced: list[str] = field(default_factory=list)
    answers: int = 0
    rounds: int = 0
    answered: set[CandleQuery] = field(default_factory=set)
    is_silent: bool = False


class BarsReader:
    """Reads one candle segment: :meth:`wanted` returns the next request, and :meth:`on_page` handles its answer.

    Args:
        bounds: the oldest and newest rows so far, which all segments of an attempt update.
        server_ns: the exchange's time.
        unsettled_ns: buckets that end after this time are within the settling time.
        is_trading: if not, empty answers are expected, and no pause is made for the exchange to recover.
    """

    def __init__(
        self,
        segment: PlanSegment,
        capabilities: Capabilities,
        *,
        counts: ReadCounts,
        bounds: RowBounds,
        server_ns: int,
        unsettled_ns: int = 2**63,
        is_trading: bool = True,
    ) -> None:
        self._is_trading = is_trading
        self._unsettled_ns = align_down_ns(unsettled_ns, segment.fetch_period_seconds)
        self._capabilities = capabilities
        self._period_seconds = segment.fetch_period_seconds
        self._period_ns = segment.fetch_period_seconds * SECOND_NS
        self._search = SearchPlan(segment.fetch_period_seconds, capabilities)
        self._counts = counts
        self._cursor_ns = segment.span.start_ns
        self._end_ns = segment.span.end_ns
        self._absence = AbsenceCounter(is_dense=capabilities.sends_empty_buckets)
        self._lost = LostCandles(segment.fetch_period_seconds, capabilities)
        self._longer: CandleQuery | None = None
        self._questions: deque[CandleQuery] = deque()
        self._stretch: _PageRangeState | None = None
        self._pause_ns = 0
        self._needs_probe = False
        self._probe: CandleQuery | None = None
        self._probes = 0
        self._bounds = bounds
        self._rows = RowSearch(segment.fetch_period_seconds, capabilities, now_ns=server_ns)
        self._later: tuple[Search[int | None], CandleQuery] | None = None
        self._is_past_newest = False
        self.unknown_from_ns: int | None = None
        """The start of the time that cannot be confirmed as empty, because the exchange has no later row."""
        self.begins_empty = False
        """Whether the first answer lacked the segment's first bucket: the market may not have been listed yet."""
        self.unserved: Range | None = None
        """A range older than the endpoint's history. The caller reads it from trades, and then resumes with candles."""

    @property
    def is_done(self) -> bool:
        """Whether the segment has been read to its end."""
        return self._cursor_ns >= self._end_ns and self._stretch is None

    @property
    def is_probing(self) -> bool:
        """Whether the last request only probes around the segment, so that its failure does not end the attempt."""
        is_longer = bool(self._questions) and self._questions[0].period_seconds != self._period_seconds
        return is_longer or self._probe is not None or self._later is not None or self._longer is not None

    def record_listing_time(self, listed_ns: int) -> None:
        """Record a time at which the exchange has data of this period."""
        self._bounds.note(self._period_seconds, [align_down_ns(listed_ns, self._period_seconds)])

    def skip_to(self, time_ns: int) -> None:
        """Skip ahead to a bucket start, and discard the range in progress."""
        if time_ns <= self._cursor_ns:
            return
        self._cursor_ns = min(time_ns, self._end_ns)
        self._stretch = None
        self._longer = None
        self._questions.clear()

    def take_pause_ns(self) -> int:
        """Return how long to wait before the next request."""
        taken = self._pause_ns
        self._pause_ns = 0
        return taken

    def wanted(self, *, rows_hint: int | None = None) -> BarsWanted:
        """Return the next request; ``rows_hint`` when fewer rows than a page are wanted."""
        rows_max = self._capabilities.page_rows_max
        if self._longer is not None:
            return BarsWanted(self._longer.period_seconds, self._longer.window, rows_max)
        if self._later is not None:
            return BarsWanted(self._later[1].period_seconds, self._later[1].window, rows_max)
        if self._needs_probe and self._search.longest_multiple_period is not None:
            self._probe = largest_candle_query(
                self._cursor_ns, self._search.longest_multiple_period, self._capabilities
            )
            return BarsWanted(self._probe.period_seconds, self._probe.window, rows_max)
        if self._stretch is None:
            self._stretch = _PageRangeState(self._main_window())
        if self._questions:
            return BarsWanted(self._questions[0].period_seconds, self._questions[0].window, rows_max)
        if rows_hint is not None and self._capabilities.window_rows_max is None:
            rows_max = max(1, min(rows_max, rows_hint))
        return BarsWanted(self._period_seconds, self._stretch.span, rows_max)

    def on_page(self, page: BarsPage, wanted: BarsWanted) -> Settled | None:
        """Handle an answer. Return a finished range, or None if it needs more requests.

        Raises:
            PeerError: NO_PROGRESS, the endpoint does not serve what it is asked for.
        """
        placed = assign_rows_to_buckets(page, wanted.window, wanted.period_seconds)
        self._bounds.note(wanted.period_seconds, placed.seen)
        if self._longer is not None and self._stretch is not None:
            self._lost.on_answer(self._longer, placed.bars.values())
            return self._check_longer_candles(self._stretch)
        if self._later is not None and self._stretch is not None:
            return self._on_later_search_page(self._later[0], placed, self._stretch)
        probe = self._probe
        self._probe = None
        if probe is not None:
            self._probes += 1
            return self._on_probe(placed, probe)
        return None if self._stretch is None else self._on_range_page(self._stretch, placed, wanted)

    def _on_range_page(self, stretch: _PageRangeState, placed: BucketedRows, wanted: BarsWanted) -> Settled | None:
        is_main = not self._questions
        self._count_row_anomalies(placed, is_main=is_main)
        if is_main:
            if not self._check_answer_in_window(stretch, placed) or self._detect_history_cutoff(stretch, placed):
                return None
            self._fit_range_to_answer(stretch, placed, wanted)
        else:
            self._questions.popleft()
        if wanted.period_seconds == self._period_seconds:
            self._take_rows(stretch, placed)
        self._record_absent_buckets(stretch, placed, wanted)
        if wanted.period_seconds == self._period_seconds and stretch.bars and is_main:
            self._is_past_newest = False
        if self._questions or self._plan_next_round(stretch) or self._start_later_row_search(stretch):
            return None
        return self._check_longer_candles(stretch)

    def _main_window(self) -> Range:
        rows = self._capabilities.window_rows_max or self._capabilities.page_rows_max
        return Range(self._cursor_ns, min(self._end_ns, self._cursor_ns + rows * self._period_ns))

    def _check_answer_in_window(self, stretch: _PageRangeState, placed: BucketedRows) -> bool:
        """Return False to repeat a request whose answer is outside the window; raise if that happens twice."""
        if placed.buckets or not placed.before + placed.after:
            return True
        is_natural = (not placed.after or not self._capabilities.bounds_end) and (
            not placed.before or self._capabilities.sends_rows_before_start
        )
        if is_natural:
            return True
        stretch.answers += 1
        if stretch.answers < _MAIN_ANSWERS_MAX:
            return False
        raise PeerError(
            f"asked for bars of [{format_ns(stretch.span.start_ns)}, {format_ns(stretch.span.end_ns)}), got "
            f"{placed.raw} rows and none of them inside, twice; the endpoint ignores the range, no progress",
            code=ErrorCode.NO_PROGRESS,
        )

    def _detect_history_cutoff(self, stretch: _PageRangeState, placed: BucketedRows) -> bool:
        """Return whether the endpoint's limited history begins inside the window, and set :attr:`unserved` if so."""
        rows_max = self._capabilities.history_rows
        if rows_max is None or placed.raw < rows_max or placed.before:
            return False
        first_ns = min(placed.buckets, default=stretch.span.end_ns)
        if first_ns > stretch.span.start_ns:
            self.unserved = Range(stretch.span.start_ns, first_ns)
            self._stretch = None
        return self.unserved is not None

    def _fit_range_to_answer(self, stretch: _PageRangeState, placed: BucketedRows, wanted: BarsWanted) -> None:
        self.begins_empty = stretch.span.start_ns not in placed.buckets
        # A full page ends at its last row; what was asked for beyond is the next page's.
        stretch.span = Range(stretch.span.start_ns, self._answer_end_ns(placed, wanted))

    def _answer_end_ns(self, placed: BucketedRows, wanted: BarsWanted) -> int:
        """Return the end of the time that an answer covers."""
        buckets = placed.buckets
        is_full = self._capabilities.window_rows_max is None and placed.raw >= wanted.rows_max
        if not buckets or not is_full or placed.after:
            return wanted.window.end_ns
        return min(buckets[-1] + wanted.period_seconds * SECOND_NS, wanted.window.end_ns)

    def _answer_start_ns(self, placed: BucketedRows, wanted: BarsWanted) -> int:
        """Return the start of the time that an answer covers, which a limited history may put inside the window."""
        rows_max = self._capabilities.history_rows
        is_short = rows_max is not None and placed.raw >= rows_max and not placed.before
        return placed.buckets[0] if is_short else wanted.window.start_ns

    def _take_rows(self, stretch: _PageRangeState, placed: BucketedRows) -> None:
        span = stretch.span
        inside = {b: bar for b, bar in placed.bars.items() if span.start_ns <= b < span.end_ns}
        if stretch.rounds and inside.keys() - stretch.bars.keys():
            # Truncated pages fill a gap piece by piece, so restart the rounds whenever one finds rows.
            stretch.rounds = 0
        self._absence.record_rows(placed.buckets)
        stretch.bars.update(inside)
        stretch.bad.update({b: reason for b, reason in placed.bad.items() if span.start_ns <= b < span.end_ns})
        stretch.unplaced.extend(placed.unplaced)

    def _record_absent_buckets(self, stretch: _PageRangeState, placed: BucketedRows, wanted: BarsWanted) -> None:
        """Count the buckets that a valid answer has no rows for. A row of unknown time makes an answer invalid."""
        buckets = placed.buckets
        if not buckets:
            self._counts.empty_answers += not placed.unplaced
            stretch.is_silent |= wanted.period_seconds == self._period_seconds
            self._search.note(wanted.period_seconds, has_rows=False)
            return
        self._search.note(wanted.period_seconds, has_rows=True)
        question = CandleQuery(wanted.period_seconds, wanted.window)
        if placed.unplaced or question in stretch.answered:
            return
        stretch.answered.add(question)
        reach = Range(self._answer_start_ns(placed, wanted), self._answer_end_ns(placed, wanted))
        length_ns = wanted.period_seconds * SECOND_NS
        empties = subtract(reach, _bucket_ranges(buckets, length_ns))
        self._absence.deny(empties)
        if wanted.period_seconds != self._period_seconds:
            self._absence.record_longer_period_gaps(wanted.period_seconds, empties)

    def _gaps(self, stretch: _PageRangeState, empty: list[Range]) -> list[Range]:
        known = _bucket_ranges({*stretch.bars, *stretch.bad}, self._period_ns)
        return subtract(stretch.span, [*known, *empty, self._unsettled_tail_range(known)])

    def _unsettled_tail_range(self, known: list[Range]) -> Range:
        """Return the time after the last row for which the exchange may still add bars.

        It is not treated as a gap, because repeating the query could not prove it empty.
        """
        return Range(max([self._unsettled_ns, *(bucket.end_ns for bucket in known)]), 2**63)

    def _plan_next_round(self, stretch: _PageRangeState) -> bool:
        """Plan the next round; return False when nothing is left to ask."""
        gaps = self._gaps(stretch, self._absence.repeatedly_empty_ranges)
        while gaps and not self._is_past_newest and stretch.rounds < _ROUNDS_MAX:
            stretch.rounds += 1
            self._questions.extend(self._search.questions(stretch.rounds, gaps, is_silent=stretch.is_silent))
            if self._questions:
                if self._is_trading or stretch.answered:
                    self._pause_ns = pause_ns(stretch.rounds, is_dense=self._capabilities.sends_empty_buckets)
                return True
        return False

    def _start_later_row_search(self, stretch: _PageRangeState) -> bool:
        """Look for a row after the gaps that follow the newest one; return False when there is nothing to ask."""
        seen = self._bounds.of(self._period_seconds)
        if not seen or self._is_past_newest or stretch.span.end_ns <= seen.end_ns:
            return False
        if not intersect(Range(seen.end_ns, 2**63), self._unproven_gaps(stretch)):
            return False
        search = self._rows.later(stretch.span.end_ns)
        self._later = search, next(search)
        return True

    def _on_later_search_page(
        self, search: Search[int | None], placed: BucketedRows, stretch: _PageRangeState
    ) -> Settled | None:
        try:
            self._later = search, search.send(placed.buckets)
        except StopIteration as end:
            self._later = None
            self._is_past_newest = end.value is None
            return self._check_longer_candles(stretch)
        return None

    def _check_longer_candles(self, stretch: _PageRangeState) -> Settled | None:
        """Finish a range, unless a longer candle inside one of its gaps is still to be asked for."""
        accepted = intersect(stretch.span, self._absence.proven_empty_ranges(self._period_seconds, self._bounds))
        self._longer = self._lost.question(self._absence.empty_ranges_around(accepted))
        return self._finalize_range(stretch) if self._longer is None else None

    def _unproven_gaps(self, stretch: _PageRangeState) -> list[Range]:
        empty = self._absence.proven_empty_ranges(self._period_seconds, self._bounds)
        return self._gaps(stretch, subtract_all(empty, self._lost.ranges))

    def _on_probe(self, placed: BucketedRows, probe: CandleQuery) -> Settled | None:
        """Handle a probe for candles of the longest period: skip ahead to the first one that it found.

        The skipped time stays unknown, because no answer gives evidence about it.
        """
        first_ns = min(placed.buckets, default=None)
        if first_ns is None and self._probes == 1:
            return None
        self._probes = 0
        self._needs_probe = first_ns is None
        until_ns = probe.window.end_ns if first_ns is None else align_down_ns(first_ns, self._period_seconds)
        span = Range(self._cursor_ns, min(until_ns, self._end_ns))
        if not span:
            return None
        self._cursor_ns = span.end_ns
        return Settled(span, (), {}, (), self._unproven_gap_reasons([span]))

    def _finalize_range(self, stretch: _PageRangeState) -> Settled:
        span = stretch.span
        gaps = self._unproven_gaps(stretch)
        bars = tuple(stretch.bars[b] for b in sorted(stretch.bars))
        bad = {b: reason for b, reason in sorted(stretch.bad.items()) if b not in stretch.bars}
        reasons = tuple(stretch.unplaced) if gaps else ()
        self._counts.quarantined += len(bad) + len(reasons)
        if gaps and not reasons:
            reasons = self._unproven_gap_reasons(gaps)
        covered = subtract(span, [*gaps, *(Range(b, b + self._period_ns) for b in bad)])
        self._count_proven_gaps(covered, stretch)
        self._needs_probe = bool(gaps and self._search.longest_multiple_period) and (
            self._is_past_newest or not stretch.answered
        )
        self._cursor_ns = span.end_ns
        self._stretch = None
        self._absence.forget_before(self._cursor_ns)
        self._lost.forget_before(self._cursor_ns)
        return Settled(span, bars, bad, tuple(covered), reasons)

    def _unproven_gap_reasons(self, gaps: list[Range]) -> tuple[str, ...]:
        """Return why gaps stay unknown. Time after the exchange's newest row is not reported as a problem."""
        newest_ns = self._bounds.of(self._period_seconds).end_ns
        if self._is_past_newest and (late := intersect(Range(newest_ns, 2**63), gaps)):
            self.unknown_from_ns = late[0].start_ns if self.unknown_from_ns is None else self.unknown_from_ns
            gaps = intersect(Range(0, newest_ns), gaps)
        return tuple(map(self._report_unproven_gap, gaps[:1]))

    def _report_unproven_gap(self, gap: Range) -> str:
        self._counts.unproven += 1
        if intersect(gap, self._lost.ranges):
            return (
                f"no row at [{format_ns(gap.start_ns)}, {format_ns(gap.end_ns)}), although a longer candle of the "
                "exchange shows trades there; ask for a longer period, or import a file"
            )
        return (
            f"no row at [{format_ns(gap.start_ns)}, {format_ns(gap.end_ns)}), and the answers do not prove that "
            "there is none; ask again later"
        )

    def _count_proven_gaps(self, covered: list[Range], stretch: _PageRangeState) -> None:
        least_ns = self._period_ns * (1 if self._capabilities.sends_empty_buckets else _GAP_BUCKETS_MIN)
        known = _bucket_ranges(stretch.bars, self._period_ns)
        known.append(self._unsettled_tail_range(known))
        proven = [gap for part in covered for gap in subtract(part, known)]
        self._counts.gaps += sum(gap.end_ns - gap.start_ns >= least_ns for gap in proven)

    def _count_row_anomalies(self, placed: BucketedRows, *, is_main: bool) -> None:
        self._counts.off_grid += placed.off_grid if is_main else 0
        self._counts.rounded += placed.rounded if is_main else 0
        self._counts.doubled += placed.doubled
        self._counts.outside += placed.before + placed.after if is_main else 0


def _bucket_ranges(starts_ns: Collection[int], period_ns: int) -> list[Range]:
    """Return the time of distinct buckets: one range if none between them is absent, as in nearly every page."""
    if starts_ns and max(starts_ns) - min(starts_ns) == (len(starts_ns) - 1) * period_ns:
        return [Range(min(starts_ns), max(starts_ns) + period_ns)]
    return [Range(start_ns, start_ns + period_ns) for start_ns in starts_ns]
