"""Serves replay requests from the event log."""

from __future__ import annotations

import time
from functools import partial

from relay.errors import RelayError
from relay.eventlog import HISTORY_TOPIC, TICK_TOPIC, TRIGGER_TOPIC, EventLog
from relay.manager.engine.commands import SendReply
from relay.manager.engine.model import Route
from relay.manager.engine.replay import ReplayCollector, ReplayWanted
from relay.manager.workers import WorkerPool
from relay.protocol.codes import ErrorCode
from relay.protocol.periods import NANOSECONDS
from relay.protocol.tick_batch import BATCH_PREFIX, ROWS_MAX
from relay.protocol.v1 import request_pb2

__all__ = ["ReplayService", "replay", "unavailable"]

_WAITING_MAX = 256
_TOPIC_OF = {"tick": TICK_TOPIC, "gap": TICK_TOPIC, "ohlc": HISTORY_TOPIC, "trigger": TRIGGER_TOPIC}
_WINDOWS_NS = (*(seconds * NANOSECONDS for seconds in (5, 20, 60, 200, 600, 2_000, 6_000, 21_600)), None)
"""How far back to look for numbers, step by step; None for as far as the log goes. Nearly every loss is seconds old,
and a step that reaches much too far back would be full before it comes to what is asked for."""
_CLOCK_SLACK_NS = 60 * NANOSECONDS
"""An exchange's clock may run ahead of ours by less than this, so a record may be older than its trade."""
_STEP_RECORDS = 20_000
"""Each step connects to the log again, which takes as long as reading thousands of records."""
_BATCH_STEP_RECORDS = 2_000
_SCAN_RECORDS_MAX = 500_000


class ReplayService:
    """Scans the log on the worker pool; identical requests share one scan."""

    def __init__(self, pool: WorkerPool, *, topic_prefix: str) -> None:
        self._pool, self._lane, self._topic_prefix = pool, pool.lane("replay_failed"), topic_prefix
        self._waiting: dict[ReplayWanted, dict[Route, None]] = {}

    def ask(self, wanted: ReplayWanted, routing: Route) -> SendReply | None:
        """Start a scan, or join the same one; return an answer at once if the request is refused."""
        if not self._pool.has_log:
            return SendReply(routing, unavailable("this manager has no event log; set log_bootstrap_servers"))
        # Clients retry within seconds. If each retry were a scan, a slow log would never catch up.
        routes = self._waiting.get(wanted, {})
        if routing not in routes and len(routes or self._waiting) >= _WAITING_MAX:
            return SendReply(routing, unavailable("too many replays are waiting; retry later", ErrorCode.OVERLOADED))
        if not routes:
            self._waiting[wanted] = routes
            topic = self._topic_prefix + _TOPIC_OF[wanted.topic.kind]
            self._lane.submit(lambda: replay(self._pool.log(), topic, wanted), partial(self._on_read, wanted))
        routes[routing] = None
        return None

    def _on_read(
        self, wanted: ReplayWanted, result: request_pb2.ReplayResponse | RelayError, _: int
    ) -> list[SendReply]:
        response = unavailable(str(result), result.code) if isinstance(result, RelayError) else result
        return [SendReply(routing, response) for routing in self._waiting.pop(wanted)]


def unavailable(text: str, code: str = ErrorCode.UNAVAILABLE) -> request_pb2.ReplayResponse:
    """Return an answer that says why there is none."""
    return request_pb2.ReplayResponse(
        status=request_pb2.ReplayResponse.UNAVAILABLE, error_code=code, error_message=text[:500]
    )


def replay(log: EventLog, topic: str, wanted: ReplayWanted) -> request_pb2.ReplayResponse:
    """Return the records that a replay asks for.

    Raises:
        RetryableError: the log is away.
    """
    if wanted.by == "time":
        collector = ReplayCollector(wanted)
        from_ns = None if wanted.cursor else max(0, wanted.first - _CLOCK_SLACK_NS)
        _scan(log, topic, wanted, collector, from_offset=wanted.cursor // ROWS_MAX or None, from_time_ns=from_ns)
        return collector.answer()
    # One for all steps: what a short one has found, a long one that is cut off must not lose again.
    collector = ReplayCollector(wanted)
    for window_ns in _WINDOWS_NS:
        from_ns = None if window_ns is None else time.time_ns() - window_ns
        _scan(log, topic, wanted, collector, from_offset=None, from_time_ns=from_ns)
        if collector.is_complete or (collector.lowest is not None and collector.lowest < wanted.first):
            break
    return collector.answer()


def _scan(
    log: EventLog,
    topic: str,
    wanted: ReplayWanted,
    collector: ReplayCollector,
    *,
    from_offset: int | None,
    from_time_ns: int | None,
) -> None:
    key, scanned, step = wanted.key, 0, min(_STEP_RECORDS, _BATCH_STEP_RECORDS)
    while not (collector.is_full or collector.is_complete) and scanned < _SCAN_RECORDS_MAX:
        records = log.read(topic, key=key, from_offset=from_offset, from_time_ns=from_time_ns, limit=step)
        collector.take((record.position.offset, record.value) for record in records)
        if len(records) < step:
            return
        has_batches = any(record.value.startswith(BATCH_PREFIX) for record in records)
        scanned, step = (
            (scanned + _STEP_RECORDS, _BATCH_STEP_RECORDS) if has_batches else (scanned + step, _STEP_RECORDS)
        )
        from_offset, from_time_ns = records[-1].position.offset + 1, None
    if scanned >= _SCAN_RECORDS_MAX and from_offset is not None:
        collector.pause(from_offset)
