"""Repaired ticks that stay rows of the log's tick batch until somebody looks at them."""

from __future__ import annotations

from relay.protocol.tick_batch import HEADER, ROW, TickRow, batch_epoch, tick_of_row
from relay.protocol.v1 import market_pb2
from relay_client.values.tick import Origin, Tick

__all__ = ["RepairedTick", "repaired_ticks"]


class RepairedTick(Tick):
    """Making a message costs ten times as much as this object, and would hold up the thread that receives."""

    __slots__ = ("_epoch", "_made", "_ticker", "row")
    origin = Origin.REPAIR

    def __init__(self, ticker: str, epoch: int, row: bytes, is_scaled: bool) -> None:
        self._ticker, self._epoch, self.row, self._is_scaled = ticker, epoch, row, is_scaled
        self._made: market_pb2.Tick | None = None

    @property
    def ticker(self) -> str:
        return self._ticker

    @property
    def _message(self) -> market_pb2.Tick:  # type: ignore[override]
        if self._made is None:
            self._made = tick_of_row(self._ticker, self._epoch, TickRow._make(ROW.unpack(self.row)))
        return self._made


def repaired_ticks(ticker: str, batch: bytes, *, is_scaled: bool) -> list[RepairedTick]:
    """Return the ticks of a batch whose length was checked."""
    epoch, size = batch_epoch(batch), ROW.size
    return [
        RepairedTick(ticker, epoch, batch[at : at + size], is_scaled) for at in range(HEADER.size, len(batch), size)
    ]
