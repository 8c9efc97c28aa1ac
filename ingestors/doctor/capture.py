"""Keeps the traffic of the checks in the format that ``relay simulation --replay`` reads."""

from __future__ import annotations

import gzip
from collections.abc import Iterable
from typing import BinaryIO

from ingestors.exchanges.network import without_credentials
from relay.files.capture_lines import ANSWER, CONNECTED, SENT, encode_message_line, format_capture_line

__all__ = ["Capture", "SocketCapture"]


class SocketCapture:
    """The captured lines of one connection. The URL's fragment names the exchange, since a custom host would not."""

    def __init__(self, url: str, exchange: str) -> None:
        self._url = f"{without_credentials(url)}#{exchange}"
        self.lines: list[bytes] = []

    def opened(self, wall_ns: int) -> None:
        """Record that the connection has opened."""
        self.lines.append(format_capture_line(self._url, CONNECTED, wall_ns))

    def sent(self, data: bytes, wall_ns: int) -> None:
        """Record a sent message."""
        self.lines.append(format_capture_line(self._url, SENT, wall_ns, encode_message_line(data)))

    def received(self, data: bytes, wall_ns: int) -> None:
        """Record a received message."""
        self.lines.append(format_capture_line("", b"", wall_ns, encode_message_line(data)))


class Capture:
    """All connections and REST answers. Headers are never kept, because they may hold a key."""

    def __init__(self) -> None:
        self._sockets: list[tuple[SocketCapture, list[bytes]]] = []
        self._answers: dict[str, list[bytes]] = {}

    def add(self, exchange: str, socket: SocketCapture) -> None:
        """Add a connection. The REST answers so far precede its messages, since parsing may need the market list."""
        self._sockets.append((socket, self._answers.pop(exchange, [])))

    def answered(self, exchange: str, url: str, body: bytes, wall_ns: int) -> None:
        """Record a REST answer."""
        line = format_capture_line(without_credentials(url), ANSWER, wall_ns, encode_message_line(body))
        self._answers.setdefault(exchange, []).append(line)

    def write(self, file: BinaryIO, secrets: Iterable[str]) -> None:
        """Write the capture with gzip. ``secrets`` are removed, in case an exchange has echoed one."""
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
