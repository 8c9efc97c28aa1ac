"""Messages that stay encoded until a reader wants objects, so that the receiving thread does no work for each."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from relay.model.kinds.registry import QUOTE
from relay.protocol.tick_batch import ROW, TickRow, tick_of_row
from relay.protocol.v1 import market_pb2
from relay_client.values.tick import Origin, Tick

if TYPE_CHECKING:
    from relay_accel import Batch

__all__ = ["LiveRun", "PackedRows", "QuoteRun", "RepairedRun", "TickRun"]


class PackedRows:
    """A batch of encoded messages that is buffered as one item and decoded on demand."""

    __slots__ = ()

    def __len__(self) -> int:
        raise NotImplementedError

    def values(self) -> Sequence[object]:
        """Decode the messages into objects."""
        raise NotImplementedError

    def part(self, start: int, end: int) -> PackedRows:
        """Return the messages from ``start`` up to ``end``."""
        raise NotImplementedError


@dataclass(slots=True)
class QuoteRun(PackedRows):
    """Serialized quotes that a lane has accepted."""

    bodies: Batch

    def __len__(self) -> int:
        return len(self.bodies)

    def values(self) -> Sequence[object]:
        return [QUOTE.value(QUOTE, QUOTE.message.FromString(body)) for body in self.bodies.payloads()]

    def part(self, start: int, end: int) -> QuoteRun:
        return QuoteRun(self.bodies.part(start, end))


class TickRun(PackedRows):
    """A batch of encoded ticks."""

    __slots__ = ()

    def values(self) -> Sequence[object]:
        return self.ticks()

    def ticks(self) -> list[Tick]:
        """Decode the messages into ticks."""
        raise NotImplementedError


@dataclass(slots=True)
class LiveRun(TickRun):
    """Serialized messages that a lane has accepted."""

    bodies: Batch
    is_scaled: bool

    def __len__(self) -> int:
        return len(self.bodies)

    def ticks(self) -> list[Tick]:
        parse = market_pb2.Tick.FromString
        origin = Origin.LIVE
        is_scaled = self.is_scaled
        return [Tick(parse(body), origin, is_scaled) for body in self.bodies.payloads()]

    def part(self, start: int, end: int) -> LiveRun:
        return LiveRun(self.bodies.part(start, end), self.is_scaled)


@dataclass(slots=True)
class RepairedRun(TickRun):
    """Repaired ticks, still encoded as rows of one of the event log's tick batches."""

    ticker: str
    epoch: int
    rows: bytes
    is_scaled: bool

    def __len__(self) -> int:
        return len(self.rows) // ROW.size

    def ticks(self) -> list[Tick]:
        rows = map(TickRow._make, ROW.iter_unpack(self.rows))
        return [Tick(tick_of_row(self.ticker, self.epoch, row), Origin.REPAIR, self.is_scaled) for row in rows]

    def part(self, start: int, end: int) -> RepairedRun:
        return replace(self, rows=self.rows[start * ROW.size : end * ROW.size])
