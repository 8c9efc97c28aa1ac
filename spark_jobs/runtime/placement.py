"""Decides who reads a micro-batch from the log, and where its step runs (decision 0002). No I/O."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from spark_jobs.runtime.stream_job import StreamSpec

__all__ = ["BatchInLog", "ExecutionPlace", "PlacementRules"]


class ExecutionPlace(Enum):
    """Where the step of a micro-batch runs."""

    DRIVER = auto()
    ONE_TASK = auto()
    """One Spark task reads the records from the log, and does what the driver would do with a small micro-batch."""
    SPARK_TASKS = auto()
    """Spark tasks read the records from the log, and process them by shard."""

    @property
    def metric_suffix(self) -> str:
        """The suffix of the metrics that count this place's batches and ticks."""
        return "in_driver" if self is ExecutionPlace.DRIVER else "in_executors"


@dataclass(frozen=True, slots=True)
class BatchInLog:
    """The size of a micro-batch that Spark is to read. ``measure_bytes`` runs a Spark job, so it is called last."""

    records: int
    measure_bytes: Callable[[], int]


@dataclass(frozen=True, slots=True)
class PlacementRules:
    """A job's limits for its next micro-batch.

    Attributes:
        ticks_per_record: the averages of recent micro-batches, which convert a limit in ticks to one in records.
    """

    spec: StreamSpec
    ticks_per_record: Sequence[float]

    def is_read_by_driver(self, records: int) -> bool:
        """Return whether the driver's own consumer reads so many records. Otherwise Spark reads them."""
        if self.spec.is_on_tasks:
            return False
        records_max = self._driver_records_max()
        return records_max > 0 and records <= min(records_max, self.spec.batch_records_max)

    def place(self, batch: BatchInLog) -> ExecutionPlace:
        """Return where a micro-batch runs that Spark reads."""
        if not self._is_small(batch):
            return ExecutionPlace.SPARK_TASKS
        return ExecutionPlace.ONE_TASK if self.spec.is_on_tasks else ExecutionPlace.DRIVER

    def _is_small(self, batch: BatchInLog) -> bool:
        spec = self.spec
        if not spec.driver_records_max:
            return False
        if min(batch.records, spec.batch_records_max) <= self._driver_records_max():
            return True
        return spec.driver_bytes_max > 0 and batch.measure_bytes() <= spec.driver_bytes_max

    def _driver_records_max(self) -> int:
        spec = self.spec
        if not spec.driver_ticks_max:
            return spec.driver_records_max
        fitting = int(spec.driver_ticks_max / min(self.ticks_per_record, default=1))
        return min(spec.driver_records_max, max(1, fitting))
