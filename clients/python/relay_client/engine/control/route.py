"""Chooses between TCP and the gateway's broadcast (over shared memory or UDP), and switches without loss."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from enum import Enum
from fnmatch import fnmatchcase

from relay.errors import SettingsError
from relay.protocol.envelope import SBE_VERSION
from relay.protocol.topics import DEMAND_PREFIX, SBE_DEMAND_PREFIX, is_broadcast_topic, is_lossless_in_sbe
from relay.protocol.v1 import common_pb2, request_pb2
from relay_client.engine.control.commands import (
    CloseBroadcast,
    Command,
    EndFeeds,
    OpenBroadcast,
    ReadBroadcast,
    Subscribe,
    Unsubscribe,
)

__all__ = ["LAPS_MAX", "LAP_WINDOW_NS", "Route"]

LAPS_MAX = 3
LAP_WINDOW_NS = 10_000_000_000
"""A client that is lapped ``LAPS_MAX`` times in this window is too slow for the broadcast; TCP buffers more."""
_TRANSPORT_NAMES = {"shm": "shared memory", "udp": "UDP"}
_NOT_OFFERED = {
    "shm": "the relay offers no shared memory",
    "udp": "the relay offers no UDP (start its gateway with RELAY_GATEWAY_UDP_GROUP=239.10.0.1:40123, for example)",
}
_PROBE_TOPIC_BYTES_MAX = 32_000


class _TransportPhase(Enum):
    """Where market data come from.

    ::

        TCP ──(opened)──► JOINING ──(in force)──► LIVE ─(overtaken too often)──► LEAVING ──(in force)──► TCP
         ▲  topics        both: topics and        @topics                        both again
         │                @topics
         └── the relay is cut off, or its broadcast is of no use (from any phase)

    During a switch, messages arrive both on the TCP socket and in the broadcast. The gateway's echo of a probe marks
    the same point in both streams, so switching at the echo keeps the order. Until then, JOINING reads only the socket,
    and LEAVING only the broadcast.

    With UDP, the client waits in OPENING until the stream arrives, and then enters JOINING. Messages that are in flight
    when the client leaves UDP are repaired from the log.
    """

    TCP = "tcp"
    OPENING = "opening"
    JOINING = "joining"
    LIVE = "live"
    LEAVING = "leaving"


class Route:
    """Tracks one client's live topics, their transport, and the names under which the socket subscribes to them.

    Args:
        choice: ``auto``: shared memory, else multicast, else TCP. ``shm`` and ``udp`` fail if they are unavailable.
        is_sbe: whether to request SBE if the relay offers it.
    """

    def __init__(self, choice: str, *, is_sbe: bool = False) -> None:
        self._choice = choice
        self._wants_sbe = is_sbe
        self._is_sbe = False
        self._phase = _TransportPhase.TCP
        self._tcp_topics: dict[bytes, None] = {}
        self._broadcast_topics: dict[bytes, None] = {}
        self._offers: list[OpenBroadcast] = []
        self._offer_index = 0
        self._udp_port = 0
        self._has_probe_reply = False
        self._refusal = "" if choice != "tcp" else "asked for"
        self._is_refused = False
        self._laps: deque[int] = deque()

    @property
    def transport(self) -> str:
        """The current transport of market data: ``tcp``, ``shm`` or ``udp``."""
        return self.candidate_transport if self._phase in (_TransportPhase.LIVE, _TransportPhase.LEAVING) else "tcp"

    @property
    def candidate_transport(self) -> str:
        """The transport other than TCP that is in use, or to be tried."""
        return self._offer.transport if self._offer else "udp" if self._choice == "udp" else "shm"

    @property
    def _offer(self) -> OpenBroadcast | None:
        return self._offers[self._offer_index] if self._offer_index < len(self._offers) else None

    def probe(self, nonce: str) -> request_pb2.Probe:
        """Return the probe that confirms subscriptions.

        With UDP unicast it also requests the stream, unfiltered if the topics do not fit into the probe.
        """
        if not self._udp_port or self._phase is _TransportPhase.TCP:
            return request_pb2.Probe(nonce=nonce)
        topics = self._carried_topics()
        fits = sum(map(len, topics)) <= _PROBE_TOPIC_BYTES_MAX
        return request_pb2.Probe(nonce=nonce, udp_port=self._udp_port, udp_topics=topics if fits else [])

    @property
    def encoding(self) -> str:
        """The current encoding of topics that support SBE: ``protobuf`` or ``sbe``."""
        return "sbe" if self.transport == "shm" and self._is_sbe else "protobuf"

    @property
    def reason(self) -> str:
        """Why ``tcp`` is in use; otherwise empty."""
        if self.transport != "tcp":
            return ""
        if self._refusal:
            return self._refusal
        if self._has_probe_reply and self._offer is None:
            return _NOT_OFFERED[self.candidate_transport]
        return (
            f"{_TRANSPORT_NAMES[self.candidate_transport]} is being joined"
            if self._offer
            else "the relay has not answered yet"
        )

    def is_delivered_by_broadcast(self, topic: bytes) -> bool:
        """Return whether a socket message must be dropped, because the broadcast delivers it."""
        return topic in self._broadcast_topics and self.transport != "tcp"

    @property
    def names(self) -> list[bytes]:
        """The socket's subscriptions, with a prefix for the topics that are requested through the broadcast."""
        return [*self._tcp_topics, *map(self._broadcast_name, self._broadcast_topics)]

    def hold(self, topics: Sequence[bytes]) -> list[Command]:
        """Subscribe to topics: through the broadcast if it is joined and carries them, otherwise over TCP."""
        is_joined = self._phase in (_TransportPhase.JOINING, _TransportPhase.LIVE)
        shared = [topic for topic in topics if is_joined and self._is_carried_by_broadcast(topic)]
        plain = [topic for topic in topics if not (is_joined and self._is_carried_by_broadcast(topic))]
        return [*self._subscribe_broadcast(shared), *self._subscribe(plain)]

    def release(self, topics: Sequence[bytes]) -> list[Command]:
        """Remove topics, and leave the broadcast once none is left."""
        commands = [*self._unsubscribe(topics), *self._unsubscribe_broadcast(topics)]
        if self._phase is not _TransportPhase.TCP and not self._carried_topics():
            commands += self._close()
        return commands

    def on_offer(self, relay_epoch: int, transports: Iterable[common_pb2.Transport]) -> None:
        """Record which of the gateway's transports this client can use."""
        self._has_probe_reply = True
        self._offers = [offer for one in transports if (offer := self._offer_to_open_command(one, relay_epoch))]

    def join(self) -> list[Command]:
        """Try to switch to a broadcast, once the subscriptions are confirmed and the gateway's transports are known."""
        # The confirmation of the subscriptions may arrive before the probe reply that lists the transports.
        if self._phase is not _TransportPhase.TCP or not self._carried_topics() or not self._has_probe_reply:
            return []
        if self._refusal:
            return self._fail_if_transport_required() if self._is_refused else []
        if self._offer is not None:
            return [self._offer]
        return self.on_refused(_NOT_OFFERED[self.candidate_transport]) if self._choice in _TRANSPORT_NAMES else []

    def on_opening(self, udp_port: int) -> None:
        """Start waiting for a UDP stream. With a port (unicast), the caller must send a probe to request the stream."""
        self._phase = _TransportPhase.OPENING
        self._udp_port = udp_port

    def on_opened(self) -> list[Command]:
        """Request the topics through the newly opened broadcast. The caller must then confirm the subscriptions."""
        self._phase = _TransportPhase.JOINING
        # Fix the encoding until this broadcast closes, since unsubscribing needs the same prefix as subscribing.
        self._is_sbe = self._offer is not None and self._offer.is_sbe
        self._laps.clear()
        return self._subscribe_broadcast(self._carried_topics())

    def on_refused(self, reason: str) -> list[Command]:
        """Try the next transport after one failed to open. The failed one is retried only after a gateway restart."""
        self._phase = _TransportPhase.TCP
        if self._offer_index + 1 < len(self._offers):
            self._offer_index += 1
            return self.join()
        self._refusal = reason
        self._is_refused = True
        return self._fail_if_transport_required()

    def on_subscribed(self) -> list[Command]:
        """Complete a pending switch of transport, now that the gateway has confirmed the subscriptions."""
        if self._phase is _TransportPhase.JOINING:
            self._phase = _TransportPhase.LIVE
            return [ReadBroadcast(), *self._unsubscribe(list(self._broadcast_topics))]
        if self._phase is _TransportPhase.LEAVING:
            return [*self._unsubscribe_broadcast(list(self._broadcast_topics)), *self._close()]
        return []

    def on_broadcast_overrun(self, now_ns: int) -> list[Command]:
        """Record that unread records were overwritten, and fall back to TCP if that happens too often.

        If commands are returned, the caller must then confirm the subscriptions.
        """
        self._laps.append(now_ns)
        while self._laps[0] < now_ns - LAP_WINDOW_NS:
            self._laps.popleft()
        is_joined = self._phase in (_TransportPhase.JOINING, _TransportPhase.LIVE)
        if len(self._laps) < LAPS_MAX or self._choice in _TRANSPORT_NAMES or not is_joined:
            return []
        self._refusal = f"it was overtaken {len(self._laps)} times within {LAP_WINDOW_NS // 10**9} s"
        self._phase = _TransportPhase.LEAVING
        return self._subscribe([topic for topic in self._broadcast_topics if topic not in self._tcp_topics])

    def on_lost(self, reason: str, *, is_gone: bool = False) -> list[Command]:
        """Fall back to TCP from a broadcast that is unusable. The caller must then confirm the subscriptions.

        Args:
            is_gone: the cause is that the relay has stopped.
        """
        if self.candidate_transport == "udp":
            return self._fall_back_to_tcp()  # the network may recover, so UDP is tried once more
        self._refusal = reason
        self._is_refused = not is_gone
        return [*self._fall_back_to_tcp(), *([] if is_gone else self._fail_if_transport_required())]

    def on_cut(self) -> list[Command]:
        """Fall back to TCP after a restart of the gateway, whose earlier broadcasts are invalid."""
        self._forget_offer()
        return self._fall_back_to_tcp()

    def on_sockets_reopened(self) -> list[Command]:
        """Move all topics back to TCP, because the sockets were reopened."""
        self._forget_offer()
        self._tcp_topics |= self._broadcast_topics
        self._broadcast_topics.clear()
        return self._close() if self._phase is not _TransportPhase.TCP else []

    def _offer_to_open_command(self, offered: common_pb2.Transport, relay_epoch: int) -> OpenBroadcast | None:
        if offered.kind == offered.SHM and self._choice != "udp":
            is_sbe = self._wants_sbe and SBE_VERSION in offered.record_versions
            return OpenBroadcast(offered.address, offered.host_id, relay_epoch, is_sbe=is_sbe)
        # A unicast stream saves the gateway nothing over TCP, so `auto` accepts only multicast.
        if offered.kind == offered.UDP and (self._choice == "udp" or (self._choice == "auto" and offered.address)):
            return OpenBroadcast(
                offered.address, offered.host_id, relay_epoch, transport="udp", topics=tuple(offered.topics)
            )
        return None

    def _forget_offer(self) -> None:
        self._offers = []
        self._offer_index = 0
        self._has_probe_reply = False
        self._is_refused = False
        self._refusal = "" if self._choice != "tcp" else self._refusal

    def _fail_if_transport_required(self) -> list[Command]:
        """End the feeds with an error if the user has required the transport that is unavailable."""
        if self._choice not in _TRANSPORT_NAMES:
            return []
        name = _TRANSPORT_NAMES[self._choice]
        reason = self._refusal
        text = f"expected market data by {name}, as asked for, but {reason}; ask for transport auto or tcp"
        return [EndFeeds(SettingsError(text))]

    def _fall_back_to_tcp(self) -> list[Command]:
        if self._phase is _TransportPhase.TCP:
            return []
        demanded = list(self._broadcast_topics)
        missing = [topic for topic in demanded if topic not in self._tcp_topics]
        return [*self._subscribe(missing), *self._unsubscribe_broadcast(demanded), *self._close()]

    def _close(self) -> list[Command]:
        self._phase = _TransportPhase.TCP
        return [CloseBroadcast()]

    def _is_carried_by_broadcast(self, topic: bytes) -> bool:
        patterns = self._offer.topics if self._offer else ()
        return is_broadcast_topic(topic) and (not patterns or any(fnmatchcase(topic, p.encode()) for p in patterns))

    def _carried_topics(self) -> list[bytes]:
        return [topic for topic in (self._tcp_topics | self._broadcast_topics) if self._is_carried_by_broadcast(topic)]

    def _subscribe(self, topics: Sequence[bytes]) -> list[Command]:
        self._tcp_topics |= dict.fromkeys(topics)
        return [*map(Subscribe, topics)]

    def _unsubscribe(self, topics: Sequence[bytes]) -> list[Command]:
        return [*map(Unsubscribe, _remove_topics(topics, self._tcp_topics))]

    def _subscribe_broadcast(self, topics: Sequence[bytes]) -> list[Command]:
        self._broadcast_topics |= dict.fromkeys(topics)
        return [Subscribe(self._broadcast_name(topic)) for topic in topics]

    def _unsubscribe_broadcast(self, topics: Sequence[bytes]) -> list[Command]:
        return [Unsubscribe(self._broadcast_name(topic)) for topic in _remove_topics(topics, self._broadcast_topics)]

    def _broadcast_name(self, topic: bytes) -> bytes:
        return (SBE_DEMAND_PREFIX if self._is_sbe and is_lossless_in_sbe(topic) else DEMAND_PREFIX) + topic


def _remove_topics(topics: Sequence[bytes], held: dict[bytes, None]) -> list[bytes]:
    """Remove topics from those that are held, and return the removed ones."""
    found = [topic for topic in topics if topic in held]
    for topic in found:
        del held[topic]
    return found
