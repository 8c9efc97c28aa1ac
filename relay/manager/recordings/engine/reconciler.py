"""Fetches, at low priority, the time that recordings require and the tables lack. No I/O."""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence

from relay.access.owners import user_id
from relay.access.table import Caller
from relay.manager.engine.commands import Command
from relay.manager.engine.evidence import JobEvidence
from relay.manager.engine.model import Job, JobKind
from relay.manager.engine.quotas import Quotas
from relay.manager.fetches.engine.jobs import JobTable
from relay.manager.recordings.engine.holes import LISTED_MAX, Fetch, FetchEnd, Hole, HoleState, SeriesHoles
from relay.manager.recordings.engine.recordings import RecordingEntry
from relay.manager.recordings.engine.required_ranges import (
    RecordedSeries,
    RequiredRange,
    feed_start_of,
    required_start_ns,
    series_of,
)
from relay.model.kinds.registry import TICK
from relay.model.periods import DAY_SECONDS, HOUR_NS, SECOND_NS, align_down_ns, align_up_ns
from relay.model.range_array import RangeArray
from relay.model.ranges import Range
from relay.protocol.codes import ErrorCode
from relay.protocol.recordings import BARS, is_no_history_error
from relay.protocol.topics import feed_name
from relay.protocol.v1.recording_pb2 import RecordingHoles

__all__ = ["Reconciler"]

_JOBS_MAX = 8
"""The most jobs that run at once for each exchange."""
_JOB_ROWS_MAX = 5_000
"""The rows of one fetch of bars or of a kind without a feed.

That is a few pages, so a client's request soon gets the slot.
"""
_RECENT_NS = HOUR_NS
"""How far back the periodic search for holes reads the tables.

Each recording's whole time is also reread at this interval, to notice imports and deletions.
"""
_TAILS_MIN = 1_500
_TURNS_MAX = 5
"""Above ``_TAILS_MIN`` series, each comparison reads only those that have waited longest.

A series is read at least once in this many comparisons.
"""


class Reconciler:
    """Finds holes and schedules their fetches.

    Read the ranges of :meth:`questions`, and pass the result to :meth:`compare`.

    It stores nothing, because the tables show what is missing and a new fetch shows why.

    Args:
        received_ns: returns the time of a feed's newest message.

    Attributes:
        compared_ns: the time up to which all series are compared.
        failures: for each series that depends on fetches, why they fail.
    """

    def __init__(
        self, table: JobTable, quotas: Quotas, new_id: Callable[[], str], received_ns: Callable[[str], int]
    ) -> None:
        self._table = table
        self._quotas = quotas
        self._new_id = new_id
        self._received_ns = received_ns
        self._series: dict[RecordedSeries, SeriesHoles] = {}
        self._turns: defaultdict[str, deque[SeriesHoles]] = defaultdict(deque)
        self._running: dict[str, str] = {}
        self._created_ns = 0
        self.compared_ns = 0
        self._all_compared_ns = 0
        self.failures: dict[RecordedSeries, str] = {}

    def questions(
        self, requirements: Mapping[RecordedSeries, RequiredRange], *, now_ns: int
    ) -> dict[RecordedSeries, Range]:
        """Return the range to read for each series: its recent end, or the whole required range at first and once an
        hour.
        """
        is_whole = abs(now_ns - self._all_compared_ns) >= _RECENT_NS
        questions = {}
        tails = []
        for series, required in requirements.items():
            known = self._series.get(series)
            within = required.within
            if not is_whole and known is not None and _is_same_requirement(known.required, required):
                start_ns = min(known.compared_ns, now_ns - _RECENT_NS)
                if required.has_ended and known.compared_ns >= within.end_ns:
                    continue
                within = Range(max(within.start_ns, start_ns), within.end_ns)
                tails.append(known)
            questions[series] = within
        # Sort by the absolute time since the last read, because the clock may have been set back.
        tails.sort(key=lambda holes: -abs(now_ns - holes.read_ns))
        for waiting in tails[max(_TAILS_MIN, -(-len(tails) // _TURNS_MAX)) :]:
            del questions[waiting.series]
        return questions

    def compare(
        self,
        requirements: Mapping[RecordedSeries, RequiredRange],
        questions: Mapping[RecordedSeries, Range],
        stored: Sequence[Sequence[Range]],
        *,
        now_ns: int,
    ) -> None:
        """Update the holes from the stored ranges of each question, which include deleted time."""
        fetches: defaultdict[RecordedSeries, dict[str, Fetch]] = defaultdict(dict)
        for job in self._table.jobs.values():
            if not job.ends_on_completion:
                is_due = job.attempt > 0 or job.not_before_ns <= now_ns
                fetches[_series_of(job)][job.job_id] = Fetch(job.fetch, is_due)
        self._series = {
            series: self._get_or_create_holes(series, required) for series, required in requirements.items()
        }
        for (series, read), found in zip(questions.items(), stored, strict=True):
            received_ns = self._received_ns(feed_name(series.ticker, series.kind)) if series.is_live else 0
            self._series[series].compare(read, found, fetches[series], received_ns=received_ns, now_ns=now_ns)
            self._series[series].read_ns = now_ns
        if all(questions.get(series) == required.within for series, required in requirements.items()):
            self._all_compared_ns = now_ns
        growing = (holes for holes in self._series.values() if not holes.required.has_ended)
        self.compared_ns = min((holes.read_ns for holes in growing), default=now_ns)
        self._turns.clear()
        self.failures.clear()
        for series, holes in self._series.items():
            if holes.due(now_ns):
                self._turns[series.exchange].append(holes)
            self._note_failure(holes)

    def changed(self, added: Iterable[RecordingEntry], *, has_entries: bool) -> None:
        """Handle changed entries: start no job until the next comparison, and retry the lost holes of added entries."""
        self._turns.clear()
        if not has_entries:
            self._series.clear()
        self._all_compared_ns = 0
        for series in (series for entry in added for series in series_of(entry)):
            if series in self._series:
                self._series[series].retry_all()

    def start(self, now_ns: int) -> list[Command]:
        """Schedule jobs as far as there is room. The series take turns, so each gets its newest rows first."""
        commands: list[Command] = []
        self._running = {job_id: name for job_id, name in self._running.items() if job_id in self._table.jobs}
        running = Counter(self._running.values())
        for exchange, turns in self._turns.items():
            while turns and running[exchange] < _JOBS_MAX:
                holes = turns.popleft()
                if (job := self._next_job(holes, now_ns)) is None:
                    continue
                if not (scheduled := self._table.schedule_refetch(job)):
                    continue
                commands += scheduled
                holes.started(job.job_id, job.fetch)
                self._running[job.job_id] = exchange
                running[exchange] += 1
                turns.append(holes)
        return commands

    def ended(self, job: Job, evidence: JobEvidence, *, now_ns: int) -> None:
        """Record a job's outcome. A client's job is ignored, because it may have a limit or be cancelled."""
        holes = self._series.get(_series_of(job)) if job.is_refetch else None
        if holes is None:
            return
        last = evidence.last
        outcome = FetchEnd(
            job.fetch,
            evidence.covered,
            code=job.error_code or (last.error_code if last else ""),
            text=job.error_message or (last.error_message if last else ""),
            is_empty=last is not None and not evidence.bars,
            expected_ns=job.expected_ns,
        )
        holes.ended(job.job_id, outcome, now_ns=now_ns)
        self._note_failure(holes)
        if outcome.code == ErrorCode.NOT_IMPLEMENTED and is_no_history_error(outcome.text):
            self._share_missing_source(holes.series, outcome, now_ns)
        turns = self._turns[job.exchange]
        if self._all_compared_ns and holes not in turns:
            turns.append(holes)

    def holes_of(self, entry: RecordingEntry) -> RecordingHoles:
        """Return an entry's holes as clients see them: the totals, and the newest of each state."""
        report = RecordingHoles(compared_at=self.compared_ns if self._all_compared_ns else 0)
        known = (self._series[series] for series in series_of(entry) if series in self._series)
        summaries = [(holes.series, holes.summary(required_start_ns(entry, holes.series))) for holes in known]
        for state in HoleState:
            own = [(series, summary[state]) for series, summary in summaries if state in summary]
            if not own:
                continue
            length_ns = sum(one.length_ns for _, one in own)
            report.totals.add(state=state.value, count=sum(one.holes for _, one in own), seconds=length_ns / SECOND_NS)
            newest = ((hole, series) for series, one in own for hole in one.newest)
            for hole, series in heapq.nlargest(LISTED_MAX, newest, key=lambda one: one[0].span.end_ns):
                listed = report.newest.add(**series._asdict(), state=state.value, reason=hole.reason)
                listed.start = hole.span.start_ns
                listed.end = hole.span.end_ns
                listed.expected_at = hole.expected_ns
        return report

    def interruptions(self, entry: RecordingEntry, after_ns: int) -> dict[RecordedSeries, Sequence[Hole]]:
        """Return the holes of an entry's feeds; see :meth:`SeriesHoles.interruptions`."""
        known = (self._series[series] for series in series_of(entry) if series.is_live and series in self._series)
        return {holes.series: holes.interruptions(feed_start_of(entry), after_ns=after_ns) for holes in known}

    def _share_missing_source(self, series: RecordedSeries, outcome: FetchEnd, now_ns: int) -> None:
        """Apply the result "no source" to the waiting markets of the same type, which saves a fetch for each."""
        group = _source_group_key(series)
        for holes in self._turns[series.exchange]:
            if _source_group_key(holes.series) == group and not holes.is_fetching and (due := holes.due(now_ns)):
                holes.ended("", outcome._replace(asked=due[-1], covered=()), now_ns=now_ns)
                self._note_failure(holes)

    def _get_or_create_holes(self, series: RecordedSeries, required: RequiredRange) -> SeriesHoles:
        holes = self._series.get(series) or SeriesHoles(series, required)
        if holes.required.has_ended != required.has_ended:
            holes.retry_all()
        holes.required = required
        return holes

    def _note_failure(self, holes: SeriesHoles) -> None:
        """Update ``failures``. A live feed's hole that cannot be fetched now is no failure: its recording continues."""
        is_needed = (holes.required.has_past or not holes.series.is_live) and not holes.required.has_ended
        if is_needed and (failure := holes.failure):
            self.failures[holes.series] = failure
        else:
            self.failures.pop(holes.series, None)

    def _next_job(self, holes: SeriesHoles, now_ns: int) -> Job | None:
        # Until a fetch of the series has worked, only one runs at a time.
        if (holes.is_fetching and not holes.is_served) or not (due := holes.due(now_ns)):
            return None
        series = holes.series
        owner = holes.required.owner
        # Each job gets a distinct creation time, because the queue would order equal ones by their random ids.
        self._created_ns = max(now_ns, self._created_ns + 1)
        job = Job(
            self._new_id(),
            JobKind.HISTORICAL if series.period_seconds else JobKind.PAST,
            series.ticker,
            series.exchange,
            self._created_ns,
            client_id="" if owner is None else user_id(owner.user.mark),
            period_seconds=series.period_seconds,
            fetch=_next_fetch_range(holes, due),
            not_before_ns=now_ns,
            refetch_round=1,
            data_kind="" if series.period_seconds else series.kind,
        )
        if owner is not None and (limit := self._charge_or_name_limit(owner, job, now_ns)):
            holes.hold(str(owner.over_limit_error(limit, "the rest follows later")), now_ns=now_ns)
            self._note_failure(holes)
            return None
        return job

    def _charge_or_name_limit(self, owner: Caller, job: Job, now_ns: int) -> str:
        """Return the name of the limit that a job has to wait for; if there is none, charge the job."""
        if job.data_kind == TICK.name and self._quotas.trades_refusal(owner, now_ns=now_ns):
            return "trades_per_day"
        return "rows_per_day" if self._quotas.take_rows(owner, job.bars, now_ns=now_ns) else ""


def _series_of(job: Job) -> RecordedSeries:
    return RecordedSeries(job.ticker, job.data_kind or BARS, job.period_seconds)


def _source_group_key(series: RecordedSeries) -> tuple[str, str]:
    """Return a key for the series that have the same sources: those that differ only in their base asset."""
    return series.kind, series.ticker.partition("/")[2]


def _is_same_requirement(before: RequiredRange, after: RequiredRange) -> bool:
    return before.within.start_ns == after.within.start_ns and before.has_ended == after.has_ended


def _next_fetch_range(holes: SeriesHoles, due: RangeArray) -> Range:
    """Return the range of the next job. All holes of a day share one, because a day is what an archive's file holds."""
    series = holes.series
    owner = holes.required.owner
    row_ns = series.row_seconds * SECOND_NS
    end_ns = due[-1].end_ns
    if series.period_seconds:
        end_ns = align_up_ns(end_ns, series.period_seconds)
        earliest_ns = end_ns - holes.stride * _JOB_ROWS_MAX * row_ns
        start_ns = max(align_down_ns(due[-1].start_ns, series.period_seconds), earliest_ns)
    else:
        if series.is_live:
            earliest_ns = align_down_ns(end_ns - 1, DAY_SECONDS) - (holes.stride - 1) * DAY_SECONDS * SECOND_NS
        else:
            earliest_ns = align_down_ns(end_ns - holes.stride * _JOB_ROWS_MAX * row_ns, DAY_SECONDS)
        start_ns = max(due[due.ends > earliest_ns][0].start_ns, earliest_ns)
    if owner is not None:
        start_ns = max(start_ns, end_ns - owner.user.limits.rows_per_day * row_ns)
    return Range(start_ns, end_ns)
