"""Publishes what clients want to the Spark jobs, through the control topic of the event log.

The bars job receives the subscribed periods, renewed as a lease. The triggers job receives registrations and
cancellations, which are republished until the log acknowledges them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from functools import partial
from itertools import islice

import structlog

from relay.errors import RelayError, StorageError
from relay.eventlog import CONTROL_TOPIC, EventLog, LogPosition
from relay.manager.workers import WorkerPool
from relay.model.periods import SECOND_NS
from relay.protocol.envelope import VERSION, encode_record
from relay.protocol.registry import MessageType
from relay.protocol.v1 import trigger_pb2, work_pb2

__all__ = ["ControlPublisher"]

_log = structlog.get_logger(__name__)
_RENEW_NS = 10 * SECOND_NS
_RETRY_NS = SECOND_NS
_LEASE_MS = 60_000
"""The bars job drops the periods of a manager that has been silent for this long."""
_FLUSH_S = 5.0
_BATCH = 500
_Changes = tuple[bytes | None, ...]
"""The unpublished changes of one trigger, in order: a serialised REGISTER, or None for CANCEL."""


class ControlPublisher:
    """Appends records keyed by ticker or trigger id on the worker pool. Does nothing without an event log."""

    def __init__(self, pool: WorkerPool, *, topic_prefix: str, term: int = 0) -> None:
        self._term_field = trigger_pb2.CEPTriggerRequest(manager_term=term).SerializeToString()
        self._pool = pool
        self._task_queue = pool.new_queue("control_teller_failed")
        self._topic = topic_prefix + CONTROL_TOPIC
        self._demand: Mapping[str, frozenset[int]] = {}
        self._leased: set[str] = set()
        self._refused: set[str] = set()
        self._pending: dict[str, _Changes] = {}
        self._in_flight: dict[str, _Changes] = {}
        self._periods_due_ns = self._triggers_due_ns = 0

    @property
    def pending_count(self) -> int:
        """How many triggers have changes that the log has not acknowledged."""
        return len(self._pending.keys() | self._in_flight.keys())

    @property
    def refused_count(self) -> int:
        """How many tickers' periods the log refused at the last renewal."""
        return len(self._refused)

    def set_periods(self, demand: Mapping[str, frozenset[int]]) -> None:
        """Set which periods, in seconds, are subscribed for each ticker."""
        if demand != self._demand:
            self._demand = dict(demand)
            self._periods_due_ns = 0

    def publish_trigger(self, trigger_id: str, definition: bytes | None) -> None:
        """Queue a registration (a serialised REGISTER) or a cancellation (None)."""
        if self._pool.has_log:
            self._pending[trigger_id] = _merge_changes(self._pending.get(trigger_id, ()), (definition,))

    def tick(self, now_ns: int) -> None:
        """Start the appends that are due."""
        if not self._pool.has_log or self._task_queue.tasks:
            return
        if (self._demand or self._leased) and _is_due(self._periods_due_ns, now_ns):
            self._periods_due_ns = now_ns + _RENEW_NS
            self._leased |= set(self._demand)
            periods = {ticker: [_periods_record(ticker, self._demand)] for ticker in sorted(self._leased)}
            self._task_queue.submit(
                partial(self._append, periods), partial(self._on_periods_appended, set(self._demand))
            )
        if self._pending and _is_due(self._triggers_due_ns, now_ns):
            self._in_flight = {key: self._pending.pop(key) for key in list(islice(self._pending, _BATCH))}
            records = {
                key: [_trigger_record(key, one) + self._term_field for one in changes]
                for key, changes in self._in_flight.items()
            }
            self._task_queue.submit(partial(self._append, records), self._on_triggers_appended)

    def _append(self, records: Mapping[str, Sequence[bytes]]) -> dict[str, StorageError | None]:
        """Runs on a worker. Return the keys that are not acknowledged, with the error if the log refused one."""
        log: EventLog = self._pool.log()
        log.prepare(self._topic)
        sent: dict[str, list[Future[LogPosition]]] = {}
        failed: dict[str, StorageError | None] = {}
        for key, values in records.items():
            try:
                sent[key] = [log.append(self._topic, key=key.encode(), value=value) for value in values]
            except StorageError as error:
                failed[key] = error
        log.flush(_FLUSH_S)
        unacknowledged = (
            key for key, futures in sent.items() if not all(f.done() and not f.exception() for f in futures)
        )
        return failed | dict.fromkeys(unacknowledged)

    def _on_periods_appended(
        self, wanted: set[str], result: dict[str, StorageError | None] | RelayError, now_ns: int
    ) -> None:
        if isinstance(result, RelayError):
            _log.warning("control_not_told", error_code=result.code, error=str(result))
            self._periods_due_ns = now_ns + _RETRY_NS
            return
        refused = {ticker: error for ticker, error in result.items() if error is not None}
        for ticker in refused.keys() - self._refused:
            _log.error("periods_not_told", ticker=ticker, error_code=refused[ticker].code, error=str(refused[ticker]))
        self._leased = wanted | set(result)
        self._refused = set(refused)

    def _on_triggers_appended(self, result: dict[str, StorageError | None] | RelayError, now_ns: int) -> None:
        batch = self._in_flight
        self._in_flight = {}
        if isinstance(result, RelayError):
            _log.warning("control_not_told", error_code=result.code, error=str(result))
            result = dict.fromkeys(batch)
        for key, error in result.items():
            if error is not None:
                _log.error("trigger_not_told", trigger_id=key, error_code=error.code, error=str(error))
            self._pending[key] = _merge_changes(batch[key], self._pending.get(key, ()))
            self._triggers_due_ns = now_ns + _RETRY_NS


def _is_due(due_ns: int, now_ns: int) -> bool:
    """Return whether a time is due. A time further ahead than any that is ever set means the clock was set back."""
    return not now_ns < due_ns <= now_ns + _RENEW_NS


def _merge_changes(earlier: _Changes, later: _Changes) -> _Changes:
    """Merge two lists of changes. A cancellation makes the changes before it obsolete."""
    for change in later:
        if change is None:
            earlier = (None,)
        elif change not in earlier:
            earlier = (*earlier, change)
    return earlier


def _periods_record(ticker: str, demand: Mapping[str, frozenset[int]]) -> bytes:
    periods = work_pb2.RealtimeParams(include_ohlc=True, ohlc_period_seconds=sorted(demand.get(ticker, ())))
    kind = work_pb2.DataRequest.REALTIME_TICKS
    return encode_record(work_pb2.DataRequest(type=kind, ticker=ticker, lease_ms=_LEASE_MS, realtime=periods))


def _trigger_record(trigger_id: str, definition: bytes | None) -> bytes:
    if definition is None:
        request = trigger_pb2.CEPTriggerRequest
        return encode_record(request(trigger_id=trigger_id, action=request.CANCEL))
    return bytes((VERSION, MessageType.CEP_TRIGGER_REQUEST)) + definition
