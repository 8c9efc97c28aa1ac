"""A sample of open interest as the SDK yields it."""

from __future__ import annotations

from decimal import Decimal
from typing import Any

from relay.model.kinds.kind import Record
from relay.model.scaled import parse_number

__all__ = ["SAMPLE_SECONDS", "OpenInterest"]

SAMPLE_SECONDS = 300
"""Samples are fetched at this interval, and each covers the time until the next."""


class OpenInterest(Record):
    """The open positions of a contract at one time."""

    __slots__ = ()

    @property
    def amount(self) -> Decimal:
        """The open positions of one side, in the market's unit."""
        return parse_number(self.message.amount)

    @property
    def quote_amount(self) -> Decimal | None:
        """Its value in the quote asset; None if the exchange does not state it."""
        return parse_number(self.message.quote_amount) if self.message.quote_amount else None

    def as_dict(self) -> dict[str, Any]:
        own = {"amount": self.amount, "quote_amount": self.quote_amount}
        return {"ticker": self.ticker, "time_ns": self.time_ns, **own}
