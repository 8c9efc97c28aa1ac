"""Tracks the end offsets of the history topic, by which lost records are detected."""

from __future__ import annotations

import time

import structlog

from relay.errors import RelayError
from relay.eventlog import HISTORY_TOPIC, EventLog
from relay.manager.engine.evidence import LogEnds
from relay.manager.workers import WorkerPool
from relay.model.periods import SECOND_NS
from relay.model.times import format_ns

__all__ = ["LogEndsPoller"]

_log = structlog.get_logger(__name__)
_REPORT_AFTER_NS = 60 * SECOND_NS
"""Failures are reported after this time, which exceeds a restart of the log or of its client."""


class LogEndsPoller:
    """Keeps the latest end offsets; asked while a delivered job waits for its coverage, and after a failure.

    Attributes:
        failure: why the reads have kept failing, for the status page; empty if they have not.
    """

    def __init__(self, pool: WorkerPool, *, topic_prefix: str) -> None:
        self._pool = pool
        self._task_queue = pool.new_queue("log_watch_failed")
        self._topic = topic_prefix + HISTORY_TOPIC
        self.latest: LogEnds | None = None
        self._failing_since_ns: int | None = None
        self.failure = ""

    @property
    def has_failed(self) -> bool:
        """Whether the last read of the offsets has failed."""
        return self._failing_since_ns is not None

    def ask(self) -> None:
        """Read the offsets again, unless a read is under way."""
        if self._pool.has_log and not self._task_queue.tasks:
            self._task_queue.submit(lambda: _read_log_ends(self._pool.log(), self._topic), self._on_read)

    def _on_read(self, ends: LogEnds | RelayError, now_ns: int) -> None:
        if isinstance(ends, RelayError):
            _log.warning("log_ends_not_read", error_code=ends.code, error=str(ends))
            self._on_failed(ends, now_ns)
        else:
            self.latest = ends
            self._failing_since_ns = None
            self.failure = ""

    def _on_failed(self, error: RelayError, now_ns: int) -> None:
        if self._failing_since_ns is None:
            self._failing_since_ns = now_ns
        if now_ns - self._failing_since_ns >= _REPORT_AFTER_NS:
            self.failure = f"cannot read the event log since {format_ns(self._failing_since_ns)}: {error}"


def _read_log_ends(log: EventLog, topic: str) -> LogEnds:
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
        return _read_log_ends(log, topic)
    return ends
