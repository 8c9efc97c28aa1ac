"""Schedules table reads for jobs: small jobs at once, long jobs periodically and one at a time.

A read covers every coverage row of a job, so reading at each notification would cost time quadratic in its length. All
other jobs wait during a read.
"""

from __future__ import annotations

from collections.abc import Mapping

from relay.manager.engine.model import Job, JobState
from relay.model.periods import SECOND_NS

__all__ = ["LookupSchedule"]

_LONG_BARS_MIN = 20_000
"""A job with this many bars, about twenty pages, counts as long."""
_INTERVAL_NS_PER_BAR = SECOND_NS // 50_000
_INTERVAL_NS_MIN = 2 * SECOND_NS
_INTERVAL_NS_MAX = 30 * SECOND_NS
_DELIVERED_INTERVAL_NS_MAX = 5 * SECOND_NS
"""Once a job is fully logged, the next read may be the last, so it comes sooner."""


class LookupSchedule:
    """The jobs that are marked for a read, and when each long job is next due."""

    def __init__(self) -> None:
        self._marked: dict[str, None] = {}
        self._not_before_ns: dict[str, int] = {}

    def mark(self, job_id: str, *, is_urgent: bool) -> None:
        """Request a read for a job. An urgent one does not wait for a long job's turn."""
        self._marked[job_id] = None
        if is_urgent:
            self._not_before_ns.pop(job_id, None)

    def forget(self, job_id: str) -> None:
        """Remove an ended job from the schedule."""
        self._marked.pop(job_id, None)
        self._not_before_ns.pop(job_id, None)

    def take(self, jobs: Mapping[str, Job], *, now_ns: int) -> list[Job]:
        """Return all marked small jobs, or when there are none the long one that has waited longest, if due."""
        marked = [
            jobs[job_id] for job_id in self._marked if job_id in jobs and not _is_refetch_not_due(jobs[job_id], now_ns)
        ]
        self._marked = dict.fromkeys(job.job_id for job in marked)
        small = [job for job in marked if job.bars < _LONG_BARS_MIN]
        due = [job for job in marked if self._not_before_ns.get(job.job_id, 0) <= now_ns]
        taken = small or sorted(due, key=lambda job: self._not_before_ns.get(job.job_id, 0))[:1]
        for job in taken:
            del self._marked[job.job_id]
            if job.bars >= _LONG_BARS_MIN:
                self._not_before_ns[job.job_id] = now_ns + _interval_ns(job)
        return taken


def _is_refetch_not_due(job: Job, now_ns: int) -> bool:
    """Return whether a refetch is not due yet, and so needs no read. The periodic reconciliation marks it again."""
    return job.state is JobState.CHECKING and job.not_before_ns > now_ns


def _interval_ns(job: Job) -> int:
    longest_ns = _DELIVERED_INTERVAL_NS_MAX if job.state is JobState.DELIVERED else _INTERVAL_NS_MAX
    return min(max(job.bars * _INTERVAL_NS_PER_BAR, _INTERVAL_NS_MIN), longest_ns)
