"""The user events that tell a recording's owner what has happened to it (spec 0031). No I/O."""

from __future__ import annotations

import json
import uuid
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from relay.manager.recordings.engine.recordings import RecordingEntry
from relay.protocol.user_events import LOCAL_USER
from relay.protocol.v1.user_event_pb2 import EVENT_ERROR, DeliverySpec, EventType, UserEvent

__all__ = ["RecordingNotice", "group_entries_by_user", "id_restart_events", "incident_events"]

_NAMES_MAX = 20


class RecordingNotice(NamedTuple):
    """An event of one recording. ``name`` makes its id, so the inbox drops a repeat with the same entry and name."""

    entry: RecordingEntry
    name: str
    payload: Mapping[str, object]


def group_entries_by_user(entries: Iterable[RecordingEntry]) -> dict[str, list[RecordingEntry]]:
    """Return entries by the user who gets their events."""
    found: defaultdict[str, list[RecordingEntry]] = defaultdict(list)
    for entry in entries:
        found[entry.recording.notify_user or LOCAL_USER].append(entry)
    return found


def incident_events(
    news: Sequence[RecordingNotice], now_ns: int, *, kind: EventType = EVENT_ERROR, is_known: bool = False
) -> list[UserEvent]:
    """Return the events of one incident for one user.

    Each recording gets an event, because a program may watch only its name. The first event lists the other recordings,
    and the rest have ``is_repeat``, so that a person gets one notice.

    Args:
        is_known: an earlier event has reported the incident, so all get ``is_repeat``.
    """
    events = []
    for index, one in enumerate(news):
        payload = dict(one.payload)
        if index or is_known:
            payload["is_repeat"] = True
        elif others := news[1 : 1 + _NAMES_MAX]:
            payload["other_recordings"] = [other.entry.recording.name for other in others]
        events.append(_build_user_event(one.entry, one.name, payload, now_ns, kind))
    return events


def id_restart_events(entries: Iterable[RecordingEntry], ticker: str, number: str, now_ns: int) -> list[UserEvent]:
    """Return the events that say that a market's trade ids have started again."""
    events = []
    for own in group_entries_by_user(entry for entry in entries if ticker in entry.feeds).values():
        events += incident_events([_id_restart_notice(entry, ticker, number) for entry in own], now_ns)
    return events


def _build_user_event(
    entry: RecordingEntry, name: str, payload: Mapping[str, object], now_ns: int, kind: EventType
) -> UserEvent:
    return UserEvent(
        user_id=entry.recording.notify_user or LOCAL_USER,
        event_id=str(uuid.uuid5(uuid.NAMESPACE_OID, f"{entry.key} {name}")),
        timestamp=now_ns // 1_000_000,
        event_type=kind,
        payload=json.dumps(payload).encode(),
        delivery=DeliverySpec(priority=DeliverySpec.CRITICAL),
    )


def _id_restart_notice(entry: RecordingEntry, ticker: str, number: str) -> RecordingNotice:
    payload = {
        "recording": entry.recording.name,
        "ticker": ticker,
        "reason": "the exchange's trade ids have started again; the time between the old and the new ones is missing",
        "trade_number": number,
    }
    return RecordingNotice(entry, f"{ticker} {number}", payload)
