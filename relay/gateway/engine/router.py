"""Routing of the gateway: validates and forwards requests, fans out market data, answers probes.

It keeps no table of requests: a request carries its return path in its routing frames, so a relay can be killed at any
time. It has only soft state: when the manager was last heard, and the market topics subscribed upstream.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from google.protobuf.message import Message

from relay.errors import PeerError, RelayError
from relay.gateway.engine.commands import (
    Command,
    Publish,
    SendToClient,
    SendToManager,
    ServeUnicast,
    UpstreamSubscription,
)
from relay.gateway.engine.subscriptions import UpstreamTopics
from relay.model.kinds.registry import KINDS
from relay.protocol.codes import RejectReason
from relay.protocol.envelope import SBE_VERSION, VERSION, VERSION_FRAME, EnvelopeError, EnvelopeLimits, decode, encode
from relay.protocol.registry import Channel, MessageType, channel_types
from relay.protocol.replies import refusal_frames, reply_routing, unavailable
from relay.protocol.stamps import Stamper
from relay.protocol.topics import (
    DEMAND_PREFIX,
    HEARTBEAT,
    MANAGER_HEARTBEAT,
    NOTIFICATION_PREFIXES,
    SNAPSHOT_MARK,
    TOPIC_BYTES_MAX,
    feed_name,
    feed_type_id,
    heartbeat_topic,
    is_refused_subscription,
    probe_topic,
    without_broadcast_prefix,
)
from relay.protocol.v1 import common_pb2, market_pb2, request_pb2
from relay.protocol.validation import check_request

__all__ = ["GatewayEngine", "GatewayFacts"]

HEARTBEAT_NS = 1_000_000_000
MANAGER_HEARTBEATS_MISSED_MAX = 3
_NEVER_FORWARDED = (*NOTIFICATION_PREFIXES, b"PROBE:", HEARTBEAT)
_NEVER_PUBLISHED = (DEMAND_PREFIX, b"OUTCOME:", b"PROBE:")
_FORBIDDEN_FOR_INGESTORS = (*_NEVER_FORWARDED, *_NEVER_PUBLISHED)
_PASSED_MAX = 100_000
_FAST_PATH_IDS = frozenset(channel_types(Channel.FAST_PATH))
_TYPE_ID_BY_SUFFIX = {name.encode(): kind.type_id for name, kind in KINDS.items()} | {
    heartbeat_topic(feed_name("", kind.feed))[1:].encode(): MessageType.HEARTBEAT for kind in KINDS.values()
}
"""The type id that belongs to each suffix of a feed's topics."""
_MARKET_IDS = frozenset(channel_types(Channel.MARKET_DATA))
_MARKET_ID_BYTES = bytes(sorted(_MARKET_IDS))
_REPLY_IDS = frozenset(channel_types(Channel.CLIENT_REPLY))


@dataclass(frozen=True, slots=True)
class GatewayFacts:
    """What the gateway reports about itself and its surroundings.

    Attributes:
        relay_epoch: random for each start.
        source_id: name in its heartbeats.
        catalog_uri, catalog_name, warehouse, object_store_endpoint: where clients find the tables; never secrets.
        address: the TCP address for market data, as a client reaches it.
        broadcast_name, host_id: identify the shared-memory transport; empty if there is none.
        udp_group, udp_source: the multicast group and the address that sends to it; empty where there is none.
        udp_topics: patterns of the only topics that the group carries; none for all.
        has_udp_unicast: whether clients may ask for a UDP stream of their own.
    """

    relay_epoch: int
    source_id: str
    catalog_uri: str = ""
    catalog_name: str = ""
    warehouse: str = ""
    object_store_endpoint: str = ""
    address: str = ""
    broadcast_name: str = ""
    host_id: str = ""
    udp_group: str = ""
    udp_source: str = ""
    has_udp_unicast: bool = False
    udp_topics: tuple[str, ...] = ()
    events_port: int = 0
    readers: tuple[str, ...] = ()
    is_simulated: bool = False
    recorded_ticker: str = ""
    lacks_notifier: bool = False

    def transports(self) -> list[common_pb2.Transport]:
        """Return the transports for market data, starting with TCP, which is always available."""
        transports = [common_pb2.Transport(kind=common_pb2.Transport.TCP, address=self.address)]
        if self.broadcast_name:
            shared = common_pb2.Transport(kind=common_pb2.Transport.SHM, host_id=self.host_id)
            shared.address = self.broadcast_name
            shared.record_versions[:] = [VERSION, SBE_VERSION]
            transports.append(shared)
        udp = common_pb2.Transport.UDP
        if self.udp_group:
            transports.append(
                common_pb2.Transport(kind=udp, address=self.udp_group, host_id=self.udp_source, topics=self.udp_topics)
            )
        if self.has_udp_unicast:
            transports.append(common_pb2.Transport(kind=udp))
        return transports


class GatewayEngine:
    """The gateway's state machine; one call for each message or tick, with the time.

    Args:
        facts: what probes are answered with.
        limits: bounds on a client's request.
        count: called with a counter's name for each event.
    """

    def __init__(self, facts: GatewayFacts, limits: EnvelopeLimits, count: Callable[[str], None]) -> None:
        self._facts = facts
        self._limits = limits
        self._count = count
        self._stamper = Stamper(facts.relay_epoch)
        self._manager_seen_ns: int | None = None
        self._heartbeat_due_ns = self._manager_term = 0
        self._upstream = UpstreamTopics()
        self._checked_topics: dict[bytes, int] = {}
        self._checked_fast_topics: dict[bytes, int] = {}
        self.in_flight = 0

    @property
    def relay_epoch(self) -> int:
        """The random epoch of this run of the gateway."""
        return self._facts.relay_epoch

    def start(self, *, is_socket_asked: bool = False) -> list[Command]:
        """Return what to do before the first message: notification topics are always subscribed upstream.

        Args:
            is_socket_asked: whether the loop can query the socket for a topic's subscribers, and so answers
                ``Recheck``.
        """
        self._upstream.is_socket_asked = is_socket_asked
        return [UpstreamSubscription(prefix, on=True) for prefix in NOTIFICATION_PREFIXES]

    def manager_available(self, now_ns: int) -> bool:
        """Return whether the manager has sent a heartbeat within three intervals."""
        last_seen_ns = self._manager_seen_ns
        return last_seen_ns is not None and now_ns - last_seen_ns <= MANAGER_HEARTBEATS_MISSED_MAX * HEARTBEAT_NS

    def on_manager_term(self, term: int, now_ns: int) -> list[Command]:
        """Tell clients of a new leader at once, so that they repeat what the old one left unanswered."""
        if term == self._manager_term:
            return []
        self._count("manager.leader_changes")
        self._manager_term = term
        self._manager_seen_ns = now_ns
        self._heartbeat_due_ns = self.in_flight = 0
        return self.on_timer(now_ns)

    def on_request(
        self, frames: list[bytes], now_ns: int, authorize: Callable[[Message], None] | None = None
    ) -> list[Command]:
        """Handle one message of a client: routing frames, version, body. ``authorize`` may change it, or raise."""
        message = None
        try:
            envelope = decode(frames, Channel.CLIENT_REQUEST, limits=self._limits)
            message = envelope.message
            changed = check_request(message)
        except EnvelopeError as error:
            self._count(f"rejected.{error.reason}")
            return [SendToClient((*reply_routing(frames), *refusal_frames(error, None)))]
        except PeerError as error:
            self._count(f"rejected.{RejectReason.INVALID_FIELD}")
            return [SendToClient((*envelope.routing, *refusal_frames(error, message)))]
        if isinstance(message, request_pb2.Probe):
            self._count("probes.answered")
            return self._answer_probe(envelope.routing, message, now_ns)
        if authorize is not None:
            try:
                authorize(message)
            except RelayError as error:
                return [SendToClient((*envelope.routing, *refusal_frames(error, message)))]
            changed = True
        otherwise = SendToClient((*envelope.routing, *unavailable(message)))
        if not self.manager_available(now_ns):
            self._count("requests.unavailable")
            return [otherwise]
        self._count("requests.forwarded")
        self.in_flight += 1
        body = encode(message)[1] if changed else envelope.body
        return [SendToManager((*envelope.routing, VERSION_FRAME, body), otherwise)]

    def refuse(self, frames: list[bytes], error: RelayError) -> Command:
        """Refuse a request without validating it; it is decoded only for its id."""
        try:
            envelope = decode(frames, Channel.CLIENT_REQUEST, limits=self._limits)
        except EnvelopeError:
            return SendToClient((*reply_routing(frames), *refusal_frames(error, None)))
        return SendToClient((*envelope.routing, *refusal_frames(error, envelope.message)))

    def on_reply(self, frames: list[bytes]) -> list[Command]:
        """Handle one reply of the manager; its routing frames lead to the client."""
        if len(frames) < 3 or frames[-2] != VERSION_FRAME or frames[-1][:1] == b"" or frames[-1][0] not in _REPLY_IDS:
            self._count(f"rejected.{RejectReason.FORGED_REPLY}")
            return []
        self.in_flight = max(0, self.in_flight - 1)
        self._count("replies.forwarded")
        return [SendToClient(tuple(frames))]

    def passes_published(self, topic: bytes, version: bytes, type_id: int, *, now_ns: int) -> bool:
        """Return whether a message of the manager's publisher goes to subscribers, and note its heartbeats."""
        if topic in self._checked_topics and version == VERSION_FRAME and type_id in _MARKET_IDS:
            return True
        reason = _published_reject_reason(version, type_id, _MARKET_IDS)
        if reason is None and topic == MANAGER_HEARTBEAT:
            self._manager_seen_ns = now_ns
            return False
        is_forbidden = topic.startswith(_NEVER_PUBLISHED) or topic == HEARTBEAT or len(topic) > TOPIC_BYTES_MAX
        if reason is None and is_forbidden:
            reason = RejectReason.WRONG_TOPIC
        if reason is not None:
            self._count(f"rejected.{reason}")
            return False
        if b"|" in topic:
            _cache_checked_topic(self._checked_topics, topic, type_id)
        return True

    def passes_fast_path(self, topic: bytes, version: bytes, type_id: int) -> bool:
        """Return whether an ingestor's message goes to subscribers. Only the data and heartbeats of feeds do."""
        if self._checked_fast_topics.get(topic) == type_id and version == VERSION_FRAME:
            return True
        reason = _published_reject_reason(version, type_id, _FAST_PATH_IDS)
        if reason is None:
            ticker, bar, kind = topic.rpartition(b"|")
            is_of_ticker = bar and b"." in ticker and (_TYPE_ID_BY_SUFFIX.get(kind) or feed_type_id(kind)) == type_id
            # Subscriptions match by prefix, so a topic that starts like a private one would reach its subscribers.
            if not is_of_ticker or topic.startswith(_FORBIDDEN_FOR_INGESTORS) or len(topic) > TOPIC_BYTES_MAX:
                reason = RejectReason.WRONG_TOPIC
        if reason is not None:
            self._count(f"rejected.{reason}")
            return False
        if SNAPSHOT_MARK not in topic:
            _cache_checked_topic(self._checked_fast_topics, topic, type_id)
        return True

    def published_types(self, topic: bytes) -> bytes:
        """Return the type ids that may pass on a topic of the manager's publisher without another check."""
        return _MARKET_ID_BYTES if topic in self._checked_topics else b""

    def fast_path_types(self, topic: bytes) -> bytes:
        """Return the type ids that may pass on a topic of the fast path without another check."""
        type_id = self._checked_fast_topics.get(topic)
        return b"" if type_id is None else bytes((type_id,))

    def on_malformed(self, frames: list[bytes]) -> None:
        """Count a published message that is not topic, version and a body."""
        if len(frames) != 3:
            reason = RejectReason.TOO_FEW_FRAMES if len(frames) < 3 else RejectReason.TOO_MANY_FRAMES
        else:
            reason = RejectReason.WRONG_VERSION if frames[1] != VERSION_FRAME else RejectReason.EMPTY_FRAME
        self._count(f"rejected.{reason}")

    def on_subscription(self, frames: list[bytes]) -> tuple[bool | None, bytes, list[Command]]:
        """Validate one message of a subscriber. Call this before receiving the next one.

        Returns:
            (True to subscribe, False to unsubscribe, None to do nothing; the topic; what to do upstream).
        """
        head = frames[0][:1]
        if len(frames) != 1 or head not in (b"\x00", b"\x01"):
            self._count(f"rejected.{RejectReason.PUSHED_INTO_XPUB}")
            return None, b"", []
        topic = frames[0][1:]
        if is_refused_subscription(topic):
            if head == b"\x01":
                self._count(f"rejected.{RejectReason.REFUSED_SUBSCRIPTION}")
            return None, topic, []
        self._count("subscriptions.added" if head == b"\x01" else "subscriptions.removed")
        is_market = not without_broadcast_prefix(topic).startswith(_NEVER_FORWARDED)
        if head == b"\x01":
            return True, topic, self._upstream.subscribed(topic) if is_market else []
        return False, topic, self._upstream.unsubscribed(topic) if is_market else []

    def on_subscription_checked(
        self, topic: bytes, *, is_subscribed: bool, is_demanded: bool = False, is_sbe: bool = False
    ) -> list[Command]:
        """Apply a result of ``RecheckSubscribers``: whether a topic is subscribed at all, by broadcast, and in SBE."""
        return self._upstream.answered(topic, is_subscribed=is_subscribed, is_demanded=is_demanded, is_sbe=is_sbe)

    @property
    def upstream_topic_count(self) -> int:
        """How many market topics are subscribed upstream."""
        return len(self._upstream)

    def on_timer(self, now_ns: int) -> list[Command]:
        """Return the gateway's heartbeat and the subscription rechecks, when they are due."""
        if now_ns < self._heartbeat_due_ns:
            return []
        self._heartbeat_due_ns = now_ns + HEARTBEAT_NS
        heartbeat = market_pb2.Heartbeat(
            source=market_pb2.Heartbeat.RELAY,
            source_id=self._facts.source_id,
            epoch=self._facts.relay_epoch,
            sent_at=now_ns,
            state=market_pb2.Heartbeat.UP,
            manager_term=self._manager_term,
        )
        version, body = encode(heartbeat)
        stamped = self._stamper.stamp(HEARTBEAT, body, now_ns=now_ns)
        return [Publish((HEARTBEAT, version, stamped)), *self._upstream.recheck_retained_topics()]

    def _answer_probe(self, routing: Sequence[bytes], probe: request_pb2.Probe, now_ns: int) -> list[Command]:
        facts = self._facts
        reply = request_pb2.ProbeReply(
            nonce=probe.nonce,
            relay_epoch=facts.relay_epoch,
            protocol_versions=[VERSION],
            manager_available=self.manager_available(now_ns),
            request_bytes_max=self._limits.message_bytes_max,
            events_port=facts.events_port,
            readers=facts.readers,
            is_simulated=facts.is_simulated,
            recorded_ticker=facts.recorded_ticker,
            lacks_notifier=facts.lacks_notifier,
            catalog_uri=facts.catalog_uri,
            catalog_name=facts.catalog_name,
            warehouse=facts.warehouse,
            object_store_endpoint=facts.object_store_endpoint,
            transports=facts.transports(),
            server_time=now_ns,
        )
        topics = tuple(topic[:TOPIC_BYTES_MAX] for topic in probe.udp_topics)
        return [
            *([ServeUnicast(probe.udp_port, topics)] if probe.udp_port and facts.has_udp_unicast else []),
            Publish((probe_topic(probe.nonce).encode(), *encode(request_pb2.Probe(nonce=probe.nonce)))),
            SendToClient((*routing, *encode(reply))),
        ]


def _published_reject_reason(version: bytes, type_id: int, allowed_ids: frozenset[int]) -> RejectReason | None:
    if version != VERSION_FRAME:
        return RejectReason.WRONG_VERSION
    return None if type_id in allowed_ids else RejectReason.WRONG_CHANNEL


def _cache_checked_topic(passed: dict[bytes, int], topic: bytes, type_id: int) -> None:
    """Cache a topic that has passed all checks, so that its next message costs one lookup."""
    if len(passed) >= _PASSED_MAX:
        passed.clear()
    passed[topic] = type_id
