"""24 h statistics: fetched by schedule and on demand, read back from the log, published, and answered.

::

    schedule, StatsQuery ─► STATISTICS job ─► ingestor ─► log ─► WorkComplete ─► the log is read
                                                                                 ├─► {exchange}|ticker24h
                                                                                 └─► everybody who waits
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass

from relay.manager.engine.broker import Broker
from relay.manager.engine.commands import Command, PublishMarket, SendReply
from relay.manager.engine.exchange_schedule import ExchangeSchedule, is_due, served_exchanges
from relay.manager.engine.model import Job, JobKind, Route
from relay.manager.engine.requests import ADD_EXCHANGE
from relay.manager.fetches.engine.jobs import JobTable
from relay.manager.markets.statistics_reader import StatisticsFound
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.protocol.codes import ErrorCode
from relay.protocol.topics import statistics_topic
from relay.protocol.v1 import market_pb2, request_pb2

__all__ = ["StatisticsRules", "StatisticsService"]

_Response = request_pb2.SubmitResponse
_WAITING_MAX = 1_000
_POLL_NS = SECOND_NS
_NO_LOG = "this manager knows no event log; set log_bootstrap_servers"


@dataclass(frozen=True, slots=True)
class StatisticsRules:
    """The intervals and timeouts of 24 h statistics.

    Attributes:
        every_ns: between two fetches of an exchange; 0 fetches only what is asked for.
        fresh_ns: statistics that are younger answer a query at once.
        wait_ns: a query waits so long for a fetch, then it is told to ask again.
    """

    every_ns: int = HOUR_NS
    fresh_ns: int = 60 * SECOND_NS
    wait_ns: int = 10 * SECOND_NS


@dataclass(frozen=True, slots=True)
class _LatestStatistics:
    parts: tuple[market_pb2.Ticker24h, ...]
    as_of_ns: int


@dataclass(frozen=True, slots=True)
class _WaitingQuery:
    exchange: str
    routing: Route
    until_ns: int


class StatisticsService:
    """Answers statistics queries; one fetch of an exchange at a time, whoever asks.

    Args:
        exchanges: the known exchanges, to which ingestors' offers add.
        read: starts a read of an exchange's newest statistics from the log. Its second argument says whether a fetch
            has just written some. None if the manager has no log.
        imported: returns the tickers that the simulation no longer serves. Their invented statistics are left out.
    """

    def __init__(
        self,
        rules: StatisticsRules,
        *,
        exchanges: set[str],
        new_id: Callable[[], str],
        read: Callable[[str, bool], None] | None,
        now_ns: int,
        imported: Callable[[], Collection[str]] = frozenset,
    ) -> None:
        self._imported = imported
        self._rules = rules
        self._exchanges = exchanges
        self._new_id = new_id
        self._read = read
        self._schedule = ExchangeSchedule(rules.every_ns if read is not None else 0, now_ns=now_ns)
        self._newest: dict[str, _LatestStatistics] = {}
        self._waiting: list[_WaitingQuery] = []
        self._asked_log: set[str] = set()
        self._unread: dict[str, int] = {}
        self._fetched: set[str] = set()
        self._next_poll_ns = 0

    def begin(self, table: JobTable, broker: Broker) -> None:
        """Use the job table and broker that were rebuilt for a new epoch."""
        self._table = table
        self._broker = broker

    def ask(self, query: request_pb2.StatsQuery, routing: Route, *, now_ns: int) -> list[Command]:
        """Answer a query, or let it wait for a fetch."""
        exchange = query.exchange
        if exchange not in self._exchanges:
            text = f"unknown exchange {exchange[:80]!r}; known are {', '.join(sorted(self._exchanges)) or 'none yet'}"
            return [_refusal_reply(routing, _Response.INVALID, ErrorCode.UNKNOWN_EXCHANGE, f"{text}; {ADD_EXCHANGE}")]
        newest = self._newest.get(exchange)
        # A request for a later part continues the statistics that the client began to read, however old they are.
        if newest is not None and (query.part_index or 0 <= now_ns - newest.as_of_ns < self._rules.fresh_ns):
            return [self._part_reply(newest, query.part_index, routing)]
        if query.part_index:
            text = f"expected part_index 0 first, got {query.part_index}; no statistics of {exchange} are known yet"
            return [_refusal_reply(routing, _Response.INVALID, ErrorCode.INVALID_REQUEST, text)]
        away = self._why_unavailable(exchange, now_ns=now_ns)
        if away is not None:
            return [_refusal_reply(routing, _Response.UNAVAILABLE, *away)]
        self._waiting.append(_WaitingQuery(exchange, routing, now_ns + self._rules.wait_ns))
        return self._fetch(exchange, now_ns=now_ns)

    def ended(self, job: Job, *, now_ns: int) -> list[Command]:
        """A fetch has ended: read its result, or give the waiting queries its error."""
        if job.kind is not JobKind.STATISTICS:
            return []
        if not job.error_code:
            self._fetched.add(job.exchange)
            self._request_log_read(job.exchange)
            return []
        self._schedule.failed(job.exchange, now_ns=now_ns)
        text = f"the 24 h statistics of {job.exchange} could not be fetched: {job.error_message or job.error_code}"
        return self._refuse_waiting_queries(job.exchange, _Response.ERROR, job.error_code, text)

    def found(self, found: StatisticsFound, *, now_ns: int) -> list[Command]:
        """Handle statistics read from the log: publish them if they are new, and answer the waiting queries."""
        exchange = found.exchange
        if found.error_code:
            self._unread[exchange] = now_ns + _POLL_NS
            return []
        is_fetched = found.is_after_fetch
        if is_fetched:
            self._fetched.discard(exchange)
        before = self._newest.get(exchange)
        if not found.parts or (before and before.parts[0].generated_at == found.parts[0].generated_at):
            lost = f"the 24 h statistics of {exchange} were acknowledged, but the event log does not hold them"
            return (
                self._refuse_waiting_queries(exchange, _Response.ERROR, ErrorCode.INTERNAL, lost) if is_fetched else []
            )
        generated_ns = found.parts[0].generated_at
        # Clocks differ, so date a fresh fetch by our clock instead of the ingestor's.
        newest = _LatestStatistics(found.parts, now_ns if is_fetched else min(generated_ns, now_ns))
        self._newest[exchange] = newest
        if not is_fetched:
            self._schedule.asked(exchange, at_ns=newest.as_of_ns)
        topic = statistics_topic(exchange)
        answers = [self._part_reply(newest, 0, waiting.routing) for waiting in self._take_waiting(exchange)]
        return [*(PublishMarket(topic, self._without_imported(part)) for part in found.parts), *answers]

    def tick(self, now_ns: int) -> list[Command]:
        """Do what is due: queries that waited for long enough, reads that failed, scheduled fetches."""
        before = self._waiting
        self._waiting = []
        late: list[_WaitingQuery] = []
        for waiting in before:
            is_late = is_due(waiting.until_ns, now_ns=now_ns, most_ns=self._rules.wait_ns)
            (late if is_late else self._waiting).append(waiting)
        commands: list[Command] = [self._still_fetching_reply(waiting, now_ns) for waiting in late]
        if self._read is None or not is_due(self._next_poll_ns, now_ns=now_ns, most_ns=_POLL_NS):
            return commands
        self._next_poll_ns = now_ns + _POLL_NS
        for exchange in [name for name, t in self._unread.items() if is_due(t, now_ns=now_ns, most_ns=_POLL_NS)]:
            self._request_log_read(exchange)
        served = served_exchanges(self._broker.slots.without_feed(), now_ns=now_ns)
        for exchange in served - self._asked_log:
            self._request_log_read(exchange)
        for exchange in self._schedule.due(served - self._unread.keys(), now_ns=now_ns):
            commands += self._fetch(exchange, now_ns=now_ns)
        return commands

    def _still_fetching_reply(self, waiting: _WaitingQuery, now_ns: int) -> SendReply:
        text = f"the 24 h statistics of {waiting.exchange} are being fetched; ask again"
        if wait := self._table.exchange_fetch_status(JobKind.STATISTICS, waiting.exchange, now_ns=now_ns):
            text += f"; {wait}"
        return _refusal_reply(waiting.routing, _Response.UNAVAILABLE, ErrorCode.UNAVAILABLE, text)

    def _fetch(self, exchange: str, *, now_ns: int) -> list[Command]:
        if exchange in self._fetched:
            return []
        self._schedule.asked(exchange, at_ns=now_ns)
        return self._table.start_exchange_fetch(JobKind.STATISTICS, exchange, job_id=self._new_id(), now_ns=now_ns)

    def _request_log_read(self, exchange: str) -> None:
        self._asked_log.add(exchange)
        self._unread.pop(exchange, None)
        if self._read is not None:
            self._read(exchange, exchange in self._fetched)

    def _why_unavailable(self, exchange: str, *, now_ns: int) -> tuple[str, str] | None:
        """Return why nothing can be fetched now, as code and text."""
        if self._read is None:
            return ErrorCode.UNAVAILABLE, _NO_LOG
        if exchange not in served_exchanges(self._broker.slots.without_feed(), now_ns=now_ns):
            text = f"no ingestor serves {exchange} at present; start one, or ask again when it is back"
            return ErrorCode.UNAVAILABLE, text
        if len(self._waiting) >= _WAITING_MAX:
            return ErrorCode.OVERLOADED, "too many queries wait for statistics; ask again later"
        return None

    def _take_waiting(self, exchange: str) -> list[_WaitingQuery]:
        taken = [w for w in self._waiting if w.exchange == exchange]
        self._waiting = [w for w in self._waiting if w.exchange != exchange]
        return taken

    def _refuse_waiting_queries(self, exchange: str, status: _Response.Status, code: str, text: str) -> list[Command]:
        return [_refusal_reply(waiting.routing, status, code, text) for waiting in self._take_waiting(exchange)]

    def _part_reply(self, newest: _LatestStatistics, index: int, routing: Route) -> SendReply:
        if index < len(newest.parts):
            return SendReply(routing, self._without_imported(newest.parts[index]))
        text = f"expected part_index below {len(newest.parts)}, got {index}"
        return _refusal_reply(routing, _Response.INVALID, ErrorCode.INVALID_REQUEST, text)

    def _without_imported(self, part: market_pb2.Ticker24h) -> market_pb2.Ticker24h:
        if not (imported := self._imported()):
            return part
        kept = market_pb2.Ticker24h()
        kept.CopyFrom(part)
        for rows in (kept.tickers, kept.contracts):
            for index in reversed(range(len(rows))):
                if rows[index].ticker in imported:
                    del rows[index]
        return kept


def _refusal_reply(routing: Route, status: _Response.Status, code: str, text: str) -> SendReply:
    return SendReply(routing, _Response(status=status, error_code=code, error_message=text[:500]))
