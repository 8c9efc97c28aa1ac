"""A bar, as history calls and subscriptions return it."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal

from relay.model.periods import format_period

__all__ = ["Bar"]


@dataclass(frozen=True, slots=True, repr=False)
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

    def __repr__(self) -> str:
        start = self.start.isoformat().replace("+00:00", "Z")
        numbers = {"O": self.open, "H": self.high, "L": self.low, "C": self.close, "V": self.volume}
        shown = " ".join(f"{name} {value:f}" for name, value in numbers.items() if value is not None)
        states = {"not final": not self.is_final, "incomplete": self.incomplete, "provisional": self.is_provisional}
        notes = "".join(f", {name}" for name, is_set in states.items() if is_set)
        return f"Bar({self.ticker} {format_period(self.period_seconds)} {start}: {shown}{notes})"
