"""The events that a subscription sets aside while its user reads only data."""

from __future__ import annotations

import logging
from collections import deque
from contextlib import suppress

from relay_client.values.feed_events import BookUnavailable, FeedEvent, Gap, Loss, Overrun, Skipped

__all__ = ["EventQueue"]

_LOG = logging.getLogger(__name__)
_EVENTS_MAX = 10_000
_WARNING_PAUSE_S = 10.0


class EventQueue:
    """Keeps the newest events. Until the user asks for them, missing data are also logged as warnings."""

    def __init__(self) -> None:
        self._events: deque[FeedEvent] = deque(maxlen=_EVENTS_MAX)
        self._warning_due_s = 0.0
        self.has_reader = False

    def add(self, event: FeedEvent, now_s: float) -> None:
        """Append an event."""
        self._events.append(event)
        if not self.has_reader and now_s >= self._warning_due_s and _is_loss(event):
            self._warning_due_s = now_s + _WARNING_PAUSE_S
            _LOG.warning("a subscription has missed data: %s; its events() and counters() report all losses", event)

    def take(self) -> list[FeedEvent]:
        """Return the events since the last call."""
        self.has_reader = True
        found = []
        with suppress(IndexError):
            while True:
                found.append(self._events.popleft())
        return found


def _is_loss(event: FeedEvent) -> bool:
    if isinstance(event, BookUnavailable):
        return event.time_ns > 0
    if isinstance(event, Gap):
        # A gap without a start marks the beginning of a recording.
        return event.state == "UNFILLABLE" and bool(event.from_trade_id)
    return isinstance(event, Loss | Overrun | Skipped)
