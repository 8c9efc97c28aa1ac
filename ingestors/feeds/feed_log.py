"""Warnings that all feeds of a connection give at once. Logging thousands would make a late ingestor later still."""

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
        """Take a feed's warning."""
        self._counts[event] += 1
        if self._counts[event] <= _LINES_MAX:
            _LOG.warning(event, **fields)

    def on_timer(self, now_ns: int) -> None:
        """Log what the last second has left out."""
        if now_ns // SECOND_NS == self._second:
            return
        self._second = now_ns // SECOND_NS
        for event, count in self._counts.items():
            if count > _LINES_MAX:
                _LOG.warning(event, more_feeds=count - _LINES_MAX)
        self._counts.clear()
