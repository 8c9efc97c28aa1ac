"""Tracks which feeds have work, so that thousands of idle ones cost nothing in a loop iteration."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING

from ingestors.feeds.engine.freshness import ConnectionFreshness
from ingestors.feeds.kinds.feed import Feed

if TYPE_CHECKING:
    from relay_accel._ticks import IngestLanes

__all__ = ["FeedScheduler"]

_FLUSHED_AT_ONCE = 1_000
_Feeds = dict[Feed, None]
"""A set that keeps its order, so that a seeded run repeats."""
_IdleKey = tuple[ConnectionFreshness, str]
"""A connection, and its stale reason at the time when a feed became idle."""


class FeedScheduler:
    """Skips an idle feed until it is activated or its connection's staleness changes."""

    def __init__(self) -> None:
        self._active: _Feeds = {}
        self._unflushed: _Feeds = {}
        self._changed: _Feeds = {}
        self._heard: _Feeds = {}
        self._idle: dict[_IdleKey, _Feeds] = {}
        self._idle_keys: dict[Feed, _IdleKey] = {}
        self._lanes: dict[IngestLanes, dict[str, Feed]] = {}

    @property
    def has_active(self) -> bool:
        """Whether any feed needs its timer."""
        return bool(self._active)

    def add(self, ticker: str, feed: Feed) -> None:
        """Register a feed."""
        feed.on_activated = partial(self._active.__setitem__, feed, None)
        feed.on_heard = partial(self._heard.__setitem__, feed, None)
        feed.on_activated()
        if feed.gate.lane is not None:
            self._lanes.setdefault(feed.gate.lane.native, {})[ticker] = feed

    def remove(self, ticker: str, feed: Feed) -> None:
        """Unregister a feed."""
        feed.on_activated = lambda: None
        feed.on_heard = lambda: None
        self._heard.pop(feed, None)
        self._active.pop(feed, None)
        self._unflushed.pop(feed, None)
        self._changed.pop(feed, None)
        self._end_idle(feed)
        if feed.gate.lane is not None:
            del self._lanes[feed.gate.lane.native][ticker]

    def due(self) -> list[Feed]:
        """Return the feeds whose timer has to be called. Those that a subscriber or a trigger uses come first."""
        for (freshness, stale_reason), feeds in self._idle.items():
            if freshness.stale_reason != stale_reason:
                self._active.update(feeds)
        self._unflushed.update(self._active)
        for feed in tuple(self._active):
            if feed.idle_while == feed.freshness.stale_reason:
                del self._active[feed]
                self._set_idle(feed)
        return sorted(self._active, key=lambda feed: not feed.has_live_readers)

    def is_active(self, feed: Feed) -> bool:
        """Return whether a feed that :meth:`due` has returned is still registered."""
        return feed in self._active

    def flush(self) -> int:
        """Flush the feeds whose log records are urgent; return how many had any."""
        self._collect_changed()
        flushed = 0
        for feed in [feed for feed in self._unflushed if not feed.may_defer_flush]:
            flushed += feed.flush()
            del self._unflushed[feed]
        return flushed

    def flush_excess(self) -> Iterator[None]:
        """Flush all but one batch of the waiting feeds, and yield after each batch, so that sockets can be read.

        Thousands wait after their connections were stale, and flushing them at once would make those stale again.
        """
        self._collect_changed()
        waiting = list(self._unflushed)
        for start in range(_FLUSHED_AT_ONCE, len(waiting), _FLUSHED_AT_ONCE):
            for feed in waiting[start : start + _FLUSHED_AT_ONCE]:
                if feed in self._unflushed:
                    feed.flush()
                    self._changed[feed] = None
                    del self._unflushed[feed]
            yield

    def flush_deferred(self) -> None:
        """Flush the feeds that :meth:`flush` skips. Call this once a second."""
        self._collect_changed()
        for feed in [feed for feed in self._unflushed if feed.may_defer_flush]:
            feed.flush()
            del self._unflushed[feed]
        for native, feeds in self._lanes.items():
            for ticker, records in native.flush_steady():
                if (steady := feeds.get(ticker)) is not None:
                    steady.flush_steady(records)
                    self._heard[steady] = None

    def take_heard(self) -> list[str]:
        """Return the names of the feeds whose lanes have had messages. Call :meth:`flush_deferred` first."""
        names = [feed.output.feed_name for feed in self._heard]
        self._heard.clear()
        return names

    def take_changed(self) -> list[str]:
        """Return the names of the feeds that were activated, or had a message outside a steady lane."""
        self._collect_changed()
        names = [feed.output.feed_name for feed in self._changed | self._active]
        self._changed = {}
        return names

    def _collect_changed(self) -> None:
        for native, feeds in self._lanes.items():
            self._unflushed.update((feeds[ticker], None) for ticker in native.undrained() if ticker in feeds)
        self._changed.update(self._unflushed)

    def _set_idle(self, feed: Feed) -> None:
        idle_key = feed.freshness, feed.freshness.stale_reason
        if self._idle_keys.get(feed) != idle_key:
            self._end_idle(feed)
            self._idle_keys[feed] = idle_key
            self._idle.setdefault(idle_key, {})[feed] = None

    def _end_idle(self, feed: Feed) -> None:
        if (idle_key := self._idle_keys.pop(feed, None)) is not None:
            del self._idle[idle_key][feed]
            if not self._idle[idle_key]:
                del self._idle[idle_key]
