"""Takes the tick batches of a repair's answer."""

from __future__ import annotations

from contextlib import suppress

from relay.protocol.tick_batch import BACKFILL, HEADER, ROW, batch_ends, batch_epoch, batch_rows, tick_of_row
from relay.protocol.v1 import market_pb2
from relay_client.engine.feeds.sequences import Stream
from relay_client.engine.feeds.trade_ids import TradeIds

__all__ = ["fill_hole", "messages_of"]


def fill_hole(batch: bytes, stream: Stream, ids: TradeIds) -> bool:
    """Note a batch as received if its rows are consecutive live trades that are all still awaited."""
    (first, last), flags = batch_ends(batch), batch[HEADER.size + ROW.size - 1 :: ROW.size]
    numbers, sequences = (first.number, last.number), (first.topic_sequence, last.topic_sequence)
    is_hole = (
        last.number - first.number + 1 == last.topic_sequence - first.topic_sequence + 1 == len(flags)
        and not any(flag & BACKFILL for flag in set(flags))
        and stream.missing.count(*sequences) == len(flags)
        and ids.wanted(*numbers) == [numbers]
        and not ids.lost.present(*numbers)
    )
    if is_hole:
        stream.missing.remove_span(*sequences)
        ids.take_span(*numbers)
    return is_hole


def messages_of(ticker: str, batch: bytes) -> list[market_pb2.Tick]:
    """Return the messages of a batch. An invalid row is left out, and so stays missing."""
    found, epoch = [], batch_epoch(batch)
    for row in batch_rows(batch):
        with suppress(ValueError):
            found.append(tick_of_row(ticker, epoch, row))
    return found
