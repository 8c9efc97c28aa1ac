"""One WebSocket to an exchange: frames become whole messages with the time at which they came."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import select
import socket as sockets
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Protocol

from aiohappyeyeballs import start_connection
from picows import WSCloseCode, WSError, WSFrame, WSHandshakeError, WSListener, WSMsgType, WSTransport, ws_connect
from picows.url import WSParsedURL

from ingestors.engine.outcomes import ERROR_TEXT_MAX, CallOutcome, HttpAnswer, OutcomeKind, classify
from ingestors.exchanges.network import USER_AGENT, describe_failure, trust_store
from ingestors.exchanges.proxy import proxy_for
from ingestors.feeds.engine.messages.silence import BROKEN_PROTOCOL, CLOSED_BY_EXCHANGE, ENDED_WITHOUT_CLOSE
from ingestors.feeds.frame_splitter import FrameSplitter

__all__ = ["LiveSocket", "SocketBounds", "SocketOwner", "open_socket"]

_OPEN_SECONDS = 15
_TCP_SECONDS = 5
"""The TCP connect timeout. Later, the kernel retries too rarely to notice promptly that the network is back."""
_CLOSE_SECONDS = 1
_NEXT_ADDRESS_SECONDS = 0.25
"""RFC 8305: how long an address may take before the next one is tried beside it."""
_BATCH_MAX = 128
_PEER_CLOSED = getattr(select, "POLLRDHUP", select.POLLHUP)
"""The poll event for a closed peer. Only Linux has ``POLLRDHUP``."""
_MESSAGE_TYPES = (WSMsgType.TEXT, WSMsgType.BINARY)
_DATA_FRAME_TYPES = (WSMsgType.TEXT, WSMsgType.BINARY, WSMsgType.CONTINUATION)
_SILENT_LOGGER = logging.getLogger(f"{__name__}.frames")
_SILENT_LOGGER.addHandler(logging.NullHandler())
_SILENT_LOGGER.propagate = False
_LOOKUPS: dict[tuple[asyncio.AbstractEventLoop, str, int], asyncio.Future[Any]] = {}


@dataclass(frozen=True, slots=True)
class SocketBounds:
    """Bounds of one connection.

    Attributes:
        message_bytes_max: a larger frame, or message of several frames, ends the connection.
        backlog_bytes_max: memory for messages that wait to be processed, of all connections of an exchange.
    """

    message_bytes_max: int = 4 * 1024 * 1024
    backlog_bytes_max: int = 512 * 1024 * 1024


class SocketOwner(Protocol):
    """Receives a socket's events; every call returns at once."""

    def socket_opened(self, number: int, socket: LiveSocket) -> None:
        """Handle a connection that has opened."""

    def socket_messages(self, number: int, messages: list[bytes], received_ns: int) -> None:
        """Handle the complete messages of one read."""

    def socket_alive(self, number: int, received_ns: int) -> None:
        """Handle a frame that completes no message."""

    def socket_pong(self, number: int, ping_number: int, received_ns: int) -> None:
        """Handle the answer to a ping."""

    def socket_ended(self, number: int, text: str) -> None:
        """Handle a connection that has closed."""


class LiveSocket(WSListener):
    """Receives the frames of one connection.

    Args:
        number: the connection's number, passed to every call of the owner.
        wall_ns: the clock that messages are stamped with, before anything reads them.
        bounds: the connection's size limits.
    """

    def __init__(self, number: int, owner: SocketOwner, *, wall_ns: Callable[[], int], bounds: SocketBounds) -> None:
        self._number = number
        self._owner = owner
        self._wall_ns = wall_ns
        self._bounds = bounds
        self._transport: WSTransport | None = None
        self._splitter: FrameSplitter | None = None
        self._parts: list[bytes] = []
        self._size = self._received_ns = 0
        self._messages: list[bytes] = []
        self._ending = ""
        self._end: asyncio.Task[None] | None = None

    @property
    def has_opened(self) -> bool:
        """Whether the handshake has succeeded. The connection may have ended since."""
        return self._transport is not None

    def on_ws_connected(self, transport: WSTransport) -> None:
        self._transport = transport
        self._end = asyncio.get_running_loop().create_task(_wait_for_disconnect(transport))
        with contextlib.suppress(ImportError):
            stream = transport.underlying_transport
            self._splitter = FrameSplitter(stream, self._on_read, size_max=self._bounds.message_bytes_max)
        self._owner.socket_opened(self._number, self)

    def on_ws_frame(self, transport: WSTransport, frame: WSFrame) -> None:
        self._on_frame(transport, frame)
        if self._splitter is not None and not frame.tail_size and not self._parts:
            self._splitter.take_over()
            self._splitter = None

    def on_ws_disconnected(self, transport: WSTransport) -> None:  # noqa: ARG002 - the library's signature
        self._deliver_pending_messages()
        self._owner.socket_ended(self._number, self._ending[:200] or f"{ENDED_WITHOUT_CLOSE} (1006)")

    def send_text(self, data: bytes) -> None:
        """Send a message."""
        if self._transport is not None and _is_writable(self._transport):
            self._transport.send(WSMsgType.TEXT, data)

    def send_ping(self, ping_number: int) -> None:
        """Send a ping, whose answer repeats the number."""
        if self._transport is not None and _is_writable(self._transport):
            self._transport.send_ping(b"%d" % ping_number)

    def set_reading(self, is_on: bool) -> None:
        """Pause or resume reading; while it is paused, TCP makes the exchange wait."""
        if self._transport is not None and not self._transport.is_disconnected:
            stream = self._transport.underlying_transport
            (stream.resume_reading if is_on else stream.pause_reading)()

    def close(self) -> None:
        """Send a close frame and disconnect, without waiting for the exchange's answer."""
        if self._transport is not None and not self._transport.is_disconnected:
            self._transport.send_close(WSCloseCode.OK)
            self._transport.disconnect(graceful=True)

    async def closed(self) -> None:
        """Wait until the connection has closed, and abort it if the peer does not read."""
        if self._transport is None or self._end is None:
            return
        await asyncio.wait([self._end], timeout=_CLOSE_SECONDS)
        if not self._end.done():
            self._transport.disconnect(graceful=False)
            await asyncio.wait([self._end], timeout=_CLOSE_SECONDS)

    def _on_read(self, messages: list[bytes]) -> None:
        self._owner.socket_messages(self._number, messages, self._wall_ns())

    def _on_frame(self, transport: WSTransport, frame: WSFrame) -> None:
        kind = frame.msg_type
        messages = self._messages
        is_whole = frame.fin and not self._parts and not frame.rsv1
        # The library lets a frame over the bound pass when it is in its buffer already.
        if kind in _MESSAGE_TYPES and is_whole and frame.payload_size <= self._bounds.message_bytes_max:
            if not messages:
                self._received_ns = self._wall_ns()
            messages.append(frame.get_payload_as_bytes())
            if not frame.tail_size or len(messages) == _BATCH_MAX:
                self._deliver_pending_messages()
            elif len(messages) == 1:
                # The read may end inside a frame, and the messages before it must not wait for its rest.
                asyncio.get_running_loop().call_soon(self._deliver_pending_messages)
            return
        self._deliver_pending_messages()
        received_ns = self._wall_ns()
        if kind in _DATA_FRAME_TYPES:
            self._on_fragment(transport, frame, received_ns)
        elif kind == WSMsgType.CLOSE:
            code = frame.get_close_code()
            self._ending = self._ending or f"{CLOSED_BY_EXCHANGE} with {code} {frame.get_close_reason() or ''}"
            transport.send_close(WSCloseCode.OK if code == WSCloseCode.NO_INFO else code)
            transport.disconnect()
        elif kind == WSMsgType.PONG and (payload := frame.get_payload_as_bytes()).isdigit():
            self._owner.socket_pong(self._number, int(payload), received_ns)
        else:
            if kind == WSMsgType.PING and _is_writable(transport):
                transport.send_pong(frame.get_payload_as_bytes())
            self._owner.socket_alive(self._number, received_ns)

    def _deliver_pending_messages(self) -> None:
        if messages := self._messages:
            self._messages = []
            self._owner.socket_messages(self._number, messages, self._received_ns)

    def _on_fragment(self, transport: WSTransport, frame: WSFrame, received_ns: int) -> None:
        """Put a message of several frames together, within the bound."""
        self._size += frame.payload_size
        is_first = frame.msg_type != WSMsgType.CONTINUATION
        if self._size > self._bounds.message_bytes_max or frame.rsv1 or is_first == bool(self._parts):
            self._ending = f"{BROKEN_PROTOCOL}: frames out of turn, compressed, or too many bytes"
            transport.disconnect(graceful=False)
            return
        self._parts.append(frame.get_payload_as_bytes())
        if frame.fin:
            data = b"".join(self._parts)
            self._parts = []
            self._size = 0
            self._owner.socket_messages(self._number, [data], received_ns)
        else:
            self._owner.socket_alive(self._number, received_ns)


def _is_writable(transport: WSTransport) -> bool:
    """Return whether the peer is still open. A failed write would discard the connection's unread messages."""
    stream = transport.underlying_transport
    if stream.is_closing() or (socket := stream.get_extra_info("socket")) is None or socket.fileno() < 0:
        return False
    poller = select.poll()
    poller.register(socket.fileno(), _PEER_CLOSED)
    return not poller.poll(0)


async def _wait_for_disconnect(transport: WSTransport) -> None:
    """Wait for the disconnect and suppress its error, which was reported already."""
    with contextlib.suppress(WSError):
        await transport.wait_disconnected()


async def open_socket(
    socket: LiveSocket,
    url: str,
    *,
    wall_ns: int,
    bounds: SocketBounds,
    headers: Mapping[str, str] | None = None,
    proxy_url: str = "",
) -> CallOutcome | None:
    """Connect a socket; None when it is up, else what the exchange or the network answered.

    Args:
        socket: notified when it is up.
        url: ``ws`` or ``wss``.
        wall_ns: for dates in headers.
        bounds: the connection's size limits.
        headers: sent with the handshake. They may hold an API key, so they disable redirects.
        proxy_url: empty for the proxy of the environment.
    """
    proxy = proxy_for(url, proxy_url)
    has_connected = False

    async def connect(target: WSParsedURL) -> sockets.socket:
        nonlocal has_connected
        connected = await _connect(target)
        has_connected = True
        return connected

    try:
        async with asyncio.timeout(_OPEN_SECONDS):
            await ws_connect(
                lambda: socket,
                url,
                websocket_handshake_timeout=_OPEN_SECONDS,
                max_frame_size=bounds.message_bytes_max,
                enable_auto_pong=False,
                extra_headers={"User-Agent": USER_AGENT, **(headers or {})},
                ssl_context=trust_store(),
                socket_factory=connect,
                proxy=proxy,
                proxy_ssl_context=trust_store() if proxy and proxy.startswith("https") else None,
                max_redirects=0 if headers else 2,
                logger_name=_SILENT_LOGGER,
            )
    except WSHandshakeError as error:
        return _classify_handshake_error(error, wall_ns)
    except (OSError, TimeoutError, WSError, ValueError) as error:
        text = f"no connection to {describe_failure(error, url, proxy)}"
        # Behind a proxy that has answered, it is not known whether the exchange has seen the attempt.
        return CallOutcome(OutcomeKind.TRANSIENT, text, is_unreachable=not has_connected)
    if not socket.has_opened:
        # picows returns normally if the peer closes before it has answered the upgrade.
        return CallOutcome(OutcomeKind.TRANSIENT, "no WebSocket answer: the connection was closed in the handshake")
    return None


async def _connect(url: WSParsedURL) -> sockets.socket:
    """Connect to the first address that answers; uvloop's ``create_connection`` would wait for each in turn."""
    addresses = await asyncio.shield(_shared_dns_lookup(url.host, url.port))
    async with asyncio.timeout(_TCP_SECONDS):
        return await start_connection(addresses, happy_eyeballs_delay=_NEXT_ADDRESS_SECONDS)


def _shared_dns_lookup(host: str, port: int) -> asyncio.Future[Any]:
    """Return the pending DNS lookup, or a new one. Lookups cannot be cancelled, and would pile up in an outage."""
    loop = asyncio.get_running_loop()
    key = (loop, host, port)

    def forget(lookup: asyncio.Future[Any]) -> None:
        del _LOOKUPS[key]
        if not lookup.cancelled():
            # Retrieve the error, or asyncio would log it if no caller is waiting any more.
            lookup.exception()

    if key not in _LOOKUPS:
        _LOOKUPS[key] = asyncio.ensure_future(loop.getaddrinfo(host, port, type=sockets.SOCK_STREAM))
        _LOOKUPS[key].add_done_callback(forget)
    return _LOOKUPS[key]


def _classify_handshake_error(error: WSHandshakeError, wall_ns: int) -> CallOutcome:
    """Classify the HTTP answer by its status; its body may be anything."""
    response = error.response
    if response is None or response.status == 101:
        return CallOutcome(OutcomeKind.TRANSIENT, f"no WebSocket answer: {error}")
    answer = HttpAnswer(
        status=int(response.status),
        retry_after=response.headers.get("Retry-After"),
        date=response.headers.get("Date"),
        text=(error.raw_body or b"")[:ERROR_TEXT_MAX].decode("utf-8", "replace"),
    )
    outcome = classify(answer, wall_ns=wall_ns, body_kind=lambda _: None)
    return (
        outcome if outcome.kind is not OutcomeKind.OK else CallOutcome(OutcomeKind.TRANSIENT, f"HTTP {answer.status}")
    )
