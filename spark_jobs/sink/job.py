"""The sink of one log topic."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import pyarrow as pa
from pyspark.sql import DataFrame

from relay.eventlog import LogIdentity
from relay.eventlog.cursor import LogCursor
from relay.model.kinds.registry import KINDS, LOG_TOPICS
from relay.protocol.deadlines import IDLE_HEARTBEAT_NS
from relay.tables.catalog import TICKER_BUCKETS
from relay.tables.schema import GAPS_TABLE, QUARANTINE_TABLE, TICKS_TABLE
from relay.tables.store.commit import commit_spans_around
from relay.tables.writer import TableWriter
from spark_jobs.runtime.refetch import RefetchRequests
from spark_jobs.runtime.stream_job import BatchEnd, JobContext, StreamJob, StreamSpec
from spark_jobs.runtime.table_sink import TableSink
from spark_jobs.sink.lost_trades import LostTradeTracker
from spark_jobs.sink.step import SinkParameters, SinkResult, sink_step
from spark_jobs.sink.tick_writers import TICK_WRITERS

__all__ = ["SINKS", "SinkJob"]

_LIVE_KINDS = [kind for kind in KINDS.values() if not kind.no_feed]
SINKS = {
    kinds[0].storage.table: kinds
    for kinds in (tuple(kind for kind in _LIVE_KINDS if kind.log_topic == topic) for topic in LOG_TOPICS)
}
"""Maps each sink query's name to the data kinds in its log topic. A query is named after its first kind's table."""
_BUSY_ROWS = 100_000
_MANY_TICKERS = 1_000
_REREAD_MAX = 1_000
"""The most records that gave no row, such as duplicates and heartbeats, that a killed job must read again."""
_RECENT_MS = 600_000
"""After a restart, lost trades are detected for tickers that traded within this time before the last commit."""


class SinkJob(StreamJob[SinkParameters, SinkResult]):
    """Stores each record once. Micro-batches are seconds apart, because every commit adds files for readers to open."""

    def __init__(self, context: JobContext, tables: TableWriter, name: str) -> None:
        self._kinds = SINKS[name]
        self._series_tables = [kind.storage.table for kind in self._kinds if kind.storage.number]
        self._small_tables = [kind.storage.table for kind in self._kinds if not kind.storage.number]
        self._late_tables = [kind.late.storage.table for kind in self._kinds if kind.late is not None]
        """The tables of late states. They seldom get rows, so they are committed first and do not set start offsets."""
        records_max, ticks_max = context.driver_limits("sink")
        spec = StreamSpec(
            name,
            (context.topic(self._kinds[0].log_topic),),
            trigger_ms=context.settings.sink_seconds() * 1_000,
            batch_records_max=context.settings.ticks_per_batch_max,
            driver_records_max=records_max,
            driver_ticks_max=ticks_max,
            is_on_tasks=context.settings.stores_on_tasks,
            is_paced=True,
        )
        super().__init__(context, spec, sink_step)
        self._tables = tables
        self._refetch = RefetchRequests(context, name)
        self._holes = LostTradeTracker({})
        self._has_many_small_series = False
        if TICKS_TABLE in self._series_tables:
            self.batch_lock = TICK_WRITERS.batch_lock

    @property
    def linger_ms(self) -> int:
        """A commit of many tickers with few rows each costs mostly by its tickers, so it is made less often.

        The complete time of their quiet feeds advances only at that interval anyway.
        """
        is_chosen = "ticks_trigger_seconds" in self.context.settings.model_fields_set
        return IDLE_HEARTBEAT_NS // 1_000_000 if self._has_many_small_series and not is_chosen else 0

    def restore(self, identities: Mapping[str, LogIdentity]) -> dict[str, Mapping[int, int]]:
        [topic] = self.spec.topics
        self._sink = TableSink(self._tables, self.spec.name, topic, identities[topic], self.context.counters)
        self._sink.rewind(
            self.context.log, (*self._series_tables, *self._small_tables, *self._late_tables, QUARANTINE_TABLE)
        )
        if TICKS_TABLE in self._series_tables:
            stored_ms = self._sink.stored(TICKS_TABLE).before_ms
            if not stored_ms:
                # The log is new, as after a restore. Any trades lost with the old log come after the table's newest
                # trades, so start looking there.
                stored_ms = min(self._tables.newest_live_ns(), self.context.clock()) // 1_000_000
            self._holes = LostTradeTracker(self._tables.newest_ticks(since_ns=(stored_ms - _RECENT_MS) * 1_000_000))
        # Include the small tables' offsets, although they are committed first, because one may have been rolled back.
        return {topic: self._sink.min_offsets(*map(self._sink.complete, (*self._series_tables, *self._small_tables)))}

    def parameters(self, control: pa.Table, executor_cores: int) -> Sequence[SinkParameters]:  # noqa: ARG002
        # On one machine, use half the cores: the sinks of all kinds run at once, beside the ingestor and the log.
        shards = max(executor_cores if self.context.is_cluster else executor_cores // 2, 1)
        self.states = [b""] * (shards if shards <= TICKER_BUCKETS else shards - shards % TICKER_BUCKETS)
        names = (*self._series_tables, *self._late_tables)
        series = {name: (self._tables.version(name), self._sink.stored(name)) for name in names}
        if TICKS_TABLE in series:
            series[TICKS_TABLE] = TICK_WRITERS.with_highest_fetched_ids(series[TICKS_TABLE][0]), series[TICKS_TABLE][1]
        return [SinkParameters(self._kinds, series, self.context.clock() // 1000)] * len(self.states)

    def route(self, records: DataFrame) -> DataFrame:
        """Shard by the table's ticker bucket, so that a commit has no more files than one made in the driver."""
        if len(self.states) == 1:
            return records
        bucket = f"`{self.context.settings.catalog_name}`.system.bucket({TICKER_BUCKETS}, key)"
        # With more cores than buckets, a second hash splits each bucket.
        part = f"crc32(key) % {max(len(self.states) // TICKER_BUCKETS, 1)} * {TICKER_BUCKETS}"
        return records.selectExpr("*", f"int(coalesce({bucket} + {part}, 0) % {len(self.states)}) AS shard")

    def publish(self, results: Sequence[SinkResult], end: BatchEnd) -> None:
        sink = self._sink
        counters = self.context.counters
        # Commit gaps and quarantine first, so that no tick is visible before its gap and no bad record is lost.
        for name in self._small_tables:
            sink.append(name, pa.concat_tables([result.rows[name] for result in results]), end)
        quarantined = sink.append(QUARANTINE_TABLE, pa.concat_tables([result.quarantine for result in results]), end)
        counters.add(f"{self.spec.name}.records.quarantined", quarantined)
        with commit_spans_around(pa.concat_tables([result.spans for result in results]), self._tables.merge_spans):
            self._commit_all_series(results, end)
        sink.advance_idle_offsets((*self._series_tables, *self._small_tables), end, behind_max=_REREAD_MAX)
        self._has_many_small_series = _has_many_small_series(results)
        if TICKS_TABLE in self._series_tables:
            gaps = pa.concat_tables([result.rows[GAPS_TABLE] for result in results])
            self._refetch.update(self._holes.process((run for result in results for run in result.runs), gaps))

    def _commit_all_series(self, results: Sequence[SinkResult], end: BatchEnd) -> None:
        sink = self._sink
        for name in self._late_tables:
            self._commit(name, results, end)
        busy = [name for name in self._series_tables if any(result.written[name][0].highest for result in results)]
        sink.mark_finished((name for name in (*self._small_tables, *self._series_tables) if name not in busy), end)
        # Commit the table with the oldest offsets first. Otherwise, after a crash between the commits, no other table's
        # commit would record its progress.
        for name in sorted(self._series_tables, key=lambda name: sum(sink.stored(name).end_offsets.values())):
            self._commit(name, results, end)

    def _commit(self, name: str, results: Sequence[SinkResult], end: BatchEnd) -> None:
        """Commit the files of a series, if there are any."""
        sink = self._sink
        counters = self.context.counters
        written = [result.written[name][0] for result in results]
        added = 0
        if any(part.highest for part in written):
            known = sink.stored(name)
            reached = sink.reached(name, end)
            added = self._tables.commit_series(name, written, reached=reached, batch_id=end.batch_id, known=known)
            sink.committed(name, end)
            self._tables.share_bucket_files_if_many(name, written)
        if added > _BUSY_ROWS and not self.context.is_cluster:
            self.context.on_busy()
        counters.add(f"{name}.rows", added)
        counters.add(f"{name}.repeats_dropped", sum(result.written[name][1] for result in results) - added)

    def save(self, cursors: Mapping[str, LogCursor]) -> None:
        self._sink.advance_idle_offsets((*self._series_tables, *self._small_tables), BatchEnd(0, cursors), behind_max=0)


def _has_many_small_series(results: Sequence[SinkResult]) -> bool:
    written = [one for result in results for one in result.written.values()]
    with_rows = sum(len(pending.highest) for pending, _ in written)
    with_spans = sum(len(result.spans["ticker"].unique()) for result in results)
    return max(with_rows, with_spans) > _MANY_TICKERS and sum(rows for _, rows in written) <= _BUSY_ROWS
