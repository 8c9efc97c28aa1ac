"""A token bucket without a clock: the caller passes the time."""

from __future__ import annotations

from relay.model.periods import SECOND_NS

__all__ = ["TokenBucket"]


class TokenBucket:
    """Starts full, holds ``burst`` tokens, and gains ``amount`` tokens every ``seconds``."""

    def __init__(self, amount: int, burst: int, *, seconds: int = 1) -> None:
        self.amount = amount
        self.burst = burst
        # The level is scaled by the period, so that integers are exact.
        self._scale = seconds * SECOND_NS
        self._used = 0
        self._at_ns = 0

    def has(self, now_ns: int, tokens: int) -> bool:
        """Return whether :meth:`take` would succeed."""
        self.take(now_ns, 0)
        return self._used <= (self.burst - tokens) * self._scale

    def wait_ns(self, now_ns: int, tokens: int) -> int:
        """Return the nanoseconds until ``tokens`` are available, without taking any."""
        wait_ns = self.take(now_ns, tokens)
        if not wait_ns:
            self._used -= tokens * self._scale
        return wait_ns

    def spend(self, now_ns: int, tokens: int) -> None:
        """Take tokens for work already done, going into debt if necessary."""
        self.take(now_ns, 0)
        self._used += tokens * self._scale

    def take(self, now_ns: int, tokens: int = 1) -> int:
        """Take tokens and return 0, or take none and return the nanoseconds until there are enough."""
        self._used = max(0, self._used - max(0, now_ns - self._at_ns) * self.amount)
        self._at_ns = now_ns
        missing = self._used + (tokens - self.burst) * self._scale
        if missing > 0:
            return -(-missing // self.amount)
        self._used += tokens * self._scale
        return 0
