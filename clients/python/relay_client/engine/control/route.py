"""Chooses between TCP and the gateway's broadcast (over shared memory or UDP), and switches without loss."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from enum import Enum
from fnmatch import fnmatchcase

from relay.errors import SettingsError
from relay.protocol.envelope import SBE_VERSION
from relay.protocol.topics import DEMAND_PREFIX, SBE_DEMAND_PREFIX, is_broadcast_topic, is_whole_in_sbe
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
"""A client that is lapped this often within this time is too slow for the broadcast; TCP buffers more."""
_NAMES = {"shm": "shared memory", "udp": "UDP"}
_NOT_OFFERED = {
    "shm": "the relay offers no shared memory",
    "udp": "the relay offers no UDP (start its gateway with RELAY_GATEWAY_UDP_GROUP=239.10.0.1:40123, for example)",
}
_PROBE_TOPIC_BYTES_MAX = 32_000


class _Phase(Enum):
    """Where market data come from.

    ::

        TCP ──(opened)──► JOINING ──(in force)──► LIVE ─(overtaken too often)──► LEAVING ──(in force)──► TCP
         ▲  topics        both: topics and        @topics                        both again
         │                @topics
         └── the relay is cut off, or its broadcast is of no use (from any phase)

    While both are subscribed, messages arrive twice. The barrier's echo marks the same point in both, so switching
    there keeps the order. Until the echo, JOINING reads only the socket, and LEAVING only the broadcast.

    UDP passes through OPENING before JOINING, until its stream arrives. What is in flight when it leaves is replayed.
    """

    TCP = "tcp"
    OPENING = "opening"
    JOINING = "joining"
    LIVE = "live"
    LEAVING = "leaving"


class Route:
    """The live topics of one client, and under which names the socket subscribes them.

    Args:
        choice: ``auto``: shared memory, else multicast, else TCP. ``shm`` and ``udp`` fail if they are unavailable.
        is_sbe: whether to request SBE if the relay offers it.
    """

    def __init__(self, choice: str, *, is_sbe: bool = False) -> None:
        self._choice = choice
        self._wants_sbe = is_sbe
        self._is_sbe = False
        self._phase = _Phase.TCP
        self._plain: dict[bytes, None] = {}
        self._demanded: dict[bytes, None] = {}
        self._offers: list[OpenBroadcast] = []
        self._tried = 0
        self._udp_port = 0
        self._is_reported = False
        self._refusal = "" if choice != "tcp" else "asked for"
        self._is_refused = False
        self._laps: deque[int] = deque()

    @property
    def transport(self) -> str:
        """The current transport of market data: ``tcp``, ``shm`` or ``udp``."""
        return self.candidate if self._phase in (_Phase.LIVE, _Phase.LEAVING) else "tcp"

    @property
    def candidate(self) -> str:
        """The transport other than TCP that is in use, or to be tried."""
        return self._offer.transport if self._offer else "udp" if self._choice == "udp" else "shm"

    @property
    def _offer(self) -> OpenBroadcast | None:
        return self._offers[self._tried] if self._tried < len(self._offers) else None

    def probe(self, nonce: str) -> request_pb2.Probe:
        """Return a barrier's probe. It also requests a unicast stream, unfiltered if the topics are too many."""
        if not self._udp_port or self._phase is _Phase.TCP:
            return request_pb2.Probe(nonce=nonce)
        topics = self._shareable()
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
        if self._is_reported and self._offer is None:
            return _NOT_OFFERED[self.candidate]
        return f"{_NAMES[self.candidate]} is being joined" if self._offer else "the relay has not answered yet"

    def is_muted(self, topic: bytes) -> bool:
        """Return whether a socket message must be dropped, because the broadcast delivers it."""
        return topic in self._demanded and self.transport != "tcp"

    @property
    def names(self) -> list[bytes]:
        """What is subscribed."""
        return [*self._plain, *map(self._demand_of, self._demanded)]

    def hold(self, topics: Sequence[bytes]) -> list[Command]:
        """Add topics."""
        is_joined = self._phase in (_Phase.JOINING, _Phase.LIVE)
        shared = [topic for topic in topics if is_joined and self._is_carried(topic)]
        plain = [topic for topic in topics if not (is_joined and self._is_carried(topic))]
        return [*self._demand(shared), *self._subscribe(plain)]

    def release(self, topics: Sequence[bytes]) -> list[Command]:
        """Remove topics, and leave the broadcast once none is left."""
        commands = [*self._unsubscribe(topics), *self._give_up(topics)]
        if self._phase is not _Phase.TCP and not self._shareable():
            commands += self._close()
        return commands

    def on_offer(self, relay_epoch: int, transports: Iterable[common_pb2.Transport]) -> None:
        """Note what the relay offers."""
        self._is_reported = True
        self._offers = [offer for one in transports if (offer := self._offer_of(one, relay_epoch))]

    def join(self) -> list[Command]:
        """Try the faster transport, once all subscriptions are in force and the relay's offer is known."""
        # The barrier's echo may overtake the reply that lists the offers.
        if self._phase is not _Phase.TCP or not self._shareable() or not self._is_reported:
            return []
        if self._refusal:
            return self._end() if self._is_refused else []
        if self._offer is not None:
            return [self._offer]
        return self.on_refused(_NOT_OFFERED[self.candidate]) if self._choice in _NAMES else []

    def on_opening(self, udp_port: int) -> None:
        """A UDP socket waits for its stream. With a port, which means unicast, a barrier has to follow."""
        self._phase = _Phase.OPENING
        self._udp_port = udp_port

    def on_opened(self) -> list[Command]:
        """The broadcast is open: request its topics. A barrier has to follow."""
        self._phase = _Phase.JOINING
        # From here to the end of this broadcast: a demand is taken back by the name that it was made by.
        self._is_sbe = self._offer is not None and self._offer.is_sbe
        self._laps.clear()
        return self._demand(self._shareable())

    def on_refused(self, reason: str) -> list[Command]:
        """It could not be opened; it is not tried again before the relay's next start."""
        self._phase = _Phase.TCP
        if self._tried + 1 < len(self._offers):
            self._tried += 1
            return self.join()
        self._refusal = reason
        self._is_refused = True
        return self._end()

    def on_in_force(self) -> list[Command]:
        """All that was subscribed is in force."""
        if self._phase is _Phase.JOINING:
            self._phase = _Phase.LIVE
            return [ReadBroadcast(), *self._unsubscribe(list(self._demanded))]
        if self._phase is _Phase.LEAVING:
            return [*self._give_up(list(self._demanded)), *self._close()]
        return []

    def on_lapped(self, now_ns: int) -> list[Command]:
        """The reader was lapped. If commands are returned, a barrier has to follow."""
        self._laps.append(now_ns)
        while self._laps[0] < now_ns - LAP_WINDOW_NS:
            self._laps.popleft()
        is_joined = self._phase in (_Phase.JOINING, _Phase.LIVE)
        if len(self._laps) < LAPS_MAX or self._choice in _NAMES or not is_joined:
            return []
        self._refusal = f"it was overtaken {len(self._laps)} times within {LAP_WINDOW_NS // 10**9} s"
        self._phase = _Phase.LEAVING
        return self._subscribe([topic for topic in self._demanded if topic not in self._plain])

    def on_lost(self, reason: str, *, is_gone: bool = False) -> list[Command]:
        """The broadcast is unusable and its contents are lost. A barrier has to follow.

        Args:
            is_gone: the cause is that the relay has stopped.
        """
        if self.candidate == "udp":
            return self._fall_back()  # the network may be back, so it is tried once more after the barrier
        self._refusal = reason
        self._is_refused = not is_gone
        return [*self._fall_back(), *([] if is_gone else self._end())]

    def on_cut(self) -> list[Command]:
        """The relay has restarted, so its earlier offers are invalid."""
        self._forget_offer()
        return self._fall_back()

    def on_fresh_sockets(self) -> list[Command]:
        """The sockets are new; all topics are plain again."""
        self._forget_offer()
        self._plain |= self._demanded
        self._demanded.clear()
        return self._close() if self._phase is not _Phase.TCP else []

    def _offer_of(self, offered: common_pb2.Transport, relay_epoch: int) -> OpenBroadcast | None:
        if offered.kind == offered.SHM and self._choice != "udp":
            is_sbe = self._wants_sbe and SBE_VERSION in offered.record_versions
            return OpenBroadcast(offered.address, offered.host_id, relay_epoch, is_sbe=is_sbe)
        # A unicast stream saves the gateway nothing over TCP, so `auto` takes only a group.
        if offered.kind == offered.UDP and (self._choice == "udp" or (self._choice == "auto" and offered.address)):
            return OpenBroadcast(
                offered.address, offered.host_id, relay_epoch, transport="udp", topics=tuple(offered.topics)
            )
        return None

    def _forget_offer(self) -> None:
        self._offers = []
        self._tried = 0
        self._is_reported = False
        self._is_refused = False
        self._refusal = "" if self._choice != "tcp" else self._refusal

    def _end(self) -> list[Command]:
        """End the feeds if the user insisted on one transport."""
        if self._choice not in _NAMES:
            return []
        name = _NAMES[self._choice]
        reason = self._refusal
        text = f"expected market data by {name}, as asked for, but {reason}; ask for transport auto or tcp"
        return [EndFeeds(SettingsError(text))]

    def _fall_back(self) -> list[Command]:
        if self._phase is _Phase.TCP:
            return []
        demanded = list(self._demanded)
        missing = [topic for topic in demanded if topic not in self._plain]
        return [*self._subscribe(missing), *self._give_up(demanded), *self._close()]

    def _close(self) -> list[Command]:
        self._phase = _Phase.TCP
        return [CloseBroadcast()]

    def _is_carried(self, topic: bytes) -> bool:
        patterns = self._offer.topics if self._offer else ()
        return is_broadcast_topic(topic) and (not patterns or any(fnmatchcase(topic, p.encode()) for p in patterns))

    def _shareable(self) -> list[bytes]:
        return [topic for topic in (self._plain | self._demanded) if self._is_carried(topic)]

    def _subscribe(self, topics: Sequence[bytes]) -> list[Command]:
        self._plain |= dict.fromkeys(topics)
        return [*map(Subscribe, topics)]

    def _unsubscribe(self, topics: Sequence[bytes]) -> list[Command]:
        return [*map(Unsubscribe, _taken(topics, self._plain))]

    def _demand(self, topics: Sequence[bytes]) -> list[Command]:
        self._demanded |= dict.fromkeys(topics)
        return [Subscribe(self._demand_of(topic)) for topic in topics]

    def _give_up(self, topics: Sequence[bytes]) -> list[Command]:
        return [Unsubscribe(self._demand_of(topic)) for topic in _taken(topics, self._demanded)]

    def _demand_of(self, topic: bytes) -> bytes:
        return (SBE_DEMAND_PREFIX if self._is_sbe and is_whole_in_sbe(topic) else DEMAND_PREFIX) + topic


def _taken(topics: Sequence[bytes], held: dict[bytes, None]) -> list[bytes]:
    """Remove topics from those that are held, and return the removed ones."""
    found = [topic for topic in topics if topic in held]
    for topic in found:
        del held[topic]
    return found
