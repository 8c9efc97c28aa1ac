"""The declared gaps of one ticker: which ids are missing, and how far fetching them has come."""

from __future__ import annotations

from dataclasses import dataclass, field

from ingestors.feeds.engine.values import LiveTrade, LostCause
from relay.model.id_series import is_restart
from relay.model.intervals import IntervalSet

__all__ = ["TradeGap"]


@dataclass(slots=True, eq=False)
class TradeGap:
    """A range of missed trade ids. ``missing`` shrinks as the trades arrive.

    Attributes:
        after_ns: exchange time of the trade before the first missing one.
        failures, failing_ns: failed fetches since a missing trade last came, and when the first of them failed.
        earliest_ns: trades before this time are rejected, because their ids predate a restart of the ids.
        previous_until_ns: after an interruption, the latest time that the trade before the gap can have.
        has_restarted_ids: the ids have restarted, so the first missing trade does not follow the last emitted one.
    """

    first: int
    last: int
    from_ns: int
    to_ns: int
    cause: LostCause
    after_ns: int = field(init=False)
    missing: IntervalSet = field(init=False)
    is_filling: bool = False
    failures: int = 0
    failing_ns: int = 0
    retry_ns: int = 0
    earliest_ns: int = 0
    previous_until_ns: int = 0
    has_restarted_ids: bool = False

    def __post_init__(self) -> None:
        self.missing = IntervalSet([(self.first, self.last)])
        self.after_ns = self.from_ns

    def detect_id_restart(self, trade: LiveTrade) -> bool:
        """Return whether the refetched trade before the gap reveals that the ids have restarted.

        In that case the new ids have overtaken the old ones, and trades after the gap are already published, so it is
        too late to renumber them. The gap's first id is deliberately never filled, because consecutive ids would make
        the time since the last old trade look complete.
        """
        had_restarted_ids = self.has_restarted_ids
        self.has_restarted_ids |= is_restart((trade.number, self.previous_until_ns), (trade.number, trade.time_ns))
        return self.has_restarted_ids and not had_restarted_ids

    def take(self, trade: LiveTrade) -> bool:
        """Remove a trade from the missing ids; return whether it was missing."""
        if trade.time_ns < self.earliest_ns or (self.has_restarted_ids and trade.number == self.first):
            return False
        if not self.missing.remove(trade.number):
            return False
        self.failures = 0
        if not self.missing.count(self.first, trade.number):
            self.after_ns = trade.time_ns
        return True

    @property
    def count(self) -> int:
        """How many ids are still missing."""
        return self.missing.count(self.first, self.last)
