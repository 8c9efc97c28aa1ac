"""Settings of a client: where the relay is, how long to wait, and the credentials of the tables."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated, ClassVar, Literal

from pydantic import Field, SecretStr, model_validator
from pydantic_settings import SettingsConfigDict

from relay.access.key_file import KeyFile, default_key_path
from relay.config import ApplicationSettings

__all__ = ["ClientSettings", "Encoding", "Idle", "Transport"]

Transport = Literal["auto", "tcp", "shm", "udp"]
Idle = Literal["sleep", "spin"]
Encoding = Literal["protobuf", "sbe"]


class ClientSettings(ApplicationSettings):
    """Client settings: TOML table ``[client]``, environment ``RELAY_CLIENT_…``.

    The relay supplies the tables' location, unless it is set here. Credentials never come from the relay.
    """

    application: ClassVar[str] = "client"
    model_config = SettingsConfigDict(
        frozen=True, extra="forbid", env_prefix="RELAY_CLIENT_", env_nested_delimiter="__"
    )

    host: str = Field("127.0.0.1", min_length=1, description="host of the relay")
    key: Path | None = None
    """Key file, or ``off``; default: ``~/.config/market-relay/client.key``, if it is for this host."""
    request_port: int = Field(5559, ge=1, le=65_535)
    """The gateway's port for requests."""
    subscribe_port: int = Field(5558, ge=1, le=65_535)
    """The gateway's port for subscriptions."""
    request_endpoint: str = Field("", description="tcp://HOST:PORT; empty: built from host and request_port")
    subscribe_endpoint: str = Field("", description="tcp://HOST:PORT; empty: built from host and subscribe_port")

    transport: Transport = "auto"
    """For market data: tcp, shm, udp, or auto, which tries shared memory, then the gateway's multicast, then TCP."""
    udp_interface: str = ""
    """Local IPv4 address that receives UDP; empty: the one that reaches the gateway."""
    encoding: Encoding = Field(
        "protobuf", description="encoding of ticks, bars and gaps in shared memory: protobuf or sbe"
    )
    idle: Idle = Field(
        "sleep", description="how to wait on shared memory: sleep, or spin, which keeps a processor busy"
    )

    processors: tuple[Annotated[int, Field(ge=0)], ...] = Field(
        (),
        description="CPUs to pin the client's thread to; empty for no pinning",
    )

    history_timeout_seconds: int = Field(900, ge=1, le=86_400)
    """Default timeout of ``history`` and ``wait``."""
    request_timeout_seconds: int = Field(30, ge=1, le=86_400)
    """Default timeout of all other calls."""
    reply_timeout_ms: int = Field(2_000, ge=50, le=600_000)
    """Time without a reply until a request is sent again."""
    heartbeat_timeout_ms: int = Field(
        3_000, ge=100, le=600_000, description="silence after which the client reconnects"
    )
    beat_timeout_ms: int = Field(3_000, description="alias of heartbeat_timeout_ms")
    status_query_ms: int = Field(
        10_000, ge=100, le=600_000, description="how often a waiting client asks for the status"
    )
    receive_queue_max: int = Field(10_000, ge=1, le=10_000_000)
    """Messages buffered by the subscriber socket."""
    published_bytes_max: int = Field(1024 * 1024, ge=1024, le=64 * 1024 * 1024)
    """Largest published frame that is accepted."""
    repair_timeout_ms: int = Field(15_000, ge=0, le=600_000)
    """How long a repair is tried before the loss is reported (20 times as long without a manager); 0 for no wait."""
    order_wait_ms: int = Field(60_000, ge=0, le=3_600_000, description="how long strict order waits for a trade")
    feed_silence_ms: int = Field(
        3_000, ge=500, le=600_000, description="time without a heartbeat until the feed is NO_BEATS"
    )
    provisional_reuse_seconds: int = Field(default=60, ge=0, le=86_400)
    """How long stored provisional bars answer a history call without a new request to the exchange."""
    progress: bool = True
    """Show a progress bar, in a terminal or notebook, for history calls that take longer than two seconds."""
    requests_max: int = Field(
        8, ge=1, le=1_000, description="most requests for one history call; beyond that, missing ranges are merged"
    )
    rows_per_request_max: int = Field(1_000_000, ge=1, le=10_000_000)
    """Longer histories are split into several requests."""

    reader_endpoint: str = ""
    """tcp://HOST:PORT of a ``relay reader``; empty: the gateway's, unless a catalog setting is given; off: none."""
    events_port: int = Field(default=0, ge=0, le=65_535)
    """The gateway's port for user events; 0: the one that it announces."""
    catalog_uri: str = Field("", repr=False, description="empty: the gateway's value; may hold a password")
    catalog_name: str = Field("", description="empty: the gateway's value")
    warehouse: str = Field("", description="empty: the gateway's value")
    object_store_endpoint: str = Field("", description="empty: the gateway's value")
    catalog_user: str = Field("", description="user for an SQL catalog whose address has none")
    catalog_password: SecretStr = SecretStr("")
    """Password of ``catalog_user``."""
    catalog_properties: dict[str, SecretStr] = Field(
        default_factory=dict, description="further catalog properties, such as s3.access-key-id, credential"
    )

    @model_validator(mode="before")
    @classmethod
    def _apply_key_file(cls, values: dict[str, object]) -> dict[str, object]:
        path = Path(str(values["key"])) if values.get("key") else None
        if path == Path("off"):
            return values
        if path is None and (values.get("request_endpoint") or not os.access(default_key_path(), os.F_OK)):
            return values | {"key": None}
        host = KeyFile.read(path or default_key_path()).host
        if path is None and host and values.get("host", host) not in (host, host.replace("127.0.0.1", "localhost")):
            return values | {"key": None}
        return {"host": host or "127.0.0.1", **values, "key": path or default_key_path()}

    def own_key(self) -> KeyFile | None:
        """Read the key file; None without one."""
        return KeyFile.read(self.key) if self.key and self.key != Path("off") else None

    @property
    def requests_at(self) -> str:
        """Endpoint of the relay's ROUTER."""
        return self.request_endpoint or f"tcp://{self.host}:{self.request_port}"

    @property
    def gateway_host(self) -> str:
        """Host of the gateway's other ports."""
        scheme, _, address = self.requests_at.partition("://")
        return address.rpartition(":")[0] if scheme == "tcp" else "127.0.0.1"

    @property
    def published_at(self) -> str:
        """Endpoint of the relay's XPUB."""
        return self.subscribe_endpoint or f"tcp://{self.host}:{self.subscribe_port}"
