"""A job's last micro-batch: rates, lag and durations."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from relay.observability import Counters

__all__ = ["QueryProgress"]


@dataclass(frozen=True, slots=True)
class QueryProgress:
    """One micro-batch of a query.

    Attributes:
        batch_id: number of the micro-batch in this run.
        rows: records in it.
        rows_per_second: its records divided by its duration, rounded.
        batch_ms: how long it took, the commit included.
        process_ms: the same, without the time to ask the log for its end offsets.
        lag: records that the log had and that the micro-batch has left, by topic.
        at: when the micro-batch began, ISO UTC.
    """

    batch_id: int
    rows: int
    rows_per_second: int
    batch_ms: int
    process_ms: int
    lag: Mapping[str, int]
    at: str

    def described(self) -> dict[str, object]:
        """Return the progress as an entry of ``/status``."""
        return {
            "batch_id": self.batch_id,
            "rows": self.rows,
            "rows_per_second": self.rows_per_second,
            "batch_ms": self.batch_ms,
            "process_ms": self.process_ms,
            "lag": dict(self.lag),
            "at": self.at,
        }

    def count(self, counters: Counters, *, job: str) -> None:
        """Publish the progress as gauges for the metrics endpoint."""
        counters.set(f"{job}.progress.rows_per_second", self.rows_per_second)
        counters.set(f"{job}.progress.batch_ms", self.batch_ms)
        counters.set(f"{job}.progress.process_ms", self.process_ms)
