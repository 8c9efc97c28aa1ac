"""Who may send and read user events, and how fast."""

from __future__ import annotations

from relay.access.rates import TokenBucket
from relay.access.table import LOCAL, Caller, Role
from relay.errors import AccessError, RetryableError
from relay.protocol.codes import ErrorCode
from relay.protocol.user_events import EventRequest
from relay.protocol.v1.user_event_pb2 import InboxQuery, UserEvent

__all__ = ["EventPolicy"]

_QUERIES_PER_SECOND = 2_000
_THROTTLE_NS = 200_000_000


class EventPolicy:
    """Authorizes and rate-limits user events and inbox queries. Limits apply per user and gateway."""

    def __init__(self) -> None:
        self._buckets: dict[tuple[str, bool], TokenBucket] = {}
        self._throttled_until: dict[tuple[str, bool], int] = {}

    def check(self, caller: Caller, request: EventRequest, now_ns: int) -> None:
        """Raise ``AccessError`` if the request is not allowed, or ``RetryableError`` if it exceeds a rate limit."""
        if caller is LOCAL:
            return
        if not isinstance(request, InboxQuery):
            caller.require(Role.EVENTS)
            if not caller.may_notify(request.user_id):
                recipients = ",".join([*caller.user.recipients, request.user_id])
                raise AccessError(
                    f"{caller.name} may not send events to {request.user_id}; an operator can allow it: "
                    f"relay keys allow {caller.name} --recipients {recipients}"
                )
        elif request.user_id == LOCAL.name:
            # The built-in user "local" owns the events and triggers from before keys were enabled. No key can have that
            # name, so admins and proxies may read them.
            if not caller.has_any([Role.ADMIN, Role.PROXY]):
                raise AccessError(f"{caller.name} may not read the events of {LOCAL.name}; that needs the role admin")
        elif request.user_id != caller.name and not caller.has_any([Role.PROXY]):
            raise AccessError(f"{caller.name} may not read the events of {request.user_id}")
        is_event = isinstance(request, UserEvent)
        rate = caller.user.limits.events_per_second if is_event else _QUERIES_PER_SECOND
        if not self._charge_rate_limit((caller.name, is_event), rate, now_ns):
            text = (
                caller.over_limit_error("events_per_second", "wait")
                if is_event
                else f"over {rate} queries a second; wait"
            )
            raise RetryableError(str(text), code=ErrorCode.OVERLOADED)

    def _charge_rate_limit(self, key: tuple[str, bool], rate: int, now_ns: int) -> bool:
        if key not in self._buckets or self._buckets[key].amount != rate:
            self._buckets[key] = TokenBucket(rate, rate)
        # The rest of a batch is refused too, or later events would overtake the refused one.
        if now_ns >= self._throttled_until.get(key, 0) and self._buckets[key].take(now_ns):
            self._throttled_until[key] = now_ns + _THROTTLE_NS
        return now_ns >= self._throttled_until.get(key, 0)
