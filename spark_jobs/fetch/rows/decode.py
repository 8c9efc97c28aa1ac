"""A record of fetched rows → rows of its kind's table and of ``market.coverage``. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
from google.protobuf.message import DecodeError

from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import TICK, series_kind
from relay.model.sources import is_fetched_source
from relay.model.times import TIME_NS_MAX
from relay.protocol.codes import RejectReason
from relay.protocol.envelope import EnvelopeError, decode_record
from relay.protocol.past_rows import row_count
from relay.protocol.released import upgrade_past_record
from relay.protocol.v1.market_pb2 import PastRows
from spark_jobs.fetch.rows.trades import check_trades, second_trade_rows, trade_rows
from spark_jobs.runtime.records import RawRecord
from spark_jobs.ticks.checks import AHEAD_NS_MAX, TICK_TIME_NS_MIN, check_ticker

__all__ = ["FetchedRecord", "progress_receipt_row", "read_fetched"]


class FetchedRecord(NamedTuple):
    """A valid record, and its rows."""

    record: RawRecord
    message: PastRows
    rows: pa.Table


def read_fetched(record: RawRecord) -> FetchedRecord:
    """Decode and check a record.

    Raises:
        ValueError, PeerError: the record is invalid.
    """
    message = upgrade_past_record(decode_record(record.value or b"")[1])
    if not isinstance(message, PastRows):
        raise EnvelopeError(RejectReason.WRONG_TOPIC, f"expected PastRows, got {type(message).__name__}")
    check_ticker(message.ticker, record.key or b"")
    kind = series_kind(message.kind)
    latest_ns = min(TIME_NS_MAX, message.fetched_at + AHEAD_NS_MAX)
    claims: list[Any] = [message.covered, *message.spans]
    faults = {
        "ranges that end before the fetch": any(not one.start <= one.end <= latest_ns for one in claims),
        "counts in 31 bits": max(message.attempt, message.batch_index, message.total_rows >> 32) >= 2**31,
        "a fetch before 2100": message.fetched_at > TIME_NS_MAX,
        "the source api or archive:NAME": message.source and not is_fetched_source(message.source),
        "trades as columns, and other rows as messages": message.messages if kind is TICK else message.taker_buys,
    }
    if expected := [text for text, is_wrong in faults.items() if is_wrong]:
        raise ValueError(f"expected {' and '.join(expected)}")
    check_trades(message)
    if row_count(message):
        rows = trade_rows(record, message) if kind is TICK else _message_rows(kind, record, message)
    elif kind is TICK and message.second_of_id.taker_buys:
        rows = second_trade_rows(record, message)
    else:
        return FetchedRecord(record, message, _no_rows(kind.name))
    times = pc.min_max(rows["time_ns"]).as_py()
    if len(rows) and not TICK_TIME_NS_MIN <= times["min"] <= times["max"] <= latest_ns:
        raise ValueError("expected times from 1985 until the fetch")
    at = rows.schema.get_field_index("fetched_from")
    source = pa.repeat(pa.scalar(message.source or None, pa.string()), len(rows))
    return FetchedRecord(record, message, rows.set_column(at, rows.schema.field(at), source))


@cache
def _no_rows(kind: str) -> pa.Table:
    return series_kind(kind).storage.columns.empty_table()


def _message_rows(kind: Kind, record: RawRecord, fetched: PastRows) -> pa.Table:
    try:
        messages: list[Any] = [kind.message.FromString(one) for one in fetched.messages]
    except DecodeError as error:
        raise ValueError(f"expected messages of the kind {kind.name}: {error}") from error
    for message in messages:
        message.ticker = fetched.ticker
        message.received_at = 0
    return kind.storage.series_table(messages, [record.partition] * len(messages), [record.offset] * len(messages))


def progress_receipt_row(records: Sequence[FetchedRecord], *, refusal: tuple[str, str] | None = None) -> dict[str, Any]:
    """Return a receipt: a ``market.coverage`` row that reports an attempt's progress and covers no time.

    The manager reads it to learn how much of the attempt is stored.

    Args:
        refusal: error code and text, if the records' rows were not stored. That ends the request.
    """
    record, last, _ = records[-1]
    code, text = refusal or (last.error_code, last.error_message)
    return {
        "job_id": last.job_id,
        "attempt": last.attempt,
        "batch_index": last.batch_index,
        "is_last": last.is_last or refusal is not None,
        "status": "PARTIAL" if code else "OK",
        "ticker": last.ticker,
        "period_seconds": 0,
        "covered": [],
        "provisional": [],
        "unknown": [],
        "is_bracketed": True,
        "settling_seconds": 0,
        "rows": 0 if refusal else sum(row_count(one.message) for one in records),
        "total_rows": last.total_rows,
        "source": last.ticker.rpartition(".")[2],
        "fetched_at_ns": records[0].message.fetched_at,
        "error_code": code or None,
        "error_message": text or None,
        "log_partition": record.partition,
        "log_offset": record.offset,
    }
