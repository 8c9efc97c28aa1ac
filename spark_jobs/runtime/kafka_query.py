"""Starts a Structured Streaming query that reads a job's topics from the event log."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping

from pyspark.sql import DataFrame, SparkSession
from pyspark.sql.streaming.query import StreamingQuery

from relay.eventlog.cursor import LogCursor
from spark_jobs.runtime.pace import Schedule
from spark_jobs.runtime.session import projection_codegen_mode
from spark_jobs.runtime.stream_job import JobContext, StreamSpec

__all__ = ["start_query"]

_KAFKA_OPTIONS = {
    # The job notices lost records by its own offsets, reports them, and continues.
    "failOnDataLoss": "false",
    "kafka.isolation.level": "read_committed",
    "kafka.max.partition.fetch.bytes": str(16 * 1024 * 1024),
    # A task that seeks must first wait for its consumer's pending fetch, by default half a second on an idle topic.
    "kafka.fetch.max.wait.ms": "20",
}
_POLL_MS = 500
"""How often Spark asks the log for records that must not wait."""


def start_query(
    session: SparkSession,
    context: JobContext,
    spec: StreamSpec,
    cursors: Mapping[str, LogCursor],
    checkpoint: str,
    process: Callable[[DataFrame, int], None],
    *,
    schedule: Schedule | None = None,
) -> StreamingQuery:
    """Start a query that reads topics from their cursors on and hands each micro-batch to ``process``.

    Without a ``schedule``, Spark triggers without a pause, and ``process`` keeps the job's interval.
    """
    starts = {topic: cursor.offsets for topic, cursor in cursors.items()}
    trigger_ms, delay_options = (0, {}) if schedule is None else _trigger_and_options(schedule, spec.batch_records_max)
    records = (
        session.readStream.format("kafka")
        .options(**_KAFKA_OPTIONS, **delay_options)
        .option("kafka.bootstrap.servers", context.settings.log_bootstrap_servers)
        .options(**context.settings.spark_log_options())
        .option("subscribe", ",".join(starts))
        .option("startingOffsets", json.dumps(starts))
        .option("maxOffsetsPerTrigger", spec.batch_records_max)
        .load()
    )
    if not context.is_cluster:
        # Merge the log's partitions, because starting a task costs more than processing a hundred records.
        records = records.coalesce(session.sparkContext.defaultParallelism)
    writer = (
        records.writeStream.foreachBatch(process)
        .queryName(spec.name)
        .trigger(processingTime=f"{trigger_ms} milliseconds")
        .option("checkpointLocation", f"file://{checkpoint}")
    )
    # A query runs in a copy of the session as it is at this moment.
    with projection_codegen_mode(session, are_compiled=False):
        return writer.start()


def _trigger_and_options(schedule: Schedule, records_max: int) -> tuple[int, dict[str, str]]:
    """Return Spark's trigger interval, and the options by which the Kafka source skips triggers."""
    if not schedule.is_catching_up:
        return max(schedule.interval_ms, _POLL_MS), {}
    # A trigger of the whole interval would take only one limited micro-batch of a backlog in that time. These options
    # are not always set, because Spark's UI divides a micro-batch's rows by the time since the last skipped trigger.
    return _POLL_MS, {"minOffsetsPerTrigger": str(records_max), "maxTriggerDelay": f"{schedule.interval_ms}ms"}
