"""The user events that tell a recording's owner what has happened to it (spec 0031). No I/O."""

from __future__ import annotations

import json
import uuid
from collections.abc import Mapping

from relay.manager.engine.recordings import Entry
from relay.protocol.user_events import LOCAL_USER
from relay.protocol.v1.user_event_pb2 import EVENT_ERROR, DeliverySpec, EventType, UserEvent

__all__ = ["recording_event", "restart_event"]


def recording_event(
    entry: Entry, name: str, payload: Mapping[str, object], now_ns: int, *, kind: EventType = EVENT_ERROR
) -> UserEvent:
    """Return an event. The inbox stores only the first of those with the same entry and ``name``."""
    return UserEvent(
        user_id=entry.recording.notify_user or LOCAL_USER,
        event_id=str(uuid.uuid5(uuid.NAMESPACE_OID, f"{entry.key} {name}")),
        timestamp=now_ns // 1_000_000,
        event_type=kind,
        payload=json.dumps(payload).encode(),
        delivery=DeliverySpec(priority=DeliverySpec.CRITICAL),
    )


def restart_event(entry: Entry, ticker: str, number: str, now_ns: int) -> UserEvent:
    """Return the event that says that a market's trade ids have started again."""
    payload = {
        "recording": entry.recording.name,
        "ticker": ticker,
        "reason": "the exchange's trade ids have started again; the time between the old and the new ones is missing",
        "trade_number": number,
    }
    return recording_event(entry, f"{ticker} {number}", payload, now_ns)
