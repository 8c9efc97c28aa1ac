"""The declared gaps of one ticker: which ids are missing, and how far fetching them has come."""

from __future__ import annotations

from dataclasses import dataclass, field

from ingestors.engine.feed_values import LostCause
from relay.protocol.intervals import IntervalSet

__all__ = ["TradeGap"]


@dataclass(slots=True, eq=False)
class TradeGap:
    """A declared range of ids; ``missing`` shrinks as they come."""

    first: int
    last: int
    from_ns: int
    to_ns: int
    cause: LostCause
    opened_ns: int
    missing: IntervalSet = field(init=False)
    is_filling: bool = False
    failures: int = 0
    retry_ns: int = 0

    def __post_init__(self) -> None:
        self.missing = IntervalSet([(self.first, self.last)])

    @property
    def count(self) -> int:
        """How many ids are still missing."""
        return self.missing.count(self.first, self.last)
