"""Keeps the traffic of the checks in the format that ``relay simulation --replay`` reads."""

from __future__ import annotations

import base64
import gzip
import json
from collections.abc import Iterable
from typing import BinaryIO

from ingestors.exchanges.network import without_credentials

__all__ = ["Capture", "SocketCapture"]


class SocketCapture:
    """The lines of one connection. The URL's fragment names the exchange, which a host of one's own would not."""

    def __init__(self, url: str, exchange: str) -> None:
        self._url = f"{without_credentials(url)}#{exchange}".encode()
        self.lines: list[bytes] = []

    def opened(self, wall_ns: int) -> None:
        """The connection is up."""
        self.lines.append(b"%s <-> %s" % (self._url, _seconds(wall_ns)))

    def sent(self, data: bytes, wall_ns: int) -> None:
        """A message goes out."""
        self.lines.append(b"%s <- %s: %s" % (self._url, _seconds(wall_ns), _text(data)))

    def received(self, data: bytes, wall_ns: int) -> None:
        """A message came."""
        self.lines.append(b"%s: %s" % (_seconds(wall_ns), _text(data)))


class Capture:
    """All connections and REST answers. Headers are never kept, because they may hold a key."""

    def __init__(self) -> None:
        self._sockets: list[tuple[SocketCapture, list[bytes]]] = []
        self._answers: dict[str, list[bytes]] = {}

    def add(self, exchange: str, socket: SocketCapture) -> None:
        """Keep a connection. The exchange's answers so far come before its messages, which may need the market list."""
        self._sockets.append((socket, self._answers.pop(exchange, [])))

    def answered(self, exchange: str, url: str, body: bytes, wall_ns: int) -> None:
        """A REST answer came."""
        line = b"%s -> %s: %s" % (without_credentials(url).encode(), _seconds(wall_ns), _text(body))
        self._answers.setdefault(exchange, []).append(line)

    def write(self, file: BinaryIO, secrets: Iterable[str]) -> None:
        """Write it with gzip; ``secrets`` are taken out, in case that an exchange has repeated one."""
        hidden = [secret.encode() for secret in secrets if secret]
        opened = [(socket.lines, answers) for socket, answers in self._sockets if socket.lines]
        lines = [line for own, answers in opened for line in (own[0], *answers, *own[1:])]
        lines += [line for socket, answers in self._sockets if not socket.lines for line in answers]
        lines += [line for answers in self._answers.values() for line in answers]
        with gzip.GzipFile(filename="", fileobj=file, mode="wb", compresslevel=6) as packed:
            for line in lines:
                clean = line
                for secret in hidden:
                    clean = clean.replace(secret, b"***")
                packed.write(clean + b"\n")


def _seconds(wall_ns: int) -> bytes:
    return b"%d.%06d" % divmod(wall_ns // 1_000, 1_000_000)


def _text(data: bytes) -> bytes:
    """Return one line of JSON: other text becomes a JSON string, and binary data one that begins with ``base64:``."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return b'"base64:%s"' % base64.b64encode(data)
    try:
        json.loads(text)
    except (ValueError, RecursionError):
        return json.dumps(text).encode()
    return data.replace(b"\r", b" ").replace(b"\n", b" ")
