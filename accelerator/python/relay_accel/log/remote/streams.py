"""A byte stream to a server, over each transport."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple, Self
from urllib.parse import parse_qsl, unquote, urlsplit

from relay_accel.log.errors import invalid
from relay_accel.log.tunnel import Tunnel

__all__ = ["WEBSOCKET_BYTES_MAX", "Address", "Stream", "open_stream"]

WEBSOCKET_BYTES_MAX = 1 << 20
_SCHEMES = ("tcp", "tls", "quic", "ws", "wss")
_OPTIONS = ("token", "ca_file", "timeout", "reconnect_interval")


@dataclass(frozen=True, slots=True)
class Address:
    """A parsed connection string."""

    scheme: str
    host: str
    port: int
    user: str
    password: str = field(repr=False)
    token: str = field(repr=False)
    ca_file: str
    timeout: float
    reconnect_interval: float

    @classmethod
    def parse(cls, url: str, **overrides: object) -> Self:
        """Parse a URL. Errors do not quote it, because it may hold a password."""
        expected = invalid(
            f"expected [SCHEME://][USER[:PASSWORD]@]HOST:PORT[?OPTION=VALUE], with a scheme of {', '.join(_SCHEMES)}, "
            f"options of {', '.join(_OPTIONS)}, and times above 0 and up to 86400 s"
        )
        try:
            parts = urlsplit(url if "://" in url else f"tcp://{url}")
            options, port = dict(parse_qsl(parts.query, strict_parsing=True)), parts.port
            given = {"user": unquote(parts.username or ""), "password": unquote(parts.password or ""), **options}
            given |= {name: str(value) for name, value in overrides.items() if value is not None}
            timeout, interval = float(given.get("timeout", 30)), float(given.get("reconnect_interval", 0.2))
        except ValueError:
            raise expected from None
        is_known = parts.scheme in _SCHEMES and options.keys() <= set(_OPTIONS) and parts.path in ("", "/")
        if not (is_known and parts.hostname and port and 0 < timeout <= 86_400 and 0 < interval <= 86_400):
            raise expected
        user, password, token, ca_file = (given.get(name, "") for name in ("user", "password", "token", "ca_file"))
        if bool(user) != bool(password) + bool(token):
            raise invalid("expected a user together with either a password or a token")
        if ca_file and parts.scheme in ("tcp", "ws"):
            raise invalid(f"{parts.scheme}:// is not encrypted; with ca_file use tls://, quic:// or wss://")
        return cls(parts.scheme, parts.hostname, port, user, password, token, ca_file, timeout, interval)

    def __str__(self) -> str:
        return f"{self.scheme}://{f'[{self.host}]' if ':' in self.host else self.host}:{self.port}"


class Stream(NamedTuple):
    """A byte stream. ``receive(timeout)`` returns the next bytes, empty at the end. Failures raise :class:`OSError`."""

    send: Callable[[bytes], None]
    receive: Callable[[float], bytes]
    close: Callable[[], None]


def open_stream(address: Address) -> Stream:
    """Connect, and verify the server's certificate if the transport has one."""
    if address.scheme == "quic":
        tunnel = Tunnel("dial", address.host, address.port, address.ca_file or ssl.get_default_verify_paths().cafile)
        return _socket_to_stream(tunnel.socket, tunnel.close)
    try:
        tls = ssl.create_default_context(cafile=address.ca_file or None) if address.scheme in ("tls", "wss") else None
    except OSError as error:
        raise invalid(f"expected PEM certificates in {address.ca_file}: {error}") from error
    plain = socket.create_connection((address.host, address.port), address.timeout)
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connected = tls.wrap_socket(plain, server_hostname=address.host) if tls else plain
    stream = _socket_to_stream(connected, connected.close)
    try:
        return _wrap_in_websocket(address, stream) if address.scheme in ("ws", "wss") else stream
    except BaseException:
        stream.close()
        raise


def _socket_to_stream(connected: socket.socket, close: Callable[[], None]) -> Stream:
    def receive(timeout: float) -> bytes:
        connected.settimeout(timeout)
        return connected.recv(96 << 10)

    return Stream(connected.sendall, receive, close)


def _wrap_in_websocket(address: Address, inner: Stream) -> Stream:
    """Wrap a stream in the WebSocket protocol, using the sans-I/O layer of ``websockets``.

    The library's threaded client shares a TLS socket between threads, which is unsafe.
    """
    try:
        from websockets.client import ClientProtocol
        from websockets.frames import DATA_OPCODES, Frame
        from websockets.protocol import State
        from websockets.uri import parse_uri
    except ImportError as error:
        raise invalid("ws:// and wss:// need relay-accel[websocket]; install it", code="NOT_INSTALLED") from error
    protocol = ClientProtocol(parse_uri(f"{address}/kafka"), max_size=WEBSOCKET_BYTES_MAX)

    def advance(timeout: float) -> bytes:
        inner.send(b"".join(protocol.data_to_send()))
        if not (data := inner.receive(timeout)):
            raise ConnectionError("the server closed the connection")
        protocol.receive_data(data)
        if failure := protocol.handshake_exc or protocol.parser_exc:
            raise ConnectionError(str(failure))
        return b"".join(e.data for e in protocol.events_received() if isinstance(e, Frame) and e.opcode in DATA_OPCODES)

    def send(data: bytes) -> None:
        for start in range(0, len(data) if protocol.state is State.OPEN else 0, WEBSOCKET_BYTES_MAX):
            protocol.send_binary(data[start : start + WEBSOCKET_BYTES_MAX])
            inner.send(b"".join(protocol.data_to_send()))

    def receive(timeout: float) -> bytes:
        while protocol.state is State.OPEN:
            if data := advance(timeout):
                return data
        return b""

    protocol.send_request(protocol.connect())
    while protocol.state is State.CONNECTING:
        advance(address.timeout)
    return Stream(send, receive, inner.close)
