"""Fetches, at low priority, the time that recordings require and the tables lack. No I/O."""

from __future__ import annotations

import heapq
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from relay.access.owners import user_id
from relay.access.table import Caller
from relay.manager.engine.commands import Command
from relay.manager.engine.evidence import JobEvidence
from relay.manager.engine.model import Job, JobKind, JobState, has_many_samples
from relay.manager.engine.quotas import Quotas
from relay.manager.fetches.engine.jobs import JobTable
from relay.manager.fetches.engine.refetch import may_replace_bars
from relay.manager.recordings.engine.holes import LISTED_MAX, Fetch, FetchEnd, Hole, HoleState, SeriesHoles
from relay.manager.recordings.engine.recordings import RecordingEntry
from relay.manager.recordings.engine.required_ranges import (
    RecordedSeries,
    RequiredRange,
    feed_start_of,
    names_series,
    required_start_ns,
    series_of,
    series_of_job,
)
from relay.model.kinds.registry import TICK
from relay.model.periods import DAY_SECONDS, HOUR_NS, MINUTE_NS, SECOND_NS, align_down_ns, align_up_ns
from relay.model.range_array import RangeArray
from relay.model.ranges import Range, intersect, subtract
from relay.protocol.codes import ErrorCode
from relay.protocol.fetches import FetchPriority
from relay.protocol.recordings import is_no_history_error
from relay.protocol.topics import feed_name
from relay.protocol.v1.recording_pb2 import RecordingHoles
from relay.tables.port import FeedVersion

__all__ = ["FeedVersions", "Reconciler"]

FeedVersions = Mapping[str, Mapping[str, FeedVersion]]
"""By data kind and ticker."""

_JOBS_MAX = 8
"""The most jobs that run at once for each exchange and priority, unless they are short."""
_SHORT_JOB_NS = HOUR_NS
_SHORT_JOB_ROWS = 1_000
"""About one page of bars or funding."""
_SHORT_JOBS_MAX = 512
_STEPS_MAX = 500
"""The most series that are updated in one iteration of the manager's loop."""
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
_UNWANTED = "no recording needs it"


@dataclass(slots=True)
class _ExchangeFetches:
    """The fetches of one priority from one exchange. Each has its own room, so a back-fill cannot delay a repair.

    Attributes:
        turns: the series that may have something to fetch, the next one first.
        short_ends_ns: when the last short jobs have succeeded.
    """

    turns: OrderedDict[RecordedSeries, SeriesHoles] = field(default_factory=OrderedDict)
    running: set[str] = field(default_factory=set)
    short_ends_ns: deque[int] = field(default_factory=lambda: deque(maxlen=_SHORT_JOBS_MAX - _JOBS_MAX))

    def has_room(self, now_ns: int) -> bool:
        """Return whether another job may start.

        A short job mostly waits for a commit, which many can share. So as many more may run as have succeeded in the
        last minute, which also keeps their wait for a slot far below their deadline.
        """
        while self.short_ends_ns and now_ns - self.short_ends_ns[0] > MINUTE_NS:
            self.short_ends_ns.popleft()
        return len(self.running) < _JOBS_MAX + len(self.short_ends_ns)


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
        self._groups = defaultdict[tuple[str, FetchPriority], _ExchangeFetches](_ExchangeFetches)
        self._with_holes: dict[str, dict[RecordedSeries, SeriesHoles]] = {}
        """By ticker."""
        self._versions: FeedVersions = {}
        self._grown: list[SeriesHoles] = []
        self._steps: deque[Callable[[], object]] = deque()
        """Updates of single series, so that those of a whole exchange do not block the manager's loop."""
        self._ended: deque[tuple[Job, JobEvidence]] = deque()
        self._created_ns = 0
        self.compared_ns = 0
        self._all_compared_ns = 0
        self.failures: dict[RecordedSeries, str] = {}

    @property
    def is_busy(self) -> bool:
        """Whether :meth:`start` has yet to finish a comparison, or to apply an outcome to many series."""
        return bool(self._steps)

    def questions(
        self, requirements: Mapping[RecordedSeries, RequiredRange], versions: FeedVersions, *, now_ns: int
    ) -> dict[RecordedSeries, Range]:
        """Return the range to read for each series: its recent end, or the whole required range at first and once an
        hour. In between, a feed whose evidence has only grown is not read.
        """
        self._versions = versions
        self._grown = []
        is_whole = abs(now_ns - self._all_compared_ns) >= _RECENT_NS
        questions = {}
        tails = []
        for series, required in requirements.items():
            known = self._series.get(series)
            within = required.within
            if not is_whole and known is not None and _is_same_requirement(known.required, required):
                if known.has_only_grown(self._version_of(series), now_ns):
                    self._grown.append(known)
                    continue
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
            if not job.ends_on_completion and job.error_message != _UNWANTED:
                is_due = job.attempt > 0 or job.not_before_ns <= now_ns
                fetches[series_of_job(job)][job.job_id] = Fetch(job.fetch, is_due)
        self._series = {
            series: self._get_or_create_holes(series, required) for series, required in requirements.items()
        }
        for (series, read), found in zip(questions.items(), stored, strict=True):
            self._steps.append(partial(self._compare_series, series, read, found, fetches.get(series, {}), now_ns))
        is_whole = all(questions.get(series) == required.within for series, required in requirements.items())
        self._steps.append(partial(self._end_comparison, now_ns, is_whole=is_whole))
        self._run_steps(now_ns)

    def _compare_series(
        self, series: RecordedSeries, read: Range, stored: Sequence[Range], fetches: Mapping[str, Fetch], now_ns: int
    ) -> None:
        holes = self._series[series]
        received_ns = self._received_ns(feed_name(series.ticker, series.kind)) if series.is_live else 0
        holes.compare(read, stored, fetches, received_ns=received_ns, now_ns=now_ns)
        holes.read_ns = now_ns
        holes.fingerprint = None
        version = self._version_of(series)
        if version is not None and stored and stored[-1].end_ns >= min(version.end_ns, read.end_ns):
            holes.fingerprint = version.fingerprint

    def _end_comparison(self, now_ns: int, *, is_whole: bool) -> None:
        if is_whole:
            self._all_compared_ns = now_ns
        for holes in self._grown:
            holes.read_ns = now_ns
        growing = (holes for holes in self._series.values() if not holes.required.has_ended)
        self.compared_ns = min((holes.read_ns for holes in growing), default=now_ns)
        self._clear_turns()
        self.failures.clear()
        self._with_holes.clear()
        for series, holes in self._series.items():
            if holes.has_holes:
                self._with_holes.setdefault(series.ticker, {})[series] = holes
            self._give_turn(holes, now_ns)
            if holes.failure:
                self._note_failure(holes)

    def _give_turn(self, holes: SeriesHoles, now_ns: int) -> None:
        if due := holes.due(now_ns):
            self._groups[holes.series.exchange, _priority_of(holes, due)].turns.setdefault(holes.series, holes)

    def _groups_of(self, exchange: str) -> list[_ExchangeFetches]:
        return [fetches for (name, _), fetches in self._groups.items() if name == exchange]

    def _version_of(self, series: RecordedSeries) -> FeedVersion | None:
        return self._versions[series.kind].get(series.ticker) if series.kind in self._versions else None

    def _run_steps(self, now_ns: int) -> None:
        """Run some steps. Outcomes wait for the steps before them, so that an older table read cannot undo one."""
        for _ in range(_STEPS_MAX):
            if self._steps:
                self._steps.popleft()()
            elif self._ended:
                self._apply_outcome(*self._ended.popleft(), now_ns)
            else:
                break

    def _clear_turns(self) -> None:
        for fetches in self._groups.values():
            fetches.turns.clear()
            fetches.running.intersection_update(self._table.jobs)

    def changed(self, added: Iterable[RecordingEntry], *, has_entries: bool) -> None:
        """Handle changed entries: start no job until the next comparison, and retry the lost holes of added entries."""
        self._steps.clear()
        self._clear_turns()
        if not has_entries:
            self._series.clear()
            self._with_holes.clear()
        self._all_compared_ns = 0
        for series in (series for entry in added for series in series_of(entry)):
            if series in self._series:
                self._series[series].retry_all()

    def cancel_unwanted(
        self, former: Collection[RecordingEntry], present: Collection[RecordingEntry], *, now_ns: int
    ) -> list[Command]:
        """Cancel the jobs of removed or shortened recordings, except those that a present one requires in full."""
        own_ids = {job_id for fetches in self._groups.values() for job_id in fetches.running}
        commands: list[Command] = []
        for job in [one for one in self._table.jobs.values() if one.is_refetch and not one.closing]:
            series = series_of_job(job)
            if not any(names_series(entry, series) for entry in former):
                continue
            if job.job_id not in own_ids and may_replace_bars(job):
                continue
            starts = (required_start_ns(entry, series) for entry in present if names_series(entry, series))
            if not any(start_ns <= job.fetch.start_ns for start_ns in starts):
                commands += self._table.close(job, code=ErrorCode.CANCELLED, text=_UNWANTED, now_ns=now_ns)
        return commands

    def series_holes(self, series: RecordedSeries) -> SeriesHoles | None:
        """Return the holes of a series; None until its first comparison has begun."""
        return self._series.get(series)

    def start(self, now_ns: int) -> list[Command]:
        """Schedule jobs as far as there is room. The series take turns, so each gets its newest rows first."""
        self._run_steps(now_ns)
        if self._steps:
            return []
        commands: list[Command] = []
        while self._table.long_requests:
            commands += self._leave_to(self._table.long_requests.popleft(), now_ns)
        for (_, priority), fetches in list(self._groups.items()):
            commands += self._start_jobs(fetches, priority, now_ns)
        return commands

    def _leave_to(self, request: Job, now_ns: int) -> list[Command]:
        """Withdraw the back-fill's jobs for time that a long request fetches too. New ones take the rest of theirs."""
        series = series_of_job(request)
        holes = self._series.get(series)
        if holes is None or request.job_id not in self._table.jobs:
            return []
        holes.started(request.job_id, request.fetch, now_ns=now_ns)
        commands: list[Command] = []
        for job in [one for one in self._table.jobs.values() if one.ticker == series.ticker]:
            if job.priority is not FetchPriority.BACKFILL or job.state is JobState.DELIVERED:
                continue
            # A file that is being downloaded is shared with the request.
            is_downloading = job.job_id in self._table.reports and self._table.reports[job.job_id].downloaded_bytes
            both_want = intersect(request.fetch, subtract(job.fetch, (*job.stored, *job.logged)))
            if series_of_job(job) == series and both_want and not is_downloading:
                commands += self._table.close(job, code=ErrorCode.CANCELLED, text=_UNWANTED, now_ns=now_ns)
        return commands

    def _start_jobs(self, fetches: _ExchangeFetches, priority: FetchPriority, now_ns: int) -> list[Command]:
        commands: list[Command] = []
        while fetches.turns and fetches.has_room(now_ns):
            series, holes = fetches.turns.popitem(last=False)
            due = holes.due(now_ns)
            if not due or _priority_of(holes, due) is not priority:
                self._give_turn(holes, now_ns)
                continue
            if (job := self._next_job(holes, due, now_ns)) is None:
                continue
            if not (scheduled := self._table.schedule_refetch(job)):
                continue
            commands += scheduled
            holes.started(job.job_id, job.fetch, now_ns=now_ns)
            fetches.running.add(job.job_id)
            fetches.turns[series] = holes
            if not _is_short(job):
                fetches.short_ends_ns.clear()
        return commands

    def ended(self, job: Job, evidence: JobEvidence, *, now_ns: int) -> None:
        """Record a job's outcome. A client's job is not applied, because it may have a limit or be cancelled."""
        for fetches in (one for one in self._groups_of(job.exchange) if job.job_id in one.running):
            fetches.running.remove(job.job_id)
            if _is_short(job) and not job.error_code:
                fetches.short_ends_ns.append(now_ns)
        if job.is_refetch and series_of_job(job) in self._series:
            self._ended.append((job, evidence))
            if not self._steps:
                self._run_steps(now_ns)

    def _apply_outcome(self, job: Job, evidence: JobEvidence, now_ns: int) -> None:
        holes = self._series.get(series_of_job(job))
        if holes is None:
            return
        if job.error_message == _UNWANTED:
            holes.withdrawn(job.job_id)
            if self._all_compared_ns:
                self._give_turn(holes, now_ns)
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
        if self._all_compared_ns:
            self._give_turn(holes, now_ns)

    def holes_of(self, entry: RecordingEntry) -> RecordingHoles:
        """Return an entry's holes as clients see them: the totals, and the newest of each state."""
        report = RecordingHoles(compared_at=self.compared_ns if self._all_compared_ns else 0)
        known = list(self._series_with_holes(entry))
        report.unserved_kinds.extend(sorted({one.series.kind for one in known if one.is_unserved}))
        known = [one for one in known if not one.is_unserved]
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
        live = (one for one in self._series_with_holes(entry) if one.series.is_live)
        found = ((one.series, one.interruptions(feed_start_of(entry, one.series), after_ns=after_ns)) for one in live)
        return {series: own for series, own in found if own}

    def _series_with_holes(self, entry: RecordingEntry) -> Iterator[SeriesHoles]:
        """Yield the series of an entry that had a hole at their last comparison."""
        for ticker in dict.fromkeys((*entry.tickers, *entry.ended)):
            if with_holes := self._with_holes.get(ticker):
                kinds = entry.kinds_of(ticker)
                for series, holes in with_holes.items():
                    if series.kind in kinds or series.period_seconds in entry.periods_of(ticker):
                        yield holes

    def _share_missing_source(self, series: RecordedSeries, outcome: FetchEnd, now_ns: int) -> None:
        """Apply the result "no source" to the waiting markets of the same type, which saves a fetch for each."""
        group = _source_group_key(series)
        for turns in (fetches.turns for fetches in self._groups_of(series.exchange)):
            for other in [one for one in turns if one.kind == series.kind and _source_group_key(one) == group]:
                if not turns[other].is_fetching:
                    self._steps.append(partial(self._apply_missing_source, turns.pop(other), outcome, now_ns))

    def _apply_missing_source(self, holes: SeriesHoles, outcome: FetchEnd, now_ns: int) -> None:
        if due := holes.due(now_ns):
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
        if is_needed and not holes.required.is_only_check and (failure := holes.failure):
            self.failures[holes.series] = failure
        else:
            self.failures.pop(holes.series, None)

    def _next_job(self, holes: SeriesHoles, due: RangeArray, now_ns: int) -> Job | None:
        is_repair = holes.is_missed(due[-1])
        # Until a fetch of the series has worked, only one runs at a time. A repair does not wait for a back-fill.
        is_busy = holes.is_repairing if is_repair else holes.is_fetching
        if is_busy and not holes.is_served:
            return None
        if is_repair:
            due = due[due.starts >= holes.required.added_ns]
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
            is_repair=is_repair,
            is_check=holes.required.is_only_check,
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


def _is_short(job: Job) -> bool:
    if series_of_job(job).is_live:
        return job.fetch.end_ns - job.fetch.start_ns <= _SHORT_JOB_NS
    return job.bars <= _SHORT_JOB_ROWS


def _priority_of(holes: SeriesHoles, due: RangeArray) -> FetchPriority:
    """Return the group of fetches in which a series waits, by its newest hole."""
    if holes.required.is_only_check:
        return FetchPriority.CHECK
    if not holes.series.is_live:
        return FetchPriority.BACKFILL if has_many_samples(holes.series.kind, due[-1]) else FetchPriority.UPDATE
    return FetchPriority.REPAIR if holes.is_missed(due[-1]) else FetchPriority.BACKFILL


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
        earliest_ns = max(earliest_ns, holes.fetched_until_ns(end_ns))
        start_ns = max(due[due.ends > earliest_ns][0].start_ns, earliest_ns)
    if owner is not None:
        start_ns = max(start_ns, end_ns - owner.user.limits.rows_per_day * row_ns)
    return Range(start_ns, end_ns)
