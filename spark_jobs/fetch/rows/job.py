"""The job that stores fetched rows of every kind. It commits rows, then spans, then each attempt's progress."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

import pyarrow as pa

from relay.eventlog import PAST_TOPIC, LogIdentity
from relay.model.kinds.registry import KINDS, TICK
from relay.protocol.topics import outcome_topic
from relay.protocol.v1 import request_pb2
from relay.tables.errors import DamagedTableError
from relay.tables.rows.spans import spans_table
from relay.tables.schema import (
    COVERAGE_TABLE,
    NAMESPACE,
    QUARANTINE_TABLE,
    SERIES_TABLES,
    TABLE_COLUMNS,
    TICKS_TABLE,
)
from relay.tables.store.commit import commit_spans_around
from relay.tables.store.pending import PendingWrite
from relay.tables.writer import TableWriter
from spark_jobs.fetch.rows.bulk_fills import BulkFillDetector
from spark_jobs.fetch.rows.step import FetchedRowsParameters, FetchedRowsResult, fetched_rows_step
from spark_jobs.runtime.stream_job import BatchEnd, JobContext, StreamJob, StreamSpec
from spark_jobs.runtime.table_sink import TableSink
from spark_jobs.sink.tick_writers import TICK_WRITERS

__all__ = ["PAST", "FetchedRowsJob"]

PAST = "past"
_BATCH_RECORDS_MAX = 64
"""The most records in a micro-batch, about two million trades. The sink of live ticks waits while one runs."""
_BULK_LINGER_MS = 5_000
_PAGING_LINGER_MS = 1_500
"""A commit for each page of a back-fill would keep the driver busy, and so delay the bars that a caller waits for."""


class FetchedRowsJob(StreamJob[FetchedRowsParameters, FetchedRowsResult]):
    """Stores fetched rows. Its offsets are kept in ``market.coverage``; a record that is read twice adds no row."""

    def __init__(self, context: JobContext, tables: TableWriter) -> None:
        # One shard handles all records of a ticker, so several shards are worthwhile only on a cluster.
        spec = StreamSpec(
            PAST,
            (context.topic(PAST_TOPIC),),
            trigger_ms=0,
            batch_records_max=_BATCH_RECORDS_MAX,
            driver_records_max=4 if context.is_cluster else _BATCH_RECORDS_MAX,
            is_on_tasks=context.settings.stores_on_tasks,
        )
        super().__init__(context, spec, fetched_rows_step)
        self._tables = tables
        self.batch_lock = TICK_WRITERS.batch_lock
        self._fills = BulkFillDetector()
        self._are_paging = False

    @property
    def linger_ms(self) -> int:
        if self._fills.is_filling:
            return _BULK_LINGER_MS
        return _PAGING_LINGER_MS if self._are_paging and not self.spec.is_on_tasks else 0

    def restore(self, identities: Mapping[str, LogIdentity]) -> dict[str, Mapping[int, int]]:
        [topic] = self.spec.topics
        self._sink = TableSink(self._tables, PAST, topic, identities[topic], self.context.counters)
        self._sink.rewind(self.context.log, (COVERAGE_TABLE, QUARANTINE_TABLE))
        return {topic: self._sink.min_offsets(self._sink.stored(COVERAGE_TABLE))}

    def parameters(self, control: pa.Table, executor_cores: int) -> Sequence[FetchedRowsParameters]:  # noqa: ARG002
        self.states = [b""] * max(executor_cores, 1)
        tables = {TICK.name: self._tables.version(TICKS_TABLE)}
        for kind in KINDS.values():
            if kind.storage.number and kind is not TICK:
                # A damaged table of books must not stop the fetching of trades.
                with suppress(DamagedTableError):
                    tables[kind.name] = self._tables.version(kind.storage.table)
        return [FetchedRowsParameters(tables, self.context.clock() // 1000)] * len(self.states)

    def publish(self, results: Sequence[FetchedRowsResult], end: BatchEnd) -> None:
        def table(name: str, field: str) -> pa.Table:
            return pa.Table.from_pylist([row for one in results for row in getattr(one, field)], TABLE_COLUMNS[name])

        counters = self.context.counters
        quarantined = self._sink.append(QUARANTINE_TABLE, table(QUARANTINE_TABLE, "quarantine"), end)
        counters.add(f"{PAST}.records.quarantined", quarantined)
        written = {name: [part for one in results for part in one.written.get(name, ())] for name in SERIES_TABLES}
        spans = spans_table(row for parts in written.values() for part in parts for row in part.spans)
        with commit_spans_around(spans, self._tables.merge_spans):
            for name, parts in written.items():
                self._commit(name, parts)
        self._sink.append(COVERAGE_TABLE, table(COVERAGE_TABLE, "receipts"), end)
        for job_id, attempt in {(row["job_id"], row["attempt"]) for result in results for row in result.receipts}:
            ready = request_pb2.HistoryReadyNotification(job_id=job_id, attempt=attempt, namespace=NAMESPACE)
            self.context.notifier.send(outcome_topic(job_id).encode(), ready)
        tickers = {row["ticker"] for result in results for row in result.receipts}
        self._fills.observe(tickers, are_small=all(one.are_small for one in results), now_ns=self.context.clock())
        self._are_paging = bool(tickers) and all(one.are_paging for one in results)

    def _commit(self, name: str, written: Sequence[PendingWrite]) -> None:
        if not any(part.files for part in written):
            return
        if name == TICKS_TABLE:
            TICK_WRITERS.record_fetched_ids(written)
        self.context.counters.add(f"{PAST}.rows", self._tables.commit_series(name, written))
        self._tables.share_bucket_files_if_many(name, written)
