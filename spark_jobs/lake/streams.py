"""Trades and quotes from the event log as streaming DataFrames, decoded as the sink decodes them."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping
from typing import Literal

import pyarrow as pa
import pyarrow.compute as pc
from pyspark.sql import DataFrame, SparkSession

from relay.errors import SettingsError
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import KINDS, QUOTE, TICK
from relay.model.time_arguments import SpanLike, TimeLike, parse_interval_ns, parse_time_ns
from spark_jobs.lake.frames import spark_schema, to_batches
from spark_jobs.lake.scope import Scope
from spark_jobs.runtime.records import RECORD_COLUMNS, filter_by_keys, unbundle_table
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.sink.decode import decode_records

__all__ = ["StreamStart", "drop_repeats", "log_stream"]

StreamStart = Literal["latest", "earliest"] | TimeLike


def log_stream(
    session: SparkSession,
    settings: JobSettings,
    kind: Kind,
    scope: Scope,
    *,
    start: StreamStart,
    options: Mapping[str, str],
) -> DataFrame:
    """Return a kind's logged rows of some tickers, with the columns of its table."""
    source = {
        "kafka.bootstrap.servers": settings.log_bootstrap_servers,
        "kafka.isolation.level": "read_committed",
        "subscribe": settings.topic_prefix + kind.log_topic,
        **settings.spark_log_options(),
        **_start_options(start),
        **options,
    }
    records = session.readStream.format("kafka").options(**source).load().select(*RECORD_COLUMNS)
    name = kind.name
    columns = kind.storage.columns

    def decode(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        return to_batches((_decode(pa.Table.from_batches([one]), KINDS[name], scope) for one in batches), columns)

    return records.mapInArrow(decode, spark_schema(columns))


def drop_repeats(stream: DataFrame, *, within: SpanLike = "10m") -> DataFrame:
    """Return a stream of trades or quotes with each ticker's number once, by Spark's ``dropDuplicatesWithinWatermark``.

    Args:
        within: the delay of the watermark on ``time``. Spark remembers a number for so long, and drops every row that
            is so much older than the newest one, even if it is no repeat.
    """
    numbers = [name for name in (TICK.storage.number, QUOTE.storage.number) if name in stream.columns]
    if not (stream.isStreaming and numbers and {"ticker", "time"} <= set(stream.columns)):
        raise SettingsError(
            "expected a stream with the columns ticker, time, and trade_number or number; "
            "pass the result of stream_trades or stream_quotes"
        )
    delay = f"{parse_interval_ns(within) // 10**6} milliseconds"
    return stream.withWatermark("time", delay).dropDuplicatesWithinWatermark(["ticker", numbers[0]])


def _start_options(start: StreamStart) -> dict[str, str]:
    if isinstance(start, str) and start in ("latest", "earliest"):
        return {"startingOffsets": start}
    start_ms = parse_time_ns(start, what="start", now_ns=time.time_ns()) // 10**6
    # By default, a partition without a later record would fail the query.
    return {"startingTimestamp": str(start_ms), "startingOffsetsByTimestampStrategy": "latest"}


def _decode(records: pa.Table, kind: Kind, scope: Scope) -> pa.Table:
    """Return the valid rows. The sink puts the invalid records into ``market.quarantine``."""
    # A bundle has the key of its first member only, so it is unpacked before the tickers are chosen.
    members = unbundle_table(records)
    keys = [key for key in pc.unique(members["key"]).to_pylist() if key and scope.allows(key.decode(errors="replace"))]
    if not keys:
        return kind.storage.columns.empty_table()
    neighbors = [one for one in KINDS.values() if one.log_topic == kind.log_topic and not one.no_feed]
    return decode_records(filter_by_keys(members, keys), neighbors, seen_at_us=0).rows[kind.storage.table]
