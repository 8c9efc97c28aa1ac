"""What a stream job consists of: restore, step, publish, save.

The step is a function of one shard. It reads no clock and publishes nothing, so it gives the same result in the
driver and on an executor, and Spark may retry it. Everything else runs in the driver.
"""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from typing import Any, Protocol, TypeVar

import pyarrow as pa
import pyarrow.compute as pc
from pyspark.sql import DataFrame

from relay.eventlog import EventLog, LogIdentity, partition_of
from relay.eventlog.cursor import LogCursor
from relay.model.kinds.registry import LOG_TOPICS
from relay.observability import Counters
from spark_jobs.runtime.notifier import ManagerNotifier
from spark_jobs.runtime.records import filter_by_keys
from spark_jobs.runtime.settings import JobSettings

__all__ = ["BatchEnd", "JobContext", "ShardState", "StepFunction", "StreamJob", "StreamSpec", "encode_shard_state"]

Parameters = TypeVar("Parameters")
Result = TypeVar("Result")
_DRIVER_LIMITS = {
    "sink": ((0, 0), (0, 0)),
    "bars": ((25_000, 500_000), (10_000, 10_000)),
    "triggers": ((25_000, 500_000), (2_500, 2_500)),
}
"""The most records and ticks that stay in the driver, for a local master and for a cluster (decision 0077)."""


class ShardState(Protocol):
    """A shard's state as an in-memory object. It is encoded as bytes for executors and for snapshots."""

    def encode(self) -> bytes: ...


StepFunction = Callable[[Any, Parameters, pa.Table], tuple[ShardState | bytes, Result]]
"""(state, parameters, records) → (state, result). The state comes live or encoded; the records come in any order."""


def encode_shard_state(state: ShardState | bytes) -> bytes:
    """Return a shard's state as bytes."""
    return state if isinstance(state, bytes) else state.encode()


@dataclass(frozen=True, slots=True)
class JobContext:
    """What the jobs of a driver depend on. ``clock`` gives nanoseconds since the epoch."""

    settings: JobSettings
    log: EventLog
    notifier: ManagerNotifier
    counters: Counters
    is_cluster: bool = False
    clock: Callable[[], int] = time.time_ns
    on_busy: Callable[[], None] = lambda: None
    """Called after a commit so large that the jobs may be using all of a small machine's CPU."""

    def topic(self, name: str) -> str:
        """Return a topic's name with the configured prefix."""
        return self.settings.topic_prefix + name

    def driver_limits(self, job: str) -> tuple[int, int]:
        """Return the records and the ticks of the largest micro-batch that stays in the driver."""
        chosen = self.settings.driver_ticks_max
        return _DRIVER_LIMITS[job][self.is_cluster] if chosen is None else (chosen, chosen)


@dataclass(frozen=True, slots=True)
class StreamSpec:
    """How a job's query runs.

    Attributes:
        name: the query's name, which is also the prefix of its metrics.
        topics: whose records go to the step.
        trigger_ms: time between micro-batches; 0 starts one as soon as there are records.
        batch_records_max: size limit of a micro-batch.
        driver_records_max: larger micro-batches run on executors; 0 sends all there.
        driver_ticks_max: micro-batches with more ticks also run on executors; 0 for no limit. A record holds up to 100.
        driver_bytes_max: a micro-batch above ``driver_records_max`` still runs in the driver if it fits into this size.
        control_topic: read by the driver and turned into parameters.
        save_seconds: time between snapshots; 0 for a job without state, which needs no order across partitions.
        is_on_tasks: Spark plans and reads every micro-batch. One within the driver's limits runs in a single task.
        is_paced: micro-batches are also limited by their measured time.
        keeps_state_on_executors: between distributed micro-batches, the shards' states stay in Spark's block store.
    """

    name: str
    topics: tuple[str, ...]
    trigger_ms: int
    batch_records_max: int
    driver_records_max: int
    driver_bytes_max: int = 0
    control_topic: str | None = None
    save_seconds: int = 0
    driver_ticks_max: int = 0
    is_on_tasks: bool = False
    is_paced: bool = False
    keeps_state_on_executors: bool = False


@dataclass(frozen=True, slots=True)
class BatchEnd:
    """Where a micro-batch ends in each topic. ``frame`` holds its records if executors read them."""

    batch_id: int
    cursors: Mapping[str, LogCursor]
    frame: DataFrame | None = None


class StreamJob[Parameters, Result](ABC):
    """One run of a job; after a failure a new instance restores. Its methods are never called concurrently.

    Attributes:
        states: one for each shard; empty bytes for a shard that has none.
        batch_lock: a lock that jobs which write the same table hold for a whole micro-batch.
        is_rebuilding: :meth:`restore` found no snapshot, so the state is rebuilt from the log.
    """

    def __init__(self, context: JobContext, spec: StreamSpec, step: StepFunction[Parameters, Result]) -> None:
        self.context = context
        self.spec = spec
        self.step = step
        self.states: list[ShardState | bytes] = [b""]
        self.batch_lock: AbstractContextManager[object] = nullcontext()
        self.is_rebuilding = False

    @property
    def is_idle(self) -> bool:
        """Whether it needs no records until new parameters come."""
        return False

    @property
    def linger_ms(self) -> int:
        """How long records may collect for the next micro-batch because nobody waits for them; 0 for ``trigger_ms``.

        A record of the control topic ends the wait.
        """
        return 0

    @property
    def is_routed_by_ticker(self) -> bool:
        """Whether :meth:`route` reads the keys of live records, for which bundles must be unpacked first."""
        return len(self.states) > 1 and self.spec.topics[0].endswith(LOG_TOPICS)

    @property
    def save_seconds(self) -> int:
        """The present time between snapshots."""
        return self.spec.save_seconds

    @abstractmethod
    def restore(self, identities: Mapping[str, LogIdentity]) -> dict[str, Mapping[int, int]]:
        """Load what was saved; return the offsets at which to continue, by topic and partition."""

    @abstractmethod
    def parameters(self, control: pa.Table, executor_cores: int) -> Sequence[Parameters]:
        """Return each shard's parameters for the next micro-batch. The number of shards may change here.

        Args:
            control: new records of the control topic.
            executor_cores: how many tasks can run at once; 0 for a small micro-batch, which is not spread.
        """

    @abstractmethod
    def publish(self, results: Sequence[Result], end: BatchEnd) -> None:
        """Commit or publish the results of all shards."""

    def save(self, cursors: Mapping[str, LogCursor]) -> None:  # noqa: B027
        """Make durable what is only in memory. Called every ``save_seconds`` and at a clean stop."""

    def on_timer(self) -> None:  # noqa: B027
        """Do what is due although no record has arrived."""

    def close(self) -> None:  # noqa: B027
        """Stop background work."""

    def route(self, records: DataFrame) -> DataFrame:
        """Add the column ``shard`` for executors; by default the CRC-32 of the key decides."""
        return records.selectExpr("*", f"int(coalesce(crc32(key), 0) % {len(self.states)}) AS shard")

    def split(self, records: pa.Table) -> Sequence[pa.Table]:
        """Return each shard's records in the driver, as :meth:`route` assigns them."""
        if len(self.states) == 1:
            return [records]
        keys: list[list[bytes | None]] = [[] for _ in self.states]
        for key in pc.unique(records["key"]).to_pylist():
            keys[partition_of(key or b"", len(keys))].append(key)
        return [filter_by_keys(records, of_shard) for of_shard in keys]

    def step_in_driver(self, parameters: Sequence[Parameters], records: pa.Table) -> list[Result]:
        """Run the step for every shard in this process."""
        done = [self.step(*shard) for shard in zip(self.states, parameters, self.split(records), strict=True)]
        self.states = [state for state, _ in done]
        return [result for _, result in done]
