"""Drives a stream job through its micro-batches. ``placement.py`` decides where each one runs.

::

    restore ─► parameters ─► step ─► publish ─► save, every few seconds
                          ├─ a sink, or a backlog: tasks read Spark's micro-batch and call the step by shard
                          └─ few records for bars or triggers: the driver reads the log and calls the step itself

The job's cursors are never behind the start of Spark's micro-batch, and they filter out what the driver has read
ahead. So the driver does not need to know which offsets Spark has planned (decision 0002).
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from typing import Any

import pyarrow as pa
import structlog

from relay.errors import RetryableError
from relay.eventlog.access import read_range
from relay.eventlog.bundles import MEMBERS_MAX
from relay.eventlog.cursor import LogCursor
from relay.model.kinds.registry import LOG_TOPICS
from spark_jobs.runtime.executors import ShardOutput, SparkBatch
from spark_jobs.runtime.pace import BatchSizer
from spark_jobs.runtime.placement import BatchInLog, ExecutionPlace, PlacementRules
from spark_jobs.runtime.progress import QueryProgress
from spark_jobs.runtime.records import (
    NO_RECORDS,
    count_ticks,
    log_positions,
    newest_ms,
    record_tables,
    unbundle_table,
)
from spark_jobs.runtime.stream_job import BatchEnd, StreamJob
from spark_jobs.runtime.topic_reader import BROKER_RESTART_S, TopicReader

__all__ = ["StreamRunner"]

_LOG = structlog.get_logger(__name__)
_PATIENT_MS = 2_000
_PASS_RECORDS_MIN = 1_000
_PASS_RECORDS_MAX = 5_000
_MEMBERS_A_RECORD = 10
"""A micro-batch holds about this many members of bundles for each record of its limit, at most."""

OpenBatch = Callable[[Mapping[str, Mapping[int, int]]], SparkBatch]
"""Returns Spark's micro-batch from the given offsets on. Not called for small ones, which need nothing of the JVM."""


class StreamRunner:
    """Runs one job from its restore to its first failure. Thread-safe.

    Attributes:
        progress: of the last micro-batch.
        records: how many it has processed, those of the control topic included.
        needs_spark: whether the last micro-batch was too large for the driver to read.
        newest_ms: when the newest record that it has processed was appended to the log; 0 if unknown.
    """

    def __init__(self, job: StreamJob[Any, Any]) -> None:
        self.job = job
        self._spec = job.spec
        self._counters = job.context.counters
        self._readers: dict[str, TopicReader] = {}
        self._inputs: list[TopicReader] = []
        self._lock = threading.Lock()
        self._is_consistent = False
        self._is_closed = False
        self._is_saved = True
        self._saved_at = time.monotonic()
        self.progress: QueryProgress | None = None
        self.records = 0
        self.needs_spark = False
        self.newest_ms = 0
        self._pace = BatchSizer()
        self._is_limited = False
        self._stepped_ms = 0
        self._place = ExecutionPlace.DRIVER
        self._stepped_members = 0
        self._stepped_ticks = 0
        self._members_a_record: deque[float] = deque(maxlen=2)
        self._ticks_a_record: deque[float] = deque(maxlen=2)
        """The ticks per record of the last two micro-batches. Only every other one has the heartbeats of idle feeds."""

    @property
    def cursors(self) -> dict[str, LogCursor]:
        """What has been processed, by topic."""
        return {topic: reader.cursor for topic, reader in self._readers.items()}

    def restore(self) -> None:
        """Restore the job and find where it continues.

        Raises:
            RetryableError: the log, the tables or the snapshots are unavailable.
        """
        log = self.job.context.log
        spec = self._spec
        log.ensure_topics(self.job.context.settings.topics())
        identities = {topic: log.identity(topic) for topic in (*spec.topics, spec.control_topic) if topic}
        starts = self.job.restore(identities)
        for topic, identity in identities.items():
            self._readers[topic] = TopicReader(log, topic, identity, starts[topic], self._counters, spec.name)
        self._inputs = [self._readers[topic] for topic in spec.topics]
        self._set_patience()
        for reader in self._inputs:
            if spec.save_seconds and self._has_new_partitions(reader, starts[reader.topic]):
                _LOG.warning("log_has_grown", topic=reader.topic, partitions=len(reader.cursor.offsets))
                self._catch_up_grown_topic(reader)
        self._is_consistent = True

    @property
    def has_backlog(self) -> bool:
        """Whether the last micro-batch has left records that should not wait for the next trigger."""
        pending = sum(reader.lag for reader in self._inputs)
        if self._spec.trigger_ms >= _PATIENT_MS and self.progress is not None:
            # What arrives while Spark plans a micro-batch is not worth a second commit.
            return pending > min(self.progress.rows // 2, self._spec.batch_records_max // 10)
        return pending > 0

    @property
    def lag(self) -> dict[str, int]:
        """Unprocessed records by topic, as of the last look at the log; also after a failure.

        Bundles count by their members, which are estimated from the last micro-batch.
        """
        members = self._members_a_record[-1] if self._members_a_record else 1
        lags = {topic: reader.lag for topic, reader in self._readers.items()}
        return lags | {reader.topic: round(reader.lag * members) for reader in self._inputs}

    def process_past_damaged_batch(self) -> None:
        """Process one Spark micro-batch's records in the driver, whose consumer can skip a damaged log batch."""
        step = min(self._spec.driver_records_max or _PASS_RECORDS_MIN, _PASS_RECORDS_MAX)
        for _ in range(self._spec.batch_records_max // step + 1):
            before = self.records
            self.process(0, None, each_max=step)
            if self.records - before < step:
                return

    def has_prefetched(self, timeout_s: float) -> bool:
        """Wait until the consumer has prefetched records. Do not call it during :meth:`process` or :meth:`close`."""
        if self.job.is_idle and self._spec.control_topic:
            return self._readers[self._spec.control_topic].has_prefetched(timeout_s)
        return any(reader.has_prefetched() for reader in self._readers.values()) or self._inputs[0].has_prefetched(
            timeout_s
        )

    def has_control_records(self) -> bool:
        """Like :meth:`has_prefetched`, for the control topic alone and without waiting."""
        return self._spec.control_topic is not None and self._readers[self._spec.control_topic].has_prefetched()

    def is_behind(self) -> bool:
        """Ask the log whether it has unprocessed records."""
        ends = self.job.context.log.end_offsets
        return any(dict(enumerate(ends(topic))) != cursor.offsets for topic, cursor in self.cursors.items())

    def process(self, batch_id: int, open_batch: OpenBatch | None, *, each_max: int = 0) -> bool:
        """Process one micro-batch. Without ``open_batch``, return False and do nothing if it needs Spark.

        The micro-batch is processed in parts if its bundles have too many members, or if a job with ``is_paced`` would
        take too long. Without ``open_batch`` only the first part is processed.

        Args:
            each_max: if set, the driver itself reads up to this many records of each partition, however large the
                total.

        Raises:
            RetryableError: the job has to be restored.
        """
        is_paced = not each_max
        while self._process_part(batch_id, open_batch, each_max=each_max, is_paced=is_paced):
            if open_batch is None or not self._is_limited:
                return True
            # Spark never offers these records again, so the last part has no limit.
            is_paced = any(reader.is_at_limit for reader in self._inputs)
        return False

    def _set_patience(self) -> None:
        """Let the consumers collect records while micro-batches are seconds apart, which saves the log most fetches."""
        # Fetched rows linger only now and then, and a user's fetch would wait for a patient consumer.
        linger_ms = self.job.linger_ms if self._spec.topics[0].endswith(LOG_TOPICS) else 0
        is_patient = max(self._spec.trigger_ms, linger_ms) >= _PATIENT_MS
        for reader in self._inputs:
            reader.set_patient(is_patient=is_patient)

    def _limit_batch_size(self, each_max: int, *, is_paced: bool) -> None:
        pending = sum(reader.pending for reader in self._inputs)
        records_max = self._part_records_max(pending) if is_paced else pending
        self._is_limited = records_max < min(pending, self._spec.batch_records_max)
        for reader in self._inputs:
            if each_max:
                reader.limit(each_max)
            elif self._is_limited:
                reader.limit_pending_fraction(records_max / pending)

    def _part_records_max(self, pending: int) -> int:
        spec = self._spec
        records_max = self._pace.records_max if spec.is_paced else pending
        members_max = spec.batch_records_max * _MEMBERS_A_RECORD
        may_have_too_many = min(pending, records_max) * MEMBERS_MAX > members_max
        if not may_have_too_many or self.job.is_idle or not spec.topics[0].endswith(LOG_TOPICS):
            return records_max
        averages = self._members_a_record or [reader.sample_members_per_record() for reader in self._inputs]
        return min(records_max, max(1, int(members_max / max(1, *averages))))

    def _process_part(self, batch_id: int, open_batch: OpenBatch | None, *, each_max: int, is_paced: bool) -> bool:
        started = time.monotonic()
        name = self._spec.name
        self.needs_spark = False
        # The control topic comes last, so that it includes every command issued before these records.
        for reader in self._readers.values():
            reader.refresh(is_following=open_batch is None)
        self._limit_batch_size(each_max, is_paced=is_paced)
        if not any(reader.pending for reader in self._readers.values()):
            # Spark has triggered although nothing is pending. Either the driver has read ahead, or the topic has
            # changed.
            self.verify()
            if self.progress is None:
                self._report_progress(batch_id, 0, started, started)
            return True
        with self.job.batch_lock, self._state_change_guard(), ExitStack() as running:
            refreshed = time.monotonic()
            pending = sum(reader.pending for reader in self._readers.values())
            self._counters.set(f"{name}.batch.running", 1)
            running.callback(self._counters.set, f"{name}.batch.running", 0)
            if (stepped := self._step(batch_id, open_batch, is_in_driver=each_max > 0)) is None:
                return False
            results, end = stepped
            self._measure_records(end)
            if time.monotonic() - started > BROKER_RESTART_S:
                self.verify()
            self.job.publish(results, end)
            for reader in self._inputs:
                before = reader.pending
                reader.cursor = end.cursors[reader.topic]
                self._counters.add(f"{name}.records", before - reader.pending)
            self.newest_ms = max(self.newest_ms, self._stepped_ms)
            self._is_saved = False
            self._set_patience()
        self._counters.add(f"{name}.batches.{self._place.metric_suffix}")
        self._counters.set(f"{name}.batch.last_ms", round((time.monotonic() - started) * 1000))
        self._report_progress(batch_id, pending - sum(reader.pending for reader in self._inputs), started, refreshed)
        return True

    def load_newest_record_time(self) -> None:
        """Set :attr:`newest_ms` from the log, for a job that has restarted and has finished no micro-batch yet."""
        found_ms = max(reader.newest_processed_ms() for reader in self._inputs)
        self.newest_ms = self.newest_ms or found_ms

    def verify(self) -> None:
        """Check all topics; see :meth:`TopicReader.verify`."""
        for reader in self._readers.values():
            reader.verify()

    def verify_periodically(self) -> None:
        """Check the topics that no micro-batch has checked since the last call."""
        for reader in self._readers.values():
            reader.verify_periodically()

    def on_timer(self) -> None:
        """Let the job do what is due by the clock."""
        with self._state_change_guard():
            self.job.on_timer()

    def close(self) -> None:
        """Stop the job, and save it unless a micro-batch has failed or is still running."""
        self._is_closed = True
        self.job.close()
        if self._lock.acquire(timeout=1.0):
            try:
                for reader in self._readers.values():
                    reader.close()
                if self._is_consistent:
                    self._is_consistent = False
                    self.job.save(self.cursors)
            finally:
                self._lock.release()

    @contextmanager
    def _state_change_guard(self) -> Iterator[None]:
        """Guard a change of the job's state. After a failure in the block, the state is neither used nor saved."""
        with self._lock:
            if self._is_closed or not self._is_consistent:
                raise RetryableError(f"the {self._spec.name} job was interrupted; it restarts from what it has saved")
            self._is_consistent = False
            yield
            self._is_consistent = True
            is_due = 0 < self.job.save_seconds <= time.monotonic() - self._saved_at
            if is_due and not (self._is_saved or self._is_closed):
                self.job.save(self.cursors)
                self._saved_at = time.monotonic()
                self._is_saved = True

    def _report_progress(self, batch_id: int, rows: int, started: float, refreshed: float) -> None:
        now = time.monotonic()
        self.records += rows
        self._pace.measure(rows, now - refreshed)
        self.progress = QueryProgress(
            batch_id=batch_id,
            rows=rows,
            rows_per_second=round(rows / max(now - started, 0.001)),
            batch_ms=round((now - started) * 1000),
            process_ms=round((now - refreshed) * 1000),
            lag=self.lag,
            at=datetime.fromtimestamp(time.time() - now + started, UTC).isoformat(timespec="milliseconds")[:-6] + "Z",
        )
        self.progress.count(self._counters, job=self._spec.name)

    def _step(
        self, batch_id: int, open_batch: OpenBatch | None, *, is_in_driver: bool
    ) -> tuple[Sequence[Any], BatchEnd] | None:
        self._place = ExecutionPlace.DRIVER
        if self.job.is_idle and (skipped := self._skip_records_if_idle(batch_id)):
            return skipped
        rules = PlacementRules(self._spec, self._ticks_a_record)
        records = self._read_inputs() if is_in_driver else self._read_if_few(rules)
        if records is not None:
            return self._step_from_driver(batch_id, records)
        self.needs_spark = True
        for reader in self._inputs:
            reader.close()
        return None if open_batch is None else self._step_from_spark(batch_id, open_batch, rules)

    def _step_from_driver(self, batch_id: int, records: pa.Table) -> tuple[Sequence[Any], BatchEnd]:
        parameters = self.job.parameters(self._read_control(), 0)
        results = self._run_in_driver(parameters, records, count_ticks(records))
        return results, BatchEnd(batch_id, {reader.topic: reader.end for reader in self._inputs})

    def _step_from_spark(
        self, batch_id: int, open_batch: OpenBatch, rules: PlacementRules
    ) -> tuple[Sequence[Any], BatchEnd]:
        job = self.job
        control = self._read_control()
        batch = open_batch({reader.topic: reader.cursor.offsets for reader in self._inputs})
        if self._is_limited:
            batch.limit({reader.topic: reader.end.offsets for reader in self._inputs})
        pending = sum(reader.pending for reader in self._inputs)
        self._place = rules.place(BatchInLog(pending, batch.size_bytes))
        if self._place is ExecutionPlace.DRIVER:
            records = unbundle_table(batch.collect())
            results = self._run_in_driver(job.parameters(control, 0), records, count_ticks(records))
            positions = log_positions(records)
            frame = None
        else:
            is_spread = self._place is ExecutionPlace.SPARK_TASKS
            outputs = batch.run(job, job.parameters(control, batch.cores if is_spread else 0))
            results = self._apply_shard_outputs(outputs)
            frame = batch.frame if is_spread else None
            positions = log_positions(pa.concat_tables(output.positions for output in outputs))
        return results, BatchEnd(
            batch_id, {reader.topic: reader.cursor_after(positions) for reader in self._inputs}, frame
        )

    def _run_in_driver(self, parameters: Sequence[Any], records: pa.Table, ticks: int) -> Sequence[Any]:
        self._count_ticks(len(records), ticks)
        self._stepped_ms = newest_ms(records)
        return self.job.step_in_driver(parameters, records)

    def _apply_shard_outputs(self, outputs: Sequence[ShardOutput]) -> Sequence[Any]:
        """Take the states that executors have returned, and return their results."""
        self._count_ticks(sum(one.members for one in outputs), sum(one.ticks for one in outputs))
        self._stepped_ms = max(one.newest_ms for one in outputs)
        self.job.states = [one.state for one in outputs]
        return [one.result for one in outputs]

    def _skip_records_if_idle(self, batch_id: int) -> tuple[Sequence[Any], BatchEnd] | None:
        """Give an idle job its new parameters. If it stays idle, skip the pending records without reading them."""
        job = self.job
        results = job.step_in_driver(job.parameters(self._read_control(), 0), NO_RECORDS)
        if not job.is_idle:
            job.publish(results, BatchEnd(batch_id, self.cursors))
            return None
        for reader in self._inputs:
            reader.close()
        self._stepped_ms = max(reader.end.before_ms for reader in self._inputs)
        return results, BatchEnd(batch_id, {reader.topic: reader.end for reader in self._inputs})

    def _count_ticks(self, members: int, ticks: int) -> None:
        self._counters.add(f"{self._spec.name}.ticks.{self._place.metric_suffix}", ticks)
        self._stepped_members = members
        self._stepped_ticks = ticks

    def _measure_records(self, end: BatchEnd) -> None:
        """Note the size of this micro-batch's log records. Tasks cannot count them, because shards share bundles."""
        before = sum(sum(reader.cursor.offsets.values()) for reader in self._inputs)
        after = sum(sum(end.cursors[reader.topic].offsets.values()) for reader in self._inputs)
        if records := min(after - before, self._stepped_members):
            self._members_a_record.append(self._stepped_members / records)
            self._ticks_a_record.append(self._stepped_ticks / records)
        self._stepped_members = 0

    def _read_inputs(self) -> pa.Table:
        return pa.concat_tables([unbundle_table(reader.read()) for reader in self._inputs])

    def _read_if_few(self, rules: PlacementRules) -> pa.Table | None:
        """Return the pending records, or None to leave the reading to Spark."""
        # The whole lag counts, because the consumer keeps in memory what it fetches beyond the micro-batch's end.
        if not rules.is_read_by_driver(sum(reader.lag for reader in self._inputs)):
            return None
        try:
            return self._read_inputs()
        except RetryableError as error:
            self._counters.add(f"{self._spec.name}.follower.failures")
            _LOG.warning("log_not_followed", job=self._spec.name, error=str(error))
            return None

    def _read_control(self) -> pa.Table:
        if self._spec.control_topic is None:
            return NO_RECORDS
        reader = self._readers[self._spec.control_topic]
        records = reader.read()
        reader.cursor = reader.end
        return records

    def _has_new_partitions(self, reader: TopicReader, starts: Mapping[int, int]) -> bool:
        """Return whether partitions were added after the offsets at which the job continues."""
        if self.job.is_rebuilding:
            return reader.has_moved_keys()
        return len(starts) < len(reader.cursor.offsets)

    def _catch_up_grown_topic(self, reader: TopicReader) -> None:
        """Read a grown topic in append order: a ticker's records continue in another partition (decision 0001)."""
        found = read_range(self.job.context.log, reader.topic, starts=reader.cursor.offsets, ends=reader.end.offsets)
        for records in record_tables(found):
            results = self.job.step_in_driver(self.job.parameters(NO_RECORDS, 0), unbundle_table(records))
            self.job.publish(results, BatchEnd(0, self.cursors))
            self._counters.add(f"{self._spec.name}.records.caught_up", len(records))
        reader.cursor = reader.end
