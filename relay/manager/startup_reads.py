"""Reads that the manager needs once after a start, retried until they succeed."""

from __future__ import annotations

from collections.abc import Callable, Iterable

import structlog

from relay.errors import RelayError
from relay.eventlog import EventLog
from relay.eventlog.access import offsets_since, read_range
from relay.manager.engine.commands import Command
from relay.manager.workers import SerialQueue
from relay.model.periods import SECOND_NS

__all__ = ["StartupRead", "last_trigger_events"]

_log = structlog.get_logger(__name__)
_RETRY_NS = 5 * SECOND_NS


class StartupRead[T]:
    """Runs ``work`` on a worker until it succeeds, then calls ``done``; each failure is logged as ``failure_event``."""

    def __init__(
        self,
        task_queue: SerialQueue,
        work: Callable[[], T],
        done: Callable[[T, int], Iterable[Command] | None],
        failure_event: str,
    ) -> None:
        self._task_queue = task_queue
        self._work = work
        self._done = done
        self._failure_event = failure_event
        self._due_ns: int | None = 0

    def tick(self, now_ns: int) -> None:
        """Start the read if it is due."""
        if self._due_ns is not None and now_ns >= self._due_ns:
            self._due_ns = None
            self._task_queue.submit(self._work, self._on_read)

    def _on_read(self, result: T | RelayError, now_ns: int) -> Iterable[Command] | None:
        if isinstance(result, RelayError):
            _log.warning(self._failure_event, error_code=result.code, error=str(result))
            self._due_ns = now_ns + _RETRY_NS
            return None
        return self._done(result, now_ns)


def last_trigger_events(log: EventLog, topic: str, since_ns: int) -> dict[str, int]:
    """Return when each trigger last fired. Events that were in flight when the manager stopped are only in the log."""
    ends = dict(enumerate(log.end_offsets(topic)))
    records = read_range(log, topic, starts=offsets_since(log, topic, since_ns), ends=ends)
    return {record.key.decode("ascii", "replace"): record.timestamp_ns for record in records}
