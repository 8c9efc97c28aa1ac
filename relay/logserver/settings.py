"""Settings of the log server."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, ClassVar, Literal, Self

from pydantic import Field, model_validator
from pydantic_settings import SettingsConfigDict

from relay.config.parts import PartSettings
from relay.observability.hosts import is_loopback

__all__ = ["EventLogSettings"]

_WILDCARDS = ("0.0.0.0", "::")  # noqa: S104
_Host = Annotated[str, Field(pattern=r"^[a-z0-9_.:-]{1,255}$")]


class EventLogSettings(PartSettings):
    """Log server settings: TOML table ``[eventlog]``, environment ``RELAY_EVENTLOG_…``."""

    application: ClassVar[str] = "eventlog"
    model_config = SettingsConfigDict(env_prefix="RELAY_EVENTLOG_", coerce_numbers_to_str=True)

    folder: Path = Path(".data/eventlog")
    """Holds the topics and the consumers' offsets."""
    host: str = "127.0.0.1"
    """Address to bind; beyond loopback it needs keys."""
    port: int = Field(9092, ge=0, le=65_535)
    """Kafka port of the first shard; further shards take the following ports. 0 picks free ones."""
    advertised_host: str = Field("", max_length=255)
    """Host announced to clients; empty for the address that they connected to."""
    advertised_port: int | None = Field(None, ge=1, le=65_535)
    """First port announced to clients, for use behind a port mapping."""
    shards: str = "auto"
    """``auto`` (one, not pinned), a count, ``all``, CPUs ``a..b``, ``numa:auto`` or ``numa:nodes=0;cores=4``."""
    io_backend: Literal["syscalls", "io_uring"] = "syscalls"
    """How files are synced. Most container engines forbid io_uring by default."""
    sync: Literal["ack", "interval", "none"] = "ack"
    """Default of the topics' ``relay.sync``: before each acknowledgement, every ``flush.ms``, or every 30 s."""
    topic_defaults: dict[str, str] = Field({})
    """Defaults of other topic settings, such as ``{"retention.ms": "3600000"}``."""
    auto_create_topics: bool = True
    """Create a topic when a producer asks for an unknown one."""
    num_partitions: int = Field(1, ge=1, le=1000)
    """Kafka's ``num.partitions``: for a topic that is created on demand, or without a number of partitions."""
    index_cache: Literal["all", "open_segment", "none"] = "open_segment"
    """Which segments' indexes stay in memory."""
    cleanup_seconds: float = Field(60, ge=0.1, le=86_400)
    """How often retention is applied."""
    request_bytes_max: int = Field(100 << 20, ge=1024, le=128 << 20)
    """A larger request closes its connection."""
    pool_bytes: int = Field(256 << 20, ge=1 << 20, le=1 << 40)
    """While request and response buffers take this much, large requests and fetches wait."""
    connections_max: int = Field(4096, ge=1, le=16_000)
    """Further connections are closed."""
    idle_seconds: float = Field(600, ge=1, le=10**9)
    """A connection that is silent for this long is closed."""
    status_hosts: tuple[str, ...] = ()
    """Further ``Host`` names that the status endpoint answers to when it is bound to loopback."""
    status_address: str = "127.0.0.1"
    """Address that the status endpoint binds."""
    status_port: int = Field(9106, ge=0, le=65_535)
    """Port of ``/health``, ``/status`` and ``/metrics``; 0 picks a free one."""
    tls_port: int | None = Field(None, ge=1, le=65_535)
    """Serve Kafka's protocol over TLS on this port."""
    quic_port: int | None = Field(None, ge=1, le=65_535)
    """Serve Kafka's frames over QUIC on this UDP port."""
    websocket_port: int | None = Field(None, ge=1, le=65_535)
    """Serve Kafka's frames over WebSocket on this port."""
    http_port: int | None = Field(None, ge=1, le=65_535)
    """Serve the HTTP API on this port."""
    pubsub_port: int | None = Field(None, ge=1, le=65_535)
    """Serve the five-frame publish/subscribe protocol on this port."""
    transport_host: _Host = "127.0.0.1"
    """Address that those five ports bind; beyond loopback it needs keys and a certificate."""
    transport_names: tuple[_Host, ...] = ()
    """Names or addresses by which clients reach those ports. Kafka clients on the TLS port are given the first."""
    transport_origins: tuple[str, ...] = ()
    """Web pages that may use HTTP and WebSocket, such as ``https://charts.example``."""
    transport_connections_max: int = Field(256, ge=1, le=4096)
    """Further connections to one of those ports are closed."""
    tls_certificate: Path | None = None
    """PEM certificate chain. With it, all five ports are encrypted."""
    tls_key: Path | None = None
    """PEM private key of the certificate."""
    tls_self_signed: bool = False
    """Create the certificate and key if neither file exists."""

    @property
    def transport_ports(self) -> dict[str, int]:
        """The optional transports that are switched on."""
        names = ("tls", "quic", "websocket", "http", "pubsub")
        return {name: port for name in names if (port := getattr(self, f"{name}_port"))}

    @property
    def server_names(self) -> tuple[str, ...]:
        """What clients of the optional transports may call this server, the advertised name first."""
        names = dict.fromkeys((*self.transport_names, self.transport_host, "localhost", "127.0.0.1", "::1"))
        return tuple(name for name in names if name not in _WILDCARDS)

    @model_validator(mode="after")
    def _check_transports(self) -> Self:
        is_private = self.trusted_network or self.transport_host == "localhost" or is_loopback(self.transport_host)
        wants_tls = self.tls_port or self.quic_port or self.tls_self_signed or self.tls_certificate or self.tls_key
        if (wants_tls or not is_private) and not (self.tls_certificate and self.tls_key):
            raise ValueError(
                "expected tls_certificate and tls_key for TLS, for QUIC, and for a transport_host beyond loopback; "
                "with tls_self_signed the two files are created"
            )
        if wants_tls and not self.transport_ports:
            raise ValueError("a certificate does not encrypt the plain Kafka port; set tls_port as well")
        if self.transport_host in _WILDCARDS and not self.transport_names:
            raise ValueError(f"expected transport_names, because clients cannot connect to {self.transport_host}")
        return self
