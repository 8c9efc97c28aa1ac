"""Deadlines for feeds that are wanted and do not work, whatever the cause. No I/O."""

from __future__ import annotations

from dataclasses import dataclass

from relay.model.periods import SECOND_NS
from relay.protocol.backoff import backoff_ns
from relay.protocol.deadlines import RESTART_NS

__all__ = ["RESTART_MAX_NS", "STOP_NS", "FeedWatchdog"]

RESTART_MAX_NS = 1_800 * SECOND_NS
STOP_NS = 30 * SECOND_NS
"""An attempt that has not ended this long after it was told to loses its lease."""


@dataclass(slots=True)
class _RestartDeadline:
    due_ns: int
    restarts: int = 0


class FeedWatchdog:
    """Times each job from its first failing attempt until an attempt works. The wait doubles with each restart."""

    def __init__(self) -> None:
        self._troubled: dict[str, _RestartDeadline] = {}
        self._checked_ns = 0

    def started(self, job_id: str, now_ns: int) -> None:
        """Set the deadline for a new attempt, which counts as failing until it reports that it works."""
        trouble = self._troubled.setdefault(job_id, _RestartDeadline(0))
        trouble.due_ns = now_ns + backoff_ns(RESTART_NS, trouble.restarts, max_ns=RESTART_MAX_NS)

    def on_feed_not_working(self, job_id: str, now_ns: int) -> None:
        """Start the deadline of a feed that reports receiving nothing, unless it is already running."""
        if job_id not in self._troubled:
            self.started(job_id, now_ns)

    def stopping(self, job_id: str, now_ns: int) -> None:
        """Set the deadline by which an attempt that was told to stop must have ended."""
        self._troubled.setdefault(job_id, _RestartDeadline(0)).due_ns = now_ns + STOP_NS

    def on_feed_restarted(self, job_id: str) -> None:
        """Count a restart of a failing feed, which doubles the time allowed for its next attempt."""
        self._troubled[job_id].restarts += 1

    def forget(self, job_id: str) -> None:
        """Remove the deadline of a feed that works or is no longer wanted."""
        self._troubled.pop(job_id, None)

    def overdue(self, now_ns: int) -> list[str]:
        """Return the jobs whose deadline has passed. It looks once a second, since it is called for every request."""
        if 0 <= now_ns - self._checked_ns < SECOND_NS:
            return []
        self._checked_ns = now_ns
        return [job_id for job_id, trouble in self._troubled.items() if trouble.due_ns <= now_ns]
