"""Settings of the manager process."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, ClassVar, Literal, Self

from pydantic import Field, field_validator, model_validator
from pydantic_settings import SettingsConfigDict

from relay.config.exchanges import ExchangeName
from relay.config.forms import BootstrapServers, Endpoint, TopicPrefix
from relay.config.log_client import LogClientSettings
from relay.config.recordings import RecordingSetting
from relay.errors import SettingsError
from relay.manager.engine.broker import BrokerLimits
from relay.manager.engine.requests import REQUEST_ROWS_MAX, RequestRules
from relay.manager.feeds.engine.realtime import RealtimeRules
from relay.manager.fetches.engine.jobs import JobRules
from relay.manager.markets.statistics import StatisticsRules
from relay.manager.triggers.engine import TRIGGERS_MAX, TriggerRules
from relay.model.periods import DAY_NS, SECOND_NS
from relay.model.tickers import BUILT_IN_EXCHANGES
from relay.tables.settings import catalog_type_from_uri

__all__ = ["ManagerSettings"]

Seconds = Annotated[int, Field(ge=1, le=86_400)]


class ManagerSettings(LogClientSettings):
    """``RELAY_MANAGER_…`` in the environment, ``[manager]`` in the settings file."""

    application: ClassVar[str] = "manager"
    model_config = SettingsConfigDict(env_prefix="RELAY_MANAGER_")

    request_endpoint: Endpoint = "tcp://127.0.0.1:5560"
    """ROUTER for requests from gateways."""
    work_endpoint: Endpoint = "tcp://127.0.0.1:5567"
    """ROUTER for ingestors."""
    notification_endpoint: Endpoint = "tcp://127.0.0.1:5561"
    """PULL for commit notifications, bars and trigger events from the Spark jobs."""
    publish_endpoint: Endpoint = "tcp://127.0.0.1:5557"
    """XPUB that gateways subscribe to."""
    status_hosts: tuple[str, ...] = ()
    """Further ``Host`` names that the status endpoint answers to when it is bound to loopback."""
    status_address: str = "127.0.0.1"
    """Address that the status endpoint binds."""
    status_port: int = Field(default=9560, ge=0, le=65_535)
    """Port of ``/health``, ``/status`` and ``/metrics``; 0 picks a free one."""
    log_level: Literal["DEBUG", "INFO", "WARNING", "ERROR"] = "INFO"
    """Lowest level that is logged."""

    store_path: Path = Path("data/manager/jobs.sqlite")
    """Job table; each manager needs its own file."""
    catalog_uri: str = Field(repr=False)
    """Iceberg catalog. It may hold a password, so it is never printed."""
    catalog_name: str = "lake"
    """Name of the Iceberg catalog; the same for every process."""
    warehouse: str
    """Location of the tables."""
    catalog_properties: dict[str, str] = Field(default_factory=dict, repr=False)
    """Further PyIceberg properties, such as object-store credentials."""

    cluster: bool = False
    """Create a cluster from this manager's job table, unless it is already a member or one answers at cluster_join."""
    cluster_join: tuple[str, ...] = ()
    """``HOST:PORT`` of other managers of the cluster."""
    cluster_address: str = "127.0.0.1:5563"
    """``HOST:PORT`` at which the other managers reach this one."""
    cluster_bind: str = ""
    """Where to listen for the other managers, if not at cluster_address."""
    cluster_secret_file: Path | None = None
    """File with the secret that all managers share; required except on loopback."""
    election_timeout_ms: int = Field(default=150, ge=30, le=60_000)
    """An election starts after the leader has been silent for one to two times this long."""
    stall_timeout_seconds: int = Field(default=10, ge=1, le=3600)
    """A leader whose loop hangs for this long steps down."""
    snapshot_entries: int = Field(default=10_000, ge=1, le=10_000_000)
    """Commits between snapshots of a cluster's job table; more once the table exceeds 1 MiB."""

    log_bootstrap_servers: BootstrapServers = ""
    """Event log that replays are read from; empty for a manager that serves none."""
    topic_prefix: TopicPrefix = ""
    """Prefix of all event-log topics; the same for every process."""

    exchanges: frozenset[ExchangeName] = frozenset(BUILT_IN_EXCHANGES)
    """Exchanges that are accepted before any ingestor has offered a slot for them."""
    lease_seconds: Seconds = 15
    """Time without a heartbeat until a job moves to another slot; ingestors send one every 5 s."""
    offer_repeat_seconds: Seconds = 5
    """Interval at which ingestors are expected to repeat a slot offer."""
    realtime_stop_seconds: Seconds = 60
    """How long a live feed continues after its last subscriber has left."""
    realtime_jobs_max: int = Field(default=1_000_000, ge=1)
    """Most feeds, including those that were stopped within ``retention_days``. Each kind of a ticker is one feed."""
    archive_lag_seconds: Seconds = 60
    """A recorded feed whose rows take longer to reach the tables has a problem. Keep it well above the jobs'
    ``ticks_trigger_seconds``."""
    recordings: tuple[RecordingSetting, ...] = ()
    """Standing recordings, each with ``ticker`` and optionally ``kinds``, ``bars`` and ``since``."""
    attempts_max: int = Field(default=3, ge=1, le=100)
    """Attempts before a job fails."""
    refusals_max: int = Field(default=5, ge=0, le=1_000)
    """Rejections by ingestors that do not count as attempts."""
    resends_max: int = Field(default=2, ge=0, le=100)
    """How often a job is sent again to a slot that keeps offering itself."""
    park_max_seconds: int = Field(default=3 * 86_400, ge=1, le=30 * 86_400)
    """Longest time for which an ingestor may suspend a slot, for example during a ban."""
    closing_grace_seconds: Seconds = 60
    """How long a failed job waits for its last batch to reach the tables."""
    backoff_seconds: Seconds = 1
    """Delay before the second attempt; it doubles up to 30 s."""
    deadline_seconds: Seconds = 900
    """Time without progress until a job times out."""
    reconcile_seconds: Seconds = 3
    """Interval at which unfinished jobs are compared with the tables."""
    republish_seconds: Seconds = 60
    """Outcomes up to this age are republished to a client that subscribes again."""
    heartbeat_seconds: Seconds = 1
    """Interval of the manager's heartbeat."""
    symbols_every_seconds: int = Field(default=86_400, ge=0, le=30 * 86_400)
    """How often the symbols of every exchange that an ingestor serves are fetched; 0 for on demand only."""
    statistics_every_seconds: int = Field(default=3_600, ge=0, le=7 * 86_400)
    """How often the 24 h statistics of every exchange that an ingestor serves are fetched; 0 for on demand only."""
    statistics_fresh_seconds: int = Field(default=60, ge=0, le=86_400)
    """Statistics up to this age answer a query without a fetch."""
    statistics_wait_seconds: Seconds = 10
    """How long a query waits for statistics that are being fetched."""
    triggers_max: int = Field(default=TRIGGERS_MAX, ge=1, le=1_000_000)
    """Most active triggers."""
    triggers_republish_seconds: Seconds = 3_600
    """How often all definitions are republished to the triggers job; keep it well below the log's retention."""
    triggers_tell_seconds: int = 3_600
    """Alias of ``triggers_republish_seconds``."""
    trigger_expiry_grace_seconds: int = Field(default=600, ge=0, le=7 * 86_400)
    """How long an expired trigger still receives late ticks from before its expiry."""
    inbox_events_max: int = Field(default=100_000, ge=1)
    """Most stored events of one user; acknowledged ones make room for new ones."""
    inbox_bytes_max: int = Field(default=32 * 1024 * 1024, ge=128 * 1024)
    """Most bytes of one user's stored events."""
    inbox_total_bytes_max: int = Field(default=96 * 1024 * 1024, ge=128 * 1024)
    """Most bytes of all users' events; a cluster holds them in memory while it takes a snapshot."""
    simulated: bool = False
    """The ingestors use the simulated exchange, so tickers with imported rows are neither fetched nor fed live."""
    repair_jobs_max: int = Field(default=1_000, ge=0, le=100_000)
    """Most jobs, of up to 1,000 bars each, that a start schedules for bars that format version 1 stored too early."""
    retention_days: int = Field(default=7, ge=1, le=3650)
    """How long finished requests, ended triggers and user events are kept."""
    request_rows_max: int = Field(default=REQUEST_ROWS_MAX, ge=1, le=10_000_000)
    """Most bars in one request."""
    unfinished_jobs_max: int = Field(default=100_000, ge=1)
    """Most unfinished jobs; further requests get OVERLOADED."""
    request_bytes_max: int = Field(default=64 * 1024, ge=1024, le=16 * 1024 * 1024)
    """Largest request that is accepted."""
    message_bytes_max: int = Field(default=1024 * 1024, ge=1024, le=64 * 1024 * 1024)
    """Largest frame from another process; at least twice ``request_bytes_max``."""
    frames_max: int = Field(default=12, ge=3, le=64)
    """Most frames in a message, including the gateway's routing frames."""
    queue_max: int = Field(default=10_000, ge=1)
    """Messages buffered for each peer."""

    @field_validator("catalog_uri")
    @classmethod
    def _check_catalog(cls, catalog_uri: str) -> str:
        try:
            catalog_type_from_uri(catalog_uri)
        except SettingsError as error:
            raise ValueError(str(error)) from None
        return catalog_uri

    @model_validator(mode="after")
    def _check_bounds(self) -> Self:
        if self.message_bytes_max < 2 * self.request_bytes_max:
            raise ValueError(
                f"expected message_bytes_max of at least twice request_bytes_max ({self.request_bytes_max}), "
                f"got {self.message_bytes_max}"
            )
        return self

    @property
    def raft_folder(self) -> Path:
        """Where a member of a cluster keeps its log."""
        return self.store_path.parent / f"{self.store_path.stem}.raft"

    @property
    def is_member(self) -> bool:
        """Whether the files are those of a member of a cluster."""
        return (self.raft_folder / "node").exists() or any(self.raft_folder.glob("wal_*.log"))

    def broker_limits(self) -> BrokerLimits:
        """Return the broker's times; three repeats of an offer may be missed."""
        repeat_ns = self.offer_repeat_seconds * SECOND_NS
        return BrokerLimits(
            lease_ns=self.lease_seconds * SECOND_NS,
            repeat_ns=repeat_ns,
            offer_ttl_ns=3 * repeat_ns + SECOND_NS,
            resends_max=self.resends_max,
            park_max_ns=self.park_max_seconds * SECOND_NS,
        )

    def realtime_rules(self) -> RealtimeRules:
        """Return the bounds of live jobs."""
        return RealtimeRules(
            stop_ns=self.realtime_stop_seconds * SECOND_NS,
            keep_ns=self.retention_days * DAY_NS,
            jobs_max=self.realtime_jobs_max,
        )

    def statistics_rules(self) -> StatisticsRules:
        """Return the times of 24 h statistics."""
        return StatisticsRules(
            every_ns=self.statistics_every_seconds * SECOND_NS,
            fresh_ns=self.statistics_fresh_seconds * SECOND_NS,
            wait_ns=self.statistics_wait_seconds * SECOND_NS,
        )

    def trigger_rules(self) -> TriggerRules:
        """Return the bounds of triggers."""
        return TriggerRules(
            triggers_max=self.triggers_max,
            republish_ns=self.triggers_republish_seconds * SECOND_NS,
            grace_ns=self.trigger_expiry_grace_seconds * SECOND_NS,
            keep_ns=self.retention_days * DAY_NS,
        )

    def job_rules(self) -> JobRules:
        """Return the retry limits and timeouts of fetch jobs."""
        deadline_ns = self.deadline_seconds * SECOND_NS
        return JobRules(
            attempts_max=self.attempts_max,
            refusals_max=self.refusals_max,
            closing_grace_ns=self.closing_grace_seconds * SECOND_NS,
            deadline_ns=deadline_ns,
            backoff_ns=self.backoff_seconds * SECOND_NS,
            requests=RequestRules(rows_max=self.request_rows_max, deadline_ns=deadline_ns),
        )
