"""The job for past trades. It commits trades, then spans, then the coverage by which the manager ends a request."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import replace

import pyarrow as pa

from relay.eventlog import PAST_TOPIC, LogIdentity
from relay.protocol.kinds.registry import FUNDING
from relay.protocol.topics import outcome_topic
from relay.protocol.v1 import request_pb2
from relay.tables.deleted import is_being_deleted
from relay.tables.deletion import TableDeleter
from relay.tables.schema import COVERAGE_TABLE, NAMESPACE, QUARANTINE_TABLE, SPANS_TABLE, TABLE_COLUMNS, TICKS_TABLE
from relay.tables.spans import spans_table
from relay.tables.writer import IcebergTables
from spark_jobs.archive.turns import TICK_WRITERS
from spark_jobs.past.step import PastParameters, PastResult, past_step
from spark_jobs.runtime.stream_job import BatchEnd, JobContext, StreamJob, StreamSpec
from spark_jobs.runtime.table_sink import TableSink

__all__ = ["PAST", "PastJob"]

PAST = "past"
_BATCH_RECORDS_MAX = 64
"""Two million trades. The archive of live ticks waits while a micro-batch runs."""


class PastJob(StreamJob[PastParameters, PastResult]):
    """Keeps its offsets in ``market.coverage``. A record that is read twice adds no trade."""

    def __init__(self, context: JobContext, tables: IcebergTables) -> None:
        # A shard has all records of a ticker, so executors help only where there are more machines.
        in_driver = 4 if context.is_cluster else _BATCH_RECORDS_MAX
        spec = StreamSpec(PAST, (context.topic(PAST_TOPIC),), 0, _BATCH_RECORDS_MAX, driver_records_max=in_driver)
        super().__init__(context, spec, past_step)
        self._tables, self.turn = tables, TICK_WRITERS.turn

    def restore(self, identities: Mapping[str, LogIdentity]) -> dict[str, Mapping[int, int]]:
        [topic] = self.spec.topics
        self._sink = TableSink(self._tables, PAST, topic, identities[topic], self.context.counters)
        self._sink.rewind(self.context.log, (COVERAGE_TABLE, QUARANTINE_TABLE))
        return {topic: self._sink.least(self._sink.stored(COVERAGE_TABLE))}

    def parameters(self, control: pa.Table, executor_cores: int) -> Sequence[PastParameters]:  # noqa: ARG002
        self.states = [b""] * max(executor_cores, 1)
        writer = self._tables.series_writer(TICKS_TABLE)
        return [PastParameters(writer, self.context.clock() // 1000)] * len(self.states)

    def publish(self, results: Sequence[PastResult], end: BatchEnd) -> None:
        def table(name: str, field: str) -> pa.Table:
            return pa.Table.from_pylist([row for one in results for row in getattr(one, field)], TABLE_COLUMNS[name])

        counters, files = self.context.counters, [part for result in results for part in result.files]
        counters.add(
            f"{PAST}.records.quarantined",
            self._sink.append(QUARANTINE_TABLE, table(QUARANTINE_TABLE, "quarantine"), end),
        )
        if any(part.files for part in files):
            TICK_WRITERS.note(files)
            counters.add(f"{PAST}.rows", self._tables.commit_series(TICKS_TABLE, files))
        settled = [one for result in results for one in result.funding]
        if rows := [one.rows for one in settled if len(one.rows)]:
            self._store_funding(pa.concat_tables(rows), min(one.fetched_ns for one in settled))
        own = spans_table(row for one in settled for row in one.spans)
        if len(spans := pa.concat_tables([table(SPANS_TABLE, "spans"), own])):
            self._tables.merge_spans(spans)
        coverage = table(COVERAGE_TABLE, "coverage")
        self._sink.append(COVERAGE_TABLE, coverage, end)
        for job_id, attempt in {(row["job_id"], row["attempt"]) for result in results for row in result.coverage}:
            ready = request_pb2.HistoryReadyNotification(
                job_id=job_id, attempt=attempt, namespace=NAMESPACE, table=TICKS_TABLE
            )
            self.context.notifier.send(outcome_topic(job_id).encode(), ready)

    def _store_funding(self, rows: pa.Table, fetched_ns: int) -> None:
        """Settlements are few, so the driver writes them."""
        name = FUNDING.storage.table
        writer = self._tables.series_writer(name)
        if is_being_deleted(name, rows, writer.metadata.properties, fetched_ns=fetched_ns):
            tickers = set(rows["ticker"].to_pylist())
            with closing(TableDeleter(self.context.settings.tables())) as deleter:
                deleter.finish(lambda one: one.ticker in tickers)
            writer = self._tables.series_writer(name)
        written = replace(writer, highest={}, fetched_ns=fetched_ns).write(rows)
        if written.files:
            self._tables.commit_series(name, [written])
