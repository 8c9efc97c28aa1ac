"""What engines return: changes to store first, then messages to send."""

from __future__ import annotations

from dataclasses import dataclass, field

from google.protobuf.message import Message

from relay.manager.engine.evidence import JobEvidence
from relay.manager.engine.model import HistoryRequest, Job, RealtimeJob, Route, StoredOutcome, StoredTrigger

__all__ = [
    "AcknowledgeEvents",
    "AddEvent",
    "AddJob",
    "AddRequest",
    "Change",
    "Command",
    "DropEvents",
    "DropRealtime",
    "DropRecording",
    "DropTrigger",
    "EndJob",
    "InboxChange",
    "MarkPublished",
    "PublishMarket",
    "PublishOutcome",
    "PublishTrigger",
    "RealtimeChange",
    "RememberExchange",
    "SaveJob",
    "SaveRealtime",
    "SaveRecording",
    "SaveTrigger",
    "SendReply",
    "SendWork",
    "TriggerChange",
]


@dataclass(frozen=True, slots=True)
class AddJob:
    """Store a new job."""

    job: Job


@dataclass(frozen=True, slots=True)
class AddRequest:
    """Store a new request for an unfinished job."""

    request: HistoryRequest


@dataclass(frozen=True, slots=True)
class SaveJob:
    """Store a job's new state."""

    job: Job


@dataclass(frozen=True, slots=True)
class EndJob:
    """A job's end, with the outcome of each of its requests. The evidence is not stored."""

    job: Job
    outcomes: tuple[StoredOutcome, ...]
    ended_ns: int
    evidence: JobEvidence | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True)
class MarkPublished:
    """Record that the outcomes of these requests were published to a subscriber."""

    request_ids: tuple[str, ...]
    published_ns: int


@dataclass(frozen=True, slots=True)
class RememberExchange:
    """Store the name of an exchange for which an ingestor has offered a slot for the first time."""

    exchange: str


@dataclass(frozen=True, slots=True)
class SaveRealtime:
    """Store a new or changed live job."""

    job: RealtimeJob


@dataclass(frozen=True, slots=True)
class DropRealtime:
    """Delete a live job that has been idle for a long time."""

    job_id: str


@dataclass(frozen=True, slots=True)
class SaveTrigger:
    """Store a new or ended trigger."""

    trigger: StoredTrigger


@dataclass(frozen=True, slots=True)
class DropTrigger:
    """Delete a trigger that ended long ago."""

    trigger_id: str


@dataclass(frozen=True, slots=True)
class SaveRecording:
    """A standing recording, new or extended; ``body`` is the serialized message."""

    key: str
    body: bytes


@dataclass(frozen=True, slots=True)
class DropRecording:
    """Delete a standing recording."""

    key: str


@dataclass(frozen=True, slots=True)
class AddEvent:
    """A user event for the inbox; ``body`` is the serialized message."""

    stored_ns: int
    user_id: str
    event_id: str
    body: bytes


@dataclass(frozen=True, slots=True)
class AcknowledgeEvents:
    """Record that a client has acknowledged these user events."""

    user_id: str
    event_ids: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class DropEvents:
    """Remove a user's events that were stored up to a time."""

    user_id: str
    through_ns: int
    only_acknowledged: bool


InboxChange = AddEvent | AcknowledgeEvents | DropEvents
RealtimeChange = SaveRealtime | DropRealtime
TriggerChange = SaveTrigger | DropTrigger
RecordingChange = SaveRecording | DropRecording
Change = (
    AddJob
    | AddRequest
    | SaveJob
    | EndJob
    | MarkPublished
    | RememberExchange
    | RealtimeChange
    | TriggerChange
    | RecordingChange
    | InboxChange
)


@dataclass(frozen=True, slots=True)
class SendReply:
    """Send a reply on the request socket, with the routing frames of its request."""

    routing: Route
    message: Message


@dataclass(frozen=True, slots=True)
class SendWork:
    """Send a message to an ingestor.

    A DataRequest sets ``attempt``, so that its job is queued again if the send fails.
    """

    route: Route
    message: Message
    job_id: str = ""
    attempt: int = 0


@dataclass(frozen=True, slots=True)
class PublishOutcome:
    """An outcome to publish on its topic."""

    outcome: StoredOutcome


@dataclass(frozen=True, slots=True)
class PublishMarket:
    """Market data to publish with its topic's next stamp. It is already in the log."""

    topic: str
    message: Message


@dataclass(frozen=True, slots=True)
class PublishTrigger:
    """A trigger change for the triggers job, sent through the log: a serialised REGISTER, or None for CANCEL."""

    trigger_id: str
    definition: bytes | None


Command = Change | SendReply | SendWork | PublishOutcome | PublishMarket | PublishTrigger
"""Changes are committed together before anything is sent, so whatever was announced is also stored."""
