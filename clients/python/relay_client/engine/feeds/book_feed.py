"""A client's copy of one book. After any possible loss it is unavailable until the next snapshot (spec 0032)."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple

from relay.model.books.levels import UNBOUNDED, Bounds, PriceLevels, guessed_depth, narrow_bounds_to_depth
from relay.model.kinds.registry import BOOK
from relay.protocol.topics import MarketTopic
from relay.protocol.v1 import market_pb2
from relay.protocol.v1.book_pb2 import BookUpdate
from relay_client.engine.feeds.loss_tracker import FeedCounters
from relay_client.engine.feeds.snapshot_requester import SnapshotRequester
from relay_client.values.book import Book
from relay_client.values.feed_events import BookUnavailable

__all__ = ["BookDeliveryOptions", "SubscribedBook", "merge_update_parts"]

_BUFFERED_MAX = 2_000
"""The most deltas buffered while a snapshot is pending.

The snapshot is newer than its request, so the oldest deltas can be dropped.
"""
_PARTS_MAX = 400
_UPDATE_TIMEOUT_NS = 500_000_000
_PUBLISHER_CHANGE_NS = 3_000_000_000


class BookDeliveryOptions(NamedTuple):
    """Deliver books of this depth (0 for all levels) instead of updates; only the newest, if conflating."""

    depth: int
    is_conflating: bool


class _PublisherCatchUp(NamedTuple):
    """The wait for a new publisher whose book is behind the one already delivered.

    The fields are the exchange times of its first book and of the delivered book, and the deadline of the wait.
    """

    first_ns: int
    time_ns: int
    until_ns: int

    def ends_at(self, book_ns: int) -> bool:
        """Return whether the new publisher's book of this exchange time ends the wait and is delivered.

        The wait ends when the new publisher catches up with the last delivered book. It also ends if an update is far
        behind that book, whose time must then have been wrong. The publisher's first book is exempt from this second
        rule, because it may be of any age in a quiet market.
        """
        return book_ns >= self.time_ns or self.first_ns < book_ns < self.time_ns - _PUBLISHER_CHANGE_NS


class SubscribedBook:
    """State of ``TICKER|book`` or of a depth topic in one subscription.

    Args:
        changed: the books with undelivered changes. A conflating book adds itself, and waits for :meth:`deliver`.
    """

    def __init__(
        self,
        topic: MarketTopic,
        shape: BookDeliveryOptions | None,
        *,
        out: list[object],
        counters: FeedCounters,
        changed: dict[SubscribedBook, None],
    ) -> None:
        self.topic = str(topic)
        self._ticker = str(topic.ticker)
        self._out = out
        self._counters = counters
        self._shape = BookDeliveryOptions(topic.depth[0], is_conflating=False) if topic.depth else shape
        self._is_snapshot_topic = topic.depth is not None
        self._changed = changed
        self._levels: PriceLevels | None = None
        self._bounds: Bounds = UNBOUNDED
        self._depth = 0
        self._unit = ""
        self._last = BookUpdate()
        self._epoch = self._sequence = self._attempt = self._heard_ns = 0
        self._announced_update = 0, 0
        self._catch_up: _PublisherCatchUp | None = None
        self._parts: list[BookUpdate] = []
        self._snapshot_parts: list[BookUpdate] = []
        self._buffered: deque[BookUpdate] = deque(maxlen=_BUFFERED_MAX)
        self._reason = ""
        self._expects_published_snapshot = False
        self.needs_snapshot = False
        self.snapshot_requester = (
            None if topic.depth else SnapshotRequester(topic.feed, self._must_request_snapshot, self._on_snapshot_part)
        )

    def take(self, message: BookUpdate, now_ns: int) -> None:
        """Check a published update's sequence number and apply it, or buffer it until a snapshot arrives."""
        stamp = message.stamp
        epoch = stamp.publisher_epoch
        sequence = stamp.topic_sequence
        if epoch != self._epoch:
            if self._levels is not None and (message.kind == BookUpdate.DELTA or self._is_outdated(message, now_ns)):
                return
            self._await_successor(message, now_ns)
        elif sequence <= self._sequence:
            self._counters.repeated += 1
            return
        elif sequence > self._sequence + 1:
            self._parts = []
            if self._levels is not None and not self._is_snapshot_topic:
                self._counters.lost += sequence - self._sequence - 1
                self.lose(f"{sequence - self._sequence - 1} updates did not reach this client")
        self._epoch = epoch
        self._sequence = sequence
        self._heard_ns = now_ns
        if self._levels is None and message.kind == BookUpdate.DELTA:
            self._buffered.append(message)
            if self._expects_published_snapshot and self.snapshot_requester:
                self._expects_published_snapshot = False
                self.snapshot_requester.shorten_backoff()
        elif parts := _assemble_parts(self._parts, message):
            self._apply(parts)
        elif not self._parts:
            self.lose("a part of an update did not reach this client")

    def lose(self, reason: str) -> None:
        """Make the book unavailable, and ask for a snapshot."""
        self._catch_up = None
        self._expects_published_snapshot = False
        if self._levels is not None or reason != self._reason:
            self._changed.pop(self, None)
            self._levels = None
            self._reason = reason
            self._out.append(BookUnavailable(self._ticker, reason, self._last.timestamp))

    def on_heartbeat(self, heartbeat: market_pb2.Heartbeat, now_ns: int) -> None:
        """Use an ingestor's heartbeat to detect a change of publisher, or the loss of the latest updates."""
        if self._levels is None:
            if heartbeat.state == market_pb2.Heartbeat.UP and self.snapshot_requester:
                self._expects_published_snapshot = False
                self.snapshot_requester.shorten_backoff()
            elif heartbeat.reason:
                was_awaiting = self._expects_published_snapshot
                self.lose(heartbeat.reason)
                self._expects_published_snapshot = was_awaiting
        elif heartbeat.epoch != self._epoch:
            self.lose("another ingestor has taken the book over")
        elif heartbeat.state == market_pb2.Heartbeat.CONNECTING and 0 < self._attempt < heartbeat.attempt:
            # The feed has returned to the same ingestor after a handover. Its earlier attempt published no end, so only
            # the attempt number shows the restart.
            self.lose("the feed has started again")
        elif self._catch_up is not None and now_ns >= self._catch_up.until_ns:
            self.deliver()
        elif not self._is_snapshot_topic and heartbeat.last_trade_id.isdecimal():
            number, since_ns = self._announced_update
            if number <= self._last.number:
                self._announced_update = int(heartbeat.last_trade_id), now_ns
            elif now_ns - since_ns >= _UPDATE_TIMEOUT_NS:
                self.lose("the last updates did not reach this client")

    def on_timer(self) -> None:
        """Deliver a snapshot after a buffer overrun, unless one will follow when a new publisher has caught up."""
        if self.needs_snapshot and self._catch_up is None:
            self.deliver()

    def deliver(self) -> None:
        """Put the book into the output, or a snapshot of it if the subscription takes updates."""
        last = self._last
        levels = self._levels
        self.needs_snapshot = False
        self._catch_up = None
        if levels is None:
            return
        if self._shape is not None:
            sequence = last.sequence if last.HasField("sequence") else None
            depth = self._shape.depth
            # Narrow the book's known price range to the feed's depth, unless the requested depth is within it.
            bounds = (
                self._bounds if 0 < depth <= self._depth else narrow_bounds_to_depth(levels, self._bounds, self._depth)
            )
            book = Book(self._ticker, levels, depth, last.timestamp, last.received_at, sequence, bounds, self._unit)
            self._out.append(book)
            return
        head = BookUpdate(
            ticker=self._ticker,
            kind=BookUpdate.SNAPSHOT,
            timestamp=last.timestamp,
            received_at=last.received_at,
            sequence=last.sequence if last.HasField("sequence") else None,
            number=last.number,
            complete_from=self._bounds[0],
            complete_to=self._bounds[1],
            depth=self._depth,
            amount_unit=self._unit,
        )
        self._out.append(BOOK.value(BOOK, merge_update_parts(head, list(map(BookUpdate.FromString, levels.encode(0))))))

    def _with_limits(self, delta: BookUpdate) -> BookUpdate:
        low, high = self._bounds
        if low is not None:
            delta.complete_from = low
        if high is not None:
            delta.complete_to = high
        if self._depth:
            delta.depth = self._depth
        return delta

    def _await_successor(self, first: BookUpdate, now_ns: int) -> None:
        """Hold back the book of another ingestor whose connection is behind, so that time does not go backwards."""
        if self._levels is None or first.timestamp >= self._last.timestamp:
            return
        if self in self._changed:
            del self._changed[self]
            self.deliver()
        self._catch_up = self._catch_up or _PublisherCatchUp(
            first.timestamp, self._last.timestamp, now_ns + _PUBLISHER_CHANGE_NS
        )

    def _must_request_snapshot(self) -> bool:
        return self._levels is None and not self._expects_published_snapshot

    def _is_outdated(self, message: BookUpdate, now_ns: int) -> bool:
        return message.attempt < self._attempt and now_ns - self._heard_ns < _PUBLISHER_CHANGE_NS

    def _on_snapshot_part(self, message: BookUpdate, now_ns: int) -> None:
        if self._levels is not None or not (parts := _assemble_parts(self._snapshot_parts, message)):
            return
        stamp = message.stamp
        buffered = list(self._buffered)
        if stamp.publisher_epoch == self._epoch and self._sequence > stamp.topic_sequence:
            later = [one for one in buffered if one.stamp.topic_sequence > stamp.topic_sequence]
            # The snapshot is older than the stream, so it is usable only if every later message is a buffered delta.
            if message.kind == BookUpdate.INVALID or len(later) != self._sequence - stamp.topic_sequence:
                return
        self._epoch = stamp.publisher_epoch
        self._sequence = stamp.topic_sequence
        self._heard_ns = now_ns
        self._parts = []
        self._apply(parts)
        for one in buffered:
            if one.stamp.publisher_epoch == self._epoch and one.stamp.topic_sequence > self._sequence:
                self.take(one, now_ns)

    def _apply(self, parts: Sequence[BookUpdate]) -> None:
        last = parts[-1]
        levels = self._levels
        if kind := last.kind:
            self._attempt = last.attempt
            self._announced_update = (0, 0)
            self._buffered.clear()
            if kind == BookUpdate.INVALID:
                self.lose(last.reason)
                self._expects_published_snapshot = True
                return
        try:
            if kind or levels is None:
                levels = PriceLevels(last.price_decimals, last.amount_decimals)
                self._bounds = _complete_price_range(last)
            for part in parts:
                levels.apply_message(part.SerializeToString())
        except ValueError as error:
            self.lose(f"unreadable update: {error}")
            return
        if kind:
            self._depth = last.depth if last.HasField("depth") else guessed_depth(self._bounds, levels.counts)
            self._unit = last.amount_unit
        self._levels = levels
        self._last = last
        self._counters.received += 1
        if self._catch_up is not None:
            if self._catch_up.ends_at(last.timestamp):
                self.deliver()
        elif self._shape is None and not kind and not self.needs_snapshot:
            self._out.append(
                BOOK.value(BOOK, self._with_limits(last if len(parts) == 1 else merge_update_parts(last, parts)))
            )
        elif self._shape is not None and self._shape.is_conflating:
            self._changed[self] = None
        else:
            self.deliver()


def _complete_price_range(update: BookUpdate) -> Bounds:
    """Return the price range within which a snapshot has every level."""
    low, high = (getattr(update, name) if update.HasField(name) else None for name in ("complete_from", "complete_to"))
    return low, high


def merge_update_parts(head: BookUpdate, parts: Sequence[BookUpdate]) -> BookUpdate:
    """Return one message with the levels of all parts."""
    whole = BookUpdate()
    whole.CopyFrom(head)
    whole.more = False
    whole.part = 0
    whole.price_decimals = parts[0].price_decimals
    whole.amount_decimals = parts[0].amount_decimals
    for side in ("bid", "ask"):
        prices = [price for part in parts for price in accumulate(getattr(part, f"{side}_prices"))]
        getattr(whole, f"{side}_prices")[:] = [price - before for before, price in pairwise([0, *prices])]
        getattr(whole, f"{side}_amounts")[:] = [one for part in parts for one in getattr(part, f"{side}_amounts")]
    return whole


def _assemble_parts(parts: list[BookUpdate], message: BookUpdate) -> Sequence[BookUpdate]:
    """Collect an update's parts, and return all once the last arrives. A part out of order discards them."""
    if not message.part:
        parts.clear()
        if not message.more:
            return (message,)
    if message.part != len(parts) or len(parts) == _PARTS_MAX:
        parts.clear()
        return ()
    parts.append(message)
    if message.more:
        return ()
    whole = parts.copy()
    parts.clear()
    return whole
