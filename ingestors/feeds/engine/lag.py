"""How far a feed is behind its exchange."""

from __future__ import annotations

__all__ = ["FeedLag"]


class FeedLag:
    """Tracks the age of a feed's data, and whether the feed is lagging. Times are monotonic.

    Args:
        limit_ns: a feed that is further behind is lagging.

    Attributes:
        age_ms: the age of the newest data that the feed's connection has delivered.
    """

    def __init__(self, limit_ns: int, now_ns: int) -> None:
        self._limit_ns = limit_ns
        self._current_ns = now_ns
        self.age_ms = 0
        self.is_lagging = False

    def take(self, lag_ns: int, now_ns: int, *, is_connected: bool) -> bool:
        """Record the connection's lag; return whether :attr:`is_lagging` has changed."""
        if is_connected:
            self._current_ns = now_ns - lag_ns
        self.age_ms = (now_ns - self._current_ns) // 1_000_000
        # Lagging ends at half of the limit, so that a feed near the limit does not flap.
        is_lagging = lag_ns > self._limit_ns // (2 if self.is_lagging else 1)
        if is_lagging == self.is_lagging or not (is_connected or is_lagging):
            return False
        self.is_lagging = is_lagging
        return True
