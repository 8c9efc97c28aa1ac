"""The Kafka-protocol server of a log, and its users."""

from __future__ import annotations

import hashlib
import hmac
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntFlag
from typing import Literal, NamedTuple, Self

from relay_accel._log import ServerHandle
from relay_accel.log.errors import invalid

__all__ = ["Permission", "Scram", "Server", "ServerOptions", "User"]

_BOUNDS = {
    "port": (0, 65_535),
    "num_partitions": (1, 1000),
    "request_bytes_max": (1024, 128 << 20),
    "pool_bytes": (1 << 20, 1 << 40),
    "connections_max": (1, 16_000),
    "idle_seconds": (0.001, 10**9),
}


class Permission(IntFlag):
    """What a user may do. READ, WRITE and MANAGE include DESCRIBE; INSPECT shows the server's folder and settings."""

    NONE = 0
    DESCRIBE = 1
    READ = 2
    WRITE = 4
    MANAGE = 8
    INSPECT = 16
    ALL = 31


class Scram(NamedTuple):
    """A SCRAM-SHA-512 verifier (RFC 5802)."""

    salt: bytes
    iterations: int
    stored_key: bytes
    server_key: bytes

    @classmethod
    def of(cls, password: str, *, iterations: int = 16_384) -> Self:
        """Derive a verifier with a random salt."""
        salt = secrets.token_bytes(16)
        salted = hashlib.pbkdf2_hmac("sha512", password.encode(), salt, iterations)
        client_key, server_key = (hmac.digest(salted, label, "sha512") for label in (b"Client Key", b"Server Key"))
        return cls(salt, iterations, hashlib.sha512(client_key).digest(), server_key)


@dataclass(frozen=True, slots=True, kw_only=True)
class User:
    """A user of a server.

    Attributes:
        scram: for logins with SCRAM-SHA-512.
        tokens: for logins with PLAIN: each token's SHA-256, and its expiry in Unix milliseconds or None.
        everywhere, streams, topics: permissions, which add up. ``*`` in a name matches any text.
    """

    scram: Scram | None = field(default=None, repr=False)
    tokens: dict[bytes, int | None] = field(default_factory=dict, repr=False)
    everywhere: Permission = Permission.NONE
    streams: dict[str, Permission] = field(default_factory=dict)
    topics: dict[str, Permission] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerOptions:
    """How a server runs.

    Attributes:
        host: an address beyond loopback needs users or ``trusted_network``.
        port: the port of the first shard; further shards use the following ports. 0 picks free ones.
        advertised_host, advertised_port: the address given to clients; by default the one they connected to.
        shards: ``auto`` (one, not pinned), a count, ``all``, a CPU range ``a..b``, ``numa:auto`` or
            ``numa:nodes=0,1;cores=4;no_ht=true``.
        num_partitions: the default partition count, also for topics that are created on demand.
        pool_bytes: while request and response buffers take this much, large requests and fetches wait.
        idle_seconds: a connection that is silent for this long is closed.
    """

    host: str = "127.0.0.1"
    port: int = 9092
    advertised_host: str = ""
    advertised_port: int | None = None
    shards: str = "auto"
    io_backend: Literal["syscalls", "io_uring"] = "syscalls"
    auto_create_topics: bool = True
    num_partitions: int = 1
    request_bytes_max: int = 100 << 20
    pool_bytes: int = 256 << 20
    connections_max: int = 4096
    idle_seconds: float = 600.0
    trusted_network: bool = False

    def __post_init__(self) -> None:
        for name, (least, most) in _BOUNDS.items():
            if not least <= getattr(self, name) <= most:
                raise invalid(f"expected {name} from {least} to {most}, got {getattr(self, name)}")


class Server:
    """A running server, from :meth:`Log.serve`.

    Attributes:
        ports: the port of each shard.
        address: ``host:port``, for a client's ``bootstrap.servers``.
    """

    def __init__(self, handle: ServerHandle, options: ServerOptions) -> None:
        self._handle = handle
        self.ports = handle.ports
        self.address = f"[{options.host}]:{self.ports[0]}" if ":" in options.host else f"{options.host}:{self.ports[0]}"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def is_running(self) -> bool:
        """Whether every shard is serving."""
        return self._handle.is_running()

    @property
    def pool_bytes(self) -> int:
        """The size of the buffers in use."""
        return self._handle.pool_bytes()

    def clients(self) -> list[str]:
        """Return the address of each connected client."""
        return self._handle.clients()

    def set_users(self, users: Mapping[str, User]) -> None:
        """Replace the users. It applies to open connections too, from their next request."""
        self._handle.set_users(dict(users))

    def close(self) -> None:
        """Close all connections. The log stays open."""
        self._handle.close()
