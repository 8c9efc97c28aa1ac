"""A recording's back-fills: the fetching of each kind or period from its ``since`` until it was added. No I/O."""

from __future__ import annotations

import uuid
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from relay.manager.engine.model import Job
from relay.manager.fetches.engine.progress import seconds_left, unfetched_ns
from relay.manager.recordings.engine.holes import HoleState, SeriesHoles
from relay.manager.recordings.engine.recordings import RecordingEntry
from relay.manager.recordings.engine.required_ranges import RecordedSeries, required_start_ns, series_of, series_of_job
from relay.model.kinds.registry import KINDS
from relay.model.periods import MINUTE_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.protocol.recordings import series_added_ns, since_by_series
from relay.protocol.v1.fetch_pb2 import FetchState

__all__ = ["Backfill", "unfinished_backfills"]

_UNSETTLED_NS = 10 * MINUTE_NS
"""An exchange may not have published the newest rows of a fetched kind yet. They come with the next update."""


@dataclass(slots=True)
class Backfill:
    """The back-fill of one kind or period of a recording. The lengths are summed over its markets.

    Attributes:
        left_ns: the time that is still to be fetched. Time that no source has counts as done.
        began_ns, done_ns: when this manager began to fetch it (0 before that), and how much it has done since.
        is_known: all its markets have been compared with the tables.
        reason: why some of its time waits for a source or a retry.
    """

    entry: RecordingEntry
    kind: str
    period_seconds: int
    within: Range
    jobs: list[Job] = field(default_factory=list)
    total_ns: int = 0
    left_ns: int = 0
    began_ns: int = 0
    done_ns: int = 0
    is_known: bool = True
    reason: str = ""

    @property
    def fetch_id(self) -> str:
        """An id that stays the same after a restart."""
        return str(uuid.uuid5(uuid.NAMESPACE_OID, f"{self.entry.key} {self.kind} {self.period_seconds}"))

    @property
    def may_have_ended(self) -> bool:
        """Whether nothing shows yet that it was unfinished when the manager restarted."""
        return self.entry.is_restored and not (self.is_known or self.jobs or self.left_ns)

    def add_market(self, holes: SeriesHoles, jobs: Sequence[Job]) -> None:
        """Count one of its markets, with the jobs that fetch its past."""
        within = Range(required_start_ns(self.entry, holes.series), self.within.end_ns)
        # The holes change only with a read of the tables, and the running jobs are ahead of that.
        left_ns = holes.unfetched_ns(within) - sum(holes.missing_ns(_fetched_ranges(job), within) for job in jobs)
        self.left_ns += max(0, left_ns)
        self.total_ns += max(0, within.end_ns - within.start_ns)
        if (start := holes.backfill_start) is not None:
            self.began_ns = min(self.began_ns or start.time_ns, start.time_ns)
            self.done_ns += start.missing.inside(within).length_ns - max(0, left_ns)
        waiting = holes.summary(within.start_ns).get(HoleState.WAITING)
        if waiting and waiting.newest[0].span.start_ns < within.end_ns:
            hole = waiting.newest[0]
            self.reason = f"it asks for the rest again at {format_ns(align_up_ns(hole.expected_ns, 1))}: {hole.reason}"

    def state(self, now_ns: int) -> FetchState:
        """Return it as clients see it while it has no job."""
        state = FetchState(
            fetch_id=self.fetch_id,
            purpose=FetchState.BACKFILL,
            name=self.entry.recording.name,
            kind=self.kind,
            period_seconds=self.period_seconds,
            start=self.within.start_ns,
            end=self.within.end_ns,
            created_at=self.within.end_ns,
            reason="it waits for a read of the tables",
        )
        if self.may_have_ended:
            state.reason = "it may have ended; the tables have not been read since the restart"
        if not (self.is_known and self.total_ns):
            return state
        state.reason = self.reason or "it waits behind other fetches of recordings"
        state.progress = 1 - self.left_ns / self.total_ns
        seconds = seconds_left(done_ns=self.done_ns, left_ns=self.left_ns, elapsed_ns=now_ns - self.began_ns)
        # The pace says nothing about time that waits for a source.
        if seconds is not None and (self.jobs or not self.reason):
            state.seconds_left = seconds
        return state


def unfinished_backfills(
    entries: Iterable[RecordingEntry], jobs: Iterable[Job], holes_of: Callable[[RecordedSeries], SeriesHoles | None]
) -> Iterator[Backfill]:
    """Yield the back-fills that have a job or missing time, or have not been compared with the tables yet."""
    jobs_by_series: defaultdict[RecordedSeries, list[Job]] = defaultdict(list)
    for job in jobs:
        if job.is_refetch:
            jobs_by_series[series_of_job(job)].append(job)
    for entry in (one for one in entries if one.recording.since):
        backfills = _backfills_of(entry)
        for series in series_of(entry):
            backfill = backfills.get((series.kind, series.period_seconds))
            if backfill is None:
                continue
            start_ns = required_start_ns(entry, series)
            if start_ns >= min(backfill.within.end_ns, entry.ended.get(series.ticker, backfill.within.end_ns)):
                continue
            own = [job for job in jobs_by_series.get(series, ()) if _overlaps(job.fetch, backfill.within)]
            backfill.jobs += own
            holes = holes_of(series)
            if holes is None or not holes.read_ns or holes.required.within.start_ns > start_ns:
                backfill.is_known = False
            else:
                backfill.add_market(holes, own)
        yield from (one for one in backfills.values() if one.jobs or one.left_ns or not one.is_known)


def _backfills_of(entry: RecordingEntry) -> dict[tuple[str, int], Backfill]:
    backfills = {}
    for (kind, period), since_ns in since_by_series(entry.recording).items():
        end_ns = series_added_ns(entry.recording, kind, period)
        if period:
            end_ns = align_down_ns(end_ns, period)
        elif KINDS[kind].no_feed:
            end_ns -= _UNSETTLED_NS
        if 0 < since_ns < end_ns:
            backfills[kind, period] = Backfill(entry, kind, period, Range(since_ns, end_ns))
    return backfills


def _overlaps(left: Range, right: Range) -> bool:
    return left.start_ns < right.end_ns and right.start_ns < left.end_ns


def _fetched_ranges(job: Job) -> Sequence[Range]:
    return job.logged if unfetched_ns(job) else [job.fetch]
