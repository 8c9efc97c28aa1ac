"""Sizes micro-batches by their measured time, so that a job with a backlog keeps committing (decision 0002)."""

from __future__ import annotations

__all__ = ["BatchSizer"]

_TARGET_S = 30
"""Half of the minute after which rows count as overdue."""
_RECORDS_MIN = 1_000
"""With fewer, the fixed cost of a commit could keep a slow machine from ever catching up."""
_GROWTH_MAX = 8


class BatchSizer:
    """The speed of one job.

    Attributes:
        records_max: of its next micro-batch.
    """

    def __init__(self) -> None:
        self.records_max = _RECORDS_MIN

    def measure(self, records: int, seconds: float) -> None:
        """Take a micro-batch. A small and quick one says nothing about the cost of a record."""
        if records < self.records_max // 2 and seconds < _TARGET_S:
            return
        fitting = int(records * _TARGET_S / max(seconds, 0.001))
        self.records_max = max(_RECORDS_MIN, min(fitting, records * _GROWTH_MAX))
