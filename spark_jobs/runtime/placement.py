"""Decides who reads a micro-batch from the log, and where its step runs (decision 0002). No I/O."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from spark_jobs.runtime.stream_job import StreamSpec

__all__ = ["BatchInDriver", "BatchInLog", "ExecutionPlace", "PlacementRules"]


class ExecutionPlace(Enum):
    """Where the step of a micro-batch runs."""

    DRIVER = auto()
    LOCAL_TASK = auto()
    """A Spark task on this machine gets the records that the driver has read."""
    SPARK_TASKS = auto()
    """Spark tasks read the records from the log, and process them by shard."""

    @property
    def metric_suffix(self) -> str:
        """The suffix of the metrics that count this place's batches and ticks."""
        return "in_driver" if self is ExecutionPlace.DRIVER else "in_executors"


@dataclass(frozen=True, slots=True)
class BatchInDriver:
    """The size of a micro-batch that the driver has read."""

    records: int
    ticks: int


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
        has_local_task: whether a Spark task on this machine can take records from the driver.
        intervals: how many of the job's intervals the records have collected for. A sink that commits less often keeps
            the same rate in the driver.
    """

    spec: StreamSpec
    ticks_per_record: Sequence[float]
    has_local_task: bool
    intervals: int = 1

    def is_read_by_driver(self, records: int) -> bool:
        """Return whether the driver's own consumer reads so many records. Otherwise Spark reads them."""
        records_max = self._driver_records_max()
        if self.has_local_task and self.ticks_per_record:
            # This limit bounds the driver's memory, so assume the highest recent number of ticks per record.
            fitting = int(self.spec.followed_ticks_max / max(self.ticks_per_record))
            records_max = max(records_max, min(fitting, self.spec.batch_records_max // 2))
        return records_max > 0 and records <= min(records_max, self.spec.batch_records_max)

    def place(self, batch: BatchInDriver | BatchInLog) -> ExecutionPlace:
        """Return where a micro-batch runs."""
        spec = self.spec
        if isinstance(batch, BatchInDriver):
            ticks_max = spec.driver_ticks_max * self.intervals
            is_small = batch.records <= spec.driver_records_max and batch.ticks <= ticks_max
            return ExecutionPlace.DRIVER if is_small or not self.has_local_task else ExecutionPlace.LOCAL_TASK
        if not spec.driver_records_max:
            return ExecutionPlace.SPARK_TASKS
        if min(batch.records, spec.batch_records_max) <= self._driver_records_max():
            return ExecutionPlace.DRIVER
        if spec.driver_bytes_max and batch.measure_bytes() <= spec.driver_bytes_max:
            return ExecutionPlace.DRIVER
        return ExecutionPlace.SPARK_TASKS

    def _driver_records_max(self) -> int:
        spec = self.spec
        if not spec.driver_ticks_max:
            return spec.driver_records_max
        fitting = int(spec.driver_ticks_max / min(self.ticks_per_record, default=1))
        return min(spec.driver_records_max, max(1, fitting))
