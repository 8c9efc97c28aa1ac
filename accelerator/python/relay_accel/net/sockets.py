"""Dealer, SafeDealer, Radio and Dish: multipart messages over UDP, compatible with the ``nbmq`` crate 0.2.0.

There are no threads and nothing blocks. ``send`` and ``recv`` use queues, and ``tick`` does all the I/O.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import Any, ClassVar, Self

from relay_accel._net import SocketHandle
from relay_accel.net.endpoint import UdpEndpoint, resolve

__all__ = ["Dealer", "Dish", "Radio", "SafeDealer", "SocketOptions"]


@dataclass(frozen=True, slots=True, kw_only=True)
class SocketOptions:
    """The keyword arguments of ``bind`` and ``connect``. Times are seconds.

    Attributes:
        send_hwm: messages queued for one peer.
        recv_hwm: the most complete messages in the receive queue; further ones are refused. The same limit applies to
            partly received messages: at it, a ``SafeDealer`` refuses new ones, and other sockets drop the oldest.
        max_tick_send: data frames sent in one tick, shared evenly among the peers.
        safe_resend_limit: times that an unacknowledged frame is sent again.
        message_bytes_max: longest message, all parts together.
        peers_max: peers of a bound socket.
        uncompleted_message_ttl: how long an incomplete message waits for its next frame. A ``SafeDealer`` also waits
            while the frame can be resent.
        queue_maint_ivl: how often incomplete messages are checked for expiry.
        peer_keepalive: silence after which a peer is dropped.
        peer_heartbeat_ivl: idle time after which a heartbeat is sent.
        reconnect_wait: time between connection attempts.
        safe_resend_ivl: how long a frame waits for its acknowledgement.
        safe_hash_dedup_ttl: how long delivered messages are remembered at least. They are also kept while their
            sender can resend them, provided that both sides have the same ``safe_*`` options.
    """

    send_hwm: int = 1000
    recv_hwm: int = 1000
    max_tick_send: int = 1000
    safe_resend_limit: int = 10
    message_bytes_max: int = 1 << 20
    peers_max: int = 1024
    uncompleted_message_ttl: float = 10.0
    queue_maint_ivl: float = 1.0
    peer_keepalive: float = 10.0
    peer_heartbeat_ivl: float = 1.0
    reconnect_wait: float = 5.0
    safe_resend_ivl: float = 0.2
    safe_hash_dedup_ttl: float = 1.0


class _Socket(UdpEndpoint):
    _kind: ClassVar[str]
    _handle: SocketHandle

    def __init__(self, address: str, options: SocketOptions, *, is_bound: bool) -> None:
        self.options = options
        self._handle = SocketHandle(self._kind, resolve(address), is_bound, asdict(options))

    @classmethod
    def bind(cls, address: str, **options: Any) -> Self:
        """Accept peers on a local address; see :class:`SocketOptions`."""
        return cls(address, SocketOptions(**options), is_bound=True)

    @classmethod
    def connect(cls, address: str, **options: Any) -> Self:
        """Connect to a bound socket, and reconnect whenever it is lost; see :class:`SocketOptions`."""
        return cls(address, SocketOptions(**options), is_bound=False)

    def tick(self) -> int:
        """Receive, run timers and send. Return ``BACK_PRESSURED`` if ``recv_hwm`` refused messages, else 0."""
        return self._handle.tick()

    def peers(self) -> int:
        """Return the number of live peers."""
        return self._handle.state()[0]


class _SendMixin(_Socket):
    def send(self, message: bytes | list[bytes] | tuple[bytes, ...]) -> int:
        """Queue bytes, or 1 to 255 parts, for the next tick; return an :class:`~relay_accel.Outcome`."""
        parts = message if isinstance(message, list | tuple) else [message]
        if not 1 <= len(parts) <= 255:
            raise ValueError(f"expected 1 to 255 parts, got {len(parts)}")
        return self._handle.send(parts)

    def pending(self) -> int:
        """Return the number of unsent or unacknowledged messages. Closing discards them."""
        return self._handle.state()[1]


class _ReceiveMixin(_Socket):
    def recv(self) -> list[bytes] | None:
        """Return the parts of the next message, or None."""
        return self._handle.recv()


class Dealer(_SendMixin, _ReceiveMixin):
    """Sends each message to one peer, round-robin, and receives from all. Messages may be lost or reordered."""

    _kind = "Dealer"


class SafeDealer(_SendMixin, _ReceiveMixin):
    """A dealer that resends until acknowledged and drops duplicates. Giving up is an ``undelivered`` event."""

    _kind = "SafeDealer"


class Radio(_SendMixin):
    """Sends each message to every peer. Messages may be lost or reordered."""

    _kind = "Radio"


class Dish(_ReceiveMixin):
    """Receives from radios."""

    _kind = "Dish"
