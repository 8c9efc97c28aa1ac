"""A funding settlement as the SDK yields it."""

from __future__ import annotations

from decimal import Decimal
from typing import Any

from relay.model.kinds.kind import Record, time_number
from relay.model.scaled import parse_number

__all__ = ["Funding", "settlement_number"]


def settlement_number(time_ns: int) -> int:
    """Return the number of a settlement's row. It is negative, like that of a trade without an id."""
    return time_number(time_ns)


class Funding(Record):
    """One settlement of a perpetual."""

    __slots__ = ()

    @property
    def rate(self) -> Decimal:
        """The fraction of a position's value that longs paid to shorts."""
        return parse_number(self.message.rate)

    @property
    def interval_seconds(self) -> int | None:
        """The time since the settlement before; None if that is not known."""
        return int(self.message.interval_seconds) or None

    @property
    def is_special(self) -> bool:
        """Whether it is an extra payment beside the regular ones, such as a stock's dividend."""
        return bool(self.message.is_special)

    def as_dict(self) -> dict[str, Any]:
        own = {"rate": self.rate, "interval_seconds": self.interval_seconds, "is_special": self.is_special}
        return {"ticker": self.ticker, "time_ns": self.time_ns, **own}
