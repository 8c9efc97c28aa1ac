"""Applies the tick batches that a repair returns."""

from __future__ import annotations

from contextlib import suppress

from relay.protocol.tick_batch import (
    BACKFILL,
    HEADER,
    ROW,
    TickRow,
    batch_epoch,
    batch_rows,
    first_and_last_rows,
    tick_of_row,
)
from relay.protocol.v1 import market_pb2
from relay_client.engine.feeds.sequences import Stream
from relay_client.engine.feeds.trade_ids import TradeIds

__all__ = ["batch_to_ticks", "fill_holes"]

_SIGN_BYTES = tuple(8 * TickRow._fields.index(name) + 7 for name in ("time_ns", "received_ns", "published_ns"))
"""Offsets in a row of the sign bytes of the time fields, which must not be negative in a message."""


def fill_holes(batch: bytes, stream: Stream, ids: TradeIds) -> list[bytes] | None:
    """Record the batch's rows that were missing as received, and return them as runs of consecutive rows.

    Return None if the rows must be handled one by one: they are not consecutive live trades, or their stamps and ids
    disagree about what is missing.
    """
    (first, last) = first_and_last_rows(batch)
    flags = batch[HEADER.size + ROW.size - 1 :: ROW.size]
    low = first.topic_sequence
    high = last.topic_sequence
    shift = first.number - first.topic_sequence
    holes = stream.missing.present(low, high)
    is_plain = (
        last.number - first.number + 1 == high - low + 1 == len(flags)
        and high < stream.next
        and not any(flag & BACKFILL for flag in set(flags))
        and all(batch[HEADER.size + at :: ROW.size].isascii() for at in _SIGN_BYTES)
        and ids.missing(first.number, last.number) == [(start + shift, end + shift) for start, end in holes]
        and not (ids.lost.present(first.number, last.number) or stream.lost.present(low, high))
        and not ids.declared.present(first.number, last.number)
    )
    if not is_plain:
        return None
    for start, end in holes:
        stream.missing.remove_span(start, end)
        ids.mark_range_seen(start + shift, end + shift)
    rows = batch[HEADER.size :]
    return [rows[(start - low) * ROW.size : (end + 1 - low) * ROW.size] for start, end in holes]


def batch_to_ticks(ticker: str, batch: bytes) -> list[market_pb2.Tick]:
    """Return the messages of a batch. An invalid row is left out, and so stays missing."""
    found = []
    epoch = batch_epoch(batch)
    for row in batch_rows(batch):
        with suppress(ValueError):
            found.append(tick_of_row(ticker, epoch, row))
    return found
