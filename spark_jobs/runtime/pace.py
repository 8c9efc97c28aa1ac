"""How large micro-batches are and how far apart, so that a job with a backlog keeps committing (decision 0002)."""

from __future__ import annotations

from typing import NamedTuple

__all__ = ["BatchSizer", "Schedule", "ScheduleChooser", "linger_seconds"]

_TARGET_S = 30
"""The intended duration of a micro-batch: half of the minute after which rows count as overdue."""
_RECORDS_MIN = 1_000
"""The lowest record limit. Below it, the fixed cost of a commit could keep a slow machine from catching up."""
_GROWTH_MAX = 8
_SCHEDULE_LASTS_S = 60
"""How long a changed schedule stays after the last micro-batch that needed it. Each change replaces a query."""
_FULL_SHARE = 0.9
"""A micro-batch with this share of its limit counts as full, because Spark rounds each partition's part down."""


class BatchSizer:
    """Adapts one job's micro-batch size to its measured speed.

    Attributes:
        records_max: the record limit of the next micro-batch.
    """

    def __init__(self) -> None:
        self.records_max = _RECORDS_MIN

    def measure(self, records: int, seconds: float) -> None:
        """Update the limit from a finished micro-batch.

        A small, quick one is ignored, since it shows only fixed costs.
        """
        if records < self.records_max // 2 and seconds < _TARGET_S:
            return
        fitting = int(records * _TARGET_S / max(seconds, 0.001))
        self.records_max = max(_RECORDS_MIN, min(fitting, records * _GROWTH_MAX))


class Schedule(NamedTuple):
    """When Spark starts the micro-batches of a job on tasks.

    Attributes:
        interval_ms: how long records collect.
        is_catching_up: a full micro-batch starts without waiting for the interval.
    """

    interval_ms: int
    is_catching_up: bool = False


class ScheduleChooser:
    """Chooses a job's schedule by its recent micro-batches. Times are seconds of a monotonic clock."""

    def __init__(self, *, interval_ms: int, records_max: int) -> None:
        self._usual_ms = interval_ms
        self._records_max = records_max
        self._longer_ms = interval_ms
        self._longer_until_s = 0.0
        self._catching_up_until_s = 0.0

    def observe(self, *, records: int, linger_ms: int, now_s: float) -> None:
        """Take a finished micro-batch, and how long the job would now let records collect."""
        if linger_ms > self._usual_ms:
            self._longer_ms = linger_ms
            self._longer_until_s = now_s + _SCHEDULE_LASTS_S
        if records >= self._records_max * _FULL_SHARE:
            self._catching_up_until_s = now_s + _SCHEDULE_LASTS_S

    def wanted(self, *, now_s: float) -> Schedule:
        """Return the schedule that the query should have now."""
        interval_ms = self._longer_ms if now_s < self._longer_until_s else self._usual_ms
        return Schedule(interval_ms, is_catching_up=interval_ms > 0 and now_s < self._catching_up_until_s)


def linger_seconds(wanted_ms: int, *, records: int, seconds: float, records_max: int) -> float:
    """Return how long records may collect, so that at their last rate they fill at most 3/4 of a micro-batch."""
    filling_s = seconds * records_max * 0.75 / max(records, 1)
    return min(wanted_ms / 1000, filling_s)
