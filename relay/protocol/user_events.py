"""Limits, field checks and the routing rule of user events (spec 0028)."""

from __future__ import annotations

import re

from google.protobuf.message import Message

from relay.errors import PeerError, RelayError
from relay.protocol.envelope import EnvelopeLimits
from relay.protocol.v1.user_event_pb2 import DeliverySpec, EventAck, InboxQuery, ProducerHello, UserEvent

__all__ = [
    "BATCH_MAX",
    "FAST_PER_SECOND",
    "LEASE_NS",
    "LIMITS",
    "LOCAL_USER",
    "PAYLOAD_BYTES_MAX",
    "EventRequest",
    "check_user",
    "checked",
    "error_ack",
    "is_delivered_directly",
    "user_topic",
]

EventRequest = UserEvent | InboxQuery | ProducerHello
LOCAL_USER = "local"
PAYLOAD_BYTES_MAX = 64 * 1024
LIMITS = EnvelopeLimits(PAYLOAD_BYTES_MAX + 1024)
BATCH_MAX = 100
FAST_PER_SECOND = 1_000
LEASE_NS = 5_000_000_000
"""A session or a producer is forgotten after this much silence."""
_NAME = re.compile(r"[\w.:@/-]{1,128}", re.ASCII)


def user_topic(user: str) -> bytes:
    """Return the topic on a producer's XPUB; the terminator keeps one user from being a prefix of another."""
    return f"EVENT:{user}|".encode()


def is_delivered_directly(priority: int, *, has_session: bool) -> bool:
    """Return whether an event is published without being stored."""
    return priority == DeliverySpec.INFORMATIONAL or (priority == DeliverySpec.NORMAL and has_session)


def check_user(user: str) -> None:
    """Raise ``PeerError`` for an invalid user name."""
    _check_name("user", user)


def checked(message: Message) -> EventRequest:
    """Return a valid request, or raise ``PeerError``."""
    match message:
        case UserEvent():
            _check_name("event_id", message.event_id)
            if message.custom_type:
                _check_name("event type", message.custom_type)
            _check_number("payload size in bytes", len(message.payload), 0, PAYLOAD_BYTES_MAX)
            _check_number("timestamp in milliseconds", message.timestamp, 0, 2**63 // 10**6)
        case InboxQuery():
            _check_number("limit", message.limit, 0, BATCH_MAX)
            _check_number("number of acknowledgements", len(message.acknowledge), 0, BATCH_MAX)
            _check_number("time", max(message.after, message.acknowledged_after), 0, 2**63 - 1)
        case ProducerHello():
            _check_number("port", message.port, 1024, 65_535)
        case _:
            raise PeerError(f"expected a UserEvent, InboxQuery or ProducerHello, got {type(message).__name__}")
    check_user(message.user_id)
    return message


def error_ack(error: RelayError, request: Message | None) -> EventAck:
    """Return the refusal of any request."""
    event_id = getattr(request, "event_id", "")[:128]
    return EventAck(event_id=event_id, status=EventAck.ERROR, error_code=error.code, error_message=str(error))


def _check_name(what: str, text: str) -> None:
    if not _NAME.fullmatch(text):
        raise PeerError(f"expected 1 to 128 letters, digits or _.:@/- as {what}, got {text[:140]!r}")


def _check_number(what: str, value: int, low: int, high: int) -> None:
    if not low <= value <= high:
        raise PeerError(f"expected a {what} of {low} to {high}, got {value}")
