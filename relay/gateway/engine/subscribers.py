"""The subscriptions of authenticated connections: their limits, and the notices about refused ones."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable

from relay.access.policy import authorize_subscription
from relay.access.table import Caller
from relay.errors import AccessError
from relay.gateway.engine.commands import Command, Publish, UpstreamSubscription
from relay.protocol.envelope import encode
from relay.protocol.topics import (
    holder_topic,
    is_refused_subscription,
    parse_feed_subscription,
    without_broadcast_prefix,
)
from relay.protocol.v1 import request_pb2

__all__ = ["FeedSubscribers", "Subscriber"]

_NOTICES_MAX = 1_000
_REFUSED_BYTES_MAX = 512 * 1024
_TOPIC_BYTES_MEAN = 64


class FeedSubscribers:
    """Which user subscribes to which feed. The manager needs that to share the slots."""

    def __init__(self) -> None:
        self._counts: Counter[bytes] = Counter()
        self._changes: list[Command] = []

    def count(self, mark: str, subscription: bytes, step: int) -> None:
        """Count a subscription (+1) or its end (-1) for the user with the tag ``mark``. An empty tag is ignored."""
        demand = parse_feed_subscription(without_broadcast_prefix(subscription))
        if demand is None or not mark:
            return
        topic = holder_topic(mark, demand.feed)
        was_held = topic in self._counts
        self._counts[topic] += step
        if not self._counts[topic]:
            del self._counts[topic]
        if was_held != (topic in self._counts):
            self._changes.append(UpstreamSubscription(topic, on=not was_held, is_for_manager=True))

    def take_changes(self) -> list[Command]:
        """Return and clear the changes that have not been reported to the manager yet."""
        changes = self._changes
        self._changes = []
        return changes


class Subscriber:
    """The accepted and refused subscriptions of one client connection.

    Args:
        tickers: subscriptions by live ticker, shared by all connections of the user.
        holds: called with +1 when a market subscription starts and with -1 when it ends.
    """

    def __init__(self, tickers: Counter[str], holds: Callable[[bytes, int], None]) -> None:
        self._tickers = tickers
        self._count_subscription = holds
        self._ticker_by_topic: dict[bytes, str] = {}
        self._refused: set[bytes] = set()
        self._bytes = 0
        self._response_topic = b""
        self._notices: deque[request_pb2.Refusal] = deque(maxlen=_NOTICES_MAX)

    def subscribe(self, caller: Caller, topic: bytes) -> AccessError | None:
        """Record a subscription; return the reason if it is refused."""
        if topic in self._ticker_by_topic:
            return None
        if topic not in self._refused:
            self._bytes += len(topic)
        try:
            self._ticker_by_topic[topic] = ticker = self._authorize_topic(caller, topic)
        except AccessError as error:
            self._refused.add(topic)
            self._notices.append(request_pb2.Refusal(topic=topic, error_code=error.code, error_message=str(error)))
            return error
        self._refused.discard(topic)
        if ticker:
            self._tickers[ticker] += 1
            self._count_subscription(topic, 1)
        if topic.startswith(b"RESPONSE:"):
            self._response_topic = topic
        return None

    def unsubscribe(self, topic: bytes) -> bool:
        """Forget a subscription; return whether it was in force."""
        ticker = self._ticker_by_topic.pop(topic, None)
        if ticker is not None or topic in self._refused:
            self._refused.discard(topic)
            self._bytes -= len(topic)
        if ticker:
            self._count_subscription(topic, -1)
            self._tickers[ticker] -= 1
            if not self._tickers[ticker]:
                del self._tickers[ticker]
        return ticker is not None

    def close(self) -> None:
        """End all subscriptions of the connection."""
        for topic in list(self._ticker_by_topic):
            self.unsubscribe(topic)

    def exceeds_topic_memory(self, caller: Caller) -> bool:
        """Return whether the connection's topics use too much memory; libzmq also keeps the refused ones."""
        return self._bytes > _REFUSED_BYTES_MAX + _TOPIC_BYTES_MEAN * caller.user.limits.subscriptions

    def take_notices(self) -> list[Command]:
        """Return the refusals to publish. They wait for a response topic, which may come last after a reconnect."""
        if not self._response_topic:
            return []
        commands: list[Command] = [Publish((self._response_topic, *encode(one))) for one in self._notices]
        self._notices.clear()
        return commands

    def _authorize_topic(self, caller: Caller, topic: bytes) -> str:
        if is_refused_subscription(topic):
            raise AccessError(f"{topic[:80]!r} is too long, internal, or a prefix of private topics")
        ticker = authorize_subscription(caller, topic)
        limits = caller.user.limits
        # A client at its limit must still be able to subscribe to probes, responses and heartbeats.
        is_essential = topic.startswith((b"PROBE:", b"RESPONSE:", b"HEARTBEAT"))
        if len(self._ticker_by_topic) >= limits.subscriptions + (8 if is_essential else 0):
            raise caller.over_limit_error("subscriptions", "unsubscribe from some topics")
        if ticker and ticker not in self._tickers and len(self._tickers) >= limits.live_tickers:
            raise caller.over_limit_error("live_tickers", "unsubscribe from some tickers")
        return ticker
