"""ZeroMQ sockets with standard options, and non-blocking sends and receives that return their outcome."""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum, IntEnum

import zmq
import zmq.asyncio
from zmq.backend import Socket as _Raw

from relay.access.key_file import KeyFile
from relay.errors import RelayError, RetryableError, SettingsError
from relay.transport.curve import client_options
from relay.transport.ports import port_holder

__all__ = [
    "MANUAL_SUBSCRIPTIONS",
    "VERBOSE_SUBSCRIPTIONS",
    "AsyncSocket",
    "Context",
    "SendOutcome",
    "Socket",
    "SocketKind",
    "SocketLimits",
    "accept_subscription",
    "bind_socket",
    "bound_port",
    "connect_socket",
    "key_of",
    "library_version",
    "new_context",
    "open_async_socket",
    "open_socket",
    "random_routing_id",
    "receive",
    "receive_with_peer",
    "reconnect",
    "send",
    "subscribe",
    "try_send",
    "unsubscribe",
]

Context = zmq.Context[zmq.Socket[bytes]]
Socket = zmq.Socket[bytes]
AsyncSocket = zmq.asyncio.Socket

MANUAL_SUBSCRIPTIONS: tuple[int, int] = (zmq.XPUB_MANUAL, 1)
"""Option of an XPUB whose owner accepts each subscription by :func:`accept_subscription`."""
VERBOSE_SUBSCRIPTIONS: tuple[int, int] = (zmq.XPUB_VERBOSE, 1)
"""Option of an XPUB that shall see every subscription, also repeated ones."""

_LIBZMQ_FLOOR = (4, 3, 3)
_SUBSCRIPTIONS_MAX = 1_000_000
"""The queue bound for subscriptions, which are all resent at once after a reconnect.

libzmq silently drops those over the bound, so it is set out of reach.
"""
_LAST = int(zmq.NOBLOCK)
_MORE = int(zmq.NOBLOCK | zmq.SNDMORE)
_HAS_MORE = int(zmq.RCVMORE)


class SocketKind(IntEnum):
    """Socket types in use."""

    PAIR = zmq.PAIR
    PUB = zmq.PUB
    SUB = zmq.SUB
    REQ = zmq.REQ
    DEALER = zmq.DEALER
    ROUTER = zmq.ROUTER
    PULL = zmq.PULL
    PUSH = zmq.PUSH
    XPUB = zmq.XPUB
    XSUB = zmq.XSUB


class SendOutcome(Enum):
    """What became of a non-blocking send."""

    SENT = "sent"
    FULL = "full"
    UNREACHABLE = "unreachable"


@dataclass(frozen=True, slots=True)
class SocketLimits:
    """Bounds of one socket.

    Attributes:
        send_queue_max, receive_queue_max: messages for each peer (high-water marks); 0 would mean no bound
            and is refused. What SUB and XSUB send are subscriptions, which have a wide bound of their own.
        frame_bytes_max: a peer that sends a bigger frame is disconnected by libzmq; None for no bound.
        heartbeat_ms: ZMTP heartbeat interval; a peer that is silent for three of them is dropped. With 0, TCP
            keepalive finds a dead peer within seconds instead.
        immediate: queue only for peers that are connected (a DEALER towards one server).
    """

    send_queue_max: int = 1_000
    receive_queue_max: int = 1_000
    frame_bytes_max: int | None = None
    heartbeat_ms: int = 5_000
    immediate: bool = False

    def __post_init__(self) -> None:
        if self.send_queue_max < 1 or self.receive_queue_max < 1:
            raise SettingsError("expected queue bounds of at least 1, got 0 (in ZeroMQ that means no bound)")


class _KeyedContext(Context):
    key: KeyFile | None = None


def key_of(context: Context) -> KeyFile | None:
    """Return the key that a context was created with."""
    return context.key if isinstance(context, _KeyedContext) else None


def _credentials(context: Context, server: str) -> list[tuple[int, int | bytes]]:
    key = key_of(context)
    if key is None or not server:
        return []
    if server not in key.servers:
        raise SettingsError(f"the key file of {key.name} lacks the {server}'s public key; ask for a new file")
    return client_options(key, key.servers[server])


def new_context(*, io_threads: int = 1, sockets_max: int = 1023, key: KeyFile | None = None) -> Context:
    """Return a ZeroMQ context, whose sockets authenticate with ``key`` if there is one.

    Raises:
        SettingsError: the linked libzmq is older than 4.3.3, which fixes CVE-2020-15166.
    """
    if zmq.zmq_version_info() < _LIBZMQ_FLOOR:
        raise SettingsError(f"expected libzmq of at least 4.3.3, got {zmq.zmq_version()}; upgrade pyzmq")
    context = _KeyedContext(io_threads)
    context.key = key
    context.set(zmq.MAX_SOCKETS, sockets_max)
    return context


def library_version() -> str:
    """Return the linked libzmq's version and pyzmq's."""
    return f"libzmq {zmq.zmq_version()}, pyzmq {zmq.pyzmq_version()}"


def open_socket(
    context: Context,
    kind: SocketKind,
    *,
    bind: Sequence[str] = (),
    connect: Sequence[str] = (),
    limits: SocketLimits | None = None,
    options: Sequence[tuple[int, int | bytes]] = (),
    server: str = "",
) -> Socket:
    """Open, configure, bind and connect a socket.

    Args:
        context: from :func:`new_context`.
        bind, connect: endpoints such as ``tcp://127.0.0.1:5559``.
        limits: queue, frame and heartbeat bounds.
        options: further ``zmq`` options, set before bind and connect.
        server: the process that the socket connects to: gateway, manager or reader. Selects the CURVE server key.

    Raises:
        SettingsError: an address cannot be bound; names the process that holds the port when it can be seen.
    """
    limits = limits or SocketLimits()
    if connect and kind in (SocketKind.SUB, SocketKind.XSUB):
        # A ping times out while the queue is full, and libzmq aborts after the reconnect (zeromq/libzmq#3937).
        limits = replace(limits, heartbeat_ms=0)
    socket = context.socket(kind)
    try:
        _configure(socket, limits, [*_credentials(context, server), *options])
        _bind_and_connect(socket, bind, connect)
    except BaseException:
        socket.close(0)
        raise
    return socket


def open_async_socket(
    context: Context,
    kind: SocketKind,
    *,
    bind: Sequence[str] = (),
    connect: Sequence[str] = (),
    limits: SocketLimits | None = None,
    server: str = "",
) -> AsyncSocket:
    """Like :func:`open_socket`, for use inside a running asyncio loop."""
    socket = zmq.asyncio.Context(shadow=context.underlying).socket(kind)
    try:
        _configure(socket, limits or SocketLimits(), _credentials(context, server))
        _bind_and_connect(socket, bind, connect)
    except BaseException:
        socket.close(0)
        raise
    return socket


def send(socket: Socket | AsyncSocket, frames: Sequence[bytes]) -> SendOutcome:
    """Send without blocking; a full queue and an unknown ROUTER peer are outcomes, not errors."""
    sent = 0
    try:
        # Send frame by frame through the low-level binding, at a quarter of the cost of send_multipart.
        for frame in frames[:-1]:
            _Raw.send(socket, frame, _MORE, True, False)
            sent += 1
        _Raw.send(socket, frames[-1], _LAST, True, False)
    except zmq.Again:
        if 0 < sent < len(frames) - 1:
            # The peer left in mid-message. libzmq discards frames until it sees a final one, so send that now, or it
            # would discard the next message.
            with contextlib.suppress(zmq.Again):
                _Raw.send(socket, b"", _LAST, True, False)
        return SendOutcome.FULL
    except zmq.ZMQError as error:
        if error.errno == zmq.EHOSTUNREACH:
            return SendOutcome.UNREACHABLE
        raise RetryableError(f"send failed: {error}") from error
    return SendOutcome.SENT


async def try_send(socket: AsyncSocket, frames: Sequence[bytes]) -> bool:
    """Send without waiting; return whether there was room."""
    try:
        await socket.send_multipart(frames, zmq.NOBLOCK)
    except zmq.Again:
        return False
    return True


def receive(socket: Socket | AsyncSocket) -> list[bytes] | None:
    """Receive all frames of one message without blocking; None when there is none."""
    try:
        frames: list[bytes] = [_Raw.recv(socket, _LAST, True, False)]
        while _Raw.get(socket, _HAS_MORE):
            frames.append(_Raw.recv(socket, _LAST, True, False))
    except zmq.Again:
        return None
    return frames


def receive_with_peer(socket: Socket) -> tuple[list[bytes] | None, str]:
    """As :func:`receive`, with the IP address of the connection that the message came by; empty if there is none."""
    try:
        frames = socket.recv_multipart(zmq.DONTWAIT, copy=False)
    except zmq.Again:
        return None, ""
    try:
        peer = str(frames[-1]["Peer-Address"])
    except zmq.ZMQError:
        peer = ""
    return [frame.bytes for frame in frames], peer


def bind_socket(socket: zmq.Socket[bytes] | AsyncSocket, endpoint: str) -> None:
    """Bind a socket that was opened without an endpoint."""
    try:
        socket.bind(endpoint)
    except zmq.ZMQError as error:
        raise SettingsError(f"cannot bind {endpoint}: {error}{port_holder(endpoint)}") from error


def random_routing_id() -> tuple[int, bytes]:
    """Return a random routing id option for a DEALER. libzmq's own ids count up, so another peer could guess one."""
    return zmq.ROUTING_ID, secrets.token_hex(16).encode()


def bound_port(socket: Socket) -> int:
    """Return the TCP port that a socket was last bound to."""
    return int(socket.getsockopt_string(zmq.LAST_ENDPOINT).rpartition(":")[2])


def connect_socket(socket: zmq.Socket[bytes] | AsyncSocket, endpoint: str) -> None:
    """Connect a socket that was opened without an endpoint.

    Raises:
        SettingsError: the endpoint is invalid.
    """
    try:
        socket.connect(endpoint)
    except zmq.ZMQError as error:
        raise SettingsError(f"cannot connect to {endpoint}: {error}; expected tcp://HOST:PORT") from error


def reconnect(socket: Socket | AsyncSocket, endpoint: str) -> None:
    """Drop the connection, if there still is one, and reconnect. libzmq resends the socket's subscriptions.

    libzmq tries again after every network error, but gives up for good when a peer speaks another protocol: a foreign
    process that held the port for a moment would cut the two off for ever.
    """
    with contextlib.suppress(zmq.ZMQError):
        socket.disconnect(endpoint)
    socket.connect(endpoint)


def subscribe(socket: Socket, topic: bytes) -> None:
    """Subscribe a SUB socket, or send the subscription upstream from an XSUB socket."""
    _set_subscription(socket, topic, on=True)


def unsubscribe(socket: Socket, topic: bytes) -> None:
    """Cancel one subscription."""
    _set_subscription(socket, topic, on=False)


def accept_subscription(socket: Socket, topic: bytes, *, on: bool) -> None:
    """Apply a subscription or unsubscription on a manual XPUB, for the peer whose message was received last.

    Must be called before the next receive: the socket option acts on the pipe that was read last.
    """
    socket.setsockopt(zmq.SUBSCRIBE if on else zmq.UNSUBSCRIBE, topic)


def _configure(
    socket: zmq.Socket[bytes] | AsyncSocket, limits: SocketLimits, options: Sequence[tuple[int, int | bytes]]
) -> None:
    socket.setsockopt(zmq.LINGER, 0)
    kind = socket.getsockopt(zmq.TYPE)
    subscribes = kind in (zmq.SUB, zmq.XSUB)
    socket.setsockopt(zmq.SNDHWM, _SUBSCRIPTIONS_MAX if subscribes else limits.send_queue_max)
    socket.setsockopt(zmq.RCVHWM, limits.receive_queue_max)
    socket.setsockopt(zmq.HEARTBEAT_IVL, limits.heartbeat_ms)
    socket.setsockopt(zmq.HEARTBEAT_TIMEOUT, 3 * limits.heartbeat_ms)
    socket.setsockopt(zmq.HEARTBEAT_TTL, 3 * limits.heartbeat_ms)
    socket.setsockopt(zmq.TCP_KEEPALIVE, 1)
    socket.setsockopt(zmq.TCP_KEEPALIVE_IDLE, 30 if limits.heartbeat_ms else 2)
    if not limits.heartbeat_ms:
        socket.setsockopt(zmq.TCP_KEEPALIVE_INTVL, 1)
        socket.setsockopt(zmq.TCP_KEEPALIVE_CNT, 3)
    socket.setsockopt(zmq.HANDSHAKE_IVL, 10_000)
    socket.setsockopt(zmq.RECONNECT_IVL, 50)
    socket.setsockopt(zmq.RECONNECT_IVL_MAX, 2_000)
    if limits.frame_bytes_max is not None:
        socket.setsockopt(zmq.MAXMSGSIZE, limits.frame_bytes_max)
    if limits.immediate:
        socket.setsockopt(zmq.IMMEDIATE, 1)
    if kind == zmq.ROUTER:
        socket.setsockopt(zmq.ROUTER_MANDATORY, 1)
    if kind == zmq.REQ:
        socket.setsockopt(zmq.REQ_RELAXED, 1)
        socket.setsockopt(zmq.REQ_CORRELATE, 1)
    for option, value in options:
        socket.setsockopt(option, value)


def _bind_and_connect(socket: zmq.Socket[bytes] | AsyncSocket, bind: Sequence[str], connect: Sequence[str]) -> None:
    for endpoint in bind:
        bind_socket(socket, endpoint)
    for endpoint in connect:
        connect_socket(socket, endpoint)


def _set_subscription(socket: Socket, topic: bytes, *, on: bool) -> None:
    kind = socket.getsockopt(zmq.TYPE)
    if kind == zmq.SUB:
        socket.setsockopt(zmq.SUBSCRIBE if on else zmq.UNSUBSCRIBE, topic)
    elif kind == zmq.XSUB:
        if send(socket, [(b"\x01" if on else b"\x00") + topic]) is not SendOutcome.SENT:
            raise RetryableError("the upstream queue for subscriptions is full")
    else:
        raise RelayError(f"expected a SUB or XSUB socket, got type {int(kind)}")
