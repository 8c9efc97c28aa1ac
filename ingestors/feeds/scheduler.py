"""Tracks which feeds have work, so that thousands of idle ones cost nothing in a loop iteration."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING

from ingestors.feeds.engine.proof import ConnectionProof
from ingestors.feeds.kinds.feed import Feed

if TYPE_CHECKING:
    from relay_accel._ticks import IngestLanes

__all__ = ["FeedScheduler"]

_Feeds = dict[Feed, None]
"""A set that keeps its order, so that a seeded run repeats."""
_Rest = tuple[ConnectionProof, str]
"""A connection, and its stale reason at the time when a feed became idle."""


class FeedScheduler:
    """Skips an idle feed until it is activated or its connection's staleness changes."""

    def __init__(self) -> None:
        self._active: _Feeds = {}
        self._unflushed: _Feeds = {}
        self._with_news: _Feeds = {}
        self._resting: dict[_Rest, _Feeds] = {}
        self._rests: dict[Feed, _Rest] = {}
        self._lanes: dict[IngestLanes, dict[str, Feed]] = {}

    def add(self, ticker: str, feed: Feed) -> None:
        """Register a feed."""
        feed.on_activated = partial(self._active.__setitem__, feed, None)
        feed.on_activated()
        if feed.gate.lane is not None:
            self._lanes.setdefault(feed.gate.lane.native, {})[ticker] = feed

    def remove(self, ticker: str, feed: Feed) -> None:
        """Unregister a feed."""
        feed.on_activated = lambda: None
        self._active.pop(feed, None)
        self._unflushed.pop(feed, None)
        self._with_news.pop(feed, None)
        self._end_rest(feed)
        if feed.gate.lane is not None:
            del self._lanes[feed.gate.lane.native][ticker]

    def due(self) -> list[Feed]:
        """Return the feeds whose timer has to be called."""
        for (proof, doubt), feeds in self._resting.items():
            if proof.doubt != doubt:
                self._active.update(feeds)
        self._unflushed.update(self._active)
        for feed in tuple(self._active):
            if feed.rests_while == feed.proof.doubt:
                del self._active[feed]
                self._rest(feed)
        return list(self._active)

    def flush(self, *, are_many: bool) -> int:
        """Flush the feeds whose log records are urgent; return how many had any."""
        self._gather()
        flushed = 0
        for feed in _in_log_order(feed for feed in self._unflushed if not feed.may_hold_back(are_many=are_many)):
            flushed += feed.flush()
            del self._unflushed[feed]
        return flushed

    def flush_held_back(self, *, are_many: bool) -> None:
        """Flush the feeds that :meth:`flush` skips. Call this once a second."""
        self._gather()
        for feed in _in_log_order(feed for feed in self._unflushed if feed.may_hold_back(are_many=are_many)):
            feed.flush()
            del self._unflushed[feed]

    def take_news(self) -> list[str]:
        """Return the names of the feeds that were activated, or may have had a message, since the last call."""
        self._gather()
        names = [feed.output.feed_name for feed in self._with_news | self._active]
        self._with_news = {}
        return names

    def _gather(self) -> None:
        for native, feeds in self._lanes.items():
            self._unflushed.update((feeds[ticker], None) for ticker in native.undrained() if ticker in feeds)
        self._with_news.update(self._unflushed)

    def _rest(self, feed: Feed) -> None:
        rest = feed.proof, feed.proof.doubt
        if self._rests.get(feed) != rest:
            self._end_rest(feed)
            self._rests[feed] = rest
            self._resting.setdefault(rest, {})[feed] = None

    def _end_rest(self, feed: Feed) -> None:
        if (rest := self._rests.pop(feed, None)) is not None:
            del self._resting[rest][feed]
            if not self._resting[rest]:
                del self._resting[rest]


def _in_log_order(feeds: Iterable[Feed]) -> list[Feed]:
    return sorted(feeds, key=lambda feed: feed.output.log_order())
