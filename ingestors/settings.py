"""Settings of the ingestor process."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, Literal

from pydantic import BaseModel, ConfigDict, Field, SecretStr, create_model, field_validator, model_validator
from pydantic_settings import SettingsConfigDict

from ingestors.exchanges.ccxt.rest import is_known_to_ccxt
from ingestors.exchanges.ccxt.settings import CcxtSettings
from ingestors.exchanges.corrections import check_correction
from ingestors.exchanges.registry import definition_of
from ingestors.exchanges.settings import ExchangeConfig
from ingestors.released import EXCHANGE_SETTINGS, with_released_settings
from relay.config.corrections import check_consistent, parse_correction
from relay.config.exchanges import PUBLIC_DATA, ExchangeName, registered_exchanges
from relay.config.forms import BootstrapServers, Endpoints, TopicPrefix
from relay.config.known import did_you_mean_hint
from relay.config.log_client import LogClientSettings
from relay.config.public_data import inherited_public_data
from relay.model.settling import SettlingTimes
from relay.model.tickers import BUILT_IN_EXCHANGES
from relay.protocol.envelope import LOG_RECORD_BYTES_MAX, LOG_RECORD_ROWS_MAX

__all__ = ["ExchangeName", "IngestorSettings", "SettlingSeconds", "SlotCount"]

SettlingSeconds = Annotated[int, Field(ge=0, le=86_400)]
SlotCount = Annotated[int, Field(ge=0, le=10_000)]
FeedCount = Annotated[int, Field(ge=0, le=1_000_000)]


class _CcxtTables(BaseModel):
    """Accepts the settings table of any exchange that is not registered, and validates it as ccxt settings."""

    model_config = ConfigDict(frozen=True, extra="allow")
    __pydantic_extra__: dict[str, CcxtSettings] = Field(init=False)


if TYPE_CHECKING:
    _ExchangeTables = _CcxtTables
    _Base = LogClientSettings
else:
    _MODELS = {name.lower(): definition_of(name).settings for name in registered_exchanges()}
    _ExchangeTables = create_model(
        "ExchangeTables", __base__=_CcxtTables, **{name: (model, model()) for name, model in _MODELS.items()}
    )
    _Base = create_model(
        "ReleasedExchangeSettings",
        __base__=LogClientSettings,
        **{
            released: (field.annotation, Field(field.default, description=f"Alias of exchange.{name}.{key}."))
            for released, (name, key) in EXCHANGE_SETTINGS.items()
            for field in [_MODELS[name].model_fields[key]]
        },
    )


class IngestorSettings(_Base):
    """``RELAY_INGESTOR_…`` in the environment, ``[ingestor]`` in the settings file."""

    application: ClassVar[str] = "ingestor"
    model_config = SettingsConfigDict(env_prefix="RELAY_INGESTOR_")

    exchanges: tuple[ExchangeName, ...] = Field(default=BUILT_IN_EXCHANGES, min_length=1)
    """Exchanges to serve. A name without an adapter of its own goes through the extra ``ccxt``."""
    ingestor_id: str = Field(default="", max_length=128)
    """Stable name; empty to derive it from the host name and the exchanges."""
    historical_slots: dict[ExchangeName, SlotCount] = Field(
        default_factory=lambda: {name: definition_of(name).historical_slots for name in registered_exchanges()}
    )
    """Concurrent history jobs, by exchange. Short requests and other priorities can run beside them."""
    other_historical_slots: SlotCount = 1
    """Concurrent history jobs for an exchange that ``historical_slots`` does not name."""
    bar_settling_seconds: dict[ExchangeName, SettlingSeconds] = Field(default_factory=dict)
    """How long a closed candle stays provisional, by exchange. Default: the adapter's, 300 or 600."""
    trade_settling_seconds: dict[ExchangeName, SettlingSeconds] = Field(default_factory=dict)
    """How long a trade may be missing from the REST trade pages, by exchange. Default: 60."""

    realtime_slots: dict[ExchangeName, FeedCount] = Field(default_factory=dict)
    """Concurrent feeds, by exchange. Each kind of a ticker is one feed; they share connections."""
    other_realtime_slots: FeedCount = 100_000
    """Concurrent feeds for an exchange that ``realtime_slots`` does not name."""
    relay_endpoints: tuple[str, ...] = ("tcp://127.0.0.1:5556",)
    """Fast-path endpoints of the gateways; each gets every tick."""
    fast_path_queue_max: int = Field(default=100_000, ge=1, le=10_000_000)
    """Messages kept for a slow gateway; beyond it they are dropped, and clients replay them."""
    spill_path: Path = Path(".data/ingestor/spill")
    """Folder for live records while the event log is unreachable, and for downloads; each ingestor needs its own."""
    spill_bytes_max: int = Field(default=1024 * 1024 * 1024, ge=1024 * 1024)
    """Size limit of the spill; trades beyond it are fetched again later."""
    log_disk_path: Path | None = None
    """A folder on the event log's disk, if that is on this machine. Nothing is logged while it is nearly full."""
    raw_days: float | None = Field(default=None, ge=0, le=3_650)
    """How long raw messages are kept, for ``relay import --raw``; 0 keeps none. Default: 3, or 0 with a simulation."""
    raw_disk_percent: float = Field(default=5, gt=0, le=90)
    """Share of its disk that the folder of raw messages may take; beyond it the oldest are deleted."""
    raw_path: Path | None = None
    """Folder for raw messages, which ingestors may share. Default: ``raw`` beside ``spill_path``."""
    tick_records: Literal["single", "batched", "bundled"] = "single"
    """A log record has one tick, up to 100 (batched), or several markets (bundled); upgrade the log's readers first."""
    native_ticks: bool = True
    """Use the accelerator's lanes, if it is installed, for the trades, quotes and book updates that arrive in order."""
    gap_wait_ms: int = Field(default=50, ge=0, le=60_000)
    """How long later trades wait for a missing trade id before a gap is declared."""
    hole_hold_ms: int = Field(default=50, ge=0, le=60_000)
    """Alias of gap_wait_ms."""
    fill_trades_max: int = Field(default=100_000, ge=0, le=10_000_000)
    """A gap of more trades is not fetched, and is reported as UNFILLABLE."""

    exchange: _ExchangeTables = Field(default_factory=_ExchangeTables)
    """Each exchange's own settings, by its name in lower case."""
    public_data: tuple[str, ...] = ()
    """Hosts with terms of their own that may be used, by name; see the manual's page on exchanges.

    If unset, a folder from an earlier release goes on using those that it used.
    """
    simulation_url: str = Field("", pattern=r"^(https?://[^\s/?#]+/?)?$")
    """Address of ``relay simulation``. If set, it replaces every exchange URL that is not on loopback."""
    socket_tickers_max: int = Field(default=200, ge=1, le=1_024)
    """Most markets on one connection, if the exchange allows that many."""
    socket_message_bytes_max: int = Field(default=32 * 1024 * 1024, ge=64 * 1024, le=256 * 1024 * 1024)
    """A larger WebSocket message ends its connection, or makes its order book unavailable."""
    socket_backlog_bytes_max: int = Field(default=512 * 1024 * 1024, ge=64 * 1024)
    """Memory for messages that wait during a burst, for each exchange, segment and kind; above it, reading pauses."""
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
    """How long running jobs may continue after SIGTERM before they return to the manager."""
    handover_seconds: int = Field(default=90, ge=0, le=86_400)
    """How long feeds wait for another ingestor after SIGTERM, plus the time for their snapshots; 0 stops at once."""
    corrections: tuple[str, ...] = ()
    """[Corrections](exchanges.md#correct-an-adapter) of addresses, channels or fields that an exchange has changed."""
    address_folder: Path | None = None
    """Ingestors of one machine that name the same folder share the exchanges' limits for their address."""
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

    @field_validator("corrections")
    @classmethod
    def _check_corrections(cls, texts: tuple[str, ...]) -> tuple[str, ...]:
        corrections = [parse_correction(text) for text in texts if text.strip()]
        for correction in corrections:
            check_correction(correction, definition_of(correction.exchange))
        check_consistent(corrections)
        return tuple(map(str, corrections))

    @field_validator("public_data")
    @classmethod
    def _check_public_data(cls, names: tuple[str, ...]) -> tuple[str, ...]:
        for name in names:
            if name not in PUBLIC_DATA:
                known = list(PUBLIC_DATA)
                raise ValueError(f"expected one of {', '.join(known)}, got {name!r}{did_you_mean_hint(name, known)}")
        return names

    @model_validator(mode="before")
    @classmethod
    def _apply_released_exchange_settings(cls, values: dict[str, Any]) -> dict[str, Any]:
        return with_released_settings(values)

    @field_validator("exchange", mode="before")
    @classmethod
    def _check_table_names(cls, tables: object) -> object:
        registered = [name.lower() for name in registered_exchanges()]
        if isinstance(tables, dict):
            for name in tables:
                is_known = name in registered
                with suppress(ImportError):
                    is_known = is_known or is_known_to_ccxt(name)
                if not is_known:
                    raise ValueError(
                        f"expected {', '.join(registered)} or, with the extra ccxt, one of its ids, got {name!r}"
                        + did_you_mean_hint(name.lower(), registered)
                    )
        return tables

    @property
    def kept_raw_days(self) -> float:
        """``raw_days``, or its default."""
        if self.raw_days is not None:
            return self.raw_days
        return 0 if self.simulation_url else 3

    @property
    def raw_folder(self) -> Path:
        """``raw_path``, or its default."""
        return self.raw_path or self.spill_path.parent / "raw"

    def config_of(self, exchange: str) -> ExchangeConfig[Any]:
        """Return the settings as they apply to an exchange."""
        own = dict(self.exchange).get(exchange.lower()) or CcxtSettings()
        return ExchangeConfig(
            exchange,
            own if self.simulation_url else own.with_public_data(self.public_data),
            self.settling_of(exchange),
            self.simulation_url,
            self.proxy_url.get_secret_value(),
            self.request_timeout_seconds,
            self.spill_path,
            self.public_data,
        )

    def inherited_public_data(self) -> tuple[str, ...]:
        """Return the public data hosts that are enabled by default for this spill folder.

        The default depends on whether the folder was used before, which its lock file shows.
        """
        return inherited_public_data(self.spill_path, is_used=(self.spill_path / "lock").exists())

    def with_inherited_public_data(self) -> IngestorSettings:
        """Return these settings with the folder's public data, unless ``public_data`` is set."""
        if "public_data" in self.model_fields_set:
            return self
        return self.model_copy(update={"public_data": self.inherited_public_data()})

    def slots_of(self, exchange: str) -> int:
        """Return how many historical jobs of an exchange may run at once."""
        return self.historical_slots.get(exchange, self.other_historical_slots)

    def settling_of(self, exchange: str) -> SettlingTimes:
        """Return the settling times of an exchange."""
        default = definition_of(exchange).settling
        return SettlingTimes(
            self.bar_settling_seconds.get(exchange, default.bars_seconds),
            self.trade_settling_seconds.get(exchange, default.trades_seconds),
        )

    def realtime_slots_of(self, exchange: str) -> int:
        """Return how many feeds of an exchange may be live at once."""
        return self.realtime_slots.get(exchange, self.other_realtime_slots)
