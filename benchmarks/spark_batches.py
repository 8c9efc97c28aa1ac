"""Times single micro-batches of the stream jobs over one backlog of ticks, in the driver or on pinned executors."""

from __future__ import annotations

import contextlib
import gc
import os
import queue
import time
import uuid
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import psutil
import pyarrow.compute as pc
from pyspark.sql import DataFrame, SparkSession

from benchmarks.job_world import JobWorld
from relay.eventlog import CONTROL_TOPIC, HISTORY_TOPIC, TICK_TOPIC, TRIGGER_TOPIC, TopicSpec
from relay.eventlog.access import read_range
from relay.observability import Counters
from relay.protocol.envelope import decode_record
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.runtime.executors import SparkBatch
from spark_jobs.runtime.kafka_query import start_query
from spark_jobs.runtime.notifier import ManagerNotifier
from spark_jobs.runtime.runner import StreamRunner
from spark_jobs.runtime.stream_job import BatchEnd, JobContext
from tests.support.stored.lake import contents

__all__ = ["BatchTiming", "TimedJob"]

_OUTPUTS = (HISTORY_TOPIC, TRIGGER_TOPIC)


class BatchTiming(NamedTuple):
    """One micro-batch. ``python_s`` is the driver process's CPU time, ``publish_s`` the part of it that publishes."""

    seconds: float
    records: int
    python_s: float
    publish_s: float


class _OwnOutputs(JobContext):
    """Reads the shared backlog, and publishes to topics named after its own folder."""

    def topic(self, name: str) -> str:
        is_input = name in (TICK_TOPIC, CONTROL_TOPIC)
        return self.settings.topic_prefix + (name if is_input else Path(self.settings.checkpoint_folder).name + name)


class TimedJob:
    """A job with empty state, tables and output topics, whose micro-batches Spark's tasks read in either place.

    Args:
        cores: of the executors; 0 runs the step in the driver.
    """

    def __init__(
        self, world: JobWorld, session: SparkSession, notifier: ManagerNotifier, name: str, *, cores: int, records: int
    ) -> None:
        self._session, self._cores, self._publish_s = session, cores, 0.0
        folder = world.folder / uuid.uuid4().hex
        folder.mkdir()
        own = {
            "checkpoint_folder": str(folder),
            "catalog_uri": f"sqlite:///{folder}/catalog.db",
            "warehouse": f"file://{folder}/warehouse",
            "triggers_shards": max(cores, 1),
        }
        self.context = _OwnOutputs(world.settings.model_copy(update=own), world.log, notifier, Counters())
        world.log.ensure_topics([TopicSpec(self.context.topic(topic), 6, -1) for topic in _OUTPUTS])
        job = STREAMING_JOBS[name](self.context)
        # With a limit of one record, the driver's own consumer never takes a micro-batch.
        job.spec = replace(job.spec, batch_records_max=1, driver_records_max=0 if cores else 1, is_on_tasks=False)
        self._publish, job.publish = job.publish, self._timed_publish  # type: ignore[method-assign]
        self._runner = StreamRunner(job)
        self._runner.restore()
        self._frames: queue.Queue[DataFrame] = queue.Queue()
        self._is_closed = False
        spec = replace(job.spec, name=folder.name, batch_records_max=records, trigger_ms=0)
        self._query = start_query(
            session, self.context, spec, self._runner.cursors, str(folder / "spark"), self._hand_over
        )

    def batch(self) -> BatchTiming:
        """Process the next micro-batch."""
        counter = f"{self._runner.job.spec.name}.records"
        frame = self._frames.get(timeout=120)
        with _pinned(self._cores or 2):
            before, began, python_s = self.context.counters.get(counter), time.perf_counter(), time.process_time()
            self._runner.process(0, partial(self._open, frame))
            seconds, python_s = time.perf_counter() - began, time.process_time() - python_s
        self._frames.task_done()
        return BatchTiming(seconds, self.context.counters.get(counter) - before, python_s, self._publish_s)

    def driver_mib(self) -> float:
        """Return the resident memory of the driver's Python plus the live heap of its JVM."""
        gc.collect()
        runtime = self._session.sparkContext._jvm.java.lang.Runtime.getRuntime()
        runtime.gc()
        return float(psutil.Process().memory_info().rss + runtime.totalMemory() - runtime.freeMemory()) / 2**20

    def output(self) -> list[object]:
        """Return every stored tick, or every published message without its stamp."""
        if self._runner.job.spec.name == "ticks":
            rows = contents(self.context.settings.tables(), "ticks", key=("ticker", "trade_number"))
            return list(
                pc.binary_join_element_wise(
                    *(c.cast("string") for c in rows.drop_columns("time").columns), ",", null_handling="replace"
                ).to_pylist()
            )
        log, found = self.context.log, list[object]()
        for topic in map(self.context.topic, _OUTPUTS):
            for record in read_range(log, topic, starts={}, ends=dict(enumerate(log.end_offsets(topic)))):
                message = decode_record(record.value)[1]
                message.ClearField("stamp")
                found.append(message.SerializeToString())
        return found

    def close(self) -> None:
        """Stop the job's threads."""
        self._is_closed = True
        with contextlib.suppress(ValueError):
            self._frames.task_done()
        self._query.stop()
        self._runner.job.close()

    def _timed_publish(self, results: Sequence[Any], end: BatchEnd) -> None:
        began = time.process_time()
        self._publish(results, end)
        self._publish_s = time.process_time() - began

    def _hand_over(self, frame: DataFrame, _: int) -> None:
        """Hold the query in its micro-batch until that is timed, so that several jobs can take turns."""
        self._frames.put(frame)
        if not self._is_closed:
            self._frames.join()

    def _open(self, frame: DataFrame, starts: Mapping[str, Mapping[int, int]]) -> SparkBatch:
        batch = SparkBatch(frame, starts)
        batch.cores = self._cores
        return batch


@contextlib.contextmanager
def _pinned(cores: int) -> Iterator[None]:
    """Confine this process, Spark and Kafka to some cores: one task slot alone would still use several."""

    def confine(allowed: Sequence[int]) -> None:
        for process in (psutil.Process(), *psutil.Process().children(recursive=True)):
            with contextlib.suppress(psutil.Error):
                for thread in process.threads():
                    with contextlib.suppress(ProcessLookupError):
                        os.sched_setaffinity(thread.id, allowed)

    every = sorted(os.sched_getaffinity(0))
    confine(every[:cores])
    try:
        yield
    finally:
        confine(every)
