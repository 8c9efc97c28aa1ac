"""Settings of the Spark jobs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import ClassVar, Literal

from pydantic import Field, field_validator
from pydantic_settings import SettingsConfigDict

from relay.config.forms import BootstrapServers, Endpoints, TopicPrefix
from relay.config.log_client import LogClientSettings
from relay.config.retention import RetentionDays
from relay.errors import PeerError
from relay.eventlog import BOOK_TOPICS, TopicSpec, platform_topics
from relay.model.periods import check_period
from relay.tables import TableSettings

__all__ = ["JobSettings"]

_OBJECT_STORE_SECONDS = 25
"""The sink's commit interval on an object store.

Rows are then readable within 30 s, well within the manager's ``archive_lag_seconds``.
"""
_LOCAL_SNAPSHOT_AGE = timedelta(minutes=30)
"""The age at which local snapshots expire.

Expiry and removal each wait for a maintenance run, and a replaced file should be gone within an hour.
"""


class JobSettings(LogClientSettings):
    """The jobs' settings: TOML table ``[job]``, environment ``RELAY_JOB_…``."""

    application: ClassVar[str] = "job"
    model_config = SettingsConfigDict(frozen=True, extra="forbid", env_prefix="RELAY_JOB_", env_nested_delimiter="__")

    log_bootstrap_servers: BootstrapServers = Field(
        "127.0.0.1:9092", min_length=1, description="event log (Kafka) as host:port[,host:port]"
    )
    topic_prefix: TopicPrefix = Field("", description="prefix of every topic name")
    topic_partitions: int = Field(6, ge=1, le=1000, description="partitions of topics that are created")
    topic_retention_hours: int = Field(
        168, ge=1, le=24 * 3650, description="how long the log keeps records; if set, it also changes existing topics"
    )
    book_topic_retention_hours: int = Field(
        24, ge=1, le=24 * 3650, description="the same for books and quotes; if unset, at most topic_retention_hours"
    )
    catalog_uri: str = Field(
        "sqlite:///.data/lake/catalog.db", repr=False, description="Iceberg catalog URI, as PyIceberg takes it"
    )
    catalog_jdbc_uri: str = Field("", repr=False, description="URI for Spark's JDBC catalog; empty: from catalog_uri")
    catalog_name: str = Field(
        "lake", pattern=r"^[A-Za-z0-9_]+$", description="name of the catalog; the same in every process"
    )
    catalog_properties: dict[str, str] = Field(
        default_factory=dict,
        repr=False,
        description="PyIceberg properties such as credentials and timeout-seconds; passed to Spark as well",
    )
    warehouse: str = Field("file://.data/lake/warehouse", description="location of the data files: file://… or s3://…")
    manager_request_endpoint: Endpoints = Field(
        "tcp://127.0.0.1:5560",
        description="asked for the lease of --standby and, if set, for the recordings; comma-separated for a cluster",
    )
    manager_notification_endpoint: Endpoints = Field(
        "tcp://127.0.0.1:5561", description="PULL socket of the manager; comma-separated for a cluster"
    )
    checkpoint_folder: str = Field(
        ".data/checkpoints",
        min_length=1,
        description="folder or s3:// address for the state snapshots of bars and triggers",
    )
    master: str = Field("", description="Spark master; local[2], spark://…, or empty to leave it to spark-submit")
    spark_properties: dict[str, str] = Field(default_factory=dict, description="further Spark settings")
    jars_folder: Path | None = Field(None, description="folder with the connector jars; None leaves it to Spark")
    driver_memory_mebibytes: int = Field(640, ge=256, le=262_144, description="Java heap of the driver")
    driver_compiler: Literal["c1", "c2"] = Field(
        "c1", description="the driver's Java compiler: c1 starts fastest, c2 is faster after some minutes"
    )
    class_archive: Path | None = Field(None, description="AppCDS archive for a faster start; used if it exists")
    records_per_batch_max: int = Field(
        2_000, ge=1, le=1_000_000, description="size limit of a micro-batch of the history job"
    )
    driver_records_max: int = Field(
        300,
        ge=0,
        le=100_000,
        description="the history job spreads larger micro-batches over the executors, and 0 all; "
        "if set, smaller ones run in the driver",
    )
    driver_batch_mebibytes: int = Field(
        16, ge=0, le=1_024, description="a history micro-batch up to this size is not spread despite more records"
    )
    driver_ticks_max: int | None = Field(
        None,
        ge=0,
        le=10_000_000,
        description="the sink, bars and triggers run micro-batches of more ticks on executors; 0 runs all there; "
        "unset: the sinks always run there, and bars and triggers only for a backlog",
    )
    tick_bars_wait_seconds: int = Field(
        10, ge=0, le=600, description="how long bars made from ticks are collected for one commit; 0 commits at once"
    )
    tick_bars_rows_max: int = Field(
        5_000, ge=1, le=1_000_000, description="this many buffered bars are committed without waiting"
    )
    ticks_trigger_seconds: int = Field(
        5,
        ge=1,
        le=600,
        description="how long live data is collected for one commit; "
        "unset: 10 for over 1,000 quiet markets, and 25 in an object store, where requests cost money",
    )
    ticks_per_batch_max: int = Field(
        30_000,
        ge=1,
        le=10_000_000,
        description="log records in a micro-batch of the sink; a record holds up to 100 ticks",
    )
    bars_periods: tuple[int, ...] = Field(
        (60,), description="periods in seconds that are made for every live ticker, besides the subscribed ones"
    )
    bars_lateness_ms: int = Field(
        0, ge=0, le=600_000, description="how long a bar waits for late trades, in exchange time"
    )
    bars_trigger_ms: int = Field(250, ge=1, le=60_000, description="how often bars are brought up to date")
    bars_records_per_batch_max: int = Field(
        30_000, ge=1, le=10_000_000, description="size limit of a micro-batch of the bars job"
    )
    bars_keep_seconds: int = Field(
        600, ge=0, le=86_400, description="final bars older than this are revised from stored ticks"
    )
    bars_state_seconds: int = Field(
        10,
        ge=1,
        le=3600,
        description="how often the state of bars is saved; unset: 60 for many tickers without a subscriber",
    )
    bars_rebuild_hours: int = Field(
        6, ge=0, le=24 * 30, description="how far back the log is read again when the state of bars is lost"
    )
    triggers_lateness_ms: int = Field(
        0, ge=0, le=600_000, description="how long triggers wait for late events, in exchange time"
    )
    triggers_trigger_ms: int = Field(250, ge=1, le=60_000, description="how often triggers are brought up to date")
    triggers_records_per_batch_max: int = Field(
        30_000, ge=1, le=10_000_000, description="size limit of a micro-batch of the triggers job"
    )
    triggers_shards: int = Field(
        0,
        ge=0,
        le=1_024,
        description="shards of the triggers job, which can only grow to a multiple; 0: one locally, 8 on a cluster",
    )
    triggers_state_seconds: int = Field(10, ge=1, le=3600, description="how often the state of triggers is saved")
    triggers_rebuild_hours: int = Field(
        6, ge=0, le=24 * 30, description="how far back the log is read again when the state of triggers is lost"
    )
    snapshot_retention_hours: int = Field(
        24,
        ge=1,
        le=24 * 365,
        description="table snapshots expire at this age; unset: at 30 minutes on a local disk, which frees their files",
    )
    snapshots_max: int = Field(
        200, ge=1, le=100_000, description="snapshots kept for each table; each one slows commits and reads"
    )
    keep_days: RetentionDays = Field({}, description="by data kind, such as tick or ohlc: delete rows older than this")
    maintenance_tables: tuple[str, ...] = Field((), description="tables to maintain; empty for all")
    maintenance_expiry_seconds: int = Field(300, ge=1, le=86_400, description="how often old snapshots are expired")
    maintenance_compaction_seconds: int = Field(
        900, ge=0, le=30 * 86_400, description="how often small data files are compacted; 0 for never"
    )
    maintenance_orphans_seconds: int = Field(
        86_400, ge=0, le=365 * 86_400, description="how often files that no snapshot names are removed; 0 for never"
    )
    maintenance_target_file_mebibytes: int = Field(32, ge=1, le=1_024, description="target size of compacted files")
    maintenance_small_file_mebibytes: int = Field(8, ge=1, le=1_024, description="files below this size are compacted")
    maintenance_small_files_min: int = Field(
        20, ge=2, le=100_000, description="a partition is compacted once it has this many small files"
    )
    maintenance_open_day_hours: int = Field(
        2, ge=0, le=720, description="the hours of a day of ticks are merged this long after its end"
    )
    maintenance_verify_days: int = Field(
        7, ge=0, le=3_650, description="so many finished days of what feeds have stored are verified; 0 for none"
    )
    maintenance_orphan_hours: int = Field(
        72, ge=1, le=24 * 365, description="minimum age of an orphan file; must exceed the longest commit"
    )
    status_hosts: tuple[str, ...] = ()
    """Further ``Host`` names that the status endpoint answers to when it is bound to loopback."""
    status_address: str = Field("127.0.0.1", description="address of the status endpoint")
    status_port: int = Field(9105, ge=0, le=65_535, description="port of the status endpoint; 0 picks a free one")
    spark_ui_port: int | None = Field(
        None, ge=0, le=65_535, description="port of Spark's UI; 0 picks a free one; unset: there is no UI"
    )
    spark_ui_address: str = Field(
        "127.0.0.1", description="address of Spark's UI; change it only in a container that publishes it on loopback"
    )
    spark_ui_with_keys: bool = Field(False, description="serve Spark's UI although keys are set; it asks for no login")

    @field_validator("bars_periods")
    @classmethod
    def _check_periods(cls, periods: tuple[int, ...]) -> tuple[int, ...]:
        """Refuse invalid periods."""
        try:
            return tuple(sorted({check_period(period) for period in periods}))
        except PeerError as error:
            raise ValueError(str(error)) from error

    def topics(self) -> Sequence[TopicSpec]:
        """Return the topics that must exist."""
        topics = platform_topics(
            prefix=self.topic_prefix, partitions=self.topic_partitions, retention_hours=self.topic_retention_hours
        )
        is_set, is_set_for_books = (f"{of}topic_retention_hours" in self.model_fields_set for of in ("", "book_"))
        hours = self.book_topic_retention_hours
        book_ms = 3_600_000 * (hours if is_set_for_books else min(hours, self.topic_retention_hours))
        return [
            replace(one, retention_ms=book_ms, updates_retention=is_set or is_set_for_books)
            if one.name.removeprefix(self.topic_prefix) in BOOK_TOPICS
            else replace(one, updates_retention=is_set)
            for one in topics
        ]

    @property
    def stores_on_tasks(self) -> bool:
        """Whether Spark's tasks store all rows. A limit for the driver, as on a small server, keeps some there."""
        return not self.driver_ticks_max

    def sink_seconds(self) -> int:
        """Return the time between two commits of the sink."""
        is_chosen = "ticks_trigger_seconds" in self.model_fields_set
        return self.ticks_trigger_seconds if is_chosen or self.has_local_tables else _OBJECT_STORE_SECONDS

    def snapshot_age(self) -> timedelta:
        """Return the age at which table snapshots expire."""
        is_chosen = "snapshot_retention_hours" in self.model_fields_set
        if self.has_local_tables and not is_chosen:
            return _LOCAL_SNAPSHOT_AGE
        return timedelta(hours=self.snapshot_retention_hours)

    @property
    def has_local_tables(self) -> bool:
        """Whether the warehouse is a folder, and not an object store."""
        return self.warehouse.startswith("file:") or "://" not in self.warehouse

    def tables(self) -> TableSettings:
        """Return where the tables are."""
        return TableSettings(
            catalog_uri=self.catalog_uri,
            warehouse=self.warehouse,
            catalog_name=self.catalog_name,
            properties=self.catalog_properties,
        )
