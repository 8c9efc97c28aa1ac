"""Merges the topics of a replay by time, and keeps its events."""

from __future__ import annotations

import heapq
import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import fields
from operator import itemgetter, length_hint
from typing import TYPE_CHECKING, Any

from relay.errors import PeerError
from relay.model.kinds.kind import Kind, Record
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, describe
from relay.protocol.topics import market_topic
from relay_client.engine.feeds.loss_tracker import FeedCounters
from relay_client.market_flows import warn_unknown
from relay_client.stored.replay.reads import StoredTrack, Track
from relay_client.values.bar import Bar
from relay_client.values.book import Book
from relay_client.values.feed_events import BookUnavailable, FeedEvent, FeedState, Gap, StateChanged
from relay_client.values.tick import Tick

if TYPE_CHECKING:
    import pyarrow as pa

    from relay_client.live.tracks import MergedSlices

__all__ = ["Item", "Playback", "Source", "counters_of"]

Item = Tick | Bar | Record | Book
Source = Iterable[Item] | StoredTrack
_LOG = logging.getLogger(__name__)


class Playback:
    """A replay's data and ``Gap`` events in time order, read one window of merged rows at a time.

    Raises:
        PeerError: every ticker is unknown.
    """

    def __init__(self, sources: Sequence[Source], unknown: Mapping[str, PeerError], *, is_scaled: bool = False) -> None:
        from relay_client.live.stored_pages import track_page_reader
        from relay_client.live.tracks import MergedSlices, TrackMerger, item_page_reader

        if unknown and not sources:
            raise next(iter(unknown.values()))
        warn_unknown(unknown)
        self.unknown = tuple(unknown)
        self._is_scaled = is_scaled
        self._dated = [one.dated for one in sources if isinstance(one, StoredTrack) and one.dated]
        holes = [source.holes for source in sources if isinstance(source, Track | StoredTrack) and source.holes]
        self._unreported = {_topic_of(of_topic[0]): of_topic for of_topic in holes}
        left_out = [StateChanged(t, FeedState.DOWN, FeedState.CONNECTING, f"{e.code}: {e}") for t, e in unknown.items()]
        events = heapq.merge([(0, event) for event in left_out], *map(_timed_holes, sources), key=itemgetter(0))
        readers = [(item_page_reader(events, is_events=True), False)] + [
            (track_page_reader(one), True)
            if isinstance(one, StoredTrack)
            else (item_page_reader(_with_play_times(one), is_events=False), False)
            for one in sources
        ]
        self._times: list[int] = []
        self._merge: TrackMerger | None = TrackMerger(readers)
        self._window = MergedSlices()
        self._played = 0
        self._entries: list[Any] = []
        self._left: Iterator[Any] = iter(())
        self._items = self._left
        self._is_closed = False
        self._events: list[FeedEvent] = []

    @property
    def warning(self) -> str:
        """Names the topics whose times are not on the same clock as the others', among the rows read so far."""
        return "; ".join(one.warning for one in self._dated if one.warning)

    @property
    def must_read(self) -> bool:
        """Whether the current window is used up, so that :meth:`read` must be called before the next item."""
        return self._merge is not None and self._consumed_count == len(self._window)

    @property
    def has_ended(self) -> bool:
        return self._is_closed or (self._merge is None and self._consumed_count == len(self._window))

    def read(self) -> None:
        """Load the next window of items if the current one is used up. May block on a table read."""
        if (merge := self._merge) is not None and self.must_read:
            window = merge.next()
            self._played += _data_count(self._window)
            self._set_window(window)
            if not window or self._is_closed:
                self._merge = None

    def run(self) -> Iterator[Item] | None:
        """Return an iterator over the remaining loaded items; None if they are events, which need :meth:`take`."""
        if self._window.parts and self._window.parts[0].page.is_events:
            return None
        return self._window_items()

    def take(self, *, with_events: bool) -> Item | FeedEvent | None:
        """Return the next loaded item, or None. Without ``with_events``, events are set aside for :meth:`events`."""
        items: Iterator[Item | FeedEvent] = self._window_items()
        for item in items:
            if with_events or not isinstance(item, FeedEvent):
                return item
            self.note(item)
        return None

    def last_play_time_ns(self) -> int:
        """Return the time at which the item that :meth:`take` has just returned is played."""
        window = self._window
        if not self._times and window:
            self._times = window.times().tolist()
        times = self._times
        # Another thread may have closed the replay.
        return times[min(self._consumed_count, len(times)) - 1] if times else 0

    def take_batch(self, kind: Kind, span_ns: float | None) -> tuple[pa.RecordBatch | None, tuple[int, int] | None]:
        """Consume the next items. Return a batch of those of one kind, and the first and last time of all their data.

        Args:
            span_ns: how far from the first item the last may be; None for the whole window.
        """
        from relay_client.live.stored_pages import window_to_batch

        done, window = self._window.split(self._consumed_count)
        head, rest = window.split(len(window) if span_ns is None else window.count_within(span_ns))
        self._played += _data_count(done) + _data_count(head)
        self._set_window(rest)
        times = []
        for page, start, end in head.parts:
            if page.is_events:
                for event in page.items(start, end):
                    self.note(event)
            times += [] if page.is_events else [int(page.times[start]), int(page.times[end - 1])]
        return window_to_batch(head, kind, is_scaled=self._is_scaled), (min(times), max(times)) if times else None

    def note(self, event: FeedEvent) -> None:
        """Keep an event for :meth:`events`."""
        self._events.append(event)
        if isinstance(event, Gap) and (holes := self._unreported.pop(_topic_of(event), None)):
            ranges = describe([Range(hole.from_ns, hole.to_ns) for hole in holes])
            _LOG.warning("the replay of %s lacks %s; its events() report each missing range", _topic_of(event), ranges)

    def played(self) -> int:
        """Return how many data items have been played."""
        return self._played + _data_count(self._window.split(self._consumed_count)[0])

    def close(self) -> None:
        """End the playback, including the iterators that :meth:`run` has returned."""
        self._played = self.played()
        self._is_closed = True
        self._merge = None
        self._set_window(self._window.split(0)[0])

    @property
    def _consumed_count(self) -> int:
        return len(self._entries) - length_hint(self._left) if self._entries else 0

    def _set_window(self, window: MergedSlices) -> None:
        self._entries.clear()
        self._times = []
        self._window = window
        self._entries = []
        self._items = iter(())

    def _window_items(self) -> Iterator[Any]:
        if not self._entries and not self._is_closed:
            self._entries, self._left, self._items = self._window.items()
        return self._items

    def events(self) -> list[FeedEvent]:
        """Return the events since the last call. A program that reads them gets no more warnings."""
        self._unreported.clear()
        events = self._events
        self._events = []
        return events


def counters_of(playback: Playback | None) -> dict[str, int]:
    """Return a replay's counters under a subscription's names. Every played item is counted as history."""
    names = (*(field.name for field in fields(FeedCounters)), "overrun", "conflated", "lapped")
    return dict.fromkeys(names, 0) | dict.fromkeys(("received", "history"), playback.played() if playback else 0)


def _data_count(window: MergedSlices) -> int:
    return sum(end - start for page, start, end in window.parts if not page.is_events)


def _with_play_times(items: Iterable[Item]) -> Iterator[tuple[int, Item]]:
    delay_ns = items.delay_ns if isinstance(items, Track) else 0
    return ((_play_time_ns(item) + delay_ns, item) for item in items)


def _timed_holes(source: Source) -> Iterator[tuple[int, FeedEvent]]:
    if isinstance(source, Track):
        yield from ((_play_time_ns(hole) + source.delay_ns, hole) for hole in source.holes)
    if not isinstance(source, StoredTrack):
        return
    times = map(_play_time_ns, source.holes) if source.arrivals is None else source.arrivals.hole_times.tolist()
    for time_ns, hole in zip(times, source.holes, strict=True):
        yield time_ns, hole
        if source.book_depth is not None:
            valid_ns = hole.from_ns - 1 if hole.from_ns > source.span.start_ns else 0
            yield time_ns, BookUnavailable(hole.ticker, "the book of this time is not stored", valid_ns)


def _play_time_ns(item: Item | FeedEvent) -> int:
    """Return when an item was known: a tick at its time, a bar at its end. A hole comes where it starts."""
    if isinstance(item, Tick | Record | Book):
        return item.time_ns
    if isinstance(item, Bar):
        return (int(item.start.timestamp()) + item.period_seconds) * SECOND_NS
    if isinstance(item, Gap):
        # A hole in bars is played 1 ns later, after the bar that closes at its start.
        return item.from_ns + bool(item.period_seconds)
    return 0


def _topic_of(hole: Gap) -> str:
    return market_topic(hole.ticker, hole.kind, period_seconds=hole.period_seconds)
