"""What publications, subscriptions and sockets have in common."""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Literal, NamedTuple, Self

if TYPE_CHECKING:
    from relay_accel._native import Counters
    from relay_accel._net import _Handle

__all__ = ["Event", "UdpEndpoint", "countdown", "resolve"]


class Event(NamedTuple):
    """A change of connection state, a loss or an error at a UDP endpoint.

    Attributes:
        kind: ``connected`` and ``disconnected`` are about a receiver or a socket's peer. ``joined``, ``lost``,
            ``ended`` and ``timed_out`` are about a publisher's stream. ``undelivered``: a socket gave up on messages.
        peer: the other side's address, where it applies.
        session_id: the publisher's session, where it applies.
        position: where in the stream it happened, in bytes.
        length: bytes that were ``lost``, or messages that were ``undelivered``.
        text: describes an ``error``, or why messages were ``lost``.
    """

    kind: Literal["connected", "disconnected", "joined", "lost", "ended", "timed_out", "undelivered", "error"]
    peer: str | None
    session_id: int | None
    position: int
    length: int
    text: str


class UdpEndpoint:
    """The base class of publications, subscriptions and datagram sockets."""

    _handle: _Handle

    @property
    def address(self) -> str:
        """The local address, with the port that the system chose for port 0."""
        return self._handle.address()

    @property
    def closed(self) -> bool:
        """Whether it can no longer be used."""
        return self._handle.closed()

    def fileno(self) -> int:
        """Return a descriptor for pollers; it becomes readable when there is work."""
        return self._handle.fileno()

    def events(self) -> list[Event]:
        """Return the events since the last call; the newest 1,024 are kept."""
        return [Event(*row) for row in self._handle.events()]

    def counts(self) -> dict[str, int]:
        """Return the totals of packets, bytes, NAKs, retransmissions, losses and dropped datagrams."""
        return dict(self._handle.counts())

    def count_into(self, counters: Counters) -> None:
        """Add this endpoint's traffic to the standard ``net.*`` and ``rel.*`` counters of a set. Call it once."""
        self._handle.count_into(counters)

    def close(self) -> None:
        """Close the socket. Harmless when repeated."""
        self._handle.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_args: object) -> None:
        self.close()


def resolve(address: str) -> str:
    """Return ``host:port`` with a numeric host, IPv4 if the name has both kinds."""
    host, _, port = str(address).rpartition(":")
    if not host or {"/", "?"} & set(host) or not port.isdecimal() or int(port) > 65_535:
        raise ValueError(f"expected an address such as '127.0.0.1:40123' or '[::1]:40123', got {address!r}")
    try:
        found = socket.getaddrinfo(host.strip("[]"), None, type=socket.SOCK_DGRAM)
    except socket.gaierror as error:
        raise socket.gaierror(error.errno, f"cannot resolve {host!r}: {error.strerror}") from None
    family, *_, (ip, *_) = min(found, key=lambda entry: entry[0] != socket.AF_INET)
    return f"{ip}:{int(port)}" if family == socket.AF_INET else f"[{ip}]:{int(port)}"


def countdown(timeout: float | None) -> Iterator[float | None]:
    """Yield the seconds left until a timeout; the last value is 0."""
    if timeout is not None and not timeout >= 0:
        raise ValueError(f"timeout: expected seconds of 0 or more, got {timeout}")
    started, left = time.monotonic(), timeout
    while left != 0:
        yield left
        left = None if timeout is None else max(0, started + timeout - time.monotonic())
    yield 0
