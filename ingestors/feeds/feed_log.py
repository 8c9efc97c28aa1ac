"""Rate-limits the warnings that all feeds of a connection raise at once, which would slow a late ingestor."""

from __future__ import annotations

from collections import Counter

import structlog

from relay.model.periods import SECOND_NS

__all__ = ["FeedLog"]

_LOG = structlog.get_logger(__name__)
_LINES_MAX = 20


class FeedLog:
    """Logs an event for the first feeds of each second, and for the others only their number."""

    def __init__(self) -> None:
        self._counts = Counter[str]()
        self._second = 0

    def warn(self, event: str, **fields: object) -> None:
        """Log a feed's warning, or only count it if this second's limit is reached."""
        self._counts[event] += 1
        if self._counts[event] <= _LINES_MAX:
            _LOG.warning(event, **fields)

    def on_timer(self, now_ns: int) -> None:
        """Log how many warnings were suppressed in the last second."""
        if now_ns // SECOND_NS == self._second:
            return
        self._second = now_ns // SECOND_NS
        for event, count in self._counts.items():
            if count > _LINES_MAX:
                _LOG.warning(event, more_feeds=count - _LINES_MAX)
        self._counts.clear()
