"""Records of the control topic → definitions of triggers. Pure: no Spark, no I/O."""

from __future__ import annotations

from relay.errors import PeerError
from relay.protocol.codes import ErrorCode
from relay.protocol.envelope import decode_record
from relay.protocol.topics import is_uuid_text
from relay.protocol.v1 import trigger_pb2

__all__ = ["TermFence", "decode_trigger_request"]

_ACTIONS = (trigger_pb2.CEPTriggerRequest.REGISTER, trigger_pb2.CEPTriggerRequest.CANCEL)
_CANCELLATIONS_MAX = 100_000


class TermFence:
    """Ignores a deposed manager's late records about a trigger that its successor has cancelled."""

    def __init__(self) -> None:
        self._cancelled: dict[str, int] = {}

    def admit(self, request: trigger_pb2.CEPTriggerRequest) -> bool:
        """Return whether to apply a request. Also clears its manager term, which is not part of the definition."""
        term = request.manager_term
        request.manager_term = 0
        if 0 < term < self._cancelled.get(request.trigger_id, 0):
            return False
        if term and request.action == trigger_pb2.CEPTriggerRequest.CANCEL:
            self._cancelled[request.trigger_id] = term
            if len(self._cancelled) > _CANCELLATIONS_MAX:
                del self._cancelled[next(iter(self._cancelled))]
        return True


def decode_trigger_request(key: bytes, value: bytes) -> trigger_pb2.CEPTriggerRequest | None:
    """Return a record's trigger request without checking its pattern; None for other messages.

    Raises:
        PeerError: the record cannot be decoded, or its ids or action are invalid.
    """
    _, message = decode_record(value)
    if not isinstance(message, trigger_pb2.CEPTriggerRequest):
        return None
    if message.trigger_id.encode() != key or not is_uuid_text(message.trigger_id):
        raise PeerError(
            f"expected a UUID as trigger_id and as the record's key, got {message.trigger_id[:80]!r} and {key[:80]!r}",
            code=ErrorCode.INVALID_REQUEST_ID,
        )
    if message.client_id and not is_uuid_text(message.client_id):
        raise PeerError(
            f"expected a UUID as client_id, or none, got {message.client_id[:80]!r}", code=ErrorCode.INVALID_CLIENT_ID
        )
    if message.action not in _ACTIONS:
        raise PeerError(f"expected REGISTER or CANCEL, got action {message.action}", code=ErrorCode.INVALID_REQUEST)
    return message
