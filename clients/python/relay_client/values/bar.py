"""A bar, as history calls and subscriptions return it."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal

__all__ = ["Bar"]


@dataclass(frozen=True, slots=True)
class Bar:
    """One bar of [start, start + period). What the exchange does not send is None, never zero."""

    ticker: str
    period_seconds: int
    start: datetime
    open: Decimal
    high: Decimal
    low: Decimal
    close: Decimal
    volume: Decimal | None
    quote_volume: Decimal | None
    buy_volume: Decimal | None
    sell_volume: Decimal | None
    trades: int | None
    first_trade_id: str | None
    last_trade_id: str | None
    source: str
    is_final: bool
    incomplete: bool
    revision: int
    is_provisional: bool = False
    """Fetched within the exchange's settling time: the values may still be corrected."""
