"""Direct delivery of user events: subscribes to a user's producers while that user has a session here."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterable
from typing import NamedTuple

from relay.access.rates import TokenBucket
from relay.errors import PeerError, RelayError, RetryableError
from relay.observability import Counters
from relay.protocol.codes import ErrorCode
from relay.protocol.envelope import decode
from relay.protocol.registry import Channel
from relay.protocol.user_events import FAST_PER_SECOND, LEASE_NS, LIMITS, checked, user_topic
from relay.protocol.v1.user_event_pb2 import InboxQuery, ProducerHello, UserEvent
from relay.transport import Context, Poller, SendOutcome, Socket, SocketKind, SocketLimits, open_socket, send, subscribe
from relay.transport.curve import client_options
from relay.transport.sockets import key_of

__all__ = ["DirectDelivery"]

_SESSIONS_MAX = 4_096
_PRODUCERS_MAX = 256


class _Producer(NamedTuple):
    user: str
    endpoint: str
    public_key: str


class DirectDelivery:
    """Forwards producers' events to user sessions. Each producer has its own SUB, so it can reach only its user."""

    def __init__(
        self, context: Context, router: Socket, poller: Poller, counters: Counters, may_send: Callable[[str, str], bool]
    ) -> None:
        self._may_send = may_send
        self._context = context
        self._router = router
        self._poller = poller
        self._counters = counters
        self._sessions: dict[str, dict[bytes, int]] = {}
        self._producers: dict[Socket, _Producer] = {}
        self._rates: dict[Socket, TokenBucket] = {}
        self._leases: dict[_Producer, int] = {}

    def on_query(self, peer: bytes, query: InboxQuery, now_ns: int) -> None:
        """Begin, renew or end a session."""
        sessions = self._sessions.get(query.user_id, {})
        if not query.listen:
            if sessions.pop(peer, None):
                self.expire(now_ns)
        elif peer in sessions or sum(map(len, self._sessions.values())) < _SESSIONS_MAX:
            self._sessions.setdefault(query.user_id, {})[peer] = now_ns + LEASE_NS
        else:
            raise RetryableError(f"this gateway has {_SESSIONS_MAX} sessions; use another", code=ErrorCode.OVERLOADED)

    def on_producers(self, user: str, producers: Iterable[ProducerHello], now_ns: int) -> None:
        """Subscribe to the producers that the manager lists."""
        if user in self._sessions:
            for hello in producers:
                producer = _Producer(user, f"tcp://{hello.address}:{hello.port}", hello.public_key)
                if not self._may_send(hello.public_key, user):
                    continue
                if producer in self._leases or (
                    hello.gateway_host in ("", socket.gethostname()) and self._connect_producer(producer)
                ):
                    self._leases[producer] = now_ns + LEASE_NS

    def forward(self, source: Socket, frames: list[bytes], now_ns: int) -> None:
        """Pass a producer's event to the sessions of its user."""
        user, _, public_key = self._producers[source]
        # Check the producer's key here. The authenticator disconnects revoked keys only on incoming connections, and
        # the gateway opened this one.
        if not self._may_send(public_key, user):
            self._counters.add("events.fast.rejected")
            self._disconnect_producer(source)
            return
        if self._rates[source].take(now_ns):
            self._counters.add("events.fast.over_rate")
            self._disconnect_producer(source)
            return
        try:
            event = checked(decode(frames, Channel.USER_EVENT, limits=LIMITS).message)
        except PeerError:
            event = None
        if not isinstance(event, UserEvent) or event.user_id != user:
            self._counters.add("events.fast.rejected")
            return
        for peer in self._sessions.get(user, ()):
            is_sent = send(self._router, [peer, *frames[-2:]]) is SendOutcome.SENT
            self._counters.add("events.fast.sent" if is_sent else "events.fast.dropped")

    def expire(self, now_ns: int) -> None:
        """Drop expired sessions, and disconnect from producers that have expired or whose user has no session."""
        alive = {user: {p: end for p, end in peers.items() if end > now_ns} for user, peers in self._sessions.items()}
        self._sessions = {user: peers for user, peers in alive.items() if peers}
        for source, producer in list(self._producers.items()):
            if producer.user not in self._sessions or self._leases[producer] <= now_ns:
                self._disconnect_producer(source)

    def close(self) -> None:
        for source in self._producers:
            source.close(0)

    def _disconnect_producer(self, source: Socket) -> None:
        del self._leases[self._producers.pop(source)], self._rates[source]
        self._poller.remove(source)
        source.close(0)

    def _connect_producer(self, producer: _Producer) -> bool:
        if len(self._producers) >= _PRODUCERS_MAX:
            return False
        limits = SocketLimits(receive_queue_max=128, frame_bytes_max=2 * LIMITS.message_bytes_max)
        options = client_options(key, producer.public_key) if (key := key_of(self._context)) else []
        try:
            source = open_socket(
                self._context, SocketKind.SUB, connect=[producer.endpoint], limits=limits, options=options
            )
        except RelayError:
            self._counters.add("events.fast.unreachable")
            return False
        subscribe(source, user_topic(producer.user))
        self._producers[source] = producer
        self._rates[source] = TokenBucket(2 * FAST_PER_SECOND, 5 * FAST_PER_SECOND)
        self._poller.add(source)
        return True
