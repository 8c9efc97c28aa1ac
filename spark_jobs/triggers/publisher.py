"""Publishes trigger events: to the log, then to the manager, which forwards them."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping

import msgspec

from relay.eventlog import EventLog
from relay.model.periods import SECOND_NS
from relay.observability import Counters
from relay.protocol.topics import response_topic, trigger_topic
from relay.protocol.v1 import trigger_pb2
from spark_jobs.runtime.notifier import ManagerNotifier
from spark_jobs.runtime.output_topic import OutputTopic
from spark_jobs.triggers.engine.messages import event_message
from spark_jobs.triggers.engine.values import TriggerMatch
from spark_jobs.triggers.evaluator import OwnedMatch

__all__ = ["TriggerEventPublisher"]

_TRIGGERS_MAX = 1_000_000
_REPUBLISHED_MAX = 10_000
_REPUBLISHED_NS = 60 * SECOND_NS


class _LastFiring(msgspec.Struct):
    """A trigger's newest events in the log: their time, their match ids, and when the last was published."""

    fired_at_ns: int
    match_ids: set[str]
    made_ns: int


class TriggerEventPublisher:
    """Writes each event to the log once, and announces it at least once.

    A trigger's events come in time order. So an event that is older than the last logged one, or has the same time and
    match_id, is a replay after a restart and is skipped.

    Args:
        topic: the log topic for trigger events, keyed by trigger_id.
        starts: by partition, the offset at the last snapshot, from which logged events are read back; empty for all.

    Raises:
        RetryableError: the log is unavailable.
    """

    def __init__(
        self, *, log: EventLog, topic: str, notifier: ManagerNotifier, starts: Mapping[int, int], counters: Counters
    ) -> None:
        self._notifier = notifier
        self._counters = counters
        self._output = OutputTopic(log, topic, trigger_pb2.CEPTriggerEvent, what="trigger events")
        self._last_firings: dict[str, _LastFiring] = {}
        self._unannounced: deque[trigger_pb2.CEPTriggerEvent] = deque(maxlen=_REPUBLISHED_MAX)
        self._read_back_logged(starts)

    def made_ns(self, trigger_id: str) -> int:
        """Return the wall-clock time at which a trigger's last known event was published, or 0."""
        last = self._last_firings.get(trigger_id)
        return 0 if last is None else last.made_ns

    def fired_before_ns(self, trigger_id: str, registered_ns: int) -> int:
        """Return the exchange time of an id's last event if it was published before ``registered_ns``, else 0."""
        last = self._last_firings.get(trigger_id)
        return last.fired_at_ns if last is not None and last.made_ns < registered_ns else 0

    def republish(self, client_of: Callable[[str], str]) -> None:
        """Announce the last logged events again, in case the previous process died before announcing them.

        Args:
            client_of: finds the owner of a trigger.
        """
        for event in self._unannounced:
            self._notify_subscribers(event, client_of(event.trigger_id))
        self._counters.add("triggers.republished", len(self._unannounced))
        self._unannounced.clear()

    def publish(self, fired: Iterable[OwnedMatch]) -> int:
        """Log and then announce events; return how many were new.

        Args:
            fired: the matches, in time order for each trigger.

        Raises:
            RetryableError: the log does not acknowledge; the job has to restart from its last state.
        """
        made_ns = time.time_ns()
        fresh = []
        known = 0
        for one in fired:
            if self._is_new(one.match, made_ns):
                event = event_message(one.match)
                event.stamp.published_at = made_ns
                fresh.append((event, one.client_id))
            else:
                known += 1
        self._output.append((event.trigger_id, event) for event, _ in fresh)
        for event, client_id in fresh:
            self._notify_subscribers(event, client_id)
        self._counters.add("triggers.fired", len(fresh))
        self._counters.add("triggers.fired_again", known)
        return len(fresh)

    def _notify_subscribers(self, event: trigger_pb2.CEPTriggerEvent, client_id: str) -> None:
        # Keep the stamp: the manager uses its time to recognize events of an earlier trigger with the same id.
        self._notifier.send(trigger_topic(event.trigger_id).encode(), event)
        if client_id:
            self._notifier.send(response_topic(client_id).encode(), event)

    def _is_new(self, match: TriggerMatch, made_ns: int) -> bool:
        """Return whether an event was not logged yet, and remember it."""
        last = self._last_firings.get(match.trigger_id)
        if last is not None and (
            match.fired_at_ns < last.fired_at_ns
            or (match.fired_at_ns == last.fired_at_ns and match.match_id in last.match_ids)
        ):
            return False
        self._remember_firing(match.trigger_id, match.fired_at_ns, match.match_id, made_ns)
        return True

    def _remember_firing(self, trigger_id: str, fired_at_ns: int, match_id: str, made_ns: int) -> None:
        last = self._last_firings.get(trigger_id)
        if last is None:
            last = self._last_firings[trigger_id] = _LastFiring(fired_at_ns, set(), made_ns)
        if fired_at_ns > last.fired_at_ns:
            last.fired_at_ns = fired_at_ns
            last.match_ids = set()
        if fired_at_ns == last.fired_at_ns:
            last.match_ids.add(match_id)
        last.made_ns = max(last.made_ns, made_ns)
        while len(self._last_firings) > _TRIGGERS_MAX:
            del self._last_firings[next(iter(self._last_firings))]

    def _read_back_logged(self, starts: Mapping[int, int]) -> None:
        """Read back the logged events. Without start offsets, only those of the last minute count as unannounced."""
        for event, record in self._output.read_back(starts):
            self._remember_firing(
                event.trigger_id, event.fired_at, event.match_id, event.stamp.published_at or record.timestamp_ns
            )
            self._unannounced.append(event)
        if self._unannounced and not starts:
            newest_ns = max(event.stamp.published_at for event in self._unannounced)
            recent = [e for e in self._unannounced if e.stamp.published_at >= newest_ns - _REPUBLISHED_NS]
            self._unannounced.clear()
            self._unannounced.extend(recent)
