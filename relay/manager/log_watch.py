"""Tracks the end offsets of the history topic, by which lost records are detected."""

from __future__ import annotations

import time

import structlog

from relay.errors import RelayError
from relay.eventlog import HISTORY_TOPIC, EventLog
from relay.manager.engine.evidence import LogEnds
from relay.manager.workers import WorkerPool

__all__ = ["LogWatch"]

_log = structlog.get_logger(__name__)


class LogWatch:
    """Keeps the latest end offsets; asked while a delivered job waits for its coverage."""

    def __init__(self, pool: WorkerPool, *, topic_prefix: str) -> None:
        self._pool = pool
        self._lane = pool.lane("log_watch_failed")
        self._topic = topic_prefix + HISTORY_TOPIC
        self.latest: LogEnds | None = None

    def ask(self) -> None:
        """Read the offsets again, unless a read is under way."""
        if self._pool.has_log and not self._lane.tasks:
            self._lane.submit(lambda: _ends(self._pool.log(), self._topic), self._on_read)

    def _on_read(self, ends: LogEnds | RelayError, _now_ns: int) -> None:
        if isinstance(ends, RelayError):
            _log.warning("log_ends_not_read", error_code=ends.code, error=str(ends))
        else:
            self.latest = ends


def _ends(log: EventLog, topic: str) -> LogEnds:
    asked_ns = time.time_ns()
    identity = log.identity(topic)
    ends = LogEnds(
        cluster_id=identity.cluster_id,
        topic_id=identity.topic_id,
        oldest=tuple(log.start_offsets(topic)),
        ends=tuple(log.end_offsets(topic)),
        asked_ns=asked_ns,
    )
    # Checked again: a topic that was recreated meanwhile would be reported under its old identity.
    if log.identity(topic) != identity:
        return _ends(log, topic)
    return ends
