"""Repairs a client's losses from the event log. The wire calls its request a ReplayRequest."""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from relay.errors import PeerError, RelayError, RetryableError
from relay.eventlog import HISTORY_TOPIC, TRIGGER_TOPIC, EventLog
from relay.eventlog.bundles import BUNDLE_PREFIX, unbundle_records
from relay.eventlog.port import partition_of
from relay.manager.engine.commands import SendReply
from relay.manager.engine.model import Route
from relay.manager.feeds.engine.repair import RepairCollector, RepairQuery
from relay.manager.feeds.imported_tickers import IMPORTED_REASON, ImportedTickers
from relay.manager.feeds.recent_scans import RecentScans
from relay.manager.workers import WorkerPool
from relay.model.kinds.registry import GAP, KINDS
from relay.model.periods import SECOND_NS
from relay.protocol.codes import ErrorCode
from relay.protocol.record_batch import RECORD_BATCH_PREFIX
from relay.protocol.tick_batch import BATCH_PREFIX, ROWS_MAX
from relay.protocol.v1 import request_pb2

__all__ = ["RepairService", "replay", "unavailable"]

_WAITING_MAX = 4_096
_SHARING_MAX = 128
"""The most repair requests that share one scan. Each collects up to a page of records."""
_TOPIC_OF = {**{name: kind.log_topic for name, kind in KINDS.items()}, "ohlc": HISTORY_TOPIC, "trigger": TRIGGER_TOPIC}
_WINDOWS_NS = (*(seconds * SECOND_NS for seconds in (5, 20, 60, 200, 600, 2_000, 6_000, 21_600)), None)
"""The successively longer times that a search for sequence numbers or ids looks back; None is the whole log.

Nearly every loss is seconds old, and a scan that starts much too early would hit its limit before the wanted records.
"""
_RECENT_WINDOWS_NS = _WINDOWS_NS[:4]
_CLOCK_SLACK_NS = 60 * SECOND_NS
"""The most by which an exchange's clock may be ahead of ours.

A record's log time can precede its trade's time by that much.
"""
_OPEN_END = 2**62
"""A request that ends at this sequence number only probes for losses, and its ``published_after`` is too early to start
a scan at.
"""
_BATCHES = BATCH_PREFIX, RECORD_BATCH_PREFIX, BUNDLE_PREFIX
_STEP_RECORDS = 20_000
"""The records of one read. Each read reconnects to the log, which takes as long as reading thousands of records."""
_BATCH_STEP_RECORDS = 5_000
_SCAN_RECORDS_MAX = 500_000
"""The most records of one key that a scan reads. A tick batch counts as ten."""
_Answers = dict[RepairQuery, request_pb2.ReplayResponse | None]
"""The reply to each repair request; None if the request needs a search further back in the log, which runs on a
separate queue.
"""


class RepairService:
    """Serves repair requests. Recent losses have their own queue, because other searches may read hours of the log."""

    def __init__(self, pool: WorkerPool, *, topic_prefix: str, imported: ImportedTickers | None = None) -> None:
        self._imported = imported
        self._others = _RepairQueue(pool, topic_prefix=topic_prefix)
        self._repairs = _RepairQueue(pool, topic_prefix=topic_prefix, further=self._others)

    def ask(self, wanted: RepairQuery, routing: Route) -> SendReply | None:
        """Queue a repair request. Return a reply only if the request is refused.

        Raises:
            PeerError: the log holds only simulated records of the ticker, from before its import.
        """
        if self._imported is not None and wanted.key.decode() in self._imported.tickers:
            raise PeerError(IMPORTED_REASON, code=ErrorCode.NO_DATA)
        is_repair = wanted.topic.kind != GAP.name and wanted.by != "time"
        return (self._repairs if is_repair else self._others).ask(wanted, routing)


class _RepairQueue:
    """Scans the log on the worker pool, oldest request first.

    A stalled client loses ticks of all its tickers at once, so the waiting requests of a partition share one scan. If
    ``further`` is given, this queue searches only the last minutes, and passes unanswered requests on to that.
    """

    def __init__(self, pool: WorkerPool, *, topic_prefix: str, further: _RepairQueue | None = None) -> None:
        self._further = further
        self._windows_ns = _WINDOWS_NS if further is None else _RECENT_WINDOWS_NS
        self._pool = pool
        self._task_queue = pool.new_queue("replay_failed")
        self._topic_prefix = topic_prefix
        self._waiting: dict[RepairQuery, dict[Route, None]] = {}
        self._recent = RecentScans() if further else None

    def ask(self, wanted: RepairQuery, routing: Route) -> SendReply | None:
        """Start a scan, or join the same one; return an answer at once if the request is refused."""
        if not self._pool.has_log:
            return SendReply(routing, unavailable("this manager has no event log; set log_bootstrap_servers"))
        # Clients retry within seconds. If each retry were a scan, a slow log would never catch up.
        routes = self._waiting.get(wanted, {})
        if routing not in routes and len(routes or self._waiting) >= _WAITING_MAX:
            return SendReply(routing, unavailable("too many replays are waiting; retry later", ErrorCode.OVERLOADED))
        self._waiting[wanted] = routes
        routes[routing] = None
        if not self._task_queue.tasks:
            self._start_next_scan()
        return None

    def _start_next_scan(self) -> None:
        oldest = next(iter(self._waiting))
        similar = [one for one in self._waiting if _scan_grouping_key(one) == _scan_grouping_key(oldest)]
        self._submit_scan_step(self._answer_similar_queries(similar), similar)

    def _answer_similar_queries(self, similar: Sequence[RepairQuery]) -> Iterator[_Answers]:
        recent = self._recent if similar[0].takes_batches else None
        if recent and (known := {one: found for one in similar if (found := recent.answer(one))}):
            yield dict(known)
            return
        log = self._pool.log()
        topic = self._topic_prefix + _TOPIC_OF[similar[0].topic.kind]
        if len(similar) == 1:
            yield from _replay_together(log, topic, None, similar, self._windows_ns)
            return
        partitions = len(log.end_offsets(topic))
        partition = partition_of(similar[0].key, partitions)
        sharing = [one for one in similar if partition_of(one.key, partitions) == partition]
        yield from _replay_together(log, topic, partition, sharing[:_SHARING_MAX], self._windows_ns, recent)

    def _submit_scan_step(self, scan: Iterator[_Answers], similar: Sequence[RepairQuery]) -> None:
        self._task_queue.submit(lambda: next(scan, None), partial(self._on_step, scan, similar))

    def _on_step(
        self, scan: Iterator[_Answers], similar: Sequence[RepairQuery], result: _Answers | RelayError | None, _: int
    ) -> list[SendReply]:
        if isinstance(result, RelayError):
            failed = similar if isinstance(result, RetryableError) else similar[:1]
            result = dict.fromkeys(failed, unavailable(str(result), result.code))
        if result is None:
            if self._waiting:
                self._start_next_scan()
            return []
        self._submit_scan_step(scan, [one for one in similar if one not in result])
        replies = []
        for wanted, answer in result.items():
            for route in self._waiting.pop(wanted):
                if answer is not None:
                    replies.append(SendReply(route, answer))
                elif self._further is not None and (refusal := self._further.ask(wanted, route)) is not None:
                    replies.append(refusal)
        return replies


def unavailable(text: str, code: str = ErrorCode.UNAVAILABLE) -> request_pb2.ReplayResponse:
    """Return an UNAVAILABLE reply with its reason."""
    return request_pb2.ReplayResponse(
        status=request_pb2.ReplayResponse.UNAVAILABLE, error_code=code, error_message=text[:500]
    )


def replay(log: EventLog, topic: str, wanted: RepairQuery) -> request_pb2.ReplayResponse:
    """Return the reply to one repair request.

    Raises:
        RetryableError: the log is unavailable.
    """
    steps = _replay_together(log, topic, None, [wanted], _WINDOWS_NS)
    return next(answer for answers in steps if (answer := answers.get(wanted)) is not None)


def _scan_grouping_key(wanted: RepairQuery) -> tuple[object, ...]:
    """Return a key that is equal for requests whose scans start at about the same offset."""
    start = (wanted.cursor, wanted.first // _CLOCK_SLACK_NS) if wanted.by == "time" else None
    return _TOPIC_OF[wanted.topic.kind], start


def _replay_together(
    log: EventLog,
    topic: str,
    partition: int | None,
    replays: Sequence[RepairQuery],
    windows_ns: Sequence[int | None],
    recent: RecentScans | None = None,
) -> Iterator[_Answers]:
    """Scan for several requests at once.

    Yield the finished replies after each scan, so that they need not wait for longer searches.
    """
    # One collector for all windows: a long scan that is cut off must not lose what a short one has found.
    pending = {wanted: RepairCollector(wanted) for wanted in replays}
    scan = partial(_scan, log, topic, partition, pending, recent=recent)
    cursor = replays[0].cursor
    if replays[0].by == "time":
        from_ns = None if cursor else max(0, min(one.first for one in replays) - _CLOCK_SLACK_NS)
        scan(from_offset=cursor // ROWS_MAX or None, from_time_ns=from_ns)
        yield {wanted: collector.answer() for wanted, collector in pending.items()}
        return
    for from_ns in _scan_start_times_ns(replays, windows_ns):
        scan(from_offset=None, from_time_ns=from_ns)
        yield {
            wanted: pending.pop(wanted).answer()
            for wanted, collector in list(pending.items())
            if collector.has_reached_start or from_ns is None or from_ns < wanted.published_after_ns
        }
        if not pending:
            return
    yield dict.fromkeys(pending)


def _scan_start_times_ns(replays: Sequence[RepairQuery], windows_ns: Sequence[int | None]) -> Iterator[int | None]:
    """Yield each scan's start time. A loss with a known time needs no search, which takes seconds on a busy log."""
    now_ns = time.time_ns()
    longest_ns = _RECENT_WINDOWS_NS[-1] or 0
    dated = [one.published_after_ns for one in replays if one.takes_batches and one.last < _OPEN_END]
    first_ns = min((time_ns - SECOND_NS for time_ns in dated if time_ns > now_ns - longest_ns), default=None)
    if first_ns is not None:
        yield first_ns
    for window_ns in windows_ns:
        if window_ns is None:
            yield None
        elif first_ns is None or time.time_ns() - window_ns < first_ns:
            yield time.time_ns() - window_ns


def _scan(
    log: EventLog,
    topic: str,
    partition: int | None,
    collectors: Mapping[RepairQuery, RepairCollector],
    *,
    from_offset: int | None,
    from_time_ns: int | None,
    recent: RecentScans | None,
) -> None:
    pending = {collector: wanted.key for wanted, collector in collectors.items()}
    scanned = Counter[bytes]()
    step = min(_STEP_RECORDS, _BATCH_STEP_RECORDS)
    while keys := set(pending.values()):
        only = next(iter(keys)) if len(keys) == 1 and (recent is None or partition is None) else None
        records = log.read(
            topic, key=only, partition=partition, from_offset=from_offset, from_time_ns=from_time_ns, limit=step
        )
        if recent is not None and only is None:
            recent.add(unbundle_records(records))
        by_key: defaultdict[bytes, list[tuple[int, bytes]]] = defaultdict(list)
        for record in unbundle_records(records):
            if record.key in keys:
                by_key[record.key].append((record.position.offset, record.value))
                scanned[record.key] += 10 if record.value.startswith(_BATCHES) else 1
        for collector, key in pending.items():
            collector.take(by_key[key])
        if len(records) < step:
            return
        step = _BATCH_STEP_RECORDS if any(one.value.startswith(_BATCHES) for one in records) else _STEP_RECORDS
        from_offset = records[-1].position.offset + 1
        from_time_ns = None
        for collector, key in list(pending.items()):
            if (
                collector.is_full
                or collector.is_complete
                or collector.has_whole_page
                or scanned[key] >= _SCAN_RECORDS_MAX
            ):
                collector.pause(from_offset)
                del pending[collector]
