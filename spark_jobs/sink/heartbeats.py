"""Logged heartbeats → rows of ``market.spans``: by column with the accelerator, or one by one. No I/O."""

from __future__ import annotations

from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from relay.model.evidence import WITNESSED, Span, SpanSource
from relay.model.kinds.registry import TICK
from relay.model.message_columns import MessageColumns, columns_of_records
from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX
from relay.protocol.deadlines import CORRECTION_MARK_NS
from relay.protocol.envelope import VERSION_FRAME
from relay.protocol.record_batch import batch_head
from relay.protocol.registry import MessageType
from relay.protocol.v1 import market_pb2
from relay.tables.rows.correction_marks import mark_rows
from relay.tables.rows.loss_marks import loss_row
from relay.tables.rows.spans import span_row
from relay.tables.schema import SPANS_COLUMNS
from spark_jobs.runtime.records import RawRecord
from spark_jobs.ticks.checks import AHEAD_NS_MAX, check_ticker, ticker_from_key

__all__ = ["correction_mark_rows", "heartbeat_span_row", "loss_mark_row", "take_heartbeats"]

_HEAD = VERSION_FRAME + bytes([MessageType.HEARTBEAT])
_WITNESS_CHARACTERS_MAX = 40
_HEARTBEATS_MIN = 100
"""Fewer heartbeats are decoded faster one by one."""


def heartbeat_span_row(heartbeat: market_pb2.Heartbeat, record: RawRecord, number: int) -> dict[str, Any]:
    """Return the span of one heartbeat. Raises ``ValueError`` or ``PeerError`` if it is invalid."""
    check_ticker(heartbeat.ticker, record.key or b"")
    if max(heartbeat.quiet_until, heartbeat.last_trade_time) > min(TIME_NS_MAX, heartbeat.sent_at + AHEAD_NS_MAX):
        raise ValueError(f"expected times before the heartbeat was sent at {heartbeat.sent_at} ns")
    span = Span(heartbeat.last_trade_time, heartbeat.quiet_until, last=number)
    origin = f"{heartbeat.epoch}/{heartbeat.attempt}/{heartbeat.gap_count}"
    if heartbeat.is_witnessed:
        origin += WITNESSED
    return span_row(heartbeat.ticker, span, source=SpanSource.FEED, origin=origin, kind=heartbeat.feed or TICK.name)


def correction_mark_rows(heartbeat: market_pb2.Heartbeat, record: RawRecord) -> list[dict[str, Any]]:
    """Return the marks of a heartbeat that names corrections. Earlier days have theirs from earlier heartbeats."""
    check_ticker(heartbeat.ticker, record.key or b"")
    if heartbeat.sent_at > TIME_NS_MAX:
        raise ValueError(f"expected a heartbeat from before 2100, got {heartbeat.sent_at} ns")
    start_ns = max(min(heartbeat.corrected_since, heartbeat.sent_at), heartbeat.sent_at // DAY_NS * DAY_NS)
    within = Range(start_ns, heartbeat.sent_at + CORRECTION_MARK_NS)
    texts = heartbeat.corrections.splitlines()
    return list(mark_rows(heartbeat.ticker, heartbeat.feed or TICK.name, texts, within, str(heartbeat.epoch)))


def loss_mark_row(heartbeat: market_pb2.Heartbeat, record: RawRecord) -> dict[str, Any]:
    """Return the mark of a heartbeat that names a loss. Raises ``ValueError`` or ``PeerError`` if it is invalid."""
    check_ticker(heartbeat.ticker, record.key or b"")
    if not heartbeat.lost_from < heartbeat.lost_until <= TIME_NS_MAX:
        raise ValueError(f"expected a loss that ends after its start and before 2100, got {heartbeat.lost_until} ns")
    lost = Range(heartbeat.lost_from, heartbeat.lost_until)
    return loss_row(heartbeat.ticker, heartbeat.feed or TICK.name, lost, heartbeat.lost_by[:_WITNESS_CHARACTERS_MAX])


def take_heartbeats(records: pa.Table) -> tuple[list[pa.Table], pa.Table]:
    """Return the spans of the valid heartbeats, and the other records, among them heartbeats that carry more."""
    is_taken = pc.starts_with(records["value"].fill_null(b""), _HEAD).to_numpy()
    if is_taken.sum() < _HEARTBEATS_MIN:
        return [], records
    if invalid := [key for key in pc.unique(records["key"]).to_pylist() if ticker_from_key(key or b"") is None]:
        is_taken &= ~pc.is_in(records["key"], value_set=pa.array(invalid, records["key"].type)).to_numpy()
    keys = records["key"].filter(is_taken).to_pylist()
    batches = _as_record_batches(records["value"].filter(is_taken))
    try:
        counts, fields = columns_of_records(market_pb2.Heartbeat, MessageType.HEARTBEAT, keys, batches)
    except ImportError:
        return [], records
    if not counts.any():
        return [], records
    is_taken[is_taken] = counts > 0
    newest_ns = np.maximum(fields.numbers("quiet_until"), fields.numbers("last_trade_time"))
    is_valid = (newest_ns <= TIME_NS_MAX) & (newest_ns - AHEAD_NS_MAX <= fields.numbers("sent_at"))
    is_valid &= ~fields.has("late_batch") & ~fields.has("corrections") & ~fields.has("lost_by")
    spans = _spans_of_columns(records["key"].filter(is_taken), fields, is_valid)
    is_taken[is_taken] = is_valid
    return [spans], records.filter(~is_taken)


def _as_record_batches(envelopes: pa.ChunkedArray) -> list[bytes]:
    """Return each heartbeat as a record batch of one message, which is what the accelerator reads."""
    bodies = pc.binary_replace_slice(envelopes, 0, len(_HEAD), b"").cast(pa.binary()).combine_chunks()
    lengths = pc.binary_length(bodies).view(pa.binary(4)).cast(pa.binary())
    return list(pc.binary_join_element_wise(batch_head(MessageType.HEARTBEAT), lengths, bodies, b"").to_pylist())


def _spans_of_columns(keys: pa.ChunkedArray, fields: MessageColumns, is_valid: NDArray[np.bool_]) -> pa.Table:
    ids = fields.texts("last_trade_id").fill_null("")
    is_numbered = pc.and_(pc.ascii_is_decimal(ids), pc.less_equal(pc.binary_length(ids), 18))
    numbers = [pa.array(fields.numbers(name).view(np.uint64)) for name in ("epoch", "attempt", "gap_count")]
    origins = pc.binary_join_element_wise(*(one.cast(pa.string()) for one in numbers), "/")
    suffixes = pc.if_else(fields.numbers("is_witnessed") != 0, WITNESSED, "")
    end_ns = fields.numbers("quiet_until")
    absent = {field.name: pa.nulls(len(keys), field.type) for field in SPANS_COLUMNS if field.nullable}
    columns = {
        "ticker": keys.cast(pa.string()),
        "kind": fields.texts("feed").fill_null(TICK.name),
        "source": pa.repeat(str(SpanSource.FEED), len(keys)),
        "origin": pc.binary_join_element_wise(origins, suffixes, ""),
        "start_ns": fields.numbers("last_trade_time"),
        "end_ns": end_ns,
        "end": end_ns // 1000,
        "last_number": pc.if_else(is_numbered, ids, "0").cast(pa.int64()),
    }
    return pa.table(absent | columns, schema=SPANS_COLUMNS).filter(pc.and_(is_numbered, is_valid & (end_ns > 0)))
