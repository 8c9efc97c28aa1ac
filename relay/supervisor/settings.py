"""Settings of the supervisor: ``relay up``."""

from __future__ import annotations

import os
import tomllib
from pathlib import Path
from typing import ClassVar, Literal, Self

from pydantic import BaseModel, ConfigDict, Field, SecretStr, model_validator
from pydantic_settings import SettingsConfigDict

from relay.config import ApplicationSettings
from relay.config.exchanges import ExchangeName, registered_exchanges
from relay.config.known import did_you_mean_hint
from relay.config.recordings import RecordingSetting
from relay.config.retention import RetentionDays
from relay.files.options import ReadOptions
from relay.model.tickers import BUILT_IN_EXCHANGES
from relay.observability.memory import usable_memory_bytes
from relay.supervisor.sizing import Sizing
from relay.tables.settings import TableSettings, folder_table_settings

__all__ = ["Ports", "UpSettings", "unread_tables_notice"]

JobName = Literal["history", "ticks", "bars", "triggers"]


class Ports(BaseModel):
    """Every TCP port of the platform on one machine."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    fast_path: int = Field(default=5556, ge=1, le=65_535, description="gateway: ticks from ingestors")
    manager_publish: int = Field(default=5557, ge=1, le=65_535, description="manager: publications to gateways")
    subscribe: int = Field(default=5558, ge=1, le=65_535, description="gateway: clients' subscriptions")
    request: int = Field(default=5559, ge=1, le=65_535, description="gateway: clients' requests")
    manager_request: int = Field(default=5560, ge=1, le=65_535, description="manager: requests from gateways")
    notification: int = Field(default=5561, ge=1, le=65_535, description="manager: notifications from the jobs")
    work: int = Field(default=5567, ge=1, le=65_535, description="manager: ingestors' slots")
    reader: int = Field(default=5562, ge=1, le=65_535, description="reader: clients' table reads")
    events: int = Field(default=5571, ge=1, le=65_535, description="gateway: user events")
    reader_status: int = Field(default=5594, ge=1, le=65_535, description="the reader's status page")
    kafka: int = Field(default=9092, ge=1, le=65_535, description="the event log: Kafka, or the embedded one")
    kafka_controller: int = Field(default=9093, ge=1, le=65_535, description="Kafka's controller")
    simulation: int = Field(default=5580, ge=1, le=65_535, description="the simulated exchange")
    gateway_status: int = Field(default=5590, ge=1, le=65_535, description="the gateway's status page")
    manager_status: int = Field(default=5591, ge=1, le=65_535, description="the manager's status page")
    ingestor_status: int = Field(default=5592, ge=1, le=65_535, description="the ingestor's status page")
    history_status: int = Field(default=5593, ge=1, le=65_535, description="the jobs' status page")
    eventlog_status: int = Field(default=5596, ge=1, le=65_535, description="the embedded event log's status page")
    manager_cluster: int = Field(default=5600, ge=1, le=65_535, description="Raft, with several managers")
    spark_master: int = Field(default=7077, ge=1, le=65_535, description="the Spark master, with spark_workers")
    web: int = Field(default=5500, ge=1, le=65_535, description="the web page")
    spark_ui: int = Field(default=5501, ge=1, le=65_535, description="Spark's UI")


class UpSettings(ApplicationSettings):
    """The supervisor's settings: TOML table ``[up]``, environment ``RELAY_UP_…``."""

    application: ClassVar[str] = "up"
    model_config = SettingsConfigDict(frozen=True, extra="forbid", env_prefix="RELAY_UP_", env_nested_delimiter="__")

    data_folder: Path = Field(Path(".data"), description="holds the tables, the event log, all state and the logs")
    host: str = Field("127.0.0.1", description="address that every process binds")
    listen: str = Field("", description="with keys: address that the clients' ports bind instead, such as 0.0.0.0")
    keys_folder: Path | None = Field(None, description="default: RELAY_KEYS, or keys in the data folder if it exists")
    ports: Ports = Ports()
    event_log: Literal["kafka", "embedded"] | None = Field(
        None, description="by default the data folder's own; for a new folder Kafka, or embedded on a small machine"
    )
    live: bool = Field(False, description="fetch from the real exchanges instead of the simulated one")
    exchanges: tuple[ExchangeName, ...] = Field(
        BUILT_IN_EXCHANGES,
        min_length=1,
        description="exchanges that the ingestor serves; unset: those that the data folder had last",
    )
    seed: int = Field(default=1, ge=0, description="seed of the simulated market")
    replay_file: Path | None = Field(None, description="file that the simulated exchange serves")
    replay_ticker: str = Field("", description="ticker of that file")
    replay_speed: str = Field(
        "", pattern=r"^(|step|max|[0-9]+(\.[0-9]+)?)$", description="pace of a capture: a factor (1), max or step"
    )
    replay_options: ReadOptions = Field(default_factory=ReadOptions)
    """How the file is read: the options of ``relay import``, such as ``{"timezone": "UTC"}``."""
    ready_seconds: int = Field(
        default=180,
        ge=5,
        le=3_600,
        description="how long the start may take; without --once, working feeds go on anyway",
    )
    stop_seconds: int = Field(default=40, ge=2, le=300, description="how long the processes may take to stop")
    jobs: tuple[JobName, ...] = Field(
        ("history", "ticks", "bars", "triggers"),
        min_length=1,
        description="stream jobs to run; start the others with `relay job`",
    )
    recordings: tuple[RecordingSetting, ...] = Field((), description="standing recordings, as for the manager")
    keep_days: RetentionDays = Field({}, description="by data kind, such as tick or ohlc: delete rows older than this")
    disk_budget_gigabytes: float | None = Field(
        None,
        ge=0.1,
        le=1_000_000,
        description="size of the data folder, kept by deleting raw messages and stored log records; "
        "unset: what the disk has room for",
    )
    memory_mebibytes: int | None = Field(
        None,
        ge=256,
        le=2**24,
        description="memory that the processes are sized for; unset: the machine's, or its control group's limit",
    )
    managers: int = Field(
        1, ge=1, le=7, description="run a cluster of managers, on ports from ports.manager_cluster up"
    )
    ingestors: int = Field(1, ge=1, le=8, description="ingestors to run; those after the first take free status ports")
    spark_master: str = Field(
        "local[2]",
        description="Spark master of the jobs, unless spark_workers is set; unset: local[1] on a small machine",
    )
    spark_workers: int = Field(0, ge=0, le=100, description="start a Spark cluster with this many one-core workers")
    spark_worker_mebibytes: int = Field(640, ge=512, le=262_144, description="Java heap of each worker's executor")
    maintenance: bool = Field(default=True, description="maintain the tables: compaction, snapshots, orphans")
    reader: bool = Field(default=True, description="run a reader; without one, clients open the tables themselves")
    web: bool = Field(default=True, description="serve the web page on 127.0.0.1")
    spark_ui: bool | None = Field(
        None, description="serve Spark's UI on 127.0.0.1, without a login; unset: not with keys or on a small machine"
    )
    notify_urls: SecretStr = Field(SecretStr(""), description="run `relay notify` with these URLs, separated by spaces")
    notify_daily: bool = Field(False, description="also send a line a day on what was stored and verified")
    notify_key: Path | None = Field(None, description="with keys: key file of the user whom it serves; root by default")
    log_level: str = Field("INFO", pattern="^(DEBUG|INFO|WARNING|ERROR)$", description="lowest level that is logged")

    def keys_path(self) -> Path:
        """Return where the keys are, or would be."""
        return Path(self.keys_folder or os.environ.get("RELAY_KEYS") or self.data_folder / "keys").resolve()

    def disk_budget_bytes(self) -> int | None:
        """Return the disk budget that the user has set."""
        return None if self.disk_budget_gigabytes is None else round(self.disk_budget_gigabytes * 10**9)

    def sizing(self) -> Sizing:
        """Return the heap, batch and buffer sizes that suit the memory available to the platform."""
        return Sizing(usable_memory_bytes() if self.memory_mebibytes is None else self.memory_mebibytes * 2**20)

    def tables(self) -> TableSettings:
        """Return where the tables are."""
        return folder_table_settings(self.data_folder.resolve() / "lake")

    @model_validator(mode="after")
    def _check_exchanges(self) -> Self:
        served = registered_exchanges()
        unknown = [] if self.live else [name for name in self.exchanges if name not in served]
        if unknown:
            raise ValueError(
                f"expected exchanges out of {', '.join(served)}, which the simulated exchange serves, got "
                f"{', '.join(unknown)}{did_you_mean_hint(unknown[0], served)}; others need --live"
            )
        return self


def unread_tables_notice(config_file: Path) -> str:
    """Return a warning if a settings file has tables other than ``[up]``, which ``relay up`` ignores."""
    try:
        tables = [name for name in tomllib.loads(config_file.read_text(encoding="utf-8-sig")) if name != "up"]
    except OSError, ValueError:
        return ""
    if not tables:
        return ""
    names = ", ".join(f"[{name}]" for name in tables)
    return (
        f"warning: relay up reads only [up] of {config_file}, not {names}; "
        f"set those as environment variables, such as RELAY_{tables[0].upper()}_…"
    )
