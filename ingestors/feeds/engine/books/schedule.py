"""When a book asks for its next snapshot. Times are by the wall clock."""

from __future__ import annotations

from enum import Enum

from relay.model.periods import SECOND_NS
from relay.protocol.backoff import backoff_ns

__all__ = ["SNAPSHOT_NS", "BookAction", "SnapshotSchedule"]

SNAPSHOT_NS = 10 * SECOND_NS
"""How long a subscription may take to send its snapshot."""
_RETRY_MAX_NS = 60 * SECOND_NS
_SETTLED_NS = 5 * SECOND_NS
"""A book that was valid for this long is resynchronized at once."""
_REFRESH_NS = 5 * SECOND_NS


class BookAction(Enum):
    """What the engine asks of its driver."""

    RESUBSCRIBE = "resubscribe"
    FETCH = "fetch"
    """Get a snapshot, for the engine's ``on_fetched`` or ``on_fetch_failed``."""


class SnapshotSchedule:
    """Schedules a book's snapshot requests, with back-off after failures.

    Args:
        is_fetched: snapshots come by REST, and not on the stream after each subscription.

    Attributes:
        wants_refresh: a valid book nears the edge of its snapshot.
        is_fetching: a snapshot request is pending.
        is_fetch_interrupted: the connection ended during the last fetch, so its snapshot may predate the subscription.
    """

    def __init__(self, *, is_fetched: bool) -> None:
        self._is_fetched = is_fetched
        self._failures = 0
        self._due_ns = 0
        self._valid_ns = 0
        self.is_connected = False
        self.wants_refresh = False
        self.is_fetching = False
        self.is_fetch_interrupted = False

    def on_connected(self, now_ns: int) -> None:
        """Set the snapshot's deadline, now that the ticker is subscribed."""
        self.is_connected = True
        self._due_ns = now_ns if self._is_fetched else now_ns + max(SNAPSHOT_NS, self._retry_backoff_ns())

    def on_disconnected(self) -> None:
        """Stop requesting snapshots until :meth:`on_connected`."""
        self.is_connected = False
        self.is_fetch_interrupted = self.is_fetching

    def on_valid(self, now_ns: int) -> None:
        """Record when an unavailable book became valid."""
        self._valid_ns = now_ns
        self._due_ns = now_ns

    def on_invalid(self, now_ns: int, *, was_valid: bool) -> None:
        """Schedule the next snapshot of a book that is unavailable."""
        if was_valid and now_ns - self._valid_ns >= _SETTLED_NS:
            self._failures = 0
        self.wants_refresh = False
        due_ns = now_ns + self._retry_backoff_ns()
        self._due_ns = due_ns if was_valid or self._is_fetched else min(due_ns, self._due_ns)
        self._failures += was_valid

    def on_failed(self) -> None:
        """Count a failed snapshot of an unavailable book. Call :meth:`on_invalid` next."""
        self._failures += 1

    def on_refreshed(self, now_ns: int) -> None:
        """Reset the back-off after a valid book has received a new snapshot."""
        self.wants_refresh = False
        self._due_ns = now_ns + _REFRESH_NS
        self._failures = 0

    def on_refresh_failed(self, now_ns: int) -> None:
        """Back off after a failed snapshot of a book that is still valid."""
        self._failures += 1
        self._due_ns = now_ns + max(_REFRESH_NS, self._retry_backoff_ns())

    def begin_fetch(self) -> None:
        """Record that a snapshot request has started."""
        self.is_fetching = True
        self.is_fetch_interrupted = False

    def take_action(self, now_ns: int, *, is_valid: bool) -> BookAction | None:
        """Return the snapshot request that is due, if any. After three failed fetches, that is a resubscription."""
        # A longer wait than any back-off means that the clock has been set back.
        if now_ns < self._due_ns <= now_ns + _RETRY_MAX_NS + SECOND_NS:
            return None
        if self._is_fetched and (is_valid or self._failures % 4 != 3):
            self.begin_fetch()
            return BookAction.FETCH
        self._failures += 1
        self._due_ns = now_ns + max(SNAPSHOT_NS, self._retry_backoff_ns())
        return BookAction.RESUBSCRIBE

    def _retry_backoff_ns(self) -> int:
        return backoff_ns(SECOND_NS // 8, self._failures, max_ns=_RETRY_MAX_NS) if self._failures else 0
