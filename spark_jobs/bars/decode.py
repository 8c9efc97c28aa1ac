"""Decodes log records into the bar engine's inputs, in log order. No Spark, no I/O."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import pyarrow as pa
from google.protobuf.message import Message

from relay.errors import PeerError
from relay.model.periods import check_period
from relay.model.times import TIME_NS_MAX
from relay.protocol.topics import ANY_TICKER
from relay.protocol.v1 import market_pb2, work_pb2
from spark_jobs.bars.engine.accumulator import SummedTrades
from spark_jobs.bars.engine.values import BarHeartbeat, BarTrade, GapNotice, GapStatus
from spark_jobs.runtime.records import RawRecord, iter_raw_records, sort_in_log_order
from spark_jobs.ticks.checks import (
    AHEAD_NS_MAX,
    check_tick,
    check_ticker,
    messages_of,
    quote_amount_and_decimals,
    trade_number,
)

__all__ = ["FeedRecord", "PeriodsWanted", "bar_events", "record_events"]


class PeriodsWanted(NamedTuple):
    """The manager's request to build bars of these periods, in seconds, for the next ``lease_ms``."""

    periods: tuple[int, ...]
    lease_ms: int


class FeedRecord(NamedTuple):
    """A decoded record with its ticker and log position."""

    ticker: str
    partition: int
    offset: int
    payload: BarTrade | SummedTrades | GapNotice | BarHeartbeat | PeriodsWanted


def bar_events(records: pa.Table) -> Iterator[FeedRecord]:
    """Yield decoded records in log order. Invalid ones are skipped; the sink quarantines them.

    Args:
        records: columns :data:`~spark_jobs.runtime.records.RECORD_COLUMNS`, and ``time_ms`` where it is known.
    """
    for record in iter_raw_records(sort_in_log_order(records)):
        yield from record_events(record)


def record_events(record: RawRecord) -> list[FeedRecord]:
    """Decode a record, skipping messages that are invalid or irrelevant for bars."""
    events = []
    try:
        for message in messages_of(record):
            try:
                if (event := _to_feed_record(message, record)) is not None:
                    events.append(event)
            except ValueError, PeerError:
                continue
    except ValueError, PeerError:
        pass
    return events


def _to_feed_record(message: Message, record: RawRecord) -> FeedRecord | None:
    if isinstance(message, market_pb2.Tick):
        number = check_tick(message, record.key or b"")
        return FeedRecord(
            message.ticker, record.partition, record.offset, _tick_to_bar_trade(message, number, record.offset)
        )
    if isinstance(message, market_pb2.Heartbeat):
        if message.source != market_pb2.Heartbeat.INGESTOR:
            return None
        check_ticker(message.ticker, record.key or b"")
        # A single heartbeat from the far future would make every later trade late.
        _check_time(message.exchange_time_reached, message.stamp.published_at)
        last = trade_number(message.last_trade_id)
        payload = BarHeartbeat(
            message.attempt,
            message.exchange_time_reached,
            is_down=message.state == market_pb2.Heartbeat.DOWN,
            is_connected=message.state == market_pb2.Heartbeat.UP,
            last_number=last if last >= 0 else None,
        )
        return FeedRecord(message.ticker, record.partition, record.offset, payload)
    if isinstance(message, market_pb2.Gap):
        check_ticker(message.ticker, record.key or b"")
        return FeedRecord(message.ticker, record.partition, record.offset, _to_gap_notice(message))
    if isinstance(message, work_pb2.DataRequest):
        if message.ticker != ANY_TICKER:
            check_ticker(message.ticker, record.key or b"")
        periods = tuple(sorted({check_period(period) for period in message.realtime.ohlc_period_seconds}))
        return FeedRecord(message.ticker, record.partition, record.offset, PeriodsWanted(periods, message.lease_ms))
    return None


def _tick_to_bar_trade(tick: market_pb2.Tick, number: int, offset: int) -> BarTrade:
    # Compute the quote amount as the sink does, so that live bars equal bars built from stored ticks.
    quote, quote_decimals = quote_amount_and_decimals(tick)
    return BarTrade(
        number,
        tick.timestamp,
        tick.price,
        tick.price_decimals,
        tick.amount,
        tick.amount_decimals,
        quote,
        quote_decimals,
        tick.taker_buy,
        offset,
    )


def _to_gap_notice(gap: market_pb2.Gap) -> GapNotice:
    _check_time(gap.from_time, gap.stamp.published_at)
    _check_time(gap.to_time, gap.stamp.published_at)
    first = trade_number(gap.from_trade_id)
    last = trade_number(gap.to_trade_id)
    return GapNotice(
        GapStatus(market_pb2.Gap.State.Name(gap.state)),
        first if first >= 0 else None,
        last if last >= 0 else None,
        gap.from_time,
        gap.to_time,
    )


def _check_time(time_ns: int, published_ns: int) -> None:
    if time_ns > TIME_NS_MAX:
        raise ValueError(f"expected a time before 2100, got {time_ns} ns")
    if published_ns and time_ns > published_ns + AHEAD_NS_MAX:
        raise ValueError(f"expected a time before it was published at {published_ns} ns, got {time_ns} ns")
