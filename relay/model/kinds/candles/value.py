"""A candle of the mark or index price as the SDK yields it."""

from __future__ import annotations

from collections.abc import Mapping
from decimal import Decimal
from typing import Any

from relay.model.kinds.kind import Record
from relay.model.scaled import parse_number, plain_text

__all__ = ["CANDLE_PRICES", "FETCHED_SECONDS", "PERIOD_SECONDS_MAX", "PriceCandle", "candle_number", "check_prices"]

CANDLE_PRICES = ("open", "high", "low", "close")
FETCHED_SECONDS = 60
"""The candle period that is fetched. Spans apply only to this period, not to imported candles of others."""
PERIOD_SECONDS_MAX = 2**25 - 1


def candle_number(start_ns: int, period_seconds: int) -> int:
    """Return the number of a candle's row. It is negative, and differs between the periods of one start."""
    return start_ns // 10**9 * (PERIOD_SECONDS_MAX + 1) + period_seconds - 2**62


def check_prices(prices: Mapping[str, Decimal]) -> None:
    """Raise ``ValueError`` unless the :data:`CANDLE_PRICES` make a candle."""
    if not 0 < prices["low"] == min(prices.values()) or prices["high"] != max(prices.values()):
        found = ", ".join(f"{name} {plain_text(price)}" for name, price in prices.items())
        raise ValueError(f"expected 0 < low <= open, close <= high, got {found}")


class PriceCandle(Record):
    """A candle without volume. ``time_ns`` is its start."""

    __slots__ = ()

    @property
    def period_seconds(self) -> int:
        """The candle's length."""
        return int(self.message.period_seconds)

    @property
    def open(self) -> Decimal:
        """The first price."""
        return parse_number(self.message.open)

    @property
    def high(self) -> Decimal:
        """The highest price."""
        return parse_number(self.message.high)

    @property
    def low(self) -> Decimal:
        """The lowest price."""
        return parse_number(self.message.low)

    @property
    def close(self) -> Decimal:
        """The last price."""
        return parse_number(self.message.close)

    def as_dict(self) -> dict[str, Any]:
        prices = {name: getattr(self, name) for name in CANDLE_PRICES}
        return {"ticker": self.ticker, "time_ns": self.time_ns, "period_seconds": self.period_seconds, **prices}
