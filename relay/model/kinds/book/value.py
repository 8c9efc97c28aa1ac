"""A book's update as the SDK yields it."""

from __future__ import annotations

from collections.abc import Iterable
from decimal import Decimal
from itertools import accumulate
from typing import Any, NamedTuple

from relay.model.kinds.kind import Record
from relay.model.scaled import from_scaled
from relay.protocol.v1 import book_pb2

__all__ = ["BookUpdate", "Level"]

_Message = book_pb2.BookUpdate


class Level(NamedTuple):
    """A price, and the amount that is offered at it."""

    price: Decimal
    amount: Decimal


class BookUpdate(Record):
    """One change of a book. A snapshot replaces the book; otherwise each level replaces that of its price."""

    __slots__ = ()

    @property
    def is_snapshot(self) -> bool:
        """Whether the update holds the whole book."""
        return self.message.kind in (_Message.SNAPSHOT, _Message.CHECKPOINT)

    @property
    def sequence(self) -> int | None:
        """The exchange's sequence number, if it has one."""
        return int(self.message.sequence) if self.message.HasField("sequence") else None

    @property
    def received_ns(self) -> int:
        """When the ingestor received it."""
        return int(self.message.received_at)

    @property
    def complete_range(self) -> tuple[Decimal | None, Decimal | None]:
        """The price range in which all levels are known after this update. None means no limit but :attr:`depth`."""
        message = self.message
        low, high = (
            from_scaled(getattr(message, name), message.price_decimals) if message.HasField(name) else None
            for name in ("complete_from", "complete_to")
        )
        return low, high

    @property
    def depth(self) -> int | None:
        """How many levels of a side are known at most; None if the feed is not cut to a depth."""
        return int(self.message.depth) or None

    @property
    def bids(self) -> list[Level]:
        """The bid levels, best first. The amount 0 removes a level."""
        return self._levels(self.message.bid_prices, self.message.bid_amounts)

    @property
    def asks(self) -> list[Level]:
        """The ask levels, best first."""
        return self._levels(self.message.ask_prices, self.message.ask_amounts)

    def as_dict(self) -> dict[str, Any]:
        own = {name: getattr(self, name) for name in ("sequence", "is_snapshot", "bids", "asks")}
        return {"ticker": self.ticker, "time_ns": self.time_ns, **own}

    def _levels(self, steps: Iterable[int], amounts: Iterable[int]) -> list[Level]:
        prices = self.message.price_decimals
        sizes = self.message.amount_decimals
        levels = zip(accumulate(steps), amounts, strict=True)
        return [Level(from_scaled(price, prices), from_scaled(amount, sizes)) for price, amount in levels]
