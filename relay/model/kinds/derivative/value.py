"""A derivative ticker as the SDK yields it."""

from __future__ import annotations

from decimal import Decimal
from typing import Any

from relay.model.kinds.kind import Record
from relay.model.scaled import parse_number

__all__ = ["DERIVATIVE_NUMBERS", "DerivativeTicker"]

DERIVATIVE_NUMBERS = ("mark_price", "index_price", "funding_rate", "open_interest")


class DerivativeTicker(Record):
    """A contract's state. What the exchange has not sent is None."""

    __slots__ = ()

    @property
    def mark_price(self) -> Decimal | None:
        """The price at which the exchange values positions."""
        return _parse_optional_number(self.message.mark_price)

    @property
    def index_price(self) -> Decimal | None:
        """The price of the underlying asset."""
        return _parse_optional_number(self.message.index_price)

    @property
    def funding_rate(self) -> Decimal | None:
        """The fraction that longs are expected to pay to shorts for the current interval."""
        return _parse_optional_number(self.message.funding_rate)

    @property
    def open_interest(self) -> Decimal | None:
        """The open positions of one side, in the market's unit of amount."""
        return _parse_optional_number(self.message.open_interest)

    @property
    def funding_interval_seconds(self) -> int | None:
        """The time that the funding rate is for."""
        return int(self.message.funding_interval_seconds) or None

    @property
    def funding_time_ns(self) -> int | None:
        """The time of the next funding settlement, whatever the exchange."""
        return int(self.message.funding_time) or None

    def as_dict(self) -> dict[str, Any]:
        own = {
            name: getattr(self, name) for name in (*DERIVATIVE_NUMBERS, "funding_interval_seconds", "funding_time_ns")
        }
        return {"ticker": self.ticker, "time_ns": self.time_ns, **own}


def _parse_optional_number(text: str) -> Decimal | None:
    return parse_number(text) if text else None
