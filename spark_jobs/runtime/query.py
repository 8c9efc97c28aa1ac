"""A job's Structured Streaming query, with the timer that runs beside it."""

from __future__ import annotations

import shutil
import threading
import time
from contextlib import ExitStack
from functools import partial
from itertools import count
from typing import Any

import structlog
from pyspark import StorageLevel
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql.streaming.query import StreamingQuery

from relay.errors import RelayError, RetryableError
from spark_jobs.runtime.checkpoints import new_checkpoint
from spark_jobs.runtime.executors import SparkBatch
from spark_jobs.runtime.kafka_query import start_query
from spark_jobs.runtime.pace import Schedule, ScheduleChooser, linger_seconds
from spark_jobs.runtime.progress import QueryProgress
from spark_jobs.runtime.runner import OpenBatch, StreamRunner
from spark_jobs.runtime.stream_job import StreamJob
from spark_jobs.runtime.topic_reader import LogChangedError

__all__ = ["JobQuery"]

_LOG = structlog.get_logger(__name__)
_TIMER_S = 0.5
_CHECK_EVERY = 10
_VERIFY_EVERY = 30
"""In timer calls. A check of the end offsets takes one request, and notices most changes of a topic too."""
_WAIT_S = 0.2
_PROGRESS_TRIES = 100
_AHEAD_SHARE = 4
"""The driver reads ahead of Spark's planned offsets by at most the micro-batch limit divided by this.

The limit exists because Spark reads those records again when a backlog starts.
"""
_TIMER_FAILED = {"history": "held_bars_not_committed", "bars": "bars_not_given"}


class JobQuery:
    """Restores a job and starts its query.

    Args:
        is_after_damage: the last run has failed on a damaged batch of the log.
        restored: the job's runner, if it has begun without Spark.

    Attributes:
        query: Spark's handle.
        error: what the job has raised; Spark would wrap it in two stack traces.
    """

    def __init__(
        self,
        session: SparkSession,
        job: StreamJob[Any, Any],
        *,
        is_after_damage: bool = False,
        restored: StreamRunner | None = None,
    ) -> None:
        self._runner = restored or StreamRunner(job)
        self._name = job.spec.name
        self.error: Exception | None = None
        self._closing = threading.Event()
        self._is_behind = threading.Event()
        self._waiting = threading.Lock()
        self._spec = job.spec
        self._batch_ids = count()
        self._planned = self._runner.records
        self._due_s = 0.0
        self._started_s = 0.0
        self._lingers_until_s = 0.0
        self._session = session
        self._chooser = ScheduleChooser(interval_ms=job.spec.trigger_ms, records_max=job.spec.batch_records_max)
        self._schedule = Schedule(job.spec.trigger_ms)
        self._generation = 0
        """Counts Spark's queries. One that is being replaced may still call back, and is then ignored."""
        self._last_spark_batch = 0
        self._in_callback = threading.Lock()
        self._replacing = threading.Lock()
        with ExitStack() as opened:
            opened.callback(self._runner.close)
            if restored is None:
                self._runner.restore()
            if is_after_damage:
                self._runner.process_past_damaged_batch()
            folder = job.context.settings.checkpoint_folder
            self._checkpoints = opened.enter_context(new_checkpoint(folder, job=self._name))
            self.query = self._start_query()
            opened.callback(self._stop_query)
            self._opened = opened.pop_all()
        threading.Thread(target=self._run_timer, name=f"{self._name}-timer", daemon=True).start()

    @property
    def is_active(self) -> bool:
        """Whether Spark's query runs. This asks Java."""
        with self._replacing:
            return bool(self.query.isActive)

    @property
    def progress(self) -> QueryProgress | None:
        """The last micro-batch."""
        return self._runner.progress

    @property
    def lag(self) -> dict[str, int]:
        """Unprocessed records by topic."""
        return self._runner.lag

    @property
    def newest_ms(self) -> int:
        """When the newest processed record was appended to the log; 0 if unknown."""
        return self._runner.newest_ms

    def close(self) -> None:
        """Stop the query and save the job."""
        self._closing.set()
        # A consumer must not be closed while it is polled.
        with self._waiting:
            pass
        self._opened.close()

    def _start_query(self) -> StreamingQuery:
        return start_query(
            self._session,
            self._runner.job.context,
            self._spec,
            self._runner.cursors,
            f"{self._checkpoints}/{self._generation}",
            partial(self._process, self._generation),
            schedule=self._schedule if self._spec.is_on_tasks else None,
        )

    def _stop_query(self) -> None:
        with self._replacing:
            self.query.stop()

    def _replace_query_if_schedule_changed(self) -> None:
        """Continue at the job's cursors in a new query, because Spark cannot change the trigger of a running one."""
        if self._chooser.wanted(now_s=time.monotonic()) == self._schedule:
            return
        with self._in_callback:
            self._generation += 1
        self._await_progress()
        with self._replacing:
            if self._closing.is_set() or self.error is not None:
                return
            self.query.stop()
            shutil.rmtree(f"{self._checkpoints}/{self._generation - 1}", ignore_errors=True)
            self._schedule = self._chooser.wanted(now_s=time.monotonic())
            self.query = self._start_query()

    def _await_progress(self) -> None:
        """Wait until Spark has reported the last micro-batch, which a stop would otherwise remove from its UI."""
        for _ in range(_PROGRESS_TRIES):
            last = self.query.lastProgress
            if (last is not None and last.batchId >= self._last_spark_batch) or self._closing.wait(_WAIT_S):
                return

    def _process(self, generation: int, frame: DataFrame, spark_batch: int) -> None:
        try:
            if self._spec.is_on_tasks:
                self._run_batch_on_tasks(generation, frame, spark_batch)
            else:
                self._run_batch(partial(SparkBatch, frame))
                self._run_batches_in_driver()
        except Exception as error:  # noqa: BLE001 - whatever it is, the query ends
            self.error = self.error or error
            if not (isinstance(error, RelayError) or self._closing.is_set()):
                _LOG.exception("micro_batch_failed", job=self._name)
            # Kept short: Spark matches the text against a pattern that overflows its stack on a long traceback.
            raise RetryableError(str(error)[:200]) from None

    def _run_batch_on_tasks(self, generation: int, frame: DataFrame, spark_batch: int) -> None:
        """Run Spark's micro-batch and nothing else, so that Spark's progress has its true rows and duration."""

        def keep() -> None:
            # Spark would otherwise fetch the records from the log for each part, and count them each time.
            if not frame.is_cached:
                frame.persist(StorageLevel.DISK_ONLY)

        with self._in_callback:
            if generation != self._generation:
                return
            self._last_spark_batch = spark_batch
            before = self._runner.records
            try:
                self._runner.process(next(self._batch_ids), partial(SparkBatch, frame, before_rereading=keep))
            finally:
                if frame.is_cached:
                    frame.unpersist()
            records = self._runner.records - before
            self._chooser.observe(records=records, linger_ms=self._runner.job.linger_ms, now_s=time.monotonic())

    def _run_batch(self, open_batch: OpenBatch | None) -> bool:
        interval_s = self._spec.trigger_ms / 1000
        self._due_s = time.monotonic() + (interval_s - time.time() % interval_s if interval_s else 0)
        self._is_behind.clear()
        started_s = time.monotonic()
        before = self._runner.records
        is_processed = self._runner.process(next(self._batch_ids), open_batch)
        if records := self._runner.records - before:
            self._lingers_until_s = started_s + linger_seconds(
                self._runner.job.linger_ms,
                records=records,
                seconds=started_s - self._started_s,
                records_max=self._spec.batch_records_max,
            )
            self._started_s = started_s
        return is_processed

    def _run_batches_in_driver(self) -> None:
        """Run small micro-batches until Spark is needed: its planning costs more than they do (decision 0002)."""
        runner = self._runner
        limit = self._spec.batch_records_max
        self._planned = min(self._planned + limit, runner.records)
        while not runner.has_backlog and not self._closing.wait(max(0.0, self._due_s - time.monotonic())):
            self._linger()
            if not self._spec.driver_records_max:
                return
            # Do not wait for records if Spark is needed: waiting opens a consumer, which would fetch what the executors
            # are about to read.
            if not runner.needs_spark and not self._await_records():
                return
            before = runner.records
            ahead_max = limit if runner.job.linger_ms else limit / _AHEAD_SHARE
            if before - self._planned >= ahead_max or not self._run_batch(None):
                return
            if runner.records == before:
                # The wake-up may have been a consumer error, which persists until the next read. Do not spin on it.
                self._closing.wait(_WAIT_S / 10)

    def _linger(self) -> None:
        """Wait for the job's ``linger_ms``, or for a record of its control topic."""
        with self._waiting:
            while not self._closing.is_set():
                left_s = self._lingers_until_s - time.monotonic()
                if left_s <= 0 or self._runner.has_control_records():
                    return
                self._closing.wait(min(left_s, _WAIT_S))

    def _await_records(self) -> bool:
        with self._waiting:
            while not self._closing.is_set():
                if self._is_behind.is_set() or self._runner.has_prefetched(_WAIT_S):
                    return True
        return False

    def _run_timer(self) -> None:
        try:
            for turn in count(1):
                if self._closing.wait(_TIMER_S):
                    return
                self._runner.on_timer()
                self._replace_query_if_schedule_changed()
                if turn % _CHECK_EVERY == 0:
                    self._check_topic_and_consumer(verifies=turn % _VERIFY_EVERY == 0)
                if turn == _CHECK_EVERY:
                    self._load_newest_record_time()
        except LogChangedError as error:
            self.error = self.error or error
        except Exception as error:  # noqa: BLE001 - no record may come for long that would run into the same failure
            if self.error is None and not self._closing.is_set():
                self.error = error
                _LOG.exception(_TIMER_FAILED.get(self._name, "timer_failed"))

    def _load_newest_record_time(self) -> None:
        """Look up the age of the last processed record, for the status of a job whose first micro-batch takes long."""
        if self._runner.newest_ms or not any(self._runner.lag.values()):
            return
        try:
            self._runner.load_newest_record_time()
        except RelayError as error:
            _LOG.debug("newest_record_not_read", job=self._name, error=str(error))

    def _check_topic_and_consumer(self, *, verifies: bool) -> None:
        """Check for a replaced topic or a stuck consumer, neither of which wakes the loop that waits for records."""
        try:
            if verifies:
                self._runner.verify_periodically()
            is_overdue = time.monotonic() > max(self._due_s, self._lingers_until_s) + _TIMER_S
            if is_overdue and not self._spec.is_on_tasks and self._runner.is_behind():
                self._is_behind.set()
        except LogChangedError:
            raise
        except RetryableError as error:
            _LOG.debug("log_not_verified", job=self._name, error=str(error))
