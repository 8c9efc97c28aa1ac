"""Publishes the manager's messages and heartbeats, and tracks the gateways' subscriptions."""

from __future__ import annotations

from collections.abc import Sequence

from google.protobuf.message import Message

from relay.manager.feeds.engine.demand import DemandTracker
from relay.observability import Counters
from relay.protocol.codes import RejectReason
from relay.protocol.envelope import VERSION_FRAME
from relay.protocol.registry import type_id_of
from relay.protocol.stamps import Stamper
from relay.protocol.topics import MANAGER_HEARTBEAT, TOPIC_BYTES_MAX, heartbeat_topic, split_feed
from relay.protocol.v1 import market_pb2
from relay.transport import SendOutcome, Socket, receive, send

__all__ = ["Publisher"]

_FEW_SUBSCRIPTIONS = 500


class Publisher:
    """Owner of the XPUB socket.

    Args:
        socket: bound XPUB, verbose.
        epoch: random for each start of the manager.
    """

    def __init__(self, socket: Socket, *, epoch: int, counters: Counters) -> None:
        self._socket = socket
        self._epoch = epoch
        self._stamper = Stamper(epoch)
        self._counters = counters
        self._subscriptions: set[bytes] = set()
        self._demand = DemandTracker()
        self._has_demand_changed = False
        self._resubscribed: list[bytes] = []

    def restart(self, epoch: int) -> None:
        """Begin a new epoch, in which every subscription counts as new."""
        self._stamper = Stamper(epoch)
        self._epoch = epoch
        self._resubscribed = list(self._subscriptions)
        self._has_demand_changed = True

    @property
    def demand(self) -> frozenset[str]:
        """The feeds that subscribers want."""
        return self._demand.feeds

    @property
    def periods(self) -> dict[str, frozenset[int]]:
        """Periods (seconds) of bars that are wanted, by ticker."""
        return self._demand.periods

    @property
    def periods_refused(self) -> dict[str, int]:
        """How many periods are subscribed over the bound, by ticker."""
        return self._demand.refused

    def subscriber_marks(self, feed: str) -> set[str]:
        """Return the id tags of the users who subscribe to a feed."""
        return self._demand.subscriber_marks(feed)

    def take_demand_change(self) -> bool:
        """Return whether the wanted tickers have changed since the last call."""
        changed = self._has_demand_changed
        self._has_demand_changed = False
        return changed

    def invalidate_demand(self) -> None:
        """Reload all wanted tickers in the next iteration; engines that were reset after a failed commit have none."""
        self._has_demand_changed = True

    def read_subscriptions(self) -> list[bytes]:
        """Process the waiting subscriptions, and return their topics, including repeated ones."""
        subscribed = self._resubscribed
        self._resubscribed = []
        # The batch is limited, so that requests are still served. It grows with the subscriptions, because the caller's
        # work for each batch does too.
        for _ in range(16 + len(self._subscriptions) // 64):
            if (frames := receive(self._socket)) is None:
                break
            first = frames[0][:1]
            topic = frames[0][1:]
            if len(frames) > 1 or first not in (b"\x00", b"\x01") or len(topic) > TOPIC_BYTES_MAX:
                self._counters.add(f"manager.publish.rejected.{RejectReason.PUSHED_INTO_XPUB}")
            elif first == b"\x01":
                self._subscriptions.add(topic)
                subscribed.append(topic)
                self._has_demand_changed |= self._demand.changed(topic, on=True)
            else:
                self._subscriptions.discard(topic)
                self._has_demand_changed |= self._demand.changed(topic, on=False)
        return subscribed

    def has_subscriber(self, topic: str) -> bool:
        """Return whether somebody is subscribed to a topic or to a prefix of it."""
        wanted = topic.encode()
        return any(wanted[:length] in self._subscriptions for length in range(len(wanted) + 1))

    def with_heartbeat_subscriber(self, feeds: Sequence[str]) -> list[str]:
        """Return the feeds whose heartbeats somebody is subscribed to."""
        if len(self._subscriptions) <= _FEW_SUBSCRIPTIONS:
            # A feed's name and its heartbeat's topic both begin with the ticker, which rules out most feeds cheaply.
            tickers = tuple(topic.partition(b"|")[0].decode(errors="ignore") for topic in self._subscriptions)
            feeds = [feed for feed in feeds if feed.startswith(tickers)]
        return [feed for feed in feeds if self.has_subscriber(heartbeat_topic(feed))]

    def publish(self, topic: bytes, body: bytes, *, now_ns: int) -> None:
        """Publish a message, stamped where its topic and type carry stamps.

        Args:
            body: type id and serialised protobuf.
        """
        body = self._stamper.stamp(topic, body, now_ns=now_ns)
        outcome = send(self._socket, [topic, VERSION_FRAME, body])
        self._counters.add("manager.publish.sent" if outcome is SendOutcome.SENT else "manager.publish.dropped")

    def publish_notification(self, topic: str, notification: bytes, message: Message, *, now_ns: int) -> None:
        """Publish a stored notification."""
        self.publish(topic.encode(), bytes([type_id_of(message)]) + notification, now_ns=now_ns)

    def heartbeat(self, *, now_ns: int) -> None:
        """Publish the manager's own heartbeat."""
        self._publish_heartbeat(MANAGER_HEARTBEAT, market_pb2.Heartbeat.UP, None, now_ns=now_ns)

    def publish_feed_down(self, feed: str, *, reason: str = "", now_ns: int) -> None:
        """Say that a wanted feed has no ingestor now."""
        topic = heartbeat_topic(feed).encode()
        (ticker, _) = split_feed(feed)
        self._publish_heartbeat(topic, market_pb2.Heartbeat.DOWN, ticker, reason=reason, now_ns=now_ns)

    def _publish_heartbeat(
        self, topic: bytes, state: market_pb2.Heartbeat.State, ticker: str | None, *, reason: str = "", now_ns: int
    ) -> None:
        heartbeat = market_pb2.Heartbeat(
            source=market_pb2.Heartbeat.MANAGER,
            source_id="manager",
            epoch=self._epoch,
            sent_at=now_ns,
            state=state,
            ticker=ticker,
            reason=reason,
        )
        self.publish(topic, bytes([type_id_of(heartbeat)]) + heartbeat.SerializeToString(), now_ns=now_ns)
