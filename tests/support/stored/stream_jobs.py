"""Drives a stream job without a streaming query: the test chooses each micro-batch's end and where it runs."""

from __future__ import annotations

import pickle
import random
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

import pyarrow as pa

from relay.eventlog.access import read_range
from relay.eventlog.cursor import LogCursor
from spark_jobs.fetch.bars.batch import MicroBatch
from spark_jobs.fetch.bars.step import HistoryParameters, history_step
from spark_jobs.runtime.executors import ShardOutput, SparkBatch, run_shard
from spark_jobs.runtime.records import NO_RECORDS, log_positions, offset_ranges, record_tables, unbundle_table
from spark_jobs.runtime.runner import StreamRunner
from spark_jobs.runtime.stream_job import BatchEnd, StreamJob, encode_shard_state
from spark_jobs.runtime.topic_reader import LogChangedError

_IN_DRIVER_MAX = 10_000


class ShuffledBatch:
    """Does in this process what executors do to a step: its inputs and outputs are pickled, its records shuffled.

    Every task runs twice, as one that Spark retries.
    """

    frame = "on executors"

    def __init__(self, records: pa.Table, cores: int) -> None:
        self.records, self.cores = records, cores

    def limit(self, ends: Mapping[str, Mapping[int, int]]) -> None:
        places = self.records.select(["topic", "partition", "offset"]).to_pylist()
        is_kept = [one["offset"] < ends[one["topic"]][one["partition"]] for one in places]
        self.records = self.records.filter(pa.array(is_kept, pa.bool_()))

    def size_bytes(self) -> int:
        return self.records.nbytes

    def collect(self) -> pa.Table:
        return self.records

    def run(self, job: StreamJob, parameters: Sequence[Any]) -> list[ShardOutput]:
        order = pa.array(random.Random(0).sample(range(len(self.records)), len(self.records)), pa.int64())
        outputs = []
        for inputs in zip(
            map(encode_shard_state, job.states), parameters, job.split(self.records.take(order)), strict=True
        ):
            for _ in range(2):
                output = run_shard(job.step, *pickle.loads(pickle.dumps(inputs)))
            outputs.append(pickle.loads(pickle.dumps(output))._replace(positions=log_positions(self.records)))
        return outputs


class DrivenJob:
    """A job over its restarts.

    Args:
        session: runs the micro-batches that leave the driver; without one, :class:`ShuffledBatch` does.
    """

    def __init__(self, make: Callable[[], StreamJob], session: Any = None) -> None:
        self._make, self._session = make, session
        self.start()

    def start(self) -> None:
        self.job = self._make()
        self.runner = StreamRunner(self.job)
        self.runner.restore()

    def close(self) -> None:
        self.runner.close()

    def save(self) -> None:
        self.job.save(self.runner.cursors)

    def restart(self, *, is_killed: bool = False) -> None:
        (self.job if is_killed else self.runner).close()
        self.start()

    def batch_opener(self, *, cores: int, cut: Callable[[int, int], int] = max) -> Callable[..., Any]:
        """Return what Spark would offer: the records up to ``cut(start, end)`` in each partition."""

        def open_batch(starts: Mapping[str, Mapping[int, int]]) -> Any:
            log, tables = self.job.context.log, [NO_RECORDS]
            for topic, offsets in starts.items():
                ends = {p: cut(offsets[p], end) for p, end in enumerate(log.end_offsets(topic))}
                # Spark's own micro-batch may begin before what the driver has read.
                firsts = offsets if self._session is None else {}
                tables += record_tables(read_range(log, topic, starts=firsts, ends=ends))
            if self._session is None:
                return ShuffledBatch(unbundle_table(pa.concat_tables(tables)), cores)
            frame = self._session.createDataFrame(pa.concat_tables(tables).combine_chunks())
            batch = SparkBatch(frame.selectExpr("*", "timestamp_millis(time_ms) AS timestamp"), starts)
            batch.cores = cores
            return batch

        return open_batch

    def turn(self, *, cores: int = 0, cut: Callable[[int, int], int] = max) -> None:
        """Process a micro-batch: in the driver, or on so many cores up to ``cut(start, end)`` in each partition."""
        spec = self.job.spec
        if cores:
            spec = replace(spec, driver_records_max=0)
        elif spec.is_on_tasks:
            spec = replace(spec, is_on_tasks=False, driver_records_max=spec.driver_records_max or _IN_DRIVER_MAX)
        self.runner._spec = spec
        try:
            self.runner.process(0, self.batch_opener(cores=cores, cut=cut))
        except LogChangedError:
            self.restart()
            self.turn(cores=cores, cut=cut)


def history_batch(records: pa.Table, *, batch_id: int, frame: Any = None) -> MicroBatch:
    """Return records of the history job as its step decodes them; with a frame, as for Spark's MERGE."""
    ends: defaultdict[str, Any] = defaultdict(lambda: LogCursor({}))
    for topic, partition, _, end in offset_ranges(records):
        ends[topic].offsets[partition] = end
    _, rows = history_step(b"", HistoryParameters(time.time_ns() // 1000, returns_bars=frame is None), records)
    return MicroBatch(rows, BatchEnd(batch_id, ends, frame))
