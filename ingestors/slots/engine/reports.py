"""Schedules and builds the jobs' reports to the broker. Each loop iteration visits only the jobs that are due."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import takewhile

from ingestors.slots.engine.job_state import JobKey, RunningJob
from relay.model.ranges import to_wire
from relay.protocol.v1 import work_pb2

__all__ = ["ReportSchedule", "build_heartbeat", "build_lease_renewals"]

_RENEWED_MAX = 2_000
"""The most feeds in one lease renewal, which keeps it below 150 kB."""


class ReportSchedule:
    """The running jobs, in the order of their last heartbeats."""

    def __init__(self) -> None:
        self._by_age: dict[JobKey, RunningJob] = {}
        self._urgent: dict[JobKey, RunningJob] = {}

    def add(self, job: RunningJob) -> None:
        """Add a job that has started."""
        self._by_age[job.key] = job

    def remove(self, job: RunningJob) -> None:
        """Forget a job that has ended."""
        del self._by_age[job.key]
        self._urgent.pop(job.key, None)

    def mark_due_now(self, job: RunningJob) -> None:
        """Make a job's heartbeat due at once."""
        job.has_changed = True
        self._urgent[job.key] = job

    def due(self, until_ns: int) -> list[RunningJob]:
        """Return the jobs with an urgent change, or whose last heartbeat was at or before ``until_ns``."""
        old = takewhile(lambda job: job.heartbeat_ns <= until_ns, self._by_age.values())
        return [*self._urgent.values(), *(job for job in old if job.key not in self._urgent)]

    def sent(self, jobs: Iterable[RunningJob], now_ns: int) -> None:
        """Record that these jobs' heartbeats were sent."""
        for job in jobs:
            job.has_changed = False
            job.has_advanced = False
            job.previous_heartbeat_ns = job.heartbeat_ns
            job.heartbeat_ns = now_ns
            self._urgent.pop(job.key, None)
            self._by_age[job.key] = self._by_age.pop(job.key)


def build_heartbeat(job: RunningJob, now_ns: int) -> work_pb2.WorkHeartbeat:
    """Return all that a job has to report."""
    return work_pb2.WorkHeartbeat(
        job_id=job.key.job_id,
        attempt=job.key.attempt,
        progress_rows=job.rows,
        notice=job.notice,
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
    """Yield the messages that renew the leases of steady feeds. ``sender`` has the fields that all of them share."""
    for start in range(0, len(jobs), _RENEWED_MAX):
        part = jobs[start : start + _RENEWED_MAX]
        renewal = work_pb2.LeaseRenewal(
            slot_ids=[job.slot_id for job in part], offer_sequences=[job.offer_sequence for job in part]
        )
        renewal.MergeFrom(sender)
        for job in part:
            if job.has_advanced:
                renewal.progress.add(
                    slot_id=job.slot_id,
                    last_event_at=job.last_event_ns,
                    last_logged_trade_id=job.logged.trade_id,
                    last_logged_time=job.logged.time_ns,
                    last_logged_until=job.logged.until_ns,
                )
        yield renewal
