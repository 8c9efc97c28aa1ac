"""Sizes micro-batches by their measured time, so that a job with a backlog keeps committing (decision 0002)."""

from __future__ import annotations

__all__ = ["BatchSizer", "linger_seconds"]

_TARGET_S = 30
"""The intended duration of a micro-batch: half of the minute after which rows count as overdue."""
_RECORDS_MIN = 1_000
"""The lowest record limit. Below it, the fixed cost of a commit could keep a slow machine from catching up."""
_GROWTH_MAX = 8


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


def linger_seconds(wanted_ms: int, *, records: int, seconds: float, records_max: int) -> float:
    """Return how long records may collect, so that at their last rate they fill at most 3/4 of a micro-batch."""
    filling_s = seconds * records_max * 0.75 / max(records, 1)
    return min(wanted_ms / 1000, filling_s)
