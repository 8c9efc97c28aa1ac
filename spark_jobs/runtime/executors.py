"""Runs a job's step on Spark's executors: parameters go out and results come back, as do small states."""

from __future__ import annotations

import gc
import pickle
import sys
import zipimport
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cache
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
from py4j.protocol import Py4JError
from pyspark import StorageLevel
from pyspark.errors import PySparkException
from pyspark.sql import DataFrame, SparkSession

from relay.errors import RetryableError
from spark_jobs.runtime.records import (
    RECORD_SCHEMA,
    count_ticks,
    log_positions,
    newest_ms,
    unbundle_table,
)
from spark_jobs.runtime.session import projection_codegen_mode
from spark_jobs.runtime.stream_job import StepFunction, StreamJob, encode_shard_state

__all__ = ["ExecutorState", "ShardOutput", "SparkBatch", "run_shard", "start_workers"]

_COLUMNS = ("topic", "partition", "offset", "key", "value", "unix_millis(timestamp) AS time_ms")
_OUTPUT = "shard long, output binary, state binary"
_Task = Callable[[int, pa.Table], pa.Table]


class _StateBlocks:
    """The output of one micro-batch's tasks, kept in the block stores of two executors.

    It never changes, so a retried task of the next micro-batch starts from the same state. It has no lineage, which
    would grow with every micro-batch: if both copies are lost, the job fails and restores its snapshot.
    """

    def __init__(self, outputs: DataFrame) -> None:
        self.frame = outputs.localCheckpoint(eager=False, storageLevel=StorageLevel.MEMORY_AND_DISK_2)
        self._fetched: dict[int, bytes] = {}

    def fetch(self, shard: int) -> bytes:
        """Return a shard's state. The first call fetches those of all shards, in one Spark job."""
        if not self._fetched:
            try:
                rows = self.frame.select("shard", "state").toArrow()
            except (Py4JError, PySparkException) as error:
                raise RetryableError(
                    "the executors have lost the job's state; it restarts from its snapshot"
                ) from error
            self._fetched = dict(zip(rows["shard"].to_pylist(), rows["state"].to_pylist(), strict=True))
            self.release()
        return self._fetched[shard]

    def release(self) -> None:
        """Free the blocks. ``DataFrame.unpersist`` ignores a checkpoint, and Spark's cleaner waits for a full GC."""
        with suppress(Py4JError, PySparkException):
            rdd = self.frame._jdf.logicalPlan().rdd()
            # The RDD's own method would log a warning for every micro-batch.
            rdd.context().unpersistRDD(rdd.id(), False)

    @property
    def is_fetched(self) -> bool:
        """Whether the states have moved to the driver."""
        return bool(self._fetched)


class ExecutorState(NamedTuple):
    """A shard's state that the executors hold."""

    blocks: _StateBlocks
    shard: int

    def encode(self) -> bytes:
        """Bring the state into the driver.

        Raises:
            RetryableError: the executors have lost it.
        """
        return self.blocks.fetch(self.shard)


class ShardOutput(NamedTuple):
    """What a task returns for one shard. ``members`` counts its records once the bundles are unpacked."""

    state: bytes | ExecutorState
    result: Any
    positions: pa.Table
    members: int
    ticks: int
    newest_ms: int


class SparkBatch:
    """The records of one of Spark's micro-batches that the job has not processed yet.

    Args:
        frame: as the Kafka source gives it.
        starts: the job's next offsets by topic and partition.
        before_rereading: called once it is known that the frame will be read several times.
    """

    def __init__(
        self,
        frame: DataFrame,
        starts: Mapping[str, Mapping[int, int]],
        before_rereading: Callable[[], object] = lambda: None,
    ) -> None:
        self._before_rereading = before_rereading
        self.frame = frame.where(f"offset >= {_offset_sql(starts)}").selectExpr(*_COLUMNS)
        self.cores = int(frame.sparkSession.sparkContext.defaultParallelism)

    def limit(self, ends: Mapping[str, Mapping[int, int]]) -> None:
        """Leave out the records from these offsets on."""
        self._before_rereading()
        self.frame = self.frame.where(f"offset < {_offset_sql(ends)}")

    def collect(self) -> pa.Table:
        """Bring the records into the driver."""
        return self.frame.toArrow()

    def size_bytes(self) -> int:
        """Return the size of the values. They are added up here, because a sum in Spark needs a shuffle."""
        self._before_rereading()
        return int(pc.sum(self.frame.selectExpr("length(value)").toArrow()[0]).as_py() or 0)

    def run(self, job: StreamJob[Any, Any], parameters: Sequence[Any]) -> list[ShardOutput]:
        """Run the step for every shard in one Spark job; return the outputs in shard order."""
        session = self.frame.sparkSession
        step = job.step
        shards = len(parameters)
        is_routed_by_ticker = job.is_routed_by_ticker
        held = _blocks_of(job.states)
        states = [None if held else encode_shard_state(state) for state in job.states]
        inputs = session.sparkContext.broadcast(list(zip(states, parameters, strict=True)))

        def task(shard: int, rows: pa.Table) -> pa.Table:
            _tune_worker()
            state, shard_parameters = inputs.value[shard]
            if state is None:
                [state] = rows["value"].filter(rows["offset"].is_null()).to_pylist()
            records = _without_placeholders(rows)
            members = records if is_routed_by_ticker else unbundle_table(records)
            output = run_shard(step, state, shard_parameters, members)
            pickled = pickle.dumps(output._replace(state=b""))
            return pa.table({"shard": [shard], "output": [pickled], "state": [output.state]})

        try:
            with projection_codegen_mode(session, are_compiled=shards > 1):
                routed = job.route(self._unbundled() if is_routed_by_ticker else self.frame)
                rows = _with_placeholders(routed, shards, held)
                outputs = self._run_single_shard(rows, task) if shards == 1 else self._run_per_shard(rows, shards, task)
                return _collect_outputs(outputs, leaves_states=job.spec.keeps_state_on_executors)
        finally:
            inputs.destroy()
            if held:
                held.release()

    def _unbundled(self) -> DataFrame:
        """Unpack the bundles before the shuffle, because their members belong to different shards."""

        def run(batches):  # type: ignore[no-untyped-def]
            _tune_worker()
            for batch in batches:
                yield from unbundle_table(pa.Table.from_batches([batch])).to_batches()

        return self.frame.mapInArrow(run, self.frame.schema)

    def _run_single_shard(self, routed: DataFrame, task: _Task) -> DataFrame:
        """Run a job's only shard without a shuffle, which would compress, write and sort every record."""

        def run(batches):  # type: ignore[no-untyped-def]
            yield from task(0, pa.Table.from_batches(batches)).to_batches()

        return routed.drop("shard").coalesce(1).mapInArrow(run, _OUTPUT)

    def _run_per_shard(self, routed: DataFrame, shards: int, task: _Task) -> DataFrame:
        def run(rows):  # type: ignore[no-untyped-def]  # Spark would choose a calling convention by the hints
            return task(rows["shard"][0].as_py(), rows)

        return (
            routed
            # Hash partitioning would put several of the few shards into one task and leave others idle.
            .repartitionById(min(shards, self.cores), "shard")
            .groupBy("shard")
            .applyInArrow(run, _OUTPUT)
        )


def start_workers(session: SparkSession) -> None:
    """Run an empty task, so that the first micro-batch need not wait for Python's imports and Java's classes."""

    def run(batches):  # type: ignore[no-untyped-def]
        _tune_worker()
        yield from batches

    session.sparkContext.setJobDescription("start the Python workers")
    # A failure that matters is reported by the first micro-batch.
    with suppress(Py4JError, PySparkException, OSError):
        session.range(0, 1, 1, 1).mapInArrow(run, "id long").toArrow()


def _offset_sql(by_topic: Mapping[str, Mapping[int, int]]) -> str:
    """Return an expression for the offset that is given for a record's topic and partition."""
    # Settings restrict topic names to letters, digits, dots, dashes and underscores.
    cases = " ".join(
        f"WHEN '{topic}' THEN get(array({', '.join(f'{offsets[p]}L' for p in sorted(offsets))}), partition)"
        for topic, offsets in by_topic.items()
    )
    return f"CASE topic {cases} END"


def _blocks_of(states: Sequence[object]) -> _StateBlocks | None:
    """Return the blocks that hold the states; None if the driver has them. It always fetches all shards together."""
    first = states[0]
    return first.blocks if isinstance(first, ExecutorState) and not first.blocks.is_fetched else None


def _collect_outputs(outputs: DataFrame, *, leaves_states: bool) -> list[ShardOutput]:
    """Run the tasks, and return their outputs in shard order."""
    if leaves_states:
        blocks = _StateBlocks(outputs)
        rows = blocks.frame.drop("state").toArrow().sort_by("shard")
        states = [ExecutorState(blocks, shard) for shard in range(len(rows))]
    else:
        rows = outputs.toArrow().sort_by("shard")
        states = rows["state"].to_pylist()
    found = [pickle.loads(one.as_buffer()) for one in rows["output"]]  # noqa: S301 - our tasks
    return [output._replace(state=state) for output, state in zip(found, states, strict=True)]


def _with_placeholders(routed: DataFrame, shards: int, held: _StateBlocks | None) -> DataFrame:
    """Add a row without an offset for each shard. Its value is the shard's state, if the executors hold that.

    Spark calls no function for a group without rows, but every shard has to return its state.
    """
    if held:
        placeholders = held.frame.selectExpr("int(shard) AS shard", "state AS value")
    else:
        placeholders = routed.sparkSession.range(0, shards, 1, 1).selectExpr("int(id) AS shard")
    return routed.unionByName(placeholders, allowMissingColumns=True)


def _without_placeholders(rows: pa.Table) -> pa.Table:
    """Remove the placeholder rows. Filtering copies rows, so only the chunks with a placeholder are filtered."""
    chunks = rows.select(RECORD_SCHEMA.names).to_batches()
    return pa.Table.from_batches(
        chunk.filter(pc.is_valid(chunk["offset"])) if chunk["offset"].null_count else chunk for chunk in chunks
    )


def run_shard(step: StepFunction[Any, Any], state: bytes, parameters: object, records: pa.Table) -> ShardOutput:
    """Do a task's work for one shard."""
    after, result = step(state, parameters, records)
    return ShardOutput(
        encode_shard_state(after),
        result,
        log_positions(records),
        len(records),
        count_ticks(records),
        newest_ms(records),
    )


def _tune_worker() -> None:
    """Speed up two things that Spark's worker does for each task: rereading zip files and collecting garbage."""
    for path, importer in list(sys.path_importer_cache.items()):
        if isinstance(importer, zipimport.zipimporter):
            del sys.path_importer_cache[path]
    _freeze_gc_once()


@cache
def _freeze_gc_once() -> None:
    gc.freeze()
