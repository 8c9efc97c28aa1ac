"""A user event as the application sees it."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from enum import IntEnum
from typing import Any

from relay.protocol.v1.user_event_pb2 import InboxEntry
from relay_client.common.times import from_ns

__all__ = ["EventType", "Priority", "UserEvent"]


class EventType(IntEnum):
    """What happened. The relay treats all types alike."""

    ORDER_PLACED = 0
    ORDER_FILLED = 1
    ORDER_CANCELLED = 2
    ORDER_REJECTED = 3
    ORDER_EXPIRED = 4
    ALERT_TRIGGERED = 10
    ALERT_CREATED = 11
    ALERT_DELETED = 12
    POSITION_OPENED = 20
    POSITION_CLOSED = 21
    POSITION_UPDATED = 22
    POSITION_LIQUIDATED = 23
    WORKSPACE_CHANGED = 30
    CHART_ANNOTATION_ADDED = 31
    CHART_ANNOTATION_REMOVED = 32
    INDICATOR_UPDATED = 33
    STRATEGY_STARTED = 40
    STRATEGY_STOPPED = 41
    STRATEGY_LOG = 42
    STRATEGY_ERROR = 43
    BACKTEST_COMPLETED = 44
    CONTAINER_STARTING = 50
    CONTAINER_READY = 51
    CONTAINER_SHUTTING_DOWN = 52
    EVENT_ERROR = 53
    CUSTOM = 100


class Priority(IntEnum):
    """INFORMATIONAL is never stored, NORMAL only while the user has no session, CRITICAL always."""

    INFORMATIONAL = 0
    NORMAL = 1
    CRITICAL = 2


_TYPES = {one.value: one for one in EventType}
_PRIORITIES = {one.value: one for one in Priority}


@dataclass(frozen=True, slots=True)
class UserEvent:
    """One event.

    Attributes:
        type: the name of a custom type; a plain number if this version does not know it.
        time: by the producer's clock.
        is_stored: False if it came by direct delivery.
        was_acknowledged: whether it had been acknowledged before this stream fetched it.
    """

    user: str
    event_id: str
    type: EventType | str | int
    priority: Priority
    time: datetime
    data: bytes
    is_stored: bool
    was_acknowledged: bool
    _acknowledge: Callable[[str], None] = field(repr=False, compare=False)

    @classmethod
    def of(cls, entry: InboxEntry, acknowledge: Callable[[str], None]) -> UserEvent:
        event = entry.event
        return cls(
            event.user_id,
            event.event_id,
            event.custom_type or _TYPES.get(event.event_type, event.event_type),
            _PRIORITIES.get(event.delivery.priority, Priority.CRITICAL),
            from_ns(event.timestamp * 1_000_000),
            event.payload,
            bool(entry.stored_at),
            entry.acknowledged,
            acknowledge,
        )

    @property
    def payload(self) -> Any:
        """The data as JSON, with fractions as ``Decimal``; the bytes if it is not JSON."""
        try:
            return json.loads(self.data.decode(), parse_float=Decimal)
        except ValueError, ArithmeticError, RecursionError:
            return self.data

    def acknowledge(self) -> None:
        """Mark it as handled, so that later sessions skip it. Sent in the background, at the latest on close."""
        if self.is_stored and not self.was_acknowledged:
            self._acknowledge(self.event_id)

    def to_dict(self) -> dict[str, Any]:
        """Return JSON values, with the payload as text."""
        return {
            "event_id": self.event_id,
            "user": self.user,
            "time": self.time.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "type": getattr(self.type, "name", str(self.type)),
            "priority": self.priority.name,
            "payload": self.data.decode(errors="backslashreplace"),
            "acknowledged": self.was_acknowledged,
        }
