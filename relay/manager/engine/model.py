"""Values of the manager: requests, jobs, assignments, outcomes. All frozen; times in nanoseconds, UTC."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.periods import DAY_NS, HOUR_NS, HOUR_SECONDS, SECOND_NS
from relay.model.ranges import Range
from relay.protocol.fetches import FetchPriority
from relay.protocol.topics import feed_name
from relay.protocol.v1.recording_pb2 import Recording

__all__ = [
    "NOTHING",
    "Assignment",
    "HistoryRequest",
    "Job",
    "JobKind",
    "JobState",
    "RealtimeJob",
    "RealtimeState",
    "Route",
    "StoredOutcome",
    "StoredRequest",
    "StoredState",
    "StoredTrigger",
    "TriggerState",
    "has_many_samples",
]


NOTHING = Range(0, 0)
Route = tuple[bytes, ...]
"""The routing frames of a peer, echoed unchanged; empty if the peer has not been heard since the start."""
_SHORT_ROWS_MAX = 5_000


class JobKind(StrEnum):
    """What a job fetches."""

    HISTORICAL = "historical"
    SYMBOLS = "symbols"
    STATISTICS = "statistics"
    PAST = "past"
    PAST_COST = "past_cost"
    RUNNING_BAR = "running_bar"


class JobState(StrEnum):
    """The state of a fetch job.

    ::

        CHECKING ──covered──────────────────────────────────────► ENDED
           └─► QUEUED ◄─attempt lost, failed, rejected──┐            ▲
                 └─► DISPATCHED ──WorkComplete──► DELIVERED ──evidence┘
    """

    CHECKING = "checking"
    QUEUED = "queued"
    DISPATCHED = "dispatched"
    DELIVERED = "delivered"
    ENDED = "ended"


@dataclass(frozen=True, slots=True)
class HistoryRequest:
    """One client's request as it was submitted; ``job_id`` is the job that answers it.

    Attributes:
        start_ns, end_ns: as submitted, neither rounded nor clipped.
        trade_number, trade_ns: the request's ``trade``; -1 and 0 without one.
        data_kind: the data kind to fetch, for PAST and PAST_COST.
        released_type: the request type, if the client used one of release 0.3.0; otherwise 0.
    """

    request_id: str
    job_id: str
    client_id: str | None
    ticker: str
    period_seconds: int
    start_ns: int
    end_ns: int
    limit: int | None
    submitted_ns: int
    refresh: bool = False
    kind: JobKind = JobKind.HISTORICAL
    trade_number: int = -1
    trade_ns: int = 0
    data_kind: str = ""
    released_type: int = 0


@dataclass(frozen=True, slots=True)
class Assignment:
    """The slot that an attempt took: which offer of which slot of which ingestor process."""

    ingestor_id: str
    ingestor_epoch: int
    slot_id: int
    offer_sequence: int
    exchange: str
    slot_type: int


@dataclass(frozen=True, slots=True)
class Job:
    """One fetch, for one or many requests.

    Attributes:
        ticker: the ticker, or the bare exchange for SYMBOLS and STATISTICS.
        fetch: bar-aligned range after clipping to closed bars; empty for SYMBOLS and STATISTICS.
        attempt: number of the latest attempt, 0 before the first; with ``job_id`` it names a lease.
        attempts_counted: the attempts that count against the limit; banned and undelivered ones do not.
        deadline_ns: when the job times out unless it makes progress; None while the deadline is suspended.
        delivered_ns: when WorkComplete came, 0 before.
        stored: ranges that the table held before the job.
        logged: the ranges that ingestors have reported as acknowledged by the event log. The next attempt skips them.
        resume_ns, bars_before: with a limit, where the next attempt starts and how many bars lie before.
        refusals: how often an ingestor gave it back without a ban; the first few do not count as attempts.
        closing: no more attempts are made, and the next read of the tables decides the outcome.
        refresh: covered ranges are fetched too.
        refetch_round: 0 for a client's job; from 1 for one that the manager started to fetch settled data.
        partial_code: why a successful SYMBOLS job lacks a market segment. Never stored.
        data_kind: the data kind to fetch, for PAST and PAST_COST.
        expected_ns: for PAST, when a source is expected to publish more of the missing time. Never stored.
        is_repair: it fetches time that a recorded feed has missed. Never stored.
        is_check: it fetches candles only to check recorded trades. Never stored.
    """

    job_id: str
    kind: JobKind
    ticker: str
    exchange: str
    created_ns: int
    client_id: str = ""
    period_seconds: int = 0
    fetch: Range = NOTHING
    limit: int | None = None
    state: JobState = JobState.CHECKING
    attempt: int = 0
    attempts_counted: int = 0
    not_before_ns: int = 0
    deadline_ns: int | None = None
    delivered_ns: int = 0
    stored: tuple[Range, ...] = ()
    logged: tuple[Range, ...] = ()
    progress_rows: int = 0
    resume_ns: int = 0
    bars_before: int = 0
    assignment: Assignment | None = None
    error_code: str = ""
    error_message: str = ""
    closing: bool = False
    refusals: int = 0
    refresh: bool = False
    refetch_round: int = 0
    trade_number: int = -1
    trade_ns: int = 0
    partial_code: str = ""
    data_kind: str = ""
    expected_ns: int = 0
    is_repair: bool = False
    is_check: bool = False

    @property
    def bars(self) -> int:
        """The number of bars in the job's range.

        For other data kinds, a row count estimated from the range's length.
        """
        seconds = self.period_seconds or KINDS.get(self.data_kind, TICK).row_seconds
        return (self.fetch.end_ns - self.fetch.start_ns) // (seconds * SECOND_NS)

    @property
    def ends_on_completion(self) -> bool:
        """Whether the job ends with its WorkComplete, because no table records its result."""
        return self.kind not in (JobKind.HISTORICAL, JobKind.PAST)

    @property
    def deduplication_key(self) -> tuple[object, ...]:
        """The key by which identical running fetches share one job."""
        asked = self.kind, self.ticker, self.period_seconds, self.fetch, self.limit, self.trade_number
        return *asked, self.data_kind, self.refresh, self.is_refetch

    @property
    def is_refetch(self) -> bool:
        """Whether the manager started it. No client waits for it, so it runs at low priority."""
        return self.refetch_round > 0

    @property
    def priority(self) -> FetchPriority:
        """Its priority, by who wants it and how long it will probably take."""
        if self.is_repair:
            return FetchPriority.REPAIR
        if self.is_check:
            return FetchPriority.CHECK
        if self.ends_on_completion:
            return FetchPriority.REQUEST
        is_dense = self.data_kind in KINDS and not KINDS[self.data_kind].no_feed
        # Any range of a book needs a whole day's file.
        is_long = self.data_kind == BOOK.name or (is_dense and self.fetch.end_ns - self.fetch.start_ns > HOUR_NS)
        if self.is_refetch:
            is_long = is_long or has_many_samples(self.data_kind, self.fetch)
            return FetchPriority.BACKFILL if is_long else FetchPriority.UPDATE
        rows = min(self.bars, self.limit or self.bars)
        return FetchPriority.LONG_REQUEST if is_long or rows > _SHORT_ROWS_MAX else FetchPriority.REQUEST


@dataclass(frozen=True, slots=True)
class StoredOutcome:
    """The outcome of one request. It is kept after publication, to answer a repeat of the request.

    Attributes:
        notification: serialised HistoryReadyNotification.
        published_ns: 0 while it waits for a listener.
    """

    request_id: str
    topic: str
    notification: bytes
    completed_ns: int
    published_ns: int = 0


@dataclass(frozen=True, slots=True)
class StoredRequest:
    """A request with its outcome, None while it runs."""

    request: HistoryRequest
    outcome: StoredOutcome | None


@dataclass(frozen=True, slots=True)
class StoredState:
    """What a manager needs at start: jobs, requests, exchanges ever offered, live jobs, triggers, recordings."""

    jobs: tuple[Job, ...]
    requests: tuple[HistoryRequest, ...]
    exchanges: frozenset[str]
    realtime: tuple[RealtimeJob, ...] = ()
    triggers: tuple[StoredTrigger, ...] = ()
    recordings: tuple[Recording, ...] = ()


class RealtimeState(StrEnum):
    """The state of a feed's job. The job never ends; without demand it is idle.

    ::

        IDLE ──demand──► QUEUED ──slot──► RUNNING ──demand gone──► STOPPING ──WorkComplete──► IDLE
                            ▲                └──── lost, rejected, failed ──┘
    """

    IDLE = "idle"
    QUEUED = "queued"
    RUNNING = "running"
    STOPPING = "stopping"


@dataclass(frozen=True, slots=True)
class RealtimeJob:
    """The one live job of a feed, which is a ticker and a data kind.

    Attributes:
        attempt: the newest attempt's number. It only grows, so that heartbeats of older attempts are recognized.
        resume_after: highest trade id up to which everything is in the log or given up; empty before the first.
        resume_after_ns: exchange time of that trade, or of one before it; 0 where it is not known.
        resume_until_ns: no trade up to that id is later; 0 where it is not known.
        shadow_attempt: the newest shadow's attempt number if it is above ``attempt``; otherwise 0.
        failures: attempts in a row that ended without having worked.
        not_before_ns: the next attempt starts no earlier.
    """

    job_id: str
    ticker: str
    exchange: str
    created_ns: int
    state: RealtimeState = RealtimeState.IDLE
    attempt: int = 0
    resume_after: str = ""
    resume_after_ns: int = 0
    failures: int = 0
    not_before_ns: int = 0
    changed_ns: int = 0
    assignment: Assignment | None = None
    error_code: str = ""
    error_message: str = ""
    kind: str = TICK.name
    resume_until_ns: int = 0
    shadow_attempt: int = 0

    @property
    def next_attempt(self) -> int:
        """The next unused attempt number."""
        return max(self.attempt, self.shadow_attempt) + 1

    @property
    def feed(self) -> str:
        """The feed's name."""
        return feed_name(self.ticker, self.kind)


class TriggerState(StrEnum):
    """Whether a trigger is active, or how it ended."""

    ACTIVE = "active"
    CANCELLED = "cancelled"
    FIRED = "fired"
    EXPIRED = "expired"


@dataclass(frozen=True, slots=True)
class StoredTrigger:
    """A trigger's row in the job table.

    Attributes:
        definition: serialised REGISTER.
        ended_ns: 0 while it is active.
    """

    trigger_id: str
    definition: bytes
    registered_ns: int
    state: TriggerState = TriggerState.ACTIVE
    ended_ns: int = 0


def has_many_samples(kind: str, span: Range) -> bool:
    """Return whether a range is over a day of a kind that is fetched by the minute, or every few minutes.

    A recording fetches those after its funding and bars, which need far fewer requests and are wanted first.
    """
    is_sampled = kind in KINDS and bool(KINDS[kind].no_feed) and KINDS[kind].row_seconds < HOUR_SECONDS
    return is_sampled and span.end_ns - span.start_ns > DAY_NS
