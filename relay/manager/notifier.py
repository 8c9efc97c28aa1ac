"""Turns the firings of triggers with ``notify_user`` into user events."""

from __future__ import annotations

import json
import uuid
from collections import deque
from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import partial

import structlog

from relay.errors import RelayError, StorageError
from relay.eventlog import TRIGGER_TOPIC
from relay.eventlog.access import offsets_since, read_range
from relay.manager.inbox import Inbox
from relay.manager.settings import ManagerSettings
from relay.manager.triggers.engine import NotificationTarget
from relay.manager.workers import WorkerPool
from relay.model.periods import DAY_NS, SECOND_NS
from relay.model.times import format_ns
from relay.protocol.envelope import EnvelopeError, decode_record
from relay.protocol.v1.trigger_pb2 import CEPTriggerEvent
from relay.protocol.v1.user_event_pb2 import ALERT_TRIGGERED, DeliverySpec, UserEvent

__all__ = ["TriggerNotifier"]

_log = structlog.get_logger(__name__)
_READ_EVERY_NS = 30 * SECOND_NS
_OVERLAP_NS = 60 * SECOND_NS
_FIRINGS_MAX = 100_000
_BATCH = 500
_PATTERN_CHARACTERS_MAX = 2_000


class TriggerNotifier:
    """Stores firings as they are published, and reads the log for those whose publication was lost."""

    def __init__(self, settings: ManagerSettings, pool: WorkerPool, inbox: Inbox, now_ns: int) -> None:
        self._pool = pool
        self._inbox = inbox
        self._topic = settings.topic_prefix + TRIGGER_TOPIC
        self._task_queue = pool.new_queue("firings_reader_failed")
        self._firings: deque[CEPTriggerEvent] = deque(maxlen=_FIRINGS_MAX)
        # Read only the firings within the inbox's retention. Older ones may have been deleted from the inbox, and would
        # be stored a second time.
        self._since_ns = now_ns - settings.retention_days * DAY_NS + _OVERLAP_NS
        self._due_ns = 0
        self._events: list[UserEvent] = []

    @property
    def has_unstored_events(self) -> bool:
        """Whether events of the manager's own still wait for the inbox."""
        return bool(self._events)

    def on_firing(self, firing: CEPTriggerEvent) -> None:
        self._firings.append(firing)

    def on_events(self, events: Collection[UserEvent]) -> None:
        """Store events of the manager's own with the next batch."""
        self._events += events

    def tick(self, notified: Mapping[str, NotificationTarget], now_ns: int) -> None:
        """Store a batch of firings. ``notified`` is by trigger id."""
        batch = [self._firings.popleft() for _ in range(min(_BATCH, len(self._firings)))]
        events = [_firing_to_user_event(one, notified[one.trigger_id]) for one in batch if one.trigger_id in notified]
        if events or self._events:
            try:
                self._inbox.add([*events, *self._events], now_ns)
                self._events.clear()
            except StorageError:
                self._firings.extendleft(reversed(batch))
        if notified and self._pool.has_log and now_ns >= self._due_ns and not self._task_queue.tasks:
            self._due_ns = now_ns + _READ_EVERY_NS
            starts = {key.encode(): max(one.registered_ns, self._since_ns) for key, one in notified.items()}
            self._task_queue.submit(partial(self._read, starts), partial(self._on_read, now_ns))

    def _read(self, starts: Mapping[bytes, int]) -> Collection[CEPTriggerEvent]:
        log = self._pool.log()
        found = deque[CEPTriggerEvent](maxlen=_FIRINGS_MAX)
        ends = dict(enumerate(log.end_offsets(self._topic)))
        for record in read_range(
            log, self._topic, starts=offsets_since(log, self._topic, min(starts.values())), ends=ends
        ):
            if record.key in starts and record.timestamp_ns >= starts[record.key]:
                with suppress(EnvelopeError):
                    firing = decode_record(record.value)[1]
                    if isinstance(firing, CEPTriggerEvent):
                        found.append(firing)
        return found

    def _on_read(self, started_ns: int, result: Collection[CEPTriggerEvent] | RelayError, _now_ns: int) -> None:
        if isinstance(result, RelayError):
            _log.warning("firings_not_read", error_code=result.code, error=str(result))
        else:
            self._firings.extend(result)
            self._since_ns = started_ns - _OVERLAP_NS


def _firing_to_user_event(firing: CEPTriggerEvent, notified: NotificationTarget) -> UserEvent:
    price = firing.matched[-1].price if firing.matched else ""
    pattern = notified.pattern
    if len(pattern) > _PATTERN_CHARACTERS_MAX:
        pattern = pattern[: _PATTERN_CHARACTERS_MAX - 1] + "…"
    payload = {
        "trigger_id": firing.trigger_id,
        "pattern": pattern,
        "ticker": firing.ticker,
        "price": price or None,
        "fired_at": format_ns(firing.fired_at),
        "is_late": firing.is_late,
    }
    if firing.matched and firing.matched[-1].series:
        payload["series"] = firing.matched[-1].series
    return UserEvent(
        user_id=notified.user,
        event_id=str(uuid.uuid5(uuid.UUID(firing.trigger_id), firing.match_id)),
        timestamp=firing.fired_at // 1_000_000,
        event_type=ALERT_TRIGGERED,
        payload=json.dumps(payload).encode(),
        delivery=DeliverySpec(priority=DeliverySpec.CRITICAL),
    )
