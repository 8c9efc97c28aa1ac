"""Settings of the gateway."""

from __future__ import annotations

from contextlib import suppress
from ipaddress import IPv4Address
from typing import Annotated, ClassVar, Literal

from pydantic import Field, field_validator
from pydantic_settings import SettingsConfigDict

from relay.config.forms import Endpoint, Endpoints
from relay.config.parts import PartSettings

__all__ = ["GatewaySettings"]


class GatewaySettings(PartSettings):
    """Gateway settings: TOML table ``[gateway]``, environment ``RELAY_GATEWAY_…``."""

    application: ClassVar[str] = "gateway"
    model_config = SettingsConfigDict(
        frozen=True, extra="forbid", env_prefix="RELAY_GATEWAY_", env_nested_delimiter="__"
    )

    source_id: str = Field("relay", min_length=1, max_length=64, description="name in heartbeats")
    request_endpoint: Endpoint = Field("tcp://127.0.0.1:5559", description="ROUTER for clients' requests")
    subscribe_endpoint: Endpoint = Field("tcp://127.0.0.1:5558", description="XPUB for clients' subscriptions")
    fast_path_endpoint: Endpoint = Field("tcp://127.0.0.1:5556", description="XSUB for ingestors' publishers")
    manager_publish_endpoint: Endpoints = Field(
        "tcp://127.0.0.1:5557", description="the manager's XPUB; comma-separated for a cluster"
    )
    manager_request_endpoint: Endpoints = Field(
        "tcp://127.0.0.1:5560", description="the manager's ROUTER; comma-separated for a cluster"
    )
    request_bytes_max: int = Field(64 * 1024, ge=1024, le=16 * 1024 * 1024)
    """Largest request that is accepted."""
    request_frames_max: int = Field(8, ge=2, le=64)
    """Most frames in a request."""
    published_bytes_max: int = Field(1024 * 1024, ge=1024, le=64 * 1024 * 1024)
    """Largest published frame that is accepted."""
    client_queue_max: int = Field(10_000, ge=1, le=10_000_000, description="messages kept for one slow subscriber")
    request_queue_max: int = Field(1_000, ge=1, le=1_000_000)
    """Requests buffered for each peer."""
    connections_max: int = Field(4_096, ge=16, le=65_535)
    """Connections to provide file descriptors for."""
    connections_per_address: int = Field(256, ge=1, le=65_535)
    """With keys: most connections from one IP address to one port."""
    io_threads: int = Field(1, ge=1, le=64)
    """ZeroMQ's I/O threads. With keys, they encrypt each message once for every subscriber."""
    heartbeat_ms: int = Field(5_000, ge=100, le=600_000)
    """ZeroMQ heartbeat interval; a peer that misses three is disconnected."""
    native_forwarding: bool = Field(True, description="forward market data in the accelerator, if it is installed")
    tick_rings: bool = Field(
        True,
        description="receive ticks from local ingestors through shared memory, if the accelerator is installed",
    )
    idle: Literal["sleep", "spin"] = Field(
        "sleep", description="how to wait for ticks in shared memory: sleep, or spin, which keeps a processor busy"
    )
    processors: tuple[Annotated[int, Field(ge=0)], ...] = Field(
        (), description="CPUs to pin the gateway's loop to; empty for no pinning"
    )
    client_broadcast: bool = Field(
        True,
        description="serve clients on this host through shared memory, if the accelerator is installed",
    )
    client_broadcast_bytes: int = Field(16 * 1024 * 1024, ge=4096, le=1024 * 1024 * 1024)
    """How far a shared-memory client may lag; rounded up to a power of two that holds 8 of the largest messages."""
    udp_group: str = ""
    """Multicast group for market data, such as 239.10.0.1:40123 (odd last byte); empty is off. Trusted LANs only."""
    udp_topics: tuple[str, ...] = ()
    """Patterns of the topics that multicast may carry, such as ``BTC/*``. Empty: all without keys, none with keys."""
    udp_interface: str = ""
    """Local IPv4 address that UDP is sent from; empty: that of subscribe_endpoint, or else the default route's."""
    udp_unicast_clients: int = Field(0, ge=0, le=256)
    """How many clients may each get a UDP stream of their own, where multicast does not reach them."""
    drain_ms: int = Field(2_000, ge=0, le=60_000, description="how long SIGTERM waits for replies in flight")
    events_endpoint: str = Field(default="", pattern=r"^(tcp://[^\s/]+:(\d{1,5}|\*))?$")
    """ROUTER for user events. Empty: port 5571 if requests use 5559, else a free port; clients look it up."""
    readers: tuple[Endpoint, ...] = ()
    """Where clients reach ``relay reader``; ``tcp://*:5562`` means the host at which they reach this gateway."""
    catalog_uri: str = Field("", description="Iceberg catalog as a client reaches it, without secrets")
    catalog_name: str = "lake"
    """Name of the Iceberg catalog, as announced to clients."""
    warehouse: str = ""
    """Location of the tables, as announced to clients."""
    object_store_endpoint: str = ""
    """S3 endpoint, as announced to clients."""
    simulated: bool = False
    """Tell clients that prices are simulated, because the ingestors use the simulated exchange."""
    recorded_ticker: str = ""
    """The ticker that the simulated exchange serves from a recording."""
    lacks_notifier: bool = False
    """Tell clients that the platform runs no notifier. ``relay up`` sets it."""
    status_hosts: tuple[str, ...] = ()
    """Further ``Host`` names that the status endpoint answers to when it is bound to loopback."""
    status_address: str = "127.0.0.1"
    """Address that the status endpoint binds."""
    status_port: int = Field(9101, ge=0, le=65_535)
    """Port of ``/health``, ``/status`` and ``/metrics``; 0 picks a free one."""

    @field_validator("udp_group")
    @classmethod
    def _check_group(cls, group: str) -> str:
        host, _, port = group.partition(":")
        with suppress(ValueError):
            if not group or (IPv4Address(host).is_multicast and int(IPv4Address(host)) % 2 and 0 < int(port) < 65_536):
                return group
        raise ValueError("expected a multicast address with an odd last byte, and a port, such as 239.10.0.1:40123")

    @property
    def uses_udp(self) -> bool:
        """Whether market data is offered over UDP."""
        return bool(self.udp_group or self.udp_unicast_clients)
