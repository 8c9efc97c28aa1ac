"""A quote as the SDK yields it."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

from relay.model.contracts import AmountUnit, parse_unit
from relay.model.kinds.kind import Record
from relay.model.scaled import from_scaled

__all__ = ["QUOTE_NUMBERS", "Quote", "mid_price"]

QUOTE_NUMBERS = ("bid_price", "bid_amount", "ask_price", "ask_amount")


def mid_price(bid: int, ask: int, decimals: int) -> Decimal:
    """Return the exact middle of two scaled prices."""
    half, is_odd = divmod(bid + ask, 2)
    return from_scaled(half * 10 + 5, decimals + 1) if is_odd else from_scaled(half, decimals)


class Quote(Record):
    """The best bid and ask. Values that depend on an empty side are None."""

    __slots__ = ()

    @property
    def time(self) -> datetime:
        """:attr:`time_ns` in UTC, cut to microseconds."""
        return datetime.fromtimestamp(0, UTC) + timedelta(microseconds=self.time_ns // 1000)

    @property
    def received_ns(self) -> int:
        """When the ingestor received it."""
        return int(self.message.received_at)

    @property
    def amount_unit(self) -> AmountUnit | None:
        """What an amount of 1 is, such as 0.01 BTC; None for a contract whose size is not known."""
        return parse_unit(self.ticker, self.message.amount_unit)

    @property
    def bid_price(self) -> Decimal | None:
        """The highest price that a buyer offers."""
        one = self.message
        return from_scaled(one.bid_price, one.price_decimals) if one.bid_amount else None

    @property
    def bid_amount(self) -> Decimal | None:
        """The amount at the best bid."""
        one = self.message
        return from_scaled(one.bid_amount, one.amount_decimals) if one.bid_amount else None

    @property
    def ask_price(self) -> Decimal | None:
        """The lowest price that a seller asks."""
        one = self.message
        return from_scaled(one.ask_price, one.price_decimals) if one.ask_amount else None

    @property
    def ask_amount(self) -> Decimal | None:
        """The amount at the best ask."""
        one = self.message
        return from_scaled(one.ask_amount, one.amount_decimals) if one.ask_amount else None

    @property
    def mid(self) -> Decimal | None:
        """The middle of the two prices."""
        one = self.message
        return (
            mid_price(one.bid_price, one.ask_price, one.price_decimals) if one.bid_amount and one.ask_amount else None
        )

    @property
    def spread(self) -> Decimal | None:
        """The ask price minus the bid price."""
        one = self.message
        is_two_sided = one.bid_amount and one.ask_amount
        return from_scaled(one.ask_price - one.bid_price, one.price_decimals) if is_two_sided else None

    @property
    def sequence(self) -> int | None:
        """The exchange's sequence number, if it has one."""
        return int(self.message.sequence) if self.message.HasField("sequence") else None

    def as_dict(self) -> dict[str, Any]:
        own = {name: getattr(self, name) for name in (*QUOTE_NUMBERS, "sequence")}
        return {"ticker": self.ticker, "time_ns": self.time_ns, **own}
