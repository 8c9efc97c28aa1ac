"""Values of the slot engine: what it remembers of slots and jobs, and what it tells its driver to do."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from google.protobuf.message import Message

from ingestors.slots.engine.log_watermark import NOT_LOGGED, LoggedPosition
from relay.model.ranges import Range
from relay.protocol.v1 import market_pb2, work_pb2

__all__ = [
    "Abandon",
    "CancelJob",
    "ExchangeSlots",
    "Exit",
    "JobKey",
    "JobResult",
    "Release",
    "RunningJob",
    "SendToBroker",
    "SetInUse",
    "SetRateLimit",
    "SetStandby",
    "SlotCommand",
    "StartJob",
    "TakeOver",
    "WorkerSlot",
]


class JobKey(NamedTuple):
    """One attempt at one job."""

    job_id: str
    attempt: int


@dataclass(frozen=True, slots=True)
class JobResult:
    """How an attempt ended. ``cut`` tells a successor where to continue."""

    success: bool
    rows: int = 0
    code: str = ""
    message: str = ""
    bar: market_pb2.OHLC | None = None
    expected_ns: int = 0
    cut: work_pb2.FeedCut | None = None
    file_count: int = 0


@dataclass(frozen=True, slots=True)
class ExchangeSlots:
    """How many jobs of an exchange may run at once; one realtime job is one ticker.

    Attributes:
        reserved_slots: further slots for fetches, which the broker uses so that no priority waits behind another.
    """

    exchange: str
    historical_slots: int
    realtime_slots: int = 0
    reserved_slots: int = 0


@dataclass(slots=True)
class WorkerSlot:
    """One slot; ``offer_sequence`` counts its offers, a repeated offer keeps the number.

    Attributes:
        offered_ns: when the offer last went out; None if it is due.
        first_offered_ns: when it first went out. No request for it is older.
    """

    slot_id: int
    exchange: str
    slot_type: work_pb2.WorkerReady.SlotType
    offer_sequence: int = 1
    job: JobKey | None = None
    offered_ns: int | None = None
    first_offered_ns: int | None = None
    is_retired: bool = False

    @property
    def is_realtime(self) -> bool:
        """Whether it runs feeds."""
        return self.slot_type == work_pb2.WorkerReady.REALTIME

    def renew(self) -> None:
        """Free the slot, and start a new offer."""
        self.job = None
        self.offer_sequence += 1
        self.offered_ns = None
        self.first_offered_ns = None


@dataclass(slots=True)
class RunningJob:
    """One attempt in progress.

    Attributes:
        lease_until_ns: the time until which the broker is known to hold the lease.
        request: the request that started a realtime job.
        heartbeat_ns, previous_heartbeat_ns: the newest heartbeat, and the one before it.
        rows, covered: what the log has acknowledged.
        logged: a realtime job's position up to which all trades are logged or declared unfillable.
        notice: why a job is slow, or why a feed receives nothing.
        waits_for, downloaded_bytes: what holds back a fetch's next request, and how much it has got from archives.
        faults_reported: how many notices were sent early since the feed last worked.
        log_error: why the event log refuses a feed's records.
        has_changed: its next heartbeat differs from the last one in more than its progress.
        has_advanced: its progress differs.
        is_confirmed: the broker has answered a heartbeat of it. The request alone may have been late.
        feed: a realtime job's feed name.
        is_in_use: False while the broker reports that no subscriber or trigger uses the feed.
        is_leaving: the attempt runs only until another ingestor has the feed.
        is_shadow, holds_from: it waits to take the feed over; ``holds_from`` is set once it receives messages.
        standby, mark: the standby's attempt number, and the last logged position, from which it can continue.
    """

    key: JobKey
    slot_id: int
    offer_sequence: int
    lease_ns: int
    lease_until_ns: int
    heartbeat_ns: int
    previous_heartbeat_ns: int
    rows: int = 0
    covered: tuple[Range, ...] = ()
    last_event_ns: int = 0
    is_realtime: bool = False
    logged: LoggedPosition = NOT_LOGGED
    notice: str = ""
    waits_for: str = ""
    downloaded_bytes: int = 0
    faults_reported: int = 0
    log_error: str = ""
    has_changed: bool = True
    has_advanced: bool = False
    is_confirmed: bool = True
    feed: str = ""
    is_in_use: bool = True
    is_leaving: bool = False
    is_shadow: bool = False
    holds_from: int | None = None
    standby: int = 0
    mark: work_pb2.FeedCut | None = None
    request: work_pb2.DataRequest | None = None

    @property
    def is_steady(self) -> bool:
        """Whether a batched lease renewal suffices: the feed has no handover, change or unanswered heartbeat."""
        if self.has_changed or self.is_leaving or self.is_shadow or self.standby:
            return False
        return self.is_realtime and self.lease_until_ns >= self.heartbeat_ns + self.lease_ns


@dataclass(frozen=True, slots=True)
class SendToBroker:
    """Send a message to the broker."""

    message: Message


@dataclass(frozen=True, slots=True)
class StartJob:
    """Start an attempt."""

    key: JobKey
    request: work_pb2.DataRequest


@dataclass(frozen=True, slots=True)
class CancelJob:
    """Stop an attempt before its next record; CANCELLED ones are reported, others end silently."""

    key: JobKey
    code: str


@dataclass(frozen=True, slots=True)
class Release:
    """End a feed at a cut once it overlaps its successor's messages. Successor 0 cancels the release."""

    key: JobKey
    successor: int = 0
    from_ns: int = 0


@dataclass(frozen=True, slots=True)
class SetStandby:
    """Set the attempt that is a feed's standby; 0 for none."""

    key: JobKey
    attempt: int = 0
    from_ns: int = 0


@dataclass(frozen=True, slots=True)
class SetInUse:
    """Set whether a subscriber or a trigger uses a feed."""

    key: JobKey
    is_in_use: bool


@dataclass(frozen=True, slots=True)
class Abandon:
    """Stop a feed without publishing its end. With ``reads_on``, it first processes the messages that have arrived."""

    key: JobKey
    reads_on: bool = False


@dataclass(frozen=True, slots=True)
class TakeOver:
    """Make a shadow continue from its predecessor's cut."""

    key: JobKey
    feed: str
    cut: work_pb2.FeedCut


@dataclass(frozen=True, slots=True)
class SetRateLimit:
    """Change a host's budget."""

    host: str
    weight_per_minute: int


@dataclass(frozen=True, slots=True)
class Exit:
    """End the worker, because all jobs have finished."""


SlotCommand = (
    SendToBroker | StartJob | CancelJob | Release | SetStandby | SetInUse | Abandon | TakeOver | SetRateLimit | Exit
)
