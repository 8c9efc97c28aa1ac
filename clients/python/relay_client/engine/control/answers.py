"""Classifies replies: done, try again, unknown, or refused."""

from __future__ import annotations

from enum import Enum

from google.protobuf.message import Message

from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import request_pb2
from relay_client.common.errors import error_for

__all__ = [
    "STARTUP_ADVICE",
    "StatusVerdict",
    "SubmitVerdict",
    "classify_status",
    "classify_submit",
    "error_for",
    "is_retry_requested",
]

STARTUP_ADVICE = "if the platform is still starting, try again once `relay status` shows it ready"
_Submit = request_pb2.SubmitResponse
_Ready = request_pb2.HistoryReadyNotification
_UNAVAILABLE_CODES = frozenset({ErrorCode.UNAVAILABLE, ErrorCode.OVERLOADED, ErrorCode.STORAGE})


class SubmitVerdict(Enum):
    """What a SubmitResponse means."""

    ACCEPTED = "accepted"
    AWAY = "away"
    REFUSED = "refused"


class StatusVerdict(Enum):
    """What the answer to a status query means."""

    RUNNING = "running"
    ENDED = "ended"
    UNKNOWN = "unknown"
    AWAY = "away"


def classify_submit(answer: request_pb2.SubmitResponse) -> SubmitVerdict:
    """Classify the answer to a submission. DUPLICATE and QUEUED both mean accepted."""
    if answer.status in (_Submit.QUEUED, _Submit.DUPLICATE):
        return SubmitVerdict.ACCEPTED
    return SubmitVerdict.AWAY if answer.status == _Submit.UNAVAILABLE else SubmitVerdict.REFUSED


def classify_status(answer: Message) -> StatusVerdict:
    """Classify the answer to a status query.

    ERROR can also mean that the query itself failed. Only a request that has ended has ``completed_at``.
    """
    if not isinstance(answer, _Ready):
        return StatusVerdict.AWAY
    if answer.status == _Ready.PENDING:
        return StatusVerdict.RUNNING
    if answer.status == _Ready.ERROR and not answer.completed_at:
        if answer.error_code == ErrorCode.UNKNOWN_REQUEST:
            return StatusVerdict.UNKNOWN
        if answer.error_code in _UNAVAILABLE_CODES:
            return StatusVerdict.AWAY
    return StatusVerdict.ENDED


def is_retry_requested(answer: Message) -> bool:
    """Return whether the gateway or the manager asks for a retry."""
    if isinstance(answer, _Submit):
        failed = answer.status == _Submit.ERROR and answer.error_code in _UNAVAILABLE_CODES
        return failed or classify_submit(answer) is SubmitVerdict.AWAY
    if isinstance(answer, _Ready):
        return classify_status(answer) is StatusVerdict.AWAY
    if isinstance(answer, request_pb2.SymbolReply):
        return answer.status == request_pb2.SymbolReply.ERROR and answer.error_code in _UNAVAILABLE_CODES
    if isinstance(answer, request_pb2.ReplayResponse):
        return answer.status == request_pb2.ReplayResponse.UNAVAILABLE
    return False
