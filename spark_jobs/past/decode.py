"""A record of fetched trades → rows of ``market.ticks``, ``market.spans`` and ``market.coverage``. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa

from relay.protocol.codes import RejectReason
from relay.protocol.contracts import AmountUnit
from relay.protocol.envelope import EnvelopeError, decode_record
from relay.protocol.evidence import Span, SpanSource
from relay.protocol.ranges import Range, from_wire, union
from relay.protocol.scaled import INT64_MAX, STORED_DECIMALS, stored_number
from relay.protocol.times import TIME_NS_MAX
from relay.protocol.v1 import market_pb2
from relay.tables.spans import span_row
from spark_jobs.runtime.records import RawRecord
from spark_jobs.ticks.checks import AHEAD_NS_MAX, TICK_TIME_NS_MIN, check_ticker
from spark_jobs.ticks.decode import ticks_table

__all__ = ["Fetched", "coverage_of", "read_fetched", "rows_of", "span_rows"]

_NUMBER_MAX = 10**18


class Fetched(NamedTuple):
    """A valid record."""

    record: RawRecord
    message: market_pb2.PastTrades


def read_fetched(record: RawRecord) -> Fetched:
    """Decode and check a record.

    Raises:
        ValueError, PeerError: what is wrong with it.
    """
    _, message = decode_record(record.value or b"")
    if not isinstance(message, market_pb2.PastTrades):
        raise EnvelopeError(RejectReason.WRONG_TOPIC, f"expected PastTrades, got {type(message).__name__}")
    check_ticker(message.ticker, record.key or b"")
    count, columns = len(message.taker_buys), (message.times, message.prices, message.amounts)
    if any(len(column) != 8 * count for column in columns):
        raise ValueError(f"expected {count} values in each column")
    times, prices, amounts = (np.frombuffer(column, "<i8") for column in columns)
    latest_ns = min(TIME_NS_MAX, message.fetched_at + AHEAD_NS_MAX)
    claims: list[Any] = [message.covered, *message.spans]
    numbers = [message.first_number, *(n for span in message.spans for n in (span.first_number, span.last_number))]
    faults = {
        "prices and amounts above zero": count and min(prices.min(), amounts.min()) <= 0,
        "times from 1985 until the fetch": count and not TICK_TIME_NS_MIN <= times.min() <= times.max() <= latest_ns,
        "ranges that end before the fetch": any(not one.start <= one.end <= latest_ns for one in claims),
        f"at most {STORED_DECIMALS} decimals": max(message.price_decimals, message.amount_decimals) > STORED_DECIMALS,
        "a contract size above zero": message.contract_size and stored_number(message.contract_size) <= 0,
        "ids below 10^18": max(numbers) + count > _NUMBER_MAX,
        "counts in 31 bits": max(message.attempt, message.batch_index, message.total_rows >> 32) >= 2**31,
        "a fetch before 2100": message.fetched_at > TIME_NS_MAX,
    }
    if expected := [text for text, is_wrong in faults.items() if is_wrong]:
        raise ValueError(f"expected {' and '.join(expected)}")
    return Fetched(record, message)


def rows_of(fetched: Fetched) -> pa.Table:
    """Return the trades as a feed would have stored them after a gap."""
    record, message = fetched
    times, prices, amounts = (np.frombuffer(one, "<i8") for one in (message.times, message.prices, message.amounts))
    count, (quotes, quote_decimals, lacks_quote) = len(times), _quotes(message, prices, amounts)

    def same(value: object, kind: pa.DataType) -> pa.Array:
        return pa.repeat(pa.scalar(value, kind), count)

    return ticks_table(
        {
            "ticker": same(message.ticker, pa.string()),
            "trade_number": np.arange(message.first_number, message.first_number + count),
            "time_ns": times,
            "price": prices,
            "price_decimals": np.full(count, message.price_decimals),
            "amount": amounts,
            "amount_decimals": np.full(count, message.amount_decimals),
            "quote_amount": pa.array(quotes, mask=lacks_quote),
            "quote_decimals": quote_decimals,
            "taker_buy": np.frombuffer(message.taker_buys, np.uint8) != 0,
            "backfill": same(True, pa.bool_()),
            "received_ns": same(message.fetched_at, pa.int64()),
            "sequence": same(None, pa.int64()),
            "log_partition": same(record.partition, pa.int32()),
            "log_offset": same(record.offset, pa.int64()),
        }
    )


def _quotes(message: market_pb2.PastTrades, prices: Any, amounts: Any) -> tuple[Any, Any, Any]:
    """Return the units and the decimals of the quote amounts, and which of them do not fit."""
    if not message.contract_size:
        decimals = message.price_decimals + message.amount_decimals
        lacking = (prices > INT64_MAX // amounts) | (decimals > STORED_DECIMALS)
        return prices * amounts, np.full(len(prices), decimals), lacking
    unit = AmountUnit(Decimal(message.contract_size), message.is_inverse)
    quotes = [
        unit.scaled_quote(price, message.price_decimals, amount, message.amount_decimals)
        for price, amount in zip(prices.tolist(), amounts.tolist(), strict=True)
    ]
    units = np.array([min(one, INT64_MAX) for one, _ in quotes], np.int64)
    return units, np.array([places for _, places in quotes], np.int64), units == INT64_MAX


def span_rows(message: market_pb2.PastTrades) -> list[dict[str, Any]]:
    """Return what a record vouches for."""
    rows = []
    for index, one in enumerate(message.spans):
        first, last = (getattr(one, name) if one.HasField(name) else None for name in ("first_number", "last_number"))
        origin = f"{message.job_id}/{message.attempt}/{message.batch_index}/{index}"
        rows.append(
            span_row(message.ticker, Span(one.start, one.end, first, last), source=SpanSource.FETCH, origin=origin)
        )
    return rows


def coverage_of(records: Sequence[Fetched], *, refusal: tuple[str, str] | None = None) -> dict[str, Any]:
    """Return one coverage row, with the period 0, for an attempt's records in a micro-batch.

    Args:
        refusal: error code and text, if their trades were not stored. That ends the request.
    """
    record, last = records[-1]
    covered: Sequence[Range] = [] if refusal else union(from_wire(message.covered for _, message in records))
    code, text = refusal or (last.error_code, last.error_message)
    return {
        "job_id": last.job_id,
        "attempt": last.attempt,
        "batch_index": last.batch_index,
        "is_last": last.is_last or refusal is not None,
        "status": "PARTIAL" if code else "OK",
        "ticker": last.ticker,
        "period_seconds": 0,
        "covered": [{"start_ns": span.start_ns, "end_ns": span.end_ns} for span in covered],
        "covered_from": covered[0].start_ns // 1000 if covered else None,
        "covered_to": -(-covered[-1].end_ns // 1000) if covered else None,
        "provisional": [],
        "unknown": [],
        "is_bracketed": True,
        "settling_seconds": 0,
        "rows": 0 if refusal else sum(len(message.taker_buys) for _, message in records),
        "total_rows": last.total_rows,
        "source": last.ticker.rpartition(".")[2],
        "fetched_at_ns": records[0].message.fetched_at,
        "error_code": code or None,
        "error_message": text or None,
        "log_partition": record.partition,
        "log_offset": record.offset,
    }
