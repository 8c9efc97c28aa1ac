"""The history job: fetched bars, bars made from ticks and markets → tables → notifications to the manager."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence

import pyarrow as pa
from pyspark.sql import DataFrame

from relay.eventlog import HISTORY_TOPIC, SYMBOL_TOPIC, LogIdentity
from relay.eventlog.cursor import LogCursor
from relay.protocol.topics import METADATA_UPDATE, outcome_topic
from relay.protocol.v1 import market_pb2, request_pb2
from relay.tables.schema import NAMESPACE, OHLC_TABLE, SYMBOL_TABLE
from relay.tables.writer import TableWriter
from spark_jobs.fetch.bars.bar_buffer import TickBarBuffer
from spark_jobs.fetch.bars.batch import MicroBatch
from spark_jobs.fetch.bars.committer import HistoryCommitter
from spark_jobs.fetch.bars.contradictions import ContradictionLog
from spark_jobs.fetch.bars.decode import HistoryRows
from spark_jobs.fetch.bars.step import HistoryParameters, history_step
from spark_jobs.fetch.bars.writers import DriverBarsWriter, SparkBarsWriter
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.runtime.stream_job import BatchEnd, JobContext, StreamJob, StreamSpec

__all__ = ["HistoryJob"]

_SHARDS_PER_CORE = 4
"""Several shards for each core bound a task's memory, since one record holds up to a thousand bars."""


class HistoryJob(StreamJob[HistoryParameters, HistoryRows]):
    """Stores logged bars and markets. It keeps no state, and resumes at the offsets that the tables have stored."""

    def __init__(self, context: JobContext, tables: TableWriter) -> None:
        settings = context.settings
        spec = StreamSpec(
            "history",
            (context.topic(HISTORY_TOPIC), context.topic(SYMBOL_TOPIC)),
            trigger_ms=0,
            batch_records_max=settings.records_per_batch_max,
            driver_records_max=settings.driver_records_max,
            driver_bytes_max=settings.driver_batch_mebibytes * 2**20,
            is_on_tasks=settings.stores_on_tasks and not _has_driver_limit(settings),
        )
        super().__init__(context, spec, history_step)
        self._tables = tables
        contradictions = ContradictionLog(context.counters, settings.tables())
        self._driver_writer = DriverBarsWriter(tables, contradictions)
        self._spark_writer = SparkBarsWriter(
            settings.catalog_name, contradictions, tables.import_marks, tables.check_bars
        )
        self._buffer = TickBarBuffer(wait_s=settings.tick_bars_wait_seconds, rows_max=settings.tick_bars_rows_max)

    def restore(self, identities: Mapping[str, LogIdentity]) -> dict[str, Mapping[int, int]]:
        self._committer = HistoryCommitter(self._tables, identities, self.context.counters)
        self._committer.rewind(self.context.log)
        return self._committer.start_offsets()

    def parameters(self, control: pa.Table, executor_cores: int) -> Sequence[HistoryParameters]:  # noqa: ARG002
        self.states = [b""] * max(executor_cores * _SHARDS_PER_CORE, 1)
        return [HistoryParameters(self.context.clock() // 1000, returns_bars=not executor_cores)] * len(self.states)

    def route(self, records: DataFrame) -> DataFrame:
        """Spread the backfill of even one ticker over all cores; markets stay together, in one shard."""
        shard = f"if(topic = '{self.spec.topics[0]}', int(offset % {len(self.states)}), 0)"
        return records.selectExpr("*", f"{shard} AS shard")

    def publish(self, results: Sequence[HistoryRows], end: BatchEnd) -> None:
        batch = MicroBatch.of(results, end)
        if end.frame is not None:
            self._flush()
            self._commit(batch)
        elif self._buffer.offer(batch, now=time.monotonic()):
            self.context.counters.add("history.batches.buffered")
        else:
            buffered = self._buffer.take()
            self._commit(batch if buffered is None else batch.after(buffered))
        self.context.counters.set("history.tick_bars.waiting", len(self._buffer))

    def on_timer(self) -> None:
        if self._buffer.is_due(now=time.monotonic()):
            self._flush()

    def save(self, cursors: Mapping[str, LogCursor]) -> None:
        self._flush()
        self._committer.advance_idle_offsets(BatchEnd(0, cursors), behind_max=0)

    def _flush(self) -> None:
        if (buffered := self._buffer.take()) is not None:
            self._commit(buffered)
            self.context.counters.set("history.tick_bars.waiting", 0)

    def _commit(self, batch: MicroBatch) -> None:
        writer = self._driver_writer if batch.end.frame is None else self._spark_writer
        committed = self._committer.commit(batch, writer)
        notifier = self.context.notifier
        for job_id, attempt in sorted(committed.jobs):
            ready = request_pb2.HistoryReadyNotification(
                job_id=job_id, attempt=attempt, namespace=NAMESPACE, table=OHLC_TABLE
            )
            notifier.send(outcome_topic(job_id).encode(), ready)
        if committed.symbol_snapshot_id:
            update = market_pb2.SymbolMetadataUpdated(
                namespace=NAMESPACE,
                table=SYMBOL_TABLE,
                snapshot_id=committed.symbol_snapshot_id,
                exchanges=sorted(committed.exchanges),
                changed=committed.markets_changed,
                updated_at=self.context.clock(),
            )
            notifier.send(METADATA_UPDATE, update)


def _has_driver_limit(settings: JobSettings) -> bool:
    """Return whether the user has chosen which micro-batches stay in the driver."""
    is_chosen = not settings.model_fields_set.isdisjoint(("driver_records_max", "driver_batch_mebibytes"))
    return is_chosen and settings.driver_records_max > 0
