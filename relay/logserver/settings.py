"""Settings of the log server."""

from __future__ import annotations

from pathlib import Path
from typing import ClassVar, Literal

from pydantic import Field
from pydantic_settings import SettingsConfigDict

from relay.config.parts import PartSettings

__all__ = ["EventLogSettings"]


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
    """Host that clients are told; empty for the address at which they reached the server."""
    advertised_port: int | None = Field(None, ge=1, le=65_535)
    """First port that clients are told, behind a port mapping."""
    shards: str = "auto"
    """``auto`` (one, not pinned), a count, ``all``, CPUs ``a..b``, ``numa:auto`` or ``numa:nodes=0;cores=4``."""
    io_backend: Literal["syscalls", "io_uring"] = "syscalls"
    """How files are synced. Most container engines forbid io_uring by default."""
    sync: Literal["ack", "interval", "none"] = "ack"
    """Default of the topics' ``relay.sync``: before each acknowledgement, every ``flush.ms``, or every 30 s."""
    topic_defaults: dict[str, str] = Field({})
    """Defaults of other topic settings, such as ``{"retention.ms": "3600000"}``."""
    auto_create_topics: bool = True
    """Create a topic with one partition when a producer asks for an unknown one."""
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
