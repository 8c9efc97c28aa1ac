"""Settings of the ingestor process."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Annotated, ClassVar, Literal

from pydantic import Field, SecretStr, field_validator
from pydantic_settings import SettingsConfigDict

from relay.config.forms import BootstrapServers, Endpoints, TopicPrefix
from relay.config.log_client import LogClientSettings
from relay.protocol.envelope import LOG_RECORD_BYTES_MAX, LOG_RECORD_ROWS_MAX
from relay.protocol.settling import SettlingTimes, default_settling
from relay.protocol.tickers import BUILT_IN_EXCHANGES

__all__ = ["ExchangeName", "IngestorSettings", "SettlingSeconds", "SlotCount"]

ExchangeName = Annotated[str, Field(pattern=r"^[A-Z0-9_]{1,32}$")]
SettlingSeconds = Annotated[int, Field(ge=0, le=86_400)]
SlotCount = Annotated[int, Field(ge=0, le=10_000)]


class IngestorSettings(LogClientSettings):
    """``RELAY_INGESTOR_…`` in the environment, ``[ingestor]`` in the settings file."""

    application: ClassVar[str] = "ingestor"
    model_config = SettingsConfigDict(env_prefix="RELAY_INGESTOR_")

    exchanges: tuple[ExchangeName, ...] = Field(default=BUILT_IN_EXCHANGES, min_length=1)
    """BINANCE, KRAKEN and COINBASE have adapters of their own; any other name goes through the extra ``ccxt``."""
    ingestor_id: str = Field(default="", max_length=128)
    """Stable name; empty for the host's name with the exchanges."""
    historical_slots: dict[ExchangeName, SlotCount] = Field(
        default_factory=lambda: {"BINANCE": 3, "KRAKEN": 2, "COINBASE": 2}
    )
    """History jobs at once, by exchange."""
    other_historical_slots: SlotCount = 1
    """History jobs at once for an exchange that ``historical_slots`` does not name."""
    bar_settling_seconds: dict[ExchangeName, SettlingSeconds] = Field(default_factory=dict)
    """How long a closed candle stays provisional, by exchange. Default: 300 for BINANCE and KRAKEN, else 600."""
    trade_settling_seconds: dict[ExchangeName, SettlingSeconds] = Field(default_factory=dict)
    """How long a trade may be missing from the REST trade pages, by exchange. Default: 60."""

    realtime_slots: dict[ExchangeName, SlotCount] = Field(default_factory=dict)
    """Live tickers at once, by exchange; a slot is a ticker, connections are shared."""
    other_realtime_slots: SlotCount = 200
    """Live tickers at once for an exchange that ``realtime_slots`` does not name."""
    relay_endpoints: tuple[str, ...] = ("tcp://127.0.0.1:5556",)
    """Fast-path endpoints of the gateways; each gets every tick."""
    fast_path_queue_max: int = Field(default=100_000, ge=1, le=10_000_000)
    """Messages kept for a slow gateway; beyond it they are dropped, and clients replay them."""
    spill_path: Path = Path(".data/ingestor/spill")
    """Folder for live records while the event log is unreachable; each ingestor needs its own."""
    spill_bytes_max: int = Field(default=1024 * 1024 * 1024, ge=1024 * 1024)
    """Size limit of the spill; trades beyond it are fetched again later."""
    tick_records: Literal["single", "batched"] = "single"
    """Ticks in the log: one record each, or up to 100 (format 3; upgrade the log's readers first)."""
    native_ticks: bool = True
    """Let the accelerator, if installed, parse and publish trades that arrive in order."""
    gap_wait_ms: int = Field(default=50, ge=0, le=60_000)
    """How long later trades wait for a missing trade id before a gap is declared."""
    hole_hold_ms: int = Field(default=50, ge=0, le=60_000)
    """Alias of gap_wait_ms."""
    fill_trades_max: int = Field(default=100_000, ge=0, le=10_000_000)
    """A gap of more trades is not fetched, and is reported as UNFILLABLE."""

    binance_base_url: str = "https://api.binance.com"
    """REST URL of Binance."""
    binance_fallback_url: str | None = None
    """Asked when Binance blocks this location; empty for none.

    Unset, it is ``https://data-api.binance.vision`` as long as ``binance_base_url`` has its default.
    """
    kraken_base_url: str = "https://api.kraken.com"
    """REST URL of Kraken."""
    coinbase_base_url: str = "https://api.exchange.coinbase.com"
    """REST URL of Coinbase Exchange."""
    coinbase_advanced_base_url: str = "https://api.coinbase.com"
    """REST URL of Coinbase Advanced Trade."""
    coinbase_api: Literal["exchange", "advanced"] = "exchange"
    """Which of Coinbase's two APIs serves COINBASE."""
    binance_socket_url: str = "wss://data-stream.binance.vision"
    """WebSocket URL of Binance."""
    kraken_socket_url: str = "wss://ws.kraken.com/v2"
    """WebSocket URL of Kraken."""
    coinbase_socket_url: str = "wss://ws-feed.exchange.coinbase.com"
    """WebSocket URL of Coinbase Exchange."""
    coinbase_advanced_socket_url: str = "wss://advanced-trade-ws.coinbase.com"
    """WebSocket URL of Coinbase Advanced Trade."""
    binance_stream: Literal["trade", "aggTrade"] = "trade"
    """Single trades, or aggregates with ids of their own where single ones are unavailable.

    All ingestors of the exchange need the same, also later ones: a ticker's log continues by the ids that it has.
    """
    binance_transport: Literal["json", "sbe"] = "json"
    """How Binance's live trades come: JSON, or Simple Binary Encoding, which needs a key and the accelerator.

    Both have the same single trades and ids, so it may be changed at any time; aggregates come as JSON only.
    """
    binance_api_key: SecretStr = SecretStr("")
    """An Ed25519 key of any account, without permissions; sent to ``binance_sbe_socket_url`` alone."""
    binance_sbe_socket_url: str = "wss://stream-sbe.binance.com"
    """URL of Binance's SBE streams."""
    socket_tickers_max: int = Field(default=200, ge=1, le=1_024)
    """Markets on one connection, when the exchange allows as many."""
    socket_message_bytes_max: int = Field(default=4 * 1024 * 1024, ge=64 * 1024, le=256 * 1024 * 1024)
    """A larger WebSocket message ends its connection."""
    socket_backlog_bytes_max: int = Field(default=512 * 1024 * 1024, ge=64 * 1024)
    """Memory for one exchange's messages that wait during a burst; above it, reading from its sockets pauses."""
    lagging_after_ms: int = Field(default=5_000, ge=1, le=3_600_000)
    """Subscribers get a ``Lagging`` event when a ticker's data are older than this."""
    proxy_url: SecretStr = SecretStr("")
    """HTTP proxy for REST and sockets of all exchanges; empty for HTTPS_PROXY, HTTP_PROXY, ALL_PROXY and NO_PROXY."""
    request_timeout_seconds: int = Field(default=15, ge=1, le=300)
    """Timeout of one REST request."""

    broker_endpoint: Endpoints = "tcp://127.0.0.1:5567"
    """Address of the manager's job broker; comma-separated for a cluster."""
    message_bytes_max: int = Field(default=4 * 1024 * 1024, ge=64 * 1024)
    """Largest message accepted from the manager."""
    log_bootstrap_servers: BootstrapServers = Field("127.0.0.1:9092", min_length=1)
    """Bootstrap servers of the event log."""
    topic_prefix: TopicPrefix = ""
    """Prefix of the log topics; the same in every process."""
    log_buffer_bytes_max: int = Field(default=64 * 1024 * 1024, ge=1024 * 1024)
    """Memory for records that the log has not acknowledged."""
    batch_rows_max: int = Field(default=LOG_RECORD_ROWS_MAX, ge=1, le=10_000)
    """Most bars in one log record."""
    batch_bytes_max: int = Field(default=LOG_RECORD_BYTES_MAX, ge=10_000, le=1_000_000)
    """Most bytes in one log record."""

    drain_seconds: int = Field(default=3, ge=0, le=3_600)
    """How long running jobs may go on after SIGTERM before they are given back."""
    status_hosts: tuple[str, ...] = ()
    """Further ``Host`` names that the status endpoint answers to when it is bound to loopback."""
    status_address: str = "127.0.0.1"
    """Address of /health, /status and /metrics."""
    status_port: int = Field(default=9567, ge=0, le=65_535)
    """Port of the status endpoint; 0 takes a free one."""
    log_level: Literal["DEBUG", "INFO", "WARNING", "ERROR"] = "INFO"
    """Lowest level that is logged."""

    @field_validator("proxy_url")
    @classmethod
    def _check_proxy(cls, value: SecretStr) -> SecretStr:
        if not re.fullmatch(r"(https?://(\S+@)?([\w.-]+|\[[\w:]+\])(:\d{1,5})?/?)?", value.get_secret_value()):
            raise ValueError("expected http://HOST:PORT or https://HOST:PORT, optionally with USER:PASSWORD@")
        return value

    def slots_of(self, exchange: str) -> int:
        """Return how many historical jobs of an exchange may run at once."""
        return self.historical_slots.get(exchange, self.other_historical_slots)

    def settling_of(self, exchange: str) -> SettlingTimes:
        """Return the settling times of an exchange."""
        default = default_settling(exchange)
        return SettlingTimes(
            self.bar_settling_seconds.get(exchange, default.bars_seconds),
            self.trade_settling_seconds.get(exchange, default.trades_seconds),
        )

    def realtime_slots_of(self, exchange: str) -> int:
        """Return how many tickers of an exchange may be live at once."""
        return self.realtime_slots.get(exchange, self.other_realtime_slots)
