"""The TCP connections of one bound socket. libzmq can neither meter nor drop a peer, so this uses the descriptors."""

from __future__ import annotations

import socket
import struct
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass

import zmq

from relay.access.rates import TokenBucket
from relay.access.table import Role
from relay.transport.sockets import Socket, receive

__all__ = ["AcceptedConnection", "Connections", "PortRules", "receive_and_disconnect"]

_HEARTBEAT_BYTES_PER_SECOND = 2_048
_BYTES_RECEIVED = struct.Struct("128xQ")
"""``tcpi_bytes_received`` of Linux's ``struct tcp_info``."""


@dataclass(frozen=True, slots=True)
class PortRules:
    """Who may connect to a port, and how much one connection may send.

    Attributes:
        name: unique in the process; shown in the audit log.
        roles: a key needs one of them.
        bytes_per_second, bytes_burst: 0 for no limit.
        warns_only: without keys and beyond loopback, warn instead of refusing to start.
    """

    name: str
    roles: tuple[Role, ...]
    bytes_per_second: int = 1024 * 1024
    bytes_burst: int = 8 * 1024 * 1024
    connections_per_address: int = 256
    warns_only: bool = False


@dataclass(eq=False, slots=True)
class AcceptedConnection:
    """One accepted connection.

    Attributes:
        handle: a duplicate of libzmq's descriptor, so that it cannot be reused for another connection.
        serial: the number of handshakes before it was accepted.
        public: the peer's public key; empty until its first message has been received.
        unfinished: meters the bytes since its last complete message, which libzmq holds in memory.
    """

    handle: socket.socket
    address: str
    serial: int
    budget: TokenBucket
    public: str = ""
    received: int = 0
    is_open: bool = True
    unfinished: TokenBucket | None = None

    def disconnect(self) -> None:
        """Shut the connection down; libzmq sees a peer that left."""
        self.is_open = False
        with suppress(OSError):
            self.handle.shutdown(socket.SHUT_RDWR)

    def is_flooding(self, now_ns: int) -> bool:
        """Charge the bytes received since the last call to the rate limits; return whether one is exceeded."""
        try:
            info = self.handle.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES_RECEIVED.size)
            (total,) = _BYTES_RECEIVED.unpack(info)
        except OSError, AttributeError, struct.error:
            return False
        fresh = total - self.received
        self.received = total
        unfinished = self.unfinished = self.unfinished or TokenBucket(_HEARTBEAT_BYTES_PER_SECOND, self.budget.burst)
        return bool(fresh and (self.budget.take(now_ns, fresh) or unfinished.take(now_ns, fresh)))


class Connections:
    """The connections of one port, by libzmq's descriptor.

    Attributes:
        keys_at: the keys that were admitted from each address that still has connections.
    """

    def __init__(self, rules: PortRules) -> None:
        self.rules = rules
        self.open: dict[int, AcceptedConnection] = {}
        self.keys_at: dict[str, set[str]] = {}
        self._per_address: Counter[str] = Counter()

    def accept(self, descriptor: int, port: int, serial: int) -> str:
        """Track a new connection. If its address has too many, drop it and return the address."""
        self.remove(descriptor)
        try:
            borrowed = socket.socket(fileno=descriptor)
        except OSError:
            return ""
        try:
            # libzmq may have closed the descriptor already, and its number may be in use again.
            if borrowed.family == socket.AF_UNIX or borrowed.getsockname()[1] != port:
                return ""
            address = str(borrowed.getpeername()[0])
            if self._per_address[address] < self.rules.connections_per_address:
                # Without a spare descriptor the connection could not be revoked, so it is dropped as well.
                with suppress(OSError):
                    budget = TokenBucket(self.rules.bytes_per_second, self.rules.bytes_burst)
                    handle = socket.fromfd(descriptor, borrowed.family, borrowed.type)
                    self.open[descriptor] = AcceptedConnection(handle, address, serial, budget)
                    self._per_address[address] += 1
                    return ""
            borrowed.shutdown(socket.SHUT_RDWR)
        except OSError:
            return ""
        finally:
            borrowed.detach()
        return address

    def remove(self, descriptor: int) -> None:
        """Forget a connection that libzmq has closed."""
        if connection := self.open.pop(descriptor, None):
            connection.is_open = False
            connection.handle.close()
            self._per_address[connection.address] -= 1
            if not self._per_address[connection.address]:
                del self._per_address[connection.address]
                self.keys_at.pop(connection.address, None)

    def count(self, public: str) -> int:
        """Return how many connections are known to use a key."""
        return sum(one.public == public and one.is_open for one in self.open.values())

    def candidates(self, connection: AcceptedConnection) -> set[str]:
        """Return the keys that a connection may be using: a handshake names its address, but not its descriptor."""
        return {connection.public} if connection.public else self.keys_at.get(connection.address, set())

    def disconnect_key(self, public: str) -> None:
        """Drop every connection that may be using a key."""
        for connection in self.open.values():
            if public in self.candidates(connection):
                connection.disconnect()
        for keys in self.keys_at.values():
            keys.discard(public)


def receive_and_disconnect(server: Socket, endpoint: str) -> list[bytes] | None:
    """Receive without blocking from an untracked socket that is bound to ``endpoint``, and drop the sender."""
    try:
        frame = server.recv(zmq.DONTWAIT, copy=False)
    except zmq.Again:
        return None
    with suppress(zmq.ZMQError, OSError, ValueError):
        borrowed = socket.socket(fileno=int(frame[zmq.SRCFD]))
        try:
            # If the sender has left, its descriptor may belong to a connection of another port.
            name = borrowed.getsockname()
            if endpoint.endswith(f"://{name}" if borrowed.family == socket.AF_UNIX else f":{name[1]}"):
                borrowed.shutdown(socket.SHUT_RDWR)
        finally:
            borrowed.detach()
    return [frame.bytes, *((receive(server) or ()) if frame.more else ())]
