"""Reads the newest 24 h statistics from the event log."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass

import structlog

from relay.errors import RelayError
from relay.eventlog import TICKER_STATS_TOPIC, EventLog, LogRecord
from relay.manager.engine.commands import Command
from relay.manager.workers import WorkerPool
from relay.model.periods import HOUR_NS
from relay.protocol.envelope import EnvelopeError, decode_record
from relay.protocol.v1 import market_pb2

__all__ = ["StatisticsFound", "StatisticsReader"]

_LOG = structlog.get_logger(__name__)
_WINDOWS_NS = (2 * HOUR_NS, 26 * HOUR_NS, None)
"""The successively longer times that the first read looks back; None is the whole log.

Later reads continue from its end.
"""
_STEP_RECORDS = 50
_GROUPS_MAX = 4
_JUMP_NS = HOUR_NS
"""A later record that is this much older is taken to follow a correction of the ingestor's clock."""


@dataclass(frozen=True, slots=True)
class StatisticsFound:
    """The newest statistics of an exchange that are complete in the log; no parts when it holds none.

    Attributes:
        is_after_fetch: the read was requested after a fetch had written its records.
    """

    exchange: str
    is_after_fetch: bool
    parts: tuple[market_pb2.Ticker24h, ...] = ()
    error_code: str = ""


class StatisticsReader:
    """Reads on the worker pool, and hands each result with the time to ``found``."""

    def __init__(
        self, pool: WorkerPool, *, topic_prefix: str, found: Callable[[StatisticsFound, int], Iterable[Command]]
    ) -> None:
        self._pool = pool
        self._task_queue = pool.new_queue("statistics_read_failed")
        self._found = found
        self._topic = topic_prefix + TICKER_STATS_TOPIC
        self._folds: dict[str, _StatisticsAssembler] = {}
        self._is_failing = False

    def ask(self, exchange: str, is_after_fetch: bool) -> None:
        """Read an exchange's newest statistics."""

        def done(result: tuple[market_pb2.Ticker24h, ...] | RelayError, now_ns: int) -> Iterable[Command]:
            was_failing = self._is_failing
            self._is_failing = isinstance(result, RelayError)
            if not isinstance(result, RelayError):
                return self._found(StatisticsFound(exchange, is_after_fetch, result), now_ns)
            if not was_failing:
                _LOG.warning("statistics_not_read", exchange=exchange, error_code=result.code, error=str(result))
            return self._found(StatisticsFound(exchange, is_after_fetch, error_code=result.code), now_ns)

        self._task_queue.submit(lambda: self._read_newest_statistics(self._pool.log(), exchange), done)

    def _read_newest_statistics(self, log: EventLog, exchange: str) -> tuple[market_pb2.Ticker24h, ...]:
        fold = self._folds.get(exchange)
        if fold is None:
            fold = _first_read(log, self._topic, exchange)
        else:
            _read_remaining_records(log, self._topic, exchange, fold)
        self._folds[exchange] = fold
        return fold.newest


class _StatisticsAssembler:
    """Assembles statistics from their log records, and keeps the newest complete set."""

    def __init__(self) -> None:
        self.newest: tuple[market_pb2.Ticker24h, ...] = ()
        self.next_offset: int | None = None
        self._open: dict[tuple[int, int], dict[int, market_pb2.Ticker24h]] = {}

    def take(self, part: market_pb2.Ticker24h) -> None:
        count = part.part_count or 1
        group = self._open.setdefault((part.generated_at, count), {})
        group[part.part_index] = part
        # Check the length first, because the count comes from the record and could be huge.
        if len(group) >= count and set(range(count)) <= group.keys() and self._is_newer(part.generated_at):
            self.newest = tuple(group[index] for index in range(count))
        while len(self._open) > _GROUPS_MAX:
            del self._open[next(iter(self._open))]

    def _is_newer(self, at_ns: int) -> bool:
        if not self.newest:
            return True
        newest_ns = self.newest[0].generated_at
        return at_ns > newest_ns or newest_ns - at_ns > _JUMP_NS


def _first_read(log: EventLog, topic: str, exchange: str) -> _StatisticsAssembler:
    now_ns = time.time_ns()
    for window_ns in _WINDOWS_NS:
        fold = _StatisticsAssembler()
        from_ns = None if window_ns is None else now_ns - window_ns
        _read_remaining_records(log, topic, exchange, fold, from_time_ns=from_ns)
        if fold.newest:
            break
    return fold


def _read_remaining_records(
    log: EventLog, topic: str, exchange: str, fold: _StatisticsAssembler, *, from_time_ns: int | None = None
) -> None:
    while True:
        records = log.read(
            topic,
            key=exchange.encode(),
            from_offset=fold.next_offset,
            from_time_ns=from_time_ns if fold.next_offset is None else None,
            limit=_STEP_RECORDS,
        )
        for record in records:
            _add_record(fold, record, exchange)
        if len(records) < _STEP_RECORDS:
            return


def _add_record(fold: _StatisticsAssembler, record: LogRecord, exchange: str) -> None:
    fold.next_offset = record.position.offset + 1
    try:
        _, message = decode_record(record.value)
    except EnvelopeError as error:
        _LOG.warning("statistics_record_refused", exchange=exchange, offset=record.position.offset, error=str(error))
        return
    if isinstance(message, market_pb2.Ticker24h) and message.exchange_id == exchange:
        fold.take(message)
