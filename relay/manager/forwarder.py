"""Handles the Spark jobs' notifications: commits, lost trades, trigger firings, and messages for subscribers."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from google.protobuf.message import Message

from relay.manager.publisher import Publisher
from relay.observability import Counters
from relay.protocol.codes import RejectReason
from relay.protocol.envelope import Envelope, EnvelopeError, EnvelopeLimits, decode
from relay.protocol.registry import Channel
from relay.protocol.topics import DEMAND_PREFIX, REFETCH_PREFIX, TOPIC_BYTES_MAX, is_uuid_text, trigger_topic
from relay.protocol.v1 import market_pb2, request_pb2, trigger_pb2

__all__ = ["NotificationForwarder"]

_OUTCOME = b"OUTCOME:"
_RESPONSE = b"RESPONSE:"
_OF_TRIGGERS = (b"CEP:", _RESPONSE)
_MANAGER_TOPICS = (b"HISTORY_READY:", b"PROBE:", b"HEARTBEAT", DEMAND_PREFIX, b"\xff")


class NotificationForwarder:
    """Handles the messages of the PULL socket: ``topic``, ``version``, ``type id + protobuf``.

    Args:
        mark: called with the id of each fetch job whose rows were committed.
        fired: called with each firing's trigger id and time of publication, which may be None.
        notify: called with each firing.
        refetch: called with the trades that a job has found lost in the log, and the time.
    """

    def __init__(
        self,
        *,
        publisher: Publisher,
        mark: Callable[[str], None],
        fired: Callable[[str, int | None], None],
        notify: Callable[[trigger_pb2.CEPTriggerEvent], None] = lambda _: None,
        refetch: Callable[[market_pb2.Gap, int], None] = lambda *_: None,
        limits: EnvelopeLimits,
        counters: Counters,
    ) -> None:
        self._publisher = publisher
        self._mark = mark
        self._fired = fired
        self._notify = notify
        self._refetch = refetch
        self._limits = limits
        self._counters = counters

    def handle(self, frames: Sequence[bytes], *, now_ns: int) -> None:
        """Handle or forward one notification. An invalid one is counted by its reason."""
        try:
            envelope = decode(frames, Channel.NOTIFICATION, limits=self._limits)
            topic = self._validated_topic(envelope)
        except EnvelopeError as error:
            self._counters.add(f"manager.notifications.rejected.{error.reason}")
            return
        if isinstance(envelope.message, request_pb2.HistoryReadyNotification):
            self._counters.add("manager.commit_notifications.received")
            self._mark(envelope.message.job_id or topic[len(_OUTCOME) :].decode("ascii", "replace"))
            return
        if isinstance(envelope.message, market_pb2.Gap) and topic.startswith(REFETCH_PREFIX):
            self._counters.add("manager.refetch_requests.received")
            self._refetch(envelope.message, now_ns)
            return
        if isinstance(envelope.message, trigger_pb2.CEPTriggerEvent):
            self._counters.add("manager.triggers.events")
            self._fired(envelope.message.trigger_id, envelope.message.stamp.published_at or None)
            self._notify(envelope.message)
        self._counters.add("manager.notifications.forwarded")
        self._publisher.publish(topic, envelope.body, now_ns=now_ns)

    def _validated_topic(self, envelope: Envelope) -> bytes:
        """Return a notification's topic if it fits the message. Only the manager may publish a request's outcome."""
        topic = envelope.routing[0] if len(envelope.routing) == 1 else b""
        if not topic or len(topic) > TOPIC_BYTES_MAX or not _topic_matches_message(topic, envelope.message):
            raise EnvelopeError(
                RejectReason.WRONG_TOPIC,
                "expected a hint on OUTCOME:{job_id}, a firing on CEP:{its trigger_id} or RESPONSE:{client_id}, or a "
                f"message on its public topic, got topic {topic[:80]!r}",
            )
        return topic


def _topic_matches_message(topic: bytes, message: Message) -> bool:
    match message:
        case request_pb2.HistoryReadyNotification():
            return topic.startswith(_OUTCOME)
        case request_pb2.Probe():
            return False
        case trigger_pb2.CEPTriggerEvent(trigger_id=trigger_id):
            if not is_uuid_text(trigger_id):
                return False
            client_id = topic.removeprefix(_RESPONSE).decode("ascii", "replace")
            is_owners = topic.startswith(_RESPONSE) and is_uuid_text(client_id)
            return is_owners or topic == trigger_topic(trigger_id).encode()
    return not topic.startswith((_OUTCOME, *_OF_TRIGGERS, *_MANAGER_TOPICS))
