"""What makes a tick in the log valid, for the sink, bars and triggers alike.

Batches are checked by column. A batch with an invalid row is decoded again tick by tick, so only :func:`check_tick`
rejects a tick and gives the reason.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache
from typing import Any

import numpy as np
from google.protobuf.message import Message

from relay.errors import PeerError
from relay.eventlog.bundles import BUNDLE_PREFIX
from relay.model.periods import SECOND_NS
from relay.model.scaled import INT64_MAX, STORED_DECIMALS
from relay.model.tickers import parse_ticker
from relay.model.times import TIME_NS_MAX
from relay.protocol.codes import RejectReason
from relay.protocol.envelope import EnvelopeError, decode_record
from relay.protocol.record_batch import RECORD_BATCH_PREFIX, batch_messages
from relay.protocol.tick_batch import BATCH_PREFIX, batch_epoch, batch_rows, tick_of_row
from relay.protocol.v1 import market_pb2
from spark_jobs.runtime.records import RawRecord

__all__ = [
    "AHEAD_NS_MAX",
    "TICK_TIME_NS_MIN",
    "check_tick",
    "check_ticker",
    "messages_of",
    "quote_amount_and_decimals",
    "ticker_from_key",
    "trade_number",
    "valid_time_mask",
    "valid_value_mask",
]

TICK_TIME_NS_MIN = 473_385_600_000_000_000
"""The start of 1985. No supported exchange has earlier trades."""
AHEAD_NS_MAX = 600 * SECOND_NS
"""How far an exchange's clock may be ahead of an ingestor's. A trade from the far future would block earlier bars."""
_TICKERS_MAX = 65_536


def check_tick(tick: market_pb2.Tick, key: bytes) -> int:
    """Validate a tick and return its trade number.

    Raises:
        ValueError, PeerError: the tick is invalid.
    """
    check_ticker(tick.ticker, key)
    if tick.price <= 0 or tick.amount <= 0:
        raise ValueError(f"expected price and amount above zero, got {tick.price} and {tick.amount}")
    if tick.quote_amount < 0:
        raise ValueError(f"expected a quote amount of zero or more, got {tick.quote_amount}")
    if not TICK_TIME_NS_MIN <= tick.timestamp <= TIME_NS_MAX:
        raise ValueError(f"expected a time between 1985 and 2100, got {tick.timestamp} ns")
    published_ns = tick.stamp.published_at
    if published_ns and tick.timestamp > published_ns + AHEAD_NS_MAX:
        raise ValueError(f"expected a trade before it was published at {published_ns} ns, got {tick.timestamp} ns")
    if tick.price_decimals > STORED_DECIMALS or tick.amount_decimals > STORED_DECIMALS:
        raise ValueError(
            f"expected at most {STORED_DECIMALS} decimals, got {tick.price_decimals} {tick.amount_decimals}"
        )
    if tick.received_at > INT64_MAX or tick.sequence > INT64_MAX:
        raise ValueError("expected received_at and sequence within 63 bits")
    number = trade_number(tick.trade_id)
    if number < 0:
        raise ValueError(f"expected a numeric trade id, got {tick.trade_id[:40]!r}")
    return number


def valid_time_mask(time_ns: Any, published_ns: Any) -> Any:
    """Return a mask of the rows whose times pass :func:`check_tick`. Rows of every kind must pass this check."""
    is_published_in_time = (published_ns <= 0) | (time_ns - AHEAD_NS_MAX <= published_ns)
    return (time_ns >= TICK_TIME_NS_MIN) & (time_ns <= TIME_NS_MAX) & is_published_in_time


def valid_value_mask(ticks: Any) -> Any:
    """Return a mask of the ticks whose prices and amounts pass :func:`check_tick`, given NumPy columns by name."""
    is_positive = np.minimum(ticks["price"], ticks["amount"]) > 0
    return is_positive & (np.maximum(ticks["price_decimals"], ticks["amount_decimals"]) <= STORED_DECIMALS)


def check_ticker(ticker: str, key: bytes) -> None:
    """Check that a record's ticker equals its key. The key selects the partition, which keeps a ticker in order.

    Raises:
        ValueError, PeerError: the ticker is not in canonical form, or differs from the key.
    """
    # Cached by key: protobuf creates the ticker string at each access, so its hash is never reused.
    if ticker_from_key(key) != ticker:
        parse_ticker(ticker)
        raise ValueError(f"expected the ticker as the record's key, got {ticker!r} under {key[:80]!r}")


def quote_amount_and_decimals(tick: market_pb2.Tick) -> tuple[int | None, int]:
    """Return a tick's quote amount and its decimals, or None if price x amount must be used instead.

    The amount is None if it was not sent, was sent without decimals, or has too many decimals to be stored.
    """
    is_there = tick.HasField("quote_amount") and tick.HasField("quote_decimals")
    return (
        (tick.quote_amount, tick.quote_decimals) if is_there and tick.quote_decimals <= STORED_DECIMALS else (None, 0)
    )


@lru_cache(_TICKERS_MAX)
def ticker_from_key(key: bytes) -> str | None:
    """Return a key's ticker, or None if the key is not a ticker in canonical form."""
    try:
        text = key.decode()
        return text if str(parse_ticker(text)) == text else None
    except UnicodeDecodeError, PeerError:
        return None


def trade_number(trade_id: str) -> int:
    """Return a trade id as a number, or -1 if it is not numeric."""
    is_number = trade_id.isascii() and trade_id.isdigit() and len(trade_id) <= 18
    return int(trade_id) if is_number else -1


def messages_of(record: RawRecord) -> Iterator[Message]:
    """Yield a record's message, or those of a batch.

    Raises:
        EnvelopeError, ValueError: the record cannot be decoded.
    """
    value = record.value or b""
    if value.startswith(RECORD_BATCH_PREFIX):
        yield from batch_messages(value)
        return
    if value.startswith(BUNDLE_PREFIX):
        # Intact bundles were unpacked when they were read.
        raise EnvelopeError(RejectReason.UNDECODABLE, f"expected a bundle whose lengths add up to {len(value)} bytes")
    if not value.startswith(BATCH_PREFIX):
        yield decode_record(value)[1]
        return
    for row in batch_rows(value):
        yield tick_of_row((record.key or b"").decode(), batch_epoch(value), row)
