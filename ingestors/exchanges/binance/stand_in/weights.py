"""Binance's rate limit: weight per minute, with a ban. The caller passes the time."""

from __future__ import annotations

from ingestors.simulation.limits import Limits
from relay.model.periods import MINUTE_SECONDS, SECOND_NS

__all__ = ["WeightWindow"]


class WeightWindow:
    """Weight used in the current minute; a client that ignores refusals is banned."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._minute = 0
        self._refusals = 0
        self._banned_until_ns = 0
        self.used = 0

    def spend(self, weight: int, *, wall_ns: int) -> None:
        """Add a request's weight to the current minute, and start a ban after too many refusals."""
        minute = wall_ns // (MINUTE_SECONDS * SECOND_NS)
        if minute != self._minute:
            self._minute = minute
            self.used = 0
            self._refusals = 0
        self.used += weight
        if self.used > self._limits.binance_weight_per_minute:
            self._refusals += 1
            if self._refusals > self._limits.binance_refusals_max and not self.ban_remaining_seconds(wall_ns=wall_ns):
                self._banned_until_ns = wall_ns + self._limits.binance_ban_seconds * SECOND_NS

    def ban_remaining_seconds(self, *, wall_ns: int) -> int:
        """Return how long the ban still lasts, rounded up; 0 without one."""
        return max(-((wall_ns - self._banned_until_ns) // SECOND_NS), 0)

    def retry_after_seconds(self, *, wall_ns: int) -> int:
        """Return seconds until the minute is over when the weight is exceeded, else 0."""
        if self.used <= self._limits.binance_weight_per_minute:
            return 0
        return MINUTE_SECONDS - wall_ns // SECOND_NS % MINUTE_SECONDS
