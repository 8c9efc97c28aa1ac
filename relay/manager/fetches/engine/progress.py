"""How far a fetch has come, and how long the rest will take. No I/O."""

from __future__ import annotations

from dataclasses import dataclass

from relay.manager.engine.model import Job, JobState
from relay.model.periods import SECOND_NS
from relay.model.ranges import length_ns, subtract

__all__ = ["AttemptReport", "seconds_left", "unfetched_ns"]

_SECONDS_LEFT_MAX = 10**9


@dataclass(slots=True)
class AttemptReport:
    """What a running attempt has last reported. It is never stored.

    Attributes:
        began_ns, unfetched_ns: when this manager first knew of the attempt, and how much of its range was left then.
        notice: why the fetch is slow.
        waits_for: the limit or the other work that holds back its next request.
    """

    began_ns: int
    unfetched_ns: int
    heard_ns: int
    notice: str = ""
    waits_for: str = ""
    downloaded_bytes: int = 0


def unfetched_ns(job: Job) -> int:
    """Return how much of a job's range is neither in the tables nor in the event log."""
    if job.state is JobState.DELIVERED and not job.error_code:
        return 0
    return length_ns(subtract(job.fetch, (*job.stored, *job.logged)))


def seconds_left(*, done_ns: int, left_ns: int, elapsed_ns: int) -> int | None:
    """Return how long ``left_ns`` of a range takes, if ``done_ns`` took ``elapsed_ns``; None without any progress."""
    if done_ns <= 0 or elapsed_ns <= 0:
        return None
    return min(left_ns * elapsed_ns // done_ns // SECOND_NS, _SECONDS_LEFT_MAX)
