"""Decides when a connection that stays far behind is replaced (decision 0091)."""

from __future__ import annotations

from relay.model.periods import SECOND_NS
from relay.protocol.backoff import backoff_ns
from relay.protocol.deadlines import FAR_BEHIND_NS

__all__ = ["SustainedDelayTracker"]

_WATCHED_NS = 10 * SECOND_NS
_WATCHED_MAX_NS = 900 * SECOND_NS
_BACKOFF_RESET_NS = 60 * SECOND_NS


class SustainedDelayTracker:
    """Tracks how long a connection has been far behind. Times are monotonic.

    Args:
        replacements: consecutive replacements that did not help, as with a slow exchange. Each doubles the wait.

    Attributes:
        is_replaced: :meth:`is_due` has returned True.
    """

    def __init__(self, replacements: int = 0) -> None:
        self._replacements = replacements
        self._since_ns: int | None = None
        self._first_delay_ns = 0
        self._behind_ns: int | None = None
        self.is_replaced = False

    def state_for_successor(self) -> SustainedDelayTracker:
        """Return the state with which the connection's successor begins."""
        return SustainedDelayTracker(self._replacements + self.is_replaced)

    def on_own_backlog(self) -> None:
        """Restart the wait while the ingestor itself is behind, because another connection would add load."""
        self._since_ns = None

    def is_due(self, delay_ns: int, now_ns: int) -> bool:
        """Return whether to replace the connection: its delay has lasted, and is not shrinking quickly."""
        if delay_ns >= FAR_BEHIND_NS or self._behind_ns is None:
            self._behind_ns = now_ns
        if delay_ns < FAR_BEHIND_NS:
            self._since_ns = None
            if now_ns - self._behind_ns >= _BACKOFF_RESET_NS:
                self._replacements = 0
            return False
        if self._since_ns is None or delay_ns < self._first_delay_ns // 2:
            self._since_ns = now_ns
            self._first_delay_ns = delay_ns
        self.is_replaced = now_ns - self._since_ns >= backoff_ns(
            _WATCHED_NS, self._replacements, max_ns=_WATCHED_MAX_NS
        )
        return self.is_replaced
