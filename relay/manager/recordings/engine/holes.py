"""The missing time of one recorded series, why fetches have not filled it, and when to fetch it again. No I/O.

::

    a fetch leaves time missing, and             the hole is   and is asked for again
    a source names a time                        WAITING       then, backing off if the time has passed
    the sources lack it, but it is very recent   WAITING       once it has settled
    the sources lack it                          LOST          when it is twice as old, after a day at the earliest
    there is no source for the series            LOST          after a day, with one request for all its holes
    it has failed                                WAITING       after a minute, doubling to six hours
    a user has cancelled it                      WAITING       after a day
    it was refused six times in a row            LOST          as if the sources lacked it
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from relay.manager.engine.evidence import is_transient
from relay.manager.recordings.engine.hole_table import LISTED_MAX, Hole, HoleSummary, HoleTable
from relay.manager.recordings.engine.required_ranges import RecordedSeries, RequiredRange
from relay.manager.recordings.engine.unfilled import HoleState, UnfilledRange, UnfilledRanges
from relay.model.periods import DAY_NS, MINUTE_NS, SECOND_NS
from relay.model.range_array import RangeArray
from relay.model.ranges import Range, subtract
from relay.model.times import TIME_NS_MAX
from relay.protocol.backoff import backoff_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.recordings import is_no_history_error
from relay.tables.port import FeedVersion

__all__ = ["LISTED_MAX", "Fetch", "FetchEnd", "Hole", "HoleState", "HoleSummary", "SeriesHoles"]

_TAIL_NS = 15 * MINUTE_NS
"""Missing time at the end of a series is fetched once it is this long, which keeps a recording of many markets within
the exchange's rate limit.
"""
_CHECK_TAIL_NS = 5 * MINUTE_NS
"""The same for the candles that trades are checked against."""
_SETTLING_NS = 10 * MINUTE_NS
_WAIT_MAX_NS = 360 * MINUTE_NS
_PAUSE_MAX_NS = 15 * MINUTE_NS
_REFUSALS_MAX = 6
_STRIDE_MAX = 32
_REASON_MAX = 300
_ALL_TIME = Range(0, TIME_NS_MAX)
_NO_RANGES = RangeArray()
_NO_DATA_CODES = ("", ErrorCode.NO_DATA, ErrorCode.NOT_CLOSED_YET, ErrorCode.BEFORE_LISTING)
_RETRIED_CODES = (ErrorCode.ATTEMPTS_EXHAUSTED, ErrorCode.QUOTA)


class Fetch(NamedTuple):
    """An unfinished job. A job that is not yet due will replace provisional bars, or repeat a fetch of bars."""

    span: Range
    is_due: bool = True


class FetchEnd(NamedTuple):
    """How a job has ended.

    Attributes:
        is_empty: the sources were asked, and sent no row.
        expected_ns: when a source should have more; 0 if none has said so.
    """

    asked: Range
    covered: Sequence[Range]
    code: str = ""
    text: str = ""
    is_empty: bool = False
    expected_ns: int = 0


class BackfillStart(NamedTuple):
    """When the first job for the past of a series has started, and what was missing then."""

    time_ns: int
    missing: RangeArray


class SeriesHoles:
    """The holes of one series.

    Attributes:
        compared_ns: the time before it has been compared with the tables.
        read_ns: when the tables were last read for this series.
        fingerprint: of its evidence at the last comparison, if that has proved the time up to the evidence's end.
        stride: how many times the usual range a job may take. It grows while jobs find nothing, as before a listing.
        is_served: its last job has worked, so several may run at once.
    """

    def __init__(self, series: RecordedSeries, required: RequiredRange) -> None:
        self.series = series
        self.required = required
        self.compared_ns = 0
        self.read_ns = 0
        self.fingerprint: int | None = None
        self.stride = 1
        self.is_served = False
        self.backfill_start: BackfillStart | None = None
        self._missing = _NO_RANGES
        self._unfilled = UnfilledRanges()
        self._fetches: dict[str, Fetch] = {}
        self._pause: UnfilledRange | None = None
        self._summaries: dict[int, Mapping[HoleState, HoleSummary]] = {}
        self._interruptions: dict[int, tuple[slice, Sequence[Hole]]] = {}
        self._idle_until_ns = 0
        self._asked_ns = 0
        """The end of the newest range that a job has asked for."""

    @property
    def has_holes(self) -> bool:
        return bool(self._missing)

    @property
    def is_unserved(self) -> bool:
        """Whether it is a fetched kind of an asset's market, and the exchange has answered that it has none."""
        return (
            self.required.is_optional
            and not self.series.is_live
            and not self.series.period_seconds
            and self._has_no_source
        )

    @property
    def is_fetching(self) -> bool:
        return any(one.is_due for one in self._fetches.values())

    @property
    def is_repairing(self) -> bool:
        """Whether a job is fetching time that the feed has missed."""
        return any(one.is_due and self.is_missed(one.span) for one in self._fetches.values())

    def is_missed(self, span: Range) -> bool:
        """Return whether a feed should have brought this time, which is not so for the past before its recording."""
        return self.series.is_live and span.start_ns >= self.required.added_ns

    @property
    def failure(self) -> str:
        """Why something that is missing could not be fetched; empty if the sources have answered."""
        if self._pause is not None and self._pause.retry_ns:
            return self._pause.reason
        return self._unfilled.failure

    def has_only_grown(self, version: FeedVersion | None, now_ns: int) -> bool:
        """Return whether a comparison would find nothing new: the feed has only extended its run or span, until now."""
        if version is None or version.fingerprint != self.fingerprint or self._fetches:
            return False
        return now_ns - version.end_ns < _TAIL_NS and not self.required.has_ended

    def fetched_until_ns(self, before_ns: int) -> int:
        """Return the last end, before a time, of an unfinished job's range; 0 if there is none."""
        return max((one.span.end_ns for one in self._fetches.values() if one.span.end_ns < before_ns), default=0)

    def compare(
        self, read: Range, stored: Sequence[Range], fetches: Mapping[str, Fetch], *, received_ns: int, now_ns: int
    ) -> None:
        """Update the missing time from a table read of the required range or its end. Earlier holes are kept.

        Args:
            fetches: the unfinished jobs of the series, by id.
            received_ns: the time of the newest message of its feed.
        """
        if fetches != self._fetches:
            self._fetches = dict(fetches)
            self._invalidate_caches()
        found = RangeArray.of(stored).holes(read)
        self.compared_ns = read.end_ns
        if found and found[-1].end_ns == read.end_ns and not self.required.has_ended:
            tail = found[-1]
            self.compared_ns = self._due_end(tail, received_ns=received_ns, now_ns=now_ns)
            found = found.inside(Range(read.start_ns, self.compared_ns))
        if self._missing and read.start_ns != self.required.within.start_ns:
            found = RangeArray.of(self._missing.inside(Range(0, read.start_ns)), found).united()
        if found != self._missing:
            self._set_missing(found)

    def due(self, now_ns: int) -> RangeArray:
        """Return what is to be fetched now, ascending."""
        if now_ns < self._idle_until_ns or (self._pause is not None and now_ns < self._pause.retry_ns):
            return _NO_RANGES
        if not self._missing:
            self._end_pause()
            return self._missing
        fetched = [one.span for one in self._fetches.values()]
        due = self._missing.without(RangeArray.of(self._unfilled.ranges_in_backoff(now_ns), fetched))
        if not due:
            self._end_pause()
            self._idle_until_ns = self._unfilled.next_retry_ns(now_ns, default=TIME_NS_MAX)
        return due

    def summary(self, start_ns: int) -> Mapping[HoleState, HoleSummary]:
        """Return the holes from a time on, by state. Another recording may require the earlier time."""
        if start_ns not in self._summaries:
            self._summaries[start_ns] = self._summarize(start_ns)
        return self._summaries[start_ns]

    def unfetched_ns(self, within: Range) -> int:
        """Return how much of a range is missing and not lost."""

        def from_time(start_ns: int) -> int:
            return sum(one.length_ns for state, one in self.summary(start_ns).items() if state is not HoleState.LOST)

        return from_time(within.start_ns) - from_time(within.end_ns)

    def missing_ns(self, spans: Sequence[Range], within: Range) -> int:
        """Return how much of some disjoint ranges is missing and lies within another."""
        return sum(self._missing.inside(span).inside(within).length_ns for span in spans)

    def interruptions(self, start_ns: int, *, after_ns: int) -> Sequence[Hole]:
        """Return the holes that end after ``after_ns`` and lie between stored time of a feed that began at
        ``start_ns``.

        The wait for a feed's first rows is no interruption, and missing time at the end may still be on its way.
        """
        missing = self._missing
        if not missing or missing.starts[-1] <= start_ns:
            return ()
        first = max(missing.starts.searchsorted(start_ns, "right"), missing.ends.searchsorted(after_ns, "right"))
        part = slice(first, missing.ends.searchsorted(self.compared_ns))
        if part.start >= part.stop:
            return ()
        known, holes = self._interruptions.get(start_ns, (None, ()))
        if known != part:
            only = self._only_hole()
            holes = self._table(missing[part]).holes() if only is None else [only]
            self._interruptions[start_ns] = part, holes
        return holes[bisect_right(holes, after_ns, key=lambda one: one.span.end_ns) :]

    def started(self, job_id: str, span: Range, *, now_ns: int) -> None:
        """Record that a job has started."""
        if self.backfill_start is None and span.start_ns < self.required.added_ns:
            self.backfill_start = BackfillStart(now_ns, self._missing)
        self._fetches[job_id] = Fetch(span)
        self._asked_ns = max(span.end_ns, min(self._asked_ns, now_ns))
        self._end_pause()
        self._invalidate_caches()

    def withdrawn(self, job_id: str) -> None:
        """Forget a job that was not needed any more. What is still missing of its time may be fetched at once."""
        self._fetches.pop(job_id, None)
        self._invalidate_caches()

    def hold(self, reason: str, *, now_ns: int) -> None:
        """Start no fetch for a minute, because the user has reached a quota."""
        self._pause = UnfilledRange(_ALL_TIME, HoleState.WAITING, reason, now_ns + MINUTE_NS, tries=0, is_failure=True)
        self._invalidate_caches()

    def ended(self, job_id: str, outcome: FetchEnd, *, now_ns: int) -> None:
        """Record a job's outcome, and when to retry what it left missing."""
        self._fetches.pop(job_id, None)
        if self.required.is_only_check and outcome.asked.end_ns == self._asked_ns and outcome.code in _NO_DATA_CODES:
            # The newest candles are provisional or do not exist yet. The next job asks for them again.
            newest_ns = max((one.end_ns for one in outcome.covered), default=outcome.asked.start_ns)
            outcome = outcome._replace(covered=[*outcome.covered, Range(newest_ns, outcome.asked.end_ns)])
        left = subtract(outcome.asked, outcome.covered)
        tries = 1 + self._unfilled.tries(left, with_failures=not outcome.expected_ns)
        if outcome.code == ErrorCode.CANCELLED:
            unfilled = [UnfilledRange(span, HoleState.WAITING, outcome.text, now_ns + DAY_NS, tries=0) for span in left]
        else:
            unfilled = [self._classify_unfilled_range(span, outcome, tries, now_ns) for span in left]
        # Remove duplicates: if the series has no source, each missing range gives the same entry, which spans all time.
        unfilled = list({one.span: one for one in unfilled}.values())
        self._unfilled.replace(_ALL_TIME if self._has_no_source else outcome.asked, unfilled)
        self._pause_after_failure(next((one for one in unfilled if one.is_failure), None), now_ns)
        self.is_served = self.is_served and all(one.span != _ALL_TIME for one in unfilled)
        has_found_nothing = outcome.is_empty and self.is_served and not outcome.expected_ns
        self.stride = min(2 * self.stride, _STRIDE_MAX) if has_found_nothing else 1
        self._set_missing(self._missing.without(outcome.covered))

    def retry_all(self) -> None:
        """Forget the earlier fetches' results, so that all missing time is fetched again."""
        self._unfilled = UnfilledRanges()
        self._pause = None
        self.backfill_start = None
        self._invalidate_caches()

    def _due_end(self, tail: Range, *, received_ns: int, now_ns: int) -> int:
        """Return the time up to which the newest missing range counts as a hole."""
        if self.required.is_only_check:
            asked_ns = max(tail.start_ns, self._asked_ns if self._asked_ns <= now_ns else 0)
            return tail.end_ns if tail.end_ns - asked_ns >= self._tail_ns else tail.start_ns
        ends_ns = [one.span.end_ns for one in self._fetches.values()]
        if len(self._unfilled.rows) and not self._has_no_source:
            ends_ns += self._unfilled.ranges_in_backoff(now_ns).ends[-1:].tolist()
        asked_ns = min(tail.end_ns, max([tail.start_ns, *ends_ns]))
        if not self.series.is_live:
            is_first = asked_ns == self.required.within.start_ns
            return tail.end_ns if is_first or tail.end_ns - asked_ns >= self._tail_ns else asked_ns
        asked_ns = max(asked_ns, min(tail.end_ns, self.required.added_ns))
        # Do not fetch rows that the feed has received but the tables do not show yet, or they could be stored twice.
        if received_ns > asked_ns or tail.end_ns - asked_ns < _TAIL_NS:
            return asked_ns
        return tail.end_ns - MINUTE_NS

    @property
    def _has_no_source(self) -> bool:
        """Whether a fetch has found that the exchange offers no past data for this series."""
        return len(self._unfilled.rows) == 1 and self._unfilled.spans[0] == _ALL_TIME

    @property
    def _tail_ns(self) -> int:
        if self.required.checks_trades:
            return _CHECK_TAIL_NS
        return _TAIL_NS if self.series.period_seconds else max(_TAIL_NS, self.series.row_seconds * SECOND_NS)

    def _classify_unfilled_range(self, span: Range, outcome: FetchEnd, tries: int, now_ns: int) -> UnfilledRange:
        """Decide whether a range that a fetch left missing is waiting or lost, and when to retry it.

        The module docstring has a table of the rules.
        """
        code = outcome.code
        age_ns = now_ns - span.end_ns
        wait_ns = backoff_ns(MINUTE_NS, tries - 1, max_ns=_WAIT_MAX_NS)
        if code in _NO_DATA_CODES or is_no_history_error(outcome.text):
            reason = outcome.text[:_REASON_MAX] or "the exchange has sent no rows for it"
        else:
            reason = f"{code}: {outcome.text}"[:_REASON_MAX]
        waiting = UnfilledRange(span, HoleState.WAITING, reason, now_ns + wait_ns, tries)
        lost = UnfilledRange(span, HoleState.LOST, reason, now_ns + max(DAY_NS, age_ns), tries=0)
        if is_transient(code) or code in _RETRIED_CODES:
            return replace(waiting, is_failure=True)
        if outcome.expected_ns:
            return replace(waiting, retry_ns=outcome.expected_ns, tries=0) if outcome.expected_ns > now_ns else waiting
        if self._lacks_source(code):
            return replace(lost, span=_ALL_TIME, retry_ns=now_ns + DAY_NS, is_failure=self._needs_source)
        if code not in _NO_DATA_CODES:
            return replace(lost if tries >= _REFUSALS_MAX else waiting, tries=tries, is_failure=True)
        if code == ErrorCode.BEFORE_LISTING and self.series.period_seconds and span.start_ns == outcome.asked.start_ns:
            return replace(lost, span=Range(0, span.end_ns))
        settling_ns = self._settling_ns(age_ns)
        waiting = replace(waiting, reason=reason if outcome.text else "the exchange may still publish rows for it")
        return replace(waiting, retry_ns=now_ns + settling_ns, tries=0) if settling_ns else lost

    def _settling_ns(self, age_ns: int) -> int:
        """Return how long to wait for rows that may only be late; 0 if they are too old for that."""
        if self.series.is_live:
            return max(MINUTE_NS, age_ns) if age_ns < _SETTLING_NS else 0
        return self._tail_ns if age_ns < _SETTLING_NS + self._tail_ns else 0

    def _lacks_source(self, code: str) -> bool:
        if code == ErrorCode.UNKNOWN_SYMBOL:
            return self.required.has_ended
        if code == ErrorCode.UNSUPPORTED_PERIOD:
            return self.series.period_seconds > 0
        return code == ErrorCode.NOT_IMPLEMENTED

    @property
    def _needs_source(self) -> bool:
        """Whether the series was asked for by name, is still growing, and gets rows only from fetches."""
        return not (self.series.is_live or self.required.has_ended or self.required.is_optional)

    def _pause_after_failure(self, failure: UnfilledRange | None, now_ns: int) -> None:
        """Pause the series after a failed fetch.

        The pause ends before that range's retry, so that other ranges are tried first.
        """
        self.is_served = failure is None
        if failure is None or failure.state is HoleState.LOST:
            self._pause = None
        elif self._pause is None or self._pause.retry_ns <= now_ns:
            tries = 1 + (self._pause.tries if self._pause else 0)
            pause_ns = backoff_ns(MINUTE_NS // 2, tries - 1, max_ns=_PAUSE_MAX_NS)
            self._pause = replace(failure, span=_ALL_TIME, retry_ns=now_ns + pause_ns, tries=tries)

    def _end_pause(self) -> None:
        """End the pause but keep its count of tries, so that the next pause is longer."""
        if self._pause is not None and self._pause.retry_ns:
            self._pause = replace(self._pause, retry_ns=0)
            self._invalidate_caches()

    def _set_missing(self, missing: RangeArray) -> None:
        self._missing = missing
        if not self._has_no_source:
            self._unfilled.keep(missing)
        self._invalidate_caches()

    def _invalidate_caches(self) -> None:
        self._summaries.clear()
        self._interruptions.clear()
        self._idle_until_ns = 0

    def _summarize(self, start_ns: int) -> Mapping[HoleState, HoleSummary]:
        if not self._missing or self._missing.ends[-1] <= start_ns:
            return {}
        if (hole := self._only_hole()) is not None:
            hole = hole._replace(span=Range(max(hole.span.start_ns, start_ns), hole.span.end_ns))
            return {hole.state: HoleSummary(1, hole.span.end_ns - hole.span.start_ns, [hole])}
        return self._table(self._missing).summary(start_ns)

    def _only_hole(self) -> Hole | None:
        """Return the series' one hole if its state is plain. After a start or an outage, every series has one."""
        if len(self._missing) > 1 or self._fetches or self._pause is not None:
            return None
        if self._has_no_source:
            return Hole(self._missing[0], HoleState.LOST, self._unfilled.rows["reason"][0])
        return None if len(self._unfilled.rows) else Hole(self._missing[0], HoleState.FETCHING)

    def _table(self, missing: RangeArray) -> HoleTable:
        running = RangeArray.of([one.span for one in self._fetches.values() if one.is_due]).united()
        planned = RangeArray.of([one.span for one in self._fetches.values() if not one.is_due]).united()
        pause = self._pause if self._pause is not None and self._pause.retry_ns else None
        return HoleTable.of(missing, self._unfilled, running=running, planned=planned, pause=pause)
