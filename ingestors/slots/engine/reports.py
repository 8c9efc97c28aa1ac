"""Schedules and builds the jobs' reports to the broker. Each loop iteration visits only the jobs that are due."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice, takewhile

from ingestors.slots.engine.job_state import JobKey, RunningJob
from relay.model.periods import SECOND_NS
from relay.model.ranges import to_wire
from relay.protocol.deadlines import WORK_HEARTBEAT_NS
from relay.protocol.v1 import work_pb2

__all__ = ["ReportSchedule", "build_heartbeat", "build_lease_renewals"]

_RENEWED_MAX = 2_000
"""The most feeds that one lease renewal names or has the progress of, which keeps it below 150 kB."""
_UNANSWERED_MAX = 2
"""After this many unanswered renewals the shared lease expires, and only their own heartbeats get feeds adopted."""
_CHANGES_A_SECOND = 1_000
"""How many changed feeds leave the shared lease to report. An outage may change all, and must not overload a part."""


class ReportSchedule:
    """The running jobs: the steady feeds, which share one lease, and the others by their last heartbeats."""

    def __init__(self) -> None:
        self._by_age: dict[JobKey, RunningJob] = {}
        self._urgent: dict[JobKey, RunningJob] = {}
        self._shared: dict[int, RunningJob] = {}
        """The feeds of the shared lease, by slot id."""
        self._changed: dict[int, RunningJob] = {}
        """The feeds of the shared lease that wait for their turn to report a change."""
        self._changes_taken_ns = 0
        self._with_news: dict[int, RunningJob] = {}
        self._left_slots: list[int] = []
        self._sequence = 0
        self._answered_sequence = 0
        self._unanswered_count = 0
        self._renewed_ns = 0
        self._answered_ns = 0
        """When the last renewal was sent that the broker has answered in full."""

    def add(self, job: RunningJob) -> None:
        """Add a job that has started."""
        self._by_age[job.key] = job

    def remove(self, job: RunningJob) -> None:
        """Forget a job that has ended."""
        self._unshare(job)
        del self._by_age[job.key]
        self._urgent.pop(job.key, None)

    def mark_due_now(self, job: RunningJob) -> None:
        """Make a job's heartbeat due at once."""
        self._unshare(job)
        job.has_changed = True
        self._urgent[job.key] = job

    def mark_due_soon(self, job: RunningJob) -> None:
        """Make a job's heartbeat due at once, unless very many are. It keeps the shared lease while it waits."""
        if job.slot_id in self._shared:
            self._changed[job.slot_id] = job
        else:
            self.mark_due_now(job)

    def mark_news(self, job: RunningJob) -> None:
        """Make the next renewal of the shared lease visit a job that has advanced or changed."""
        if job.slot_id in self._shared:
            self._with_news[job.slot_id] = job

    def lease_until_ns(self, job: RunningJob) -> int:
        """Return until when the broker is known to hold a job's lease, shared or not."""
        if job.slot_id in self._shared and self._answered_ns >= job.heartbeat_ns:
            return max(job.lease_until_ns, self._answered_ns + job.lease_ns)
        return job.lease_until_ns

    def renew_shared(self, sender: work_pb2.LeaseRenewal) -> list[work_pb2.LeaseRenewal]:
        """Return the messages that renew the shared lease, if it is due. Call :meth:`due` afterwards."""
        if sender.sent_at - self._renewed_ns < WORK_HEARTBEAT_NS:
            return []
        self._unanswered_count = 0 if self._answered_sequence == self._sequence else self._unanswered_count + 1
        for job in [job for job in self._with_news.values() if job.has_changed]:
            self.mark_due_soon(job)
        self._take_changed(sender.sent_at)
        if self._unanswered_count >= _UNANSWERED_MAX:
            self.end_shared()
        is_first = self._unanswered_count > 0 or not self._shared
        named = self._share_steady_feeds(sender.sent_at)
        if is_first:
            # The broker may have missed any change, so it is told everything.
            named = list(self._shared.values())
            self._with_news = dict(self._shared)
            self._left_slots.clear()
            self._answered_sequence = self._sequence
        self._renewed_ns = sender.sent_at
        return self._build_shared_renewals(sender, named, is_first=is_first) if self._shared else []

    def on_shared_answer(self, sequence: int) -> None:
        """Record the answer to a renewal of the shared lease. Those after a lost one do not count."""
        if sequence == self._answered_sequence + 1:
            self._answered_sequence = sequence
            if sequence == self._sequence:
                self._answered_ns = self._renewed_ns

    def end_shared(self) -> None:
        """Make each feed of the shared lease send its own heartbeat."""
        for job in list(self._shared.values()):
            self.mark_due_now(job)

    def due(self, now_ns: int) -> Iterator[RunningJob]:
        """Yield the jobs with an urgent change, then those whose last heartbeat is an interval old."""
        self._take_changed(now_ns)
        yield from self._urgent.values()
        old = takewhile(lambda job: now_ns - job.heartbeat_ns >= WORK_HEARTBEAT_NS, self._by_age.values())
        yield from (job for job in old if job.key not in self._urgent)

    def sent(self, jobs: Iterable[RunningJob], now_ns: int) -> None:
        """Record that these jobs' heartbeats were sent."""
        for job in jobs:
            self._unshare(job)
            job.has_changed = False
            job.has_advanced = False
            job.previous_heartbeat_ns = job.heartbeat_ns
            job.heartbeat_ns = now_ns
            self._urgent.pop(job.key, None)
            self._by_age[job.key] = self._by_age.pop(job.key)

    def _take_changed(self, now_ns: int) -> None:
        since_ns = max(self._changes_taken_ns, now_ns - SECOND_NS)
        allowed = max(0, now_ns - since_ns) * _CHANGES_A_SECOND // SECOND_NS
        taken = list(islice(self._changed.values(), allowed))
        self._changes_taken_ns = since_ns + len(taken) * SECOND_NS // _CHANGES_A_SECOND
        for job in taken:
            self.mark_due_now(job)

    def _share_steady_feeds(self, now_ns: int) -> list[RunningJob]:
        steady = [job for job in self._by_age.values() if job.is_steady]
        for job in steady:
            job.heartbeat_ns = now_ns
            self._shared[job.slot_id] = self._by_age.pop(job.key)
            if job.has_advanced:
                self.mark_news(job)
        return steady

    def _unshare(self, job: RunningJob) -> None:
        if job.slot_id in self._shared:
            job.lease_until_ns = self.lease_until_ns(job)
            self._by_age[job.key] = self._shared.pop(job.slot_id)
            self._changed.pop(job.slot_id, None)
            self._with_news.pop(job.slot_id, None)
            self._left_slots.append(job.slot_id)

    def _build_shared_renewals(
        self, sender: work_pb2.LeaseRenewal, named: list[RunningJob], *, is_first: bool
    ) -> list[work_pb2.LeaseRenewal]:
        renewals = [_name_feeds(part) for part in _parts(named)] or [work_pb2.LeaseRenewal()]
        renewals[0].is_first = is_first
        renewals[0].left_slots.extend(self._left_slots)
        # Progress begins in the last of these messages, because the broker ignores it until it knows the feed.
        for index, part in enumerate(_parts(list(self._with_news.values()))):
            if index:
                renewals.append(work_pb2.LeaseRenewal())
            without_id = [job for job in part if not job.logged.trade_id]
            renewals[-1].advanced_slots.extend([job.slot_id for job in without_id])
            renewals[-1].last_event_times.extend([job.last_event_ns for job in without_id])
            _add_progress(renewals[-1], [job for job in part if job.logged.trade_id])
        for renewal in renewals:
            self._sequence += 1
            renewal.MergeFrom(sender)
            renewal.sequence = self._sequence
        self._left_slots.clear()
        self._with_news.clear()
        return renewals


def build_heartbeat(job: RunningJob, now_ns: int) -> work_pb2.WorkHeartbeat:
    """Return all that a job has to report."""
    return work_pb2.WorkHeartbeat(
        job_id=job.key.job_id,
        attempt=job.key.attempt,
        progress_rows=job.rows,
        notice=job.notice,
        waits_for=job.waits_for,
        downloaded_bytes=job.downloaded_bytes,
        last_event_at=job.last_event_ns,
        covered=to_wire(job.covered),
        last_logged_trade_id=job.logged.trade_id,
        last_logged_time=job.logged.time_ns,
        last_logged_until=job.logged.until_ns,
        log_error=job.log_error,
        sent_at=now_ns,
        is_leaving=job.is_leaving,
        is_shadow=job.is_shadow,
        holds_from=job.holds_from,
        standby=job.standby,
        mark=job.mark,
    )


def build_lease_renewals(jobs: list[RunningJob], sender: work_pb2.LeaseRenewal) -> Iterator[work_pb2.LeaseRenewal]:
    """Yield the renewals of steady feeds outside the shared lease. ``sender`` has the fields that all of them have."""
    for part in _parts(jobs):
        renewal = _name_feeds(part)
        renewal.MergeFrom(sender)
        _add_progress(renewal, [job for job in part if job.has_advanced])
        yield renewal


def _parts(jobs: list[RunningJob]) -> list[list[RunningJob]]:
    return [jobs[start : start + _RENEWED_MAX] for start in range(0, len(jobs), _RENEWED_MAX)]


def _name_feeds(jobs: list[RunningJob]) -> work_pb2.LeaseRenewal:
    return work_pb2.LeaseRenewal(
        slot_ids=[job.slot_id for job in jobs], offer_sequences=[job.offer_sequence for job in jobs]
    )


def _add_progress(renewal: work_pb2.LeaseRenewal, jobs: list[RunningJob]) -> None:
    for job in jobs:
        renewal.progress.add(
            slot_id=job.slot_id,
            last_event_at=job.last_event_ns,
            last_logged_trade_id=job.logged.trade_id,
            last_logged_time=job.logged.time_ns,
            last_logged_until=job.logged.until_ns,
        )
