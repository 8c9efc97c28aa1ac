"""The server's end of a WebSocket over TLS, on a blocking socket, for a stand-in that writes frames from a thread."""

from __future__ import annotations

import base64
import hashlib
import re
import socket
import ssl
import threading
from collections.abc import Iterable, Iterator

__all__ = ["PING", "PONG", "TEXT", "TlsSocket", "frame"]

TEXT = 1
PING = 9
PONG = 10
_CLOSE = 8
_KEY = re.compile(rb"sec-websocket-key: *(\S+)", re.IGNORECASE)
_KEY_SUFFIX = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
"""RFC 6455, 1.3."""
_UPGRADE = b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
_LENGTH_BYTES = {126: 2, 127: 8}


def frame(opcode: int, payload: bytes) -> bytes:
    """Return a whole message of a server."""
    size = len(payload)
    if size < 126:
        return bytes([0x80 | opcode, size]) + payload
    length = b"\x7e" + size.to_bytes(2) if size < 2**16 else b"\x7f" + size.to_bytes(8)
    return bytes([0x80 | opcode]) + length + payload


class TlsSocket:
    """One thread may read while another writes, which an ``SSLSocket`` does not allow.

    Every method raises ``OSError`` once the client has gone.
    """

    def __init__(self, peer: socket.socket, context: ssl.SSLContext) -> None:
        peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._peer = peer
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._lock = threading.Lock()

    def accept(self) -> None:
        """Answer the handshakes of TLS and of the WebSocket."""
        request = b""
        while not request.endswith(b"\r\n\r\n"):
            request += self._read(1)
        if (key := _KEY.search(request)) is None:
            raise ConnectionError("expected a WebSocket handshake")
        digest = hashlib.sha1(key[1] + _KEY_SUFFIX, usedforsecurity=False).digest()
        self.write([_UPGRADE + b"Sec-WebSocket-Accept: %s\r\n\r\n" % base64.b64encode(digest)])

    def messages(self) -> Iterator[tuple[int, bytes]]:
        """Yield the opcode and payload of each of the client's frames, until it closes."""
        while True:
            first, second = self._read(2)
            size = second & 0x7F
            if size in _LENGTH_BYTES:
                size = int.from_bytes(self._read(_LENGTH_BYTES[size]))
            mask = self._read(4)
            payload = bytes(byte ^ mask[index % 4] for index, byte in enumerate(self._read(size)))
            if first & 0x0F == _CLOSE:
                return
            yield first & 0x0F, payload

    def write(self, pieces: Iterable[bytes | memoryview]) -> None:
        """Send each piece as a TLS record and a write of its own."""
        with self._lock:
            for piece in pieces:
                self._tls.write(piece)
                self._peer.sendall(self._outgoing.read())

    def _read(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            if part := self._decrypted(size - len(data)):
                data += part
            elif received := self._peer.recv(65_536):
                with self._lock:
                    self._incoming.write(received)
            else:
                raise ConnectionError("the client has closed")
        return data

    def _decrypted(self, size: int) -> bytes:
        with self._lock:
            try:
                return self._tls.read(size)
            except ssl.SSLWantReadError:
                # The first reads carry out the handshake.
                self._peer.sendall(self._outgoing.read())
                return b""
