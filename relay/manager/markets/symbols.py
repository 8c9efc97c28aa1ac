"""Symbol queries: answered from the table, or by starting one fetch for the exchange and saying PENDING."""

from __future__ import annotations

from collections.abc import Callable, Collection

from relay.errors import PeerError
from relay.manager.engine.commands import Command, SendReply
from relay.manager.engine.exchange_schedule import ExchangeSchedule
from relay.manager.engine.model import Job, JobKind, Route
from relay.manager.engine.requests import ADD_EXCHANGE
from relay.manager.fetches.engine.jobs import JobTable
from relay.manager.fetches.lookups import FailedLookup, SymbolsFound, SymbolsLookup
from relay.model.contracts import is_contract
from relay.model.periods import SECOND_NS
from relay.model.tickers import parse_ticker
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import request_pb2

__all__ = ["SymbolService"]

_Reply = request_pb2.SymbolReply
_REFETCH_NS = 30 * SECOND_NS
_ARRIVAL_NS = 600 * SECOND_NS
"""The longest wait for fetched markets to reach the table. It is bounded because some may never arrive."""
_FULL_LIST_WAIT_NS = 30 * SECOND_NS
"""The longest wait for the rest of a list, once a search has results."""
_OVERDUE_NS = 30 * SECOND_NS
"""A fetch that takes longer is reported, because its retries may go on for minutes."""


class SymbolService:
    """Answers symbol queries.

    Args:
        table: where SYMBOLS jobs live.
        schedule: when symbols are fetched although nobody asks.

    Attributes:
        polls: the ids of the running jobs that only look for new markets, each with its start.
    """

    def __init__(
        self, table: JobTable, exchanges: set[str], new_id: Callable[[], str], schedule: ExchangeSchedule
    ) -> None:
        self._table = table
        self._schedule = schedule
        self._exchanges = exchanges
        self._new_id = new_id
        self._started_ns: dict[str, int] = {}
        self._last_jobs: dict[str, Job] = {}
        self.polls: dict[str, int] = {}
        self._after_poll: set[str] = set()
        """The exchanges whose whole list is to be fetched once their poll has ended."""
        self._fetched: dict[str, int] = {}
        self._known_ns: dict[str, int] = {}
        """By exchange, the start of the last fetch whose markets were all found in the table."""
        self._requested: set[str] = set()
        """The exchanges whose fetch a client is waiting for, because it may bring the requested market."""
        self._rest_due_ns: dict[str, int] = {}
        """Until when searches wait for the rest of each exchange's first list."""
        self._searchable: set[str] = set()
        """The exchanges for which searches no longer wait for the first list."""

    def fetched(self, exchange: str, count: int) -> None:
        """Record how many markets a fetch has logged. The table shows them a little later, perhaps in parts."""
        self._fetched[exchange] = count

    def tick(self, served: Collection[str], *, now_ns: int) -> list[Command]:
        """Fetch the symbols of exchanges that are due.

        Args:
            served: exchanges that an ingestor serves.
        """
        commands: list[Command] = []
        for exchange in self._schedule.due(served, now_ns=now_ns):
            commands += self._fetch(exchange, now_ns=now_ns)
        for exchange in sorted(self._after_poll):
            commands += self.refresh(exchange, now_ns)
        return commands

    def refresh(self, exchange: str, now_ns: int) -> list[Command]:
        """Fetch an exchange's symbols, unless that has just been done."""
        if self._is_polling(exchange):
            self._after_poll.add(exchange)
            return []
        self._after_poll.discard(exchange)
        return self._fetch(exchange, now_ns=now_ns)

    def poll(self, exchange: str, now_ns: int) -> list[Command]:
        """Look for new markets. The list is logged only if it has one, so an unchanged list costs no commit."""
        if not self._is_due(exchange, now_ns=now_ns):
            return []
        job_id = self._new_id()
        self.polls[job_id] = now_ns
        return self._table.start_exchange_fetch(JobKind.SYMBOLS, exchange, job_id=job_id, now_ns=now_ns)

    def ended(self, job: Job, *, now_ns: int) -> None:
        """Record the end of a symbols fetch, and schedule the next."""
        if job.kind is not JobKind.SYMBOLS:
            return
        if (polled_ns := self.polls.pop(job.job_id, None)) is not None:
            if job.error_code or not job.progress_rows:
                return
            self._started_ns[job.exchange] = polled_ns
        self._last_jobs[job.exchange] = job
        if job.error_code:
            self._schedule.failed(job.exchange, now_ns=now_ns)
        else:
            self.fetched(job.exchange, job.progress_rows)
            # A blocked segment is not retried early: it stays blocked, and each fetch logs the other segments' markets
            # again.
            is_partial = job.partial_code not in ("", ErrorCode.BLOCKED)
            self._schedule.answered(job.exchange, is_partial=is_partial, now_ns=now_ns)

    def failures(self, served: Collection[str], *, now_ns: int) -> dict[str, str]:
        """Return the served exchanges whose last fetch has failed or is overdue, each with the reason."""
        failures = {}
        for exchange in sorted(served):
            last = self._last_jobs.get(exchange)
            running = self._table.exchange_fetch(JobKind.SYMBOLS, exchange)
            if last is not None and last.error_code:
                failures[exchange] = f"{last.error_code}: {last.error_message}"
            elif running is not None and now_ns - running.created_ns >= _OVERDUE_NS:
                failures[exchange] = self._table.status_text(running, "", now_ns=now_ns) or "no answer has come"
        return failures

    def ask(self, query: request_pb2.SymbolQuery, routing: Route) -> SymbolsLookup | SendReply:
        """Return the table read for a query, or an error reply if the query is invalid."""
        asked = request_pb2.SymbolQuery()
        asked.CopyFrom(query)
        exchange = query.exchange
        if query.ticker:
            try:
                ticker = parse_ticker(query.ticker)
            except PeerError as error:
                return _reply(routing, _Reply.ERROR, error.code, str(error))
            if exchange and exchange != ticker.exchange:
                text = f"expected ticker and exchange to agree, got {query.ticker!r} and {exchange!r}"
                return _reply(routing, _Reply.ERROR, ErrorCode.INVALID_REQUEST, text)
            exchange = ticker.exchange
            asked.ticker = str(ticker)
        if exchange and exchange not in self._exchanges:
            text = f"unknown exchange {exchange[:80]}; known are {', '.join(sorted(self._exchanges)) or 'none yet'}"
            return _reply(routing, _Reply.NOT_FOUND, ErrorCode.UNKNOWN_EXCHANGE, f"{text}; {ADD_EXCHANGE}")
        may_be_in_parts = bool(self._exchanges_in_first_fetch([exchange] if exchange else self._exchanges))
        return SymbolsLookup(asked, exchange, routing, counts_all=may_be_in_parts and not query.ticker)

    def answer(self, found: SymbolsFound, *, now_ns: int) -> list[Command]:
        """Answer from the table. Start a fetch if the table lacks the markets or the query asks for a refresh."""
        question = found.question
        exchanges = [question.exchange] if question.exchange else sorted(self._exchanges)
        due = question.query.refresh and any(self._is_due(e, now_ns=now_ns) or self._is_polling(e) for e in exchanges)
        # The stored list may lack contracts because an older release fetched it, or because their host refused the
        # request.
        due = due or (found.lacks_contracts and any(e not in self._started_ns for e in exchanges))
        if not found.markets and self._partial_fetch(question, exchanges) is not None:
            due = due or any(self._is_due(e, now_ns=now_ns) for e in exchanges)
        if question.query.refresh:
            self._requested.update(exchanges)
        is_arriving = self._may_be_stored_soon(found, exchanges, now_ns=now_ns)
        if found.stored_count and not due and not is_arriving:
            return [self._markets_reply(found, exchanges)]
        last = self._last_jobs.get(question.exchange)
        is_fetching = self._is_fetch_running(question.exchange) or self._is_due(question.exchange, now_ns=now_ns)
        if last is not None and last.error_code == ErrorCode.BLOCKED and not is_fetching:
            return [_reply(question.routing, _Reply.ERROR, last.error_code, last.error_message)]
        commands: list[Command] = []
        # Do not refetch markets that are on their way: each fetch would start another wait.
        if not (found.stored_count and is_arriving and not due):
            for exchange in exchanges:
                self._requested.add(exchange)
                commands += self._fetch(exchange, now_ns=now_ns)
        text = f"symbols of {', '.join(exchanges) or 'no exchange'} are being fetched; ask again in a few seconds"
        if last is not None and last.error_code:
            text += f"; the last fetch has failed: {last.error_message}"
        elif wait := self._table.exchange_fetch_status(JobKind.SYMBOLS, question.exchange, now_ns=now_ns):
            text += f"; {wait}"
        return [*commands, _reply(question.routing, _Reply.PENDING, "", text)]

    def fail(self, failed: FailedLookup) -> list[Command]:
        """Answer when the table could not be read."""
        if not isinstance(failed.question, SymbolsLookup):
            return []
        return [_reply(failed.question.routing, _Reply.ERROR, failed.code, failed.text)]

    def _markets_reply(self, found: SymbolsFound, exchanges: list[str]) -> SendReply:
        reply = _Reply(status=_Reply.OK, markets=found.markets, snapshot_id=found.snapshot_id)
        jobs = [self._last_jobs[exchange] for exchange in exchanges if exchange in self._last_jobs]
        reply.notices.extend(f"{job.exchange}: {job.error_message}" for job in jobs if job.error_message)
        if found.question.counts_all:
            awaited = [one for one in exchanges if not found.stored.get(one) and self._is_fetch_running(one)]
            reply.notices.extend(f"{one}: its markets are still being fetched; ask again" for one in awaited)
        if (partial := self._partial_fetch(found.question, exchanges)) is not None:
            is_blocked = partial.partial_code == ErrorCode.BLOCKED
            reply.error_code = ErrorCode.BLOCKED if is_blocked else ErrorCode.UNAVAILABLE
            reply.error_message = f"the contracts of {partial.exchange} are not known: {partial.error_message}"
            if not is_blocked:
                reply.error_message += "; the list is fetched again soon, so try again"
            if not found.markets and found.question.exchange:
                reply.status = _Reply.ERROR
                return SendReply(found.question.routing, reply)
        if not found.markets:
            asked = found.question.query.ticker or found.question.query.text or found.question.exchange
            reply.notices.extend([found.advice.removeprefix("; ")] if found.advice else [])
            reply.status = _Reply.NOT_FOUND
            reply.error_code = ErrorCode.UNKNOWN_SYMBOL
            reply.error_message = (
                f"no market matches {asked[:128]!r}; ask with refresh if it was listed lately{found.advice}"
            )
        return SendReply(found.question.routing, reply)

    def _partial_fetch(self, question: SymbolsLookup, exchanges: list[str]) -> Job | None:
        """Return a last fetch that missed a segment which the query may concern.

        Only segments of contracts can be missing from a successful fetch.
        """
        query = question.query
        wants_contracts = is_contract(query.ticker) if query.ticker else query.with_contracts or is_contract(query.text)
        jobs = (self._last_jobs.get(exchange) for exchange in exchanges)
        return next((job for job in jobs if wants_contracts and job is not None and job.partial_code), None)

    def _may_be_stored_soon(self, found: SymbolsFound, exchanges: list[str], *, now_ns: int) -> bool:
        """Return whether what was not found may be among markets that are on their way into the table."""
        if found.markets and not found.lacks_contracts:
            return found.question.counts_all and self._is_partially_stored(found, exchanges, now_ns=now_ns)
        # Check every exchange, without short-circuiting: the check also marks an exchange as known.
        waits = [self._has_unstored_markets(e, found.stored.get(e, 0), now_ns=now_ns) for e in exchanges]
        return any(waits)

    def _exchanges_in_first_fetch(self, exchanges: Collection[str]) -> list[str]:
        """Return the exchanges whose first market list is being fetched, or was incomplete at the last search."""
        return [one for one in exchanges if one in self._started_ns and one not in self._searchable]

    def _is_partially_stored(self, found: SymbolsFound, exchanges: list[str], *, now_ns: int) -> bool:
        """Return whether the table has fewer markets than a first fetch has logged, so a search may miss some."""
        fetched = [one for one in self._exchanges_in_first_fetch(exchanges) if one in self._fetched]
        for exchange in fetched:
            due_ns = self._rest_due_ns.setdefault(exchange, now_ns + _FULL_LIST_WAIT_NS)
            if found.stored.get(exchange, 0) >= self._fetched[exchange] or now_ns >= due_ns:
                self._searchable.add(exchange)
        return not self._searchable.issuperset(fetched)

    def _has_unstored_markets(self, exchange: str, stored_count: int, *, now_ns: int) -> bool:
        """Return whether a fetch has found or will find markets of an exchange that are not in the table yet.

        Once an earlier fetch is fully stored, a scheduled fetch makes nobody wait, but a client's own fetch does.
        """
        if exchange not in self._requested and self._is_fetch_fully_stored(exchange, now_ns=now_ns):
            return False
        started_ns = self._started_ns.get(exchange)
        if started_ns is not None and now_ns - started_ns < _ARRIVAL_NS:
            if self._is_fetch_running(exchange) or stored_count < self._fetched.get(exchange, 0):
                return True
            if exchange in self._fetched:
                self._known_ns[exchange] = started_ns
        self._requested.discard(exchange)
        return False

    def _is_fetch_fully_stored(self, exchange: str, *, now_ns: int) -> bool:
        """Return whether the current or the previous scheduled fetch was found completely stored."""
        known_ns = self._known_ns.get(exchange)
        return known_ns is not None and now_ns - known_ns < self._schedule.every_ns + _ARRIVAL_NS

    def _is_fetch_running(self, exchange: str) -> bool:
        return self._table.exchange_fetch(JobKind.SYMBOLS, exchange) is not None

    def _is_polling(self, exchange: str) -> bool:
        running = self._table.exchange_fetch(JobKind.SYMBOLS, exchange)
        return running is not None and running.job_id in self.polls

    def _fetch(self, exchange: str, *, now_ns: int) -> list[Command]:
        if not self._is_due(exchange, now_ns=now_ns):
            return []
        self._started_ns[exchange] = now_ns
        self._schedule.asked(exchange, at_ns=now_ns)
        return self._table.start_exchange_fetch(JobKind.SYMBOLS, exchange, job_id=self._new_id(), now_ns=now_ns)

    def _is_due(self, exchange: str, *, now_ns: int) -> bool:
        """Return whether an exchange may be fetched again.

        Fetches are spaced out, because the markets of one that has just ended are not in the table yet.
        """
        if self._is_fetch_running(exchange):
            return False
        started_ns = self._started_ns.get(exchange)
        return started_ns is None or now_ns - started_ns >= _REFETCH_NS


def _reply(
    routing: Route, status: request_pb2.SymbolReply.Status, code: str, text: str, *, snapshot_id: int = 0
) -> SendReply:
    return SendReply(routing, _Reply(status=status, error_code=code, error_message=text, snapshot_id=snapshot_id))
