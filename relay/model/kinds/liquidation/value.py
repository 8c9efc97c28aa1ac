"""A liquidation as the SDK yields it."""

from __future__ import annotations

from decimal import Decimal
from typing import Any, Literal

from relay.model.kinds.kind import Record
from relay.model.scaled import parse_number

__all__ = ["Liquidation"]


class Liquidation(Record):
    """A position that the exchange has closed."""

    __slots__ = ()

    @property
    def price(self) -> Decimal:
        """The price that the exchange reports."""
        return parse_number(self.message.price)

    @property
    def amount(self) -> Decimal:
        """The liquidated amount, in the market's unit."""
        return parse_number(self.message.amount)

    @property
    def position_side(self) -> Literal["long", "short"]:
        """The side of the position, not of the order that closed it."""
        return "long" if self.message.is_long else "short"

    @property
    def is_sample(self) -> bool:
        """Whether the exchange sends only some of its liquidations, so that sums are too low."""
        return bool(self.message.is_sample)

    def as_dict(self) -> dict[str, Any]:
        own = {name: getattr(self, name) for name in ("price", "amount", "position_side", "is_sample")}
        return {"ticker": self.ticker, "time_ns": self.time_ns, **own}
