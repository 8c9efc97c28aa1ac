"""Routes live messages to the subscriptions' feeds, and their repair requests to the session."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from relay.errors import RelayError
from relay.protocol.envelope import SBE_VERSION_FRAME, VERSION_FRAME
from relay.protocol.topics import MarketTopic, StatisticsTopic, TriggerTopic, is_broadcast_topic, is_lossless_in_sbe
from relay_client.connection.lanes import open_lanes
from relay_client.connection.repair_requests import Ask, RepairRequester, RepairRequests
from relay_client.connection.topic_types import DECODE_ERRORS, PARSERS, topic_type_id
from relay_client.engine.feeds.feed_group import FeedGroup
from relay_client.engine.feeds.rules import RepairRequest

if TYPE_CHECKING:
    from relay_accel import Batch
    from relay_client.connection.sbe_decoder import SbeReader

__all__ = ["DispatchTarget", "LiveFeeds", "Topic"]

_TIMER_NS = 20_000_000
_IDLE_TIMER_NS = 500_000_000
_BOOK_TIMER_NS = 100_000_000
"""The timer interval for books. They need the timer only to request snapshots, which are answered at this pace."""
_TIMER_SHARE = 20
"""Timer calls take at most this fraction (1/n) of the thread's time, however many topics there are."""
_DUPLICATES_MAX = 100_000
"""The most messages remembered for deduplication when the transport changes. The feeds drop further duplicates."""
_NEVER_NS = 2**62
Topic = MarketTopic | StatisticsTopic | TriggerTopic


class Group(Protocol):
    """The state machine of one subscription, such as a :class:`~relay_client.engine.feeds.feed_group.FeedGroup`."""

    out: list[Any]
    is_busy: bool
    handlers: dict[bytes, Callable[[Any, int], None]]

    def add(self, topic: Any, *, start_ns: int | None, now_ns: int) -> list[bytes]:
        """Add a topic; return the wire topics to subscribe."""

    def remove(self, topic: Any) -> list[bytes]:
        """Remove a topic; return the wire topics to unsubscribe."""

    def on_subscribed(self, now_ns: int, *, was_interrupted: bool) -> None:
        """Handle the gateway's confirmation of the subscriptions.

        ``was_interrupted`` means that messages may have been lost.
        """

    def on_relay_away(self) -> None:
        """Handle the loss of the connection to the gateway."""

    def on_timer(self, now_ns: int) -> None:
        """Check the feeds' timeouts."""

    def due_repairs(self, now_ns: int) -> Iterable[tuple[RepairRequester, RepairRequest]]:
        """Return the repair requests to send now, each with its feed."""


class Sink(Protocol):
    """The receiver of a subscription's items: its buffer, or a stage in front of the buffer."""

    @property
    def room(self) -> int:
        """How many more items fit."""

    def push(self, items: Sequence[Any]) -> bool:
        """Append items. Return whether book updates were dropped for lack of room."""

    def close(self, error: RelayError | None = None) -> None: ...


@dataclass(slots=True, eq=False)
class DispatchTarget:
    """One subscription as the client's thread sees it.

    Attributes:
        laps: how often the gateway's broadcast has overwritten unread records during this subscription.
    """

    group: Group
    buffer: Sink
    laps: int = 0

    def flush(self) -> None:
        """Move the feeds' new items into the subscription's buffer."""
        group = self.group
        if type(group) is FeedGroup:
            group.deliver_books()
        if group.out:
            has_dropped_updates = self.buffer.push(group.out)
            group.out.clear()
            if has_dropped_updates and type(group) is FeedGroup:
                group.on_overrun()

    def end(self, error: RelayError | None) -> None:
        """Deliver the remaining items and close the buffer, with the error if there is one."""
        self.flush()
        self.buffer.close(error)


@dataclass(slots=True)
class _Route:
    """Where messages of one wire topic go."""

    type_id: int
    parse: Callable[[bytes], Any]
    handlers: list[tuple[DispatchTarget, Callable[[Any, int], None]]]
    head: bytes
    """The version and type id bytes that precede the body in this topic's records."""
    is_sbe: bool
    """Whether this client reads the topic in SBE (version 0x02). Records in the other encoding are skipped."""
    pause_ns: int
    """How long after a message of this topic the next timer call may be delayed."""
    refusal: RelayError | None = None


class LiveFeeds:
    """All subscriptions of one client; every method is called in the client's thread.

    Args:
        ask: sends a request and returns the future of its reply.
        count: called with a counter's name.
    """

    def __init__(self, ask: Ask, count: Callable[[str], None]) -> None:
        self._repairs = RepairRequests(ask, count, self._on_answered)
        self._count = count
        self._sbe: SbeReader | None = None
        self._feeds: list[DispatchTarget] = []
        self._routes: dict[bytes, _Route] = {}
        self._timer_due_ns = _NEVER_NS
        self._socket_keys: set[bytes] | None = None
        self._lanes = open_lanes()
        self._has_broadcast = False
        self._pause_ns = _TIMER_NS

    @property
    def repair_timeout_ns(self) -> int:
        """The timeout of a repair request."""
        return self._repairs.timeout_ns

    def due_ns(self) -> int:
        """Return when the next timer call is due."""
        return self._timer_due_ns

    def add(self, feed: DispatchTarget, topic: Topic, start_ns: int | None, now_ns: int) -> list[bytes]:
        """Add a topic to a subscription; return the wire topics that the client must subscribe now."""
        if feed not in self._feeds:
            self._feeds.append(feed)
        self._timer_due_ns = min(self._timer_due_ns, now_ns + _TIMER_NS)
        return [name for name in feed.group.add(topic, start_ns=start_ns, now_ns=now_ns) if self._add_route(name, feed)]

    def remove(self, feed: DispatchTarget, topics: Sequence[Topic]) -> list[bytes]:
        """Remove topics from a subscription; return the wire topics that no subscription needs any more."""
        gone = [name for topic in topics for name in feed.group.remove(topic) if self._remove_route(name, feed)]
        if not feed.group.handlers and feed in self._feeds:
            self._feeds.remove(feed)
        return gone

    def deliver_by_lanes(
        self,
        records: list[bytes] | Batch,
        *,
        is_broadcast: bool = False,
        is_on_socket: Callable[[], bool] = lambda: False,
    ) -> Iterator[bytes]:
        """Deliver records through the lanes, and yield the rest.

        The caller must handle each before it gets the next.
        """
        index = 0
        while index < len(records):
            # While the transport changes, Python has to see every record to drop those that come twice.
            is_steady = self._socket_keys is None and self._sbe is None if is_broadcast else not self._has_broadcast
            # Keep using lanes for the socket's messages while the transport changes. After a stall the socket has a
            # backlog, and the broadcast cannot be read until that is processed.
            socket_keys = self._socket_keys if self._sbe is None and is_on_socket() else None
            if (is_steady or socket_keys is not None) and self._lanes is not None and not isinstance(records, list):
                start = index
                index = self._lanes.deliver(records, index, skips_foreign=is_broadcast)
                if socket_keys is not None and len(socket_keys) < _DUPLICATES_MAX:
                    socket_keys.update(record[2:] for record in records.part(start, index).payloads())
            if index < len(records):
                yield records[index]
            index += 1

    def take(self, frames: Sequence[bytes], now_ns: int) -> bool:
        """Dispatch a published message to its feeds. Return whether it exactly matched a subscribed live topic."""
        route = self._routes.get(frames[0])
        if route is None:
            return False
        self._timer_due_ns = min(self._timer_due_ns, now_ns + max(self._pause_ns, route.pause_ns))
        if len(frames) != 3 or frames[1] != VERSION_FRAME or frames[2][:1] != bytes((route.type_id,)):
            self._count("rejected.wrong_type")
            return True
        try:
            message = route.parse(frames[2][1:])
            for _, handle in route.handlers:
                handle(message, now_ns)
        except DECODE_ERRORS:
            self._count("rejected.undecodable")
            message = None
        if self._socket_keys is not None and len(self._socket_keys) < _DUPLICATES_MAX:
            reader = self._sbe if route.is_sbe and message is not None else None
            self._socket_keys.add(b"".join(frames) if reader is None else reader.key(frames[0], message))
        return True

    def refuse(self, name: bytes, error: RelayError) -> None:
        """End the subscriptions of a topic that the relay has refused, including those that join it later."""
        if route := self._routes.get(name):
            route.refusal = error
            for feed, _ in route.handlers:
                feed.end(error)

    def use_sbe(self, reader: SbeReader | None) -> None:
        """Decode the topics that support SBE with this reader from now on, or as protobuf again."""
        self._sbe = reader
        for name, route in self._routes.items():
            route.is_sbe = reader is not None and is_lossless_in_sbe(name)

    def expect_duplicates(self, *, on: bool) -> None:
        """Set whether the socket's messages will arrive again in the broadcast."""
        self._socket_keys = set() if on else None
        self._has_broadcast = on

    def dispatch_broadcast(self, records: list[bytes] | Batch, now_ns: int) -> None:
        """Dispatch records of the gateway's broadcast (proto/spec/0013), skipping other clients' topics."""
        routes = self._routes
        if self._socket_keys is not None:
            records = self._without_duplicates(records if isinstance(records, list) else records.payloads())
        for record in self.deliver_by_lanes(records, is_broadcast=True):
            body_at = 2 + int.from_bytes(record[:2], "little")
            route = routes.get(record[2:body_at])
            if route is None:
                continue
            self._timer_due_ns = min(self._timer_due_ns, now_ns + max(self._pause_ns, route.pause_ns))
            try:
                if route.is_sbe or record[body_at : body_at + 2] != route.head:
                    message = self._decode_sbe(route, record, body_at)
                    if message is None:
                        continue
                else:
                    message = route.parse(record[body_at + 2 :])
                for _, handle in route.handlers:
                    handle(message, now_ns)
            except DECODE_ERRORS:
                self._count("rejected.undecodable")

    def on_broadcast_overrun(self) -> None:
        """Count for each subscription that the broadcast has overwritten unread records."""
        for feed in self._feeds:
            feed.laps += 1

    def end(self, error: RelayError) -> None:
        """End all subscriptions of market data with an error."""
        for feed in self._feeds:
            if any(map(is_broadcast_topic, feed.group.handlers)):
                feed.end(error)

    def flush(self) -> None:
        """Move each subscription's new items into its buffer."""
        for feed in self._feeds:
            feed.flush()

    def on_subscribed(self, now_ns: int, *, was_interrupted: bool) -> None:
        """Notify the feeds that the gateway has confirmed the subscriptions, and whether messages may be lost."""
        for feed in self._feeds:
            feed.group.on_subscribed(now_ns, was_interrupted=was_interrupted)
        self._timer_due_ns = now_ns if self._feeds else _NEVER_NS

    def on_relay_away(self) -> None:
        """Notify the feeds that the connection to the gateway is lost."""
        for feed in self._feeds:
            feed.group.on_relay_away()

    def on_timer(self, now_ns: int) -> None:
        """Run the feeds' timers if they are due, and send their repair requests."""
        if now_ns < self._timer_due_ns:
            return
        for feed in self._feeds:
            feed.group.on_timer(now_ns)
            if feed.group.is_busy:
                feed.flush()
                self._repairs.ask(feed.group.due_repairs(now_ns), room=feed.buffer.room, now_ns=now_ns)
        self.flush()
        self._pause_ns = max(_TIMER_NS, _TIMER_SHARE * (time.monotonic_ns() - now_ns))
        idle_ns = 0 if any(feed.group.is_busy for feed in self._feeds) else _IDLE_TIMER_NS
        self._timer_due_ns = now_ns + max(self._pause_ns, idle_ns) if self._feeds else _NEVER_NS

    def snapshot_requests(self, now_ns: int) -> tuple[list[bytes], list[bytes]]:
        """Return the snapshot topics that the client must subscribe now, and those that it needs no more."""
        begun: list[bytes] = []
        ended: list[bytes] = []
        if now_ns >= self._timer_due_ns:
            for feed in self._feeds:
                if type(feed.group) is FeedGroup:
                    new, old = feed.group.snapshot_requests(now_ns)
                    begun += [name for name in new if self._add_route(name, feed)]
                    ended += [name for name in old if self._remove_route(name, feed)]
        return begun, ended

    def _on_answered(self, now_ns: int) -> None:
        self._timer_due_ns = now_ns

    def _decode_sbe(self, route: _Route, record: bytes, body_at: int) -> Any:
        """Decode an SBE record (version 0x02); return None if it is not a message, or is meant for other clients."""
        version = record[body_at : body_at + 1]
        if route.is_sbe and self._sbe is not None and version == SBE_VERSION_FRAME:
            return self._sbe.read(record[body_at:], route.type_id)
        if version != (VERSION_FRAME if route.is_sbe else SBE_VERSION_FRAME):
            self._count("rejected.wrong_type")
        return None

    def _duplicate_key(self, record: bytes) -> bytes | None:
        """Return the key that identifies a duplicate record; None if it is not a message for this client."""
        body_at = 2 + int.from_bytes(record[:2], "little")
        topic = record[2:body_at]
        version = record[body_at : body_at + 1]
        route = self._routes.get(topic)
        if route is None or version != (SBE_VERSION_FRAME if route.is_sbe else VERSION_FRAME):
            return None
        if not route.is_sbe or self._sbe is None:
            return record[2:]
        message = self._sbe.read(record[body_at:], route.type_id)
        return None if message is None else self._sbe.key(topic, message)

    def _without_duplicates(self, records: Iterable[bytes]) -> list[bytes]:
        """Drop the broadcast records that the socket has already delivered.

        The socket and the broadcast carry messages in the same order, so the check ends at the first new message.
        """
        kept = []
        socket_keys = self._socket_keys
        for record in records:
            if socket_keys is not None and (key := self._duplicate_key(record)) is not None:
                if key in socket_keys:
                    continue
                socket_keys = None
            kept.append(record)
        self._socket_keys = socket_keys
        return kept

    def _add_route(self, name: bytes, feed: DispatchTarget) -> bool:
        is_new = name not in self._routes
        if is_new:
            type_id = topic_type_id(name)
            is_sbe = self._sbe is not None and is_lossless_in_sbe(name)
            pause_ns = _BOOK_TIMER_NS if name.endswith((b"|book", b"|state:book")) else 0
            head = VERSION_FRAME + bytes((type_id,))
            self._routes[name] = _Route(type_id, PARSERS[type_id], [], head, is_sbe, pause_ns)
        self._routes[name].handlers.append((feed, feed.group.handlers[name]))
        self._update_lane(name)
        if error := self._routes[name].refusal:
            feed.end(error)
        return is_new

    def _remove_route(self, name: bytes, feed: DispatchTarget) -> bool:
        route = self._routes[name]
        route.handlers[:] = [handler for handler in route.handlers if handler[0] is not feed]
        self._update_lane(name)
        if route.handlers:
            return False
        del self._routes[name]
        return True

    def _update_lane(self, name: bytes) -> None:
        if self._lanes is not None:
            self._lanes.route(name, [feed.group for feed, _ in self._routes[name].handlers])
