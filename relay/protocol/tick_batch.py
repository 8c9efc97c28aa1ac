"""Tick batches: log records that hold consecutive trades of one ticker as fixed-width rows (proto/spec/0030)."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import NamedTuple

from relay.model.scaled import INT64_MAX
from relay.protocol.codes import RejectReason
from relay.protocol.envelope import EnvelopeError
from relay.protocol.registry import MessageType
from relay.protocol.v1 import market_pb2

__all__ = [
    "BACKFILL",
    "BATCH_PREFIX",
    "HEADER",
    "ROW",
    "ROWS_MAX",
    "TAKER_BUY",
    "TickRow",
    "batch_epoch",
    "batch_rows",
    "first_and_last_rows",
    "tick_of_row",
]

BATCH_PREFIX = bytes([3, MessageType.TICK])
HEADER = struct.Struct("<2sQ")
"""The prefix and the publisher's epoch."""
ROW = struct.Struct("<qqqqqqqqBBB")
ROWS_MAX = 100
"""The most trades in a batch. It bounds the jobs' memory, because they limit a micro-batch by record count."""
TAKER_BUY = 1
BACKFILL = 2


class TickRow(NamedTuple):
    """The fields of :data:`ROW`. ``sequence`` is the exchange's own, or -1."""

    number: int
    time_ns: int
    price: int
    amount: int
    received_ns: int
    published_ns: int
    topic_sequence: int
    sequence: int
    price_decimals: int
    amount_decimals: int
    flags: int


def batch_epoch(value: bytes) -> int:
    """Return the publisher epoch of a batch whose length was checked."""
    return int(HEADER.unpack_from(value)[1])


def first_and_last_rows(value: bytes) -> tuple[TickRow, TickRow]:
    """Return the first and the last row of a batch whose length was checked."""
    return TickRow._make(ROW.unpack_from(value, HEADER.size)), TickRow._make(ROW.unpack_from(value, -ROW.size))


def batch_rows(value: bytes) -> Iterator[TickRow]:
    """Return the rows of a record that starts with :data:`BATCH_PREFIX`.

    Raises:
        EnvelopeError: the record's length is invalid for a batch.
    """
    count, rest = divmod(len(value) - HEADER.size, ROW.size)
    if rest or not 1 <= count <= ROWS_MAX:
        raise EnvelopeError(
            RejectReason.UNDECODABLE,
            f"expected a header and 1 to {ROWS_MAX} rows of {ROW.size} bytes in a tick batch, got {len(value)} bytes",
        )
    return map(TickRow._make, ROW.iter_unpack(memoryview(value)[HEADER.size :]))


def tick_of_row(ticker: str, epoch: int, row: TickRow) -> market_pb2.Tick:
    """Return the message that was published for a row.

    Raises:
        ValueError: an unsigned field is negative.
    """
    has_quote = 0 <= row.price * row.amount <= INT64_MAX
    return market_pb2.Tick(
        trade_id=str(row.number),
        ticker=ticker,
        timestamp=row.time_ns,
        price=row.price,
        amount=row.amount,
        quote_amount=row.price * row.amount if has_quote else None,
        taker_buy=bool(row.flags & TAKER_BUY),
        sequence=None if row.sequence < 0 else row.sequence,
        received_at=row.received_ns,
        price_decimals=row.price_decimals,
        amount_decimals=row.amount_decimals,
        backfill=bool(row.flags & BACKFILL),
        stamp={"publisher_epoch": epoch, "topic_sequence": row.topic_sequence, "published_at": row.published_ns},
        quote_decimals=row.price_decimals + row.amount_decimals if has_quote else None,
    )
