"""Runs one attempt: executes the history engine's commands with an exchange and the event log."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import closing
from functools import partial
from typing import TypeVar

import structlog

from ingestors.clock import Clock
from ingestors.engine.budget import Jitter
from ingestors.engine.markets.day_statistics import statistics_records
from ingestors.engine.markets.listings import market_record
from ingestors.engine.outcomes import ExchangeError
from ingestors.engine.retry import GiveUp, RetryPolicy, ReturnJobUntilUnbanned
from ingestors.engine.values import BARS, BarsPage, Listing, ListingStatus
from ingestors.exchanges.archives import LONG_FETCH_REQUESTS, ArchivedBars
from ingestors.exchanges.exchange import Exchange
from ingestors.fetch.engine.attempt import HistoryEngine
from ingestors.fetch.engine.batches import BatchLimits, JobIdentity, bar_message
from ingestors.fetch.engine.commands import (
    Command,
    EmitBatch,
    FetchBars,
    FetchClock,
    FetchTrades,
    FindListing,
    Finish,
    Wait,
)
from ingestors.fetch.engine.values import BarsWanted
from ingestors.fetch.log_writer import AttemptLog, Progress
from ingestors.fetch.pages_ahead import PagePrefetcher
from ingestors.fetch.rows import PastFetch
from ingestors.fetch.running_bar import RunningBarFetcher
from ingestors.fetch.segments import fetch_from_all_segments
from ingestors.fetch.statistics import fetch_statistics
from ingestors.fetch.unlisted_bars import UnlistedBars
from ingestors.slots.engine.job_state import JobResult
from relay.errors import PeerError, RelayError
from relay.eventlog import HISTORY_TOPIC, PAST_TOPIC, SYMBOL_TOPIC, TICKER_STATS_TOPIC, EventLog
from relay.model.periods import SECOND_NS, check_period
from relay.model.ranges import Range, from_wire, to_wire, union
from relay.model.sources import API
from relay.model.tickers import parse_ticker
from relay.observability import Counters
from relay.protocol.codes import ErrorCode
from relay.protocol.released import upgrade_work_request
from relay.protocol.v1 import market_pb2, work_pb2

__all__ = ["BannedError", "JobRunner"]

_LOG = structlog.get_logger(__name__)
T = TypeVar("T")
_Type = work_pb2.DataRequest
_RUNNING_SHARED_NS = 1_000_000_000
_PAGES_AHEAD_MAX = 8
_BURST_WEIGHT_A_PAGE = 100
"""One page may be prefetched for each this much request weight that the rate limit allows in a burst.

This keeps prefetching small, so that gap fills never queue behind it.
"""
_TOPICS = {
    _Type.SYMBOLS: SYMBOL_TOPIC,
    _Type.STATISTICS: TICKER_STATS_TOPIC,
    _Type.PAST: PAST_TOPIC,
}


class BannedError(RelayError):
    """The exchange has banned this address for ``duration_ns``; the job is to be given back."""

    default_code = ErrorCode.BANNED

    def __init__(self, duration_ns: int) -> None:
        super().__init__(f"the exchange has banned this address for {duration_ns // 10**9} s")
        self.duration_ns = duration_ns


class JobRunner:
    """Runs attempts on the exchanges of one process.

    Args:
        exchanges: by name.
        topic_prefix: before every topic.
        jitter: randomness of back-off.
        limits: bounds of one log record.
        counters: shared by all jobs.
    """

    def __init__(
        self,
        *,
        exchanges: Mapping[str, Exchange],
        log: EventLog,
        topic_prefix: str,
        clock: Clock,
        jitter: Jitter,
        limits: BatchLimits,
        counters: Counters,
    ) -> None:
        self._exchanges = exchanges
        self._log = log
        self._topic_prefix = topic_prefix
        self._clock = clock
        self._jitter = jitter
        self._limits = limits
        self._counters = counters
        self._running: dict[tuple[str, int, int], tuple[int, JobResult]] = {}

    async def run(
        self, request: work_pb2.DataRequest, progress: Progress, notify: Callable[[str], None] | None = None
    ) -> JobResult:
        """Run one attempt to its end; everything it wrote is acknowledged when this returns.

        Raises:
            BannedError: give the job back.
            StorageError: the event log refuses its records for good.
        """
        request = upgrade_work_request(request)
        whole = self._exchanges[request.ticker.rpartition(".")[2]]
        exchange = whole.of(request.ticker)
        attempt = AttemptLog(
            self._log,
            topic=self._topic_prefix + _TOPICS.get(request.type, HISTORY_TOPIC),
            clock=self._clock,
            counters=self._counters,
            progress=progress,
            notify=notify,
        )
        try:
            return await self._run(exchange, request, attempt)
        except BannedError as error:
            if exchange.adapter is whole.adapter:
                raise
            # Fail the job, because only one segment's host has banned us, and returning the job would pause the whole
            # exchange.
            return JobResult(False, 0, error.code, f"{request.ticker}: {error}; ask again afterwards")
        finally:
            await attempt.abandon()

    async def _run(self, exchange: Exchange, request: work_pb2.DataRequest, attempt: AttemptLog) -> JobResult:
        if request.type == work_pb2.DataRequest.SYMBOLS:
            return await self._run_symbols_job(exchange, request, attempt)
        if request.type == work_pb2.DataRequest.STATISTICS:
            return await self._statistics(exchange, attempt)
        if request.type in (_Type.PAST, _Type.PAST_COST):
            call = partial(self._call, attempt=attempt)
            return await PastFetch(exchange, request, attempt, ask=call, clock=self._clock).run()
        if request.type == _Type.RUNNING_BAR:
            return await self._shared_running_bar(exchange, request)
        return await self._run_history_job(exchange, request, attempt)

    async def _run_symbols_job(
        self, exchange: Exchange, request: work_pb2.DataRequest, attempt: AttemptLog
    ) -> JobResult:
        call = partial(self._call, attempt=attempt)
        try:
            lists, failures = await fetch_from_all_segments(exchange, call, lambda one, ask: ask(one.markets.all))
        except RelayError as error:
            return _error_to_job_result(error)
        if request.only_if_new and not _has_new_market((listings for _, listings in lists), request.names):
            return JobResult(True, 0)
        count = sum(len(listings) for _, listings in lists)
        for segment, listings in lists:
            for listing in listings.values():
                market = self._build_market_record(segment, listing)
                # Add the market list's id and size, so that a reader knows when it has the whole list and can tell
                # which markets are no longer listed.
                market.listing_id = f"{request.job_id}:{request.attempt}"
                market.listing_count = count
                await attempt.emit_market(market)
        await attempt.settle()
        for note in (note for _, one in lists for note in one.notes):
            _LOG.warning("market_renamed", exchange=exchange.name, reason=note)
        self._counters.set(f"{exchange.name.lower()}.symbols.left_out", sum(len(one.left_out) for _, one in lists))
        notices = [failure.notice for failure in failures] + [one.notice for _, one in lists if one.notice]
        return JobResult(True, count, code=failures[0].code if failures else "", message="; ".join(notices))

    async def _statistics(self, exchange: Exchange, attempt: AttemptLog) -> JobResult:
        try:
            pages, _ = await fetch_from_all_segments(
                exchange, self._call, partial(fetch_statistics, now_ns=self._clock.wall_ns)
            )
        except RelayError as error:
            return _error_to_job_result(error)
        rows = [row for _, (own, _) in pages for row in own]
        bad_count = sum(bad for _, (_, bad) in pages)
        self._counters.add("statistics.bad_rows", bad_count)
        parts = statistics_records(exchange.name, rows, generated_at_ns=self._clock.wall_ns(), limits=self._limits)
        for part in parts:
            await attempt.emit_statistics(part)
        await attempt.settle()
        _LOG.info("statistics_fetched", exchange=exchange.name, rows=len(rows), bad=bad_count, records=len(parts))
        return JobResult(True, len(rows))

    async def _shared_running_bar(self, exchange: Exchange, request: work_pb2.DataRequest) -> JobResult:
        """Fetch a running bar. Bots poll at the same moments, so one answer is shared for a second."""
        params = request.historical
        now_ns = self._clock.wall_ns()
        if params.HasField("trade"):
            return await self._run_running_bar_job(exchange, request)
        key = request.ticker, params.period_seconds, params.start_time
        self._running = {k: one for k, one in self._running.items() if 0 <= now_ns - one[0] < _RUNNING_SHARED_NS}
        if key in self._running:
            return self._running[key][1]
        result = await self._run_running_bar_job(exchange, request)
        if result.bar is not None:
            self._running[key] = self._clock.wall_ns(), result
        return result

    async def _run_running_bar_job(self, exchange: Exchange, request: work_pb2.DataRequest) -> JobResult:
        params = request.historical
        try:
            listing = await self._call(lambda: exchange.markets.find(request.ticker, kind=BARS))
            running = RunningBarFetcher(exchange, listing, Range(params.start_time, params.end_time), ask=self._call)
            is_now = not params.HasField("trade")
            bar = await (running.now(self._clock.wall_ns()) if is_now else running.until(params.trade.number))
            if bar is None:
                return JobResult(True)
            message = bar_message(bar, request.ticker, params.period_seconds)
        except RelayError as error:
            return _error_to_job_result(error)
        message.is_final = False
        return JobResult(True, 1, bar=message)

    async def _run_history_job(
        self, exchange: Exchange, request: work_pb2.DataRequest, attempt: AttemptLog
    ) -> JobResult:
        market = market_pb2.Market(market_id=request.ticker, exchange_id=exchange.name)
        engine = self._engine(exchange, request, market)
        call = partial(self._call, attempt=attempt)
        listing: Listing | None = None
        try:
            check_period(request.historical.period_seconds)
            parse_ticker(request.ticker)
            try:
                listing = await call(lambda: exchange.markets.find(request.ticker, kind=BARS))
            except PeerError as unknown:
                if unknown.code != ErrorCode.UNKNOWN_SYMBOL:
                    raise
                archived = UnlistedBars(exchange, request, attempt, ask=call, clock=self._clock)
                return await archived.run(_identity(request), self._limits, unknown)
        except BannedError:
            raise
        except RelayError as error:
            commands = engine.on_failure(error.code, str(error), self._clock.wall_ns())
        else:
            market.CopyFrom(self._build_market_record(exchange, listing))
            commands = engine.start(self._clock.wall_ns())
        params = request.historical
        archive = exchange.past and exchange.past.archive
        files = None
        if archive and listing and not params.refresh and not params.HasField("limit"):
            files = archive.bars(listing, Range(params.start_time, params.end_time), now_ns=self._clock.wall_ns())
        advice = _archive_advice(exchange, params)
        pages = _make_page_prefetcher(exchange, listing, request, now_ns=self._clock.wall_ns())
        with closing(pages):
            result = await self._run_engine_commands(
                exchange, listing, engine, deque(commands), attempt, files, pages, advice
            )
        self._report_job_counts(request, engine, result)
        return result

    async def _run_engine_commands(
        self,
        exchange: Exchange,
        listing: Listing | None,
        engine: HistoryEngine,
        commands: deque[Command],
        attempt: AttemptLog,
        files: ArchivedBars | None,
        pages: PagePrefetcher,
        advice: str,
    ) -> JobResult:
        archived: list[Range] = []
        while True:
            command = commands.popleft()
            if isinstance(command, EmitBatch):
                _set_batch_sources(command.batch, exchange, archived)
                await attempt.emit(command.batch)
            elif isinstance(command, Wait):
                await self._clock.sleep_ns(command.duration_ns)
            elif isinstance(command, Finish):
                await attempt.settle()
                return JobResult(command.success, command.rows, command.code, command.message)
            elif isinstance(command, FetchBars) and files and (page := await files.page(command.wanted)):
                archived = list(union([*archived, command.wanted.window]))
                commands.extend(engine.on_bars(page, command.wanted, self._clock.wall_ns()))
                # Yield to the event loop, which also runs the live feeds, because these pages await no request.
                await asyncio.sleep(0)
            else:
                commands.extend(await self._execute_engine_request(exchange, listing, engine, command, attempt, pages))
                attempt.notify(engine.notice(self._clock.wall_ns()) or advice)

    async def _execute_engine_request(
        self,
        exchange: Exchange,
        listing: Listing | None,
        engine: HistoryEngine,
        command: FetchClock | FetchBars | FetchTrades | FindListing,
        attempt: AttemptLog,
        pages: PagePrefetcher,
    ) -> list[Command]:
        """Run one of the engine's requests against the exchange. A failure ends the attempt."""
        assert listing is not None  # noqa: S101 - the engine asks only after it was started with one
        adapter = exchange.adapter
        known = listing
        call = partial(self._call, attempt=attempt)
        try:
            if isinstance(command, FetchClock):
                enough_ns = command.enough_ns
                server_ns = await call(lambda: exchange.server_time_ns(enough_ns=enough_ns))
                return engine.on_clock(server_ns, self._clock.wall_ns())
            if isinstance(command, FetchBars):
                bars_wanted = command.wanted
                bars = await call(lambda: pages.page(bars_wanted))
                return engine.on_bars(bars, bars_wanted, self._clock.wall_ns())
            if isinstance(command, FetchTrades):
                trades_wanted = command.wanted
                trades = await call(lambda: adapter.fetch_trades_page(known, trades_wanted))
                return engine.on_trades(trades, self._clock.wall_ns())
            listed_ns = await call(
                partial(
                    adapter.history_start_ns, known, before_ns=command.before_ns, period_seconds=command.period_seconds
                )
            )
            return engine.on_listing(listed_ns, self._clock.wall_ns())
        except BannedError:
            # Log the bars fetched so far, so that the next attempt starts after them.
            for item in engine.flush(self._clock.wall_ns()):
                await attempt.emit(item.batch)
            await attempt.settle()
            raise
        except RelayError as error:
            return self._on_failure(engine, command, error)

    def _on_failure(self, engine: HistoryEngine, command: Command, error: RelayError) -> list[Command]:
        if isinstance(command, FetchBars):
            return engine.on_bars_failure(command.wanted, error.code, str(error), self._clock.wall_ns())
        if isinstance(command, FindListing) and error.code != ErrorCode.BLOCKED:
            return engine.on_listing(None, self._clock.wall_ns())
        return engine.on_failure(error.code, str(error), self._clock.wall_ns())

    async def _call(self, ask: Callable[[], Awaitable[T]], *, attempt: AttemptLog | None = None) -> T:
        """Retry a call until it succeeds or the policy gives up. Report each failure to the clients of ``attempt``.

        Raises:
            BannedError: the exchange has banned this address.
            PeerError: given up, or the answer was invalid.
        """
        policy = RetryPolicy(jitter=self._jitter)
        has_failed = False
        while True:
            try:
                answer = await ask()
            except ExchangeError as error:
                decision = policy.judge(error.outcome)
                if isinstance(decision, ReturnJobUntilUnbanned):
                    raise BannedError(decision.duration_ns) from error
                if isinstance(decision, GiveUp):
                    raise PeerError(decision.message, code=decision.code) from error
                has_failed = True
                if attempt is not None:
                    attempt.notify_retry(error.code, str(error))
            else:
                if attempt is not None and has_failed:
                    attempt.notify_recovery()
                return answer
            self._counters.add("calls.retried")
            await self._clock.sleep_ns(decision.wait_ns)

    def _engine(self, exchange: Exchange, request: work_pb2.DataRequest, market: market_pb2.Market) -> HistoryEngine:
        params = request.historical
        return HistoryEngine(
            _identity(request),
            market=market,
            capabilities=exchange.adapter.capabilities,
            delivered=tuple(from_wire(request.covered)),
            limit=params.limit if params.HasField("limit") and params.limit else None,
            limits=self._limits,
            settling=exchange.settling,
        )

    def _build_market_record(self, exchange: Exchange, listing: Listing) -> market_pb2.Market:
        return market_record(listing, exchange.adapter.capabilities, updated_at_ns=self._clock.wall_ns())

    def _report_job_counts(self, request: work_pb2.DataRequest, engine: HistoryEngine, result: JobResult) -> None:
        counts = engine.counts
        for name in ("off_grid", "doubled", "outside", "quarantined", "empty_answers", "gaps", "rounded"):
            self._counters.add(f"history.{name}", getattr(counts, name))
        _LOG.info(
            "history_fetched" if result.success else "history_failed",
            job_id=request.job_id,
            attempt=request.attempt,
            ticker=request.ticker,
            rows=result.rows,
            code=result.code,
            message=result.message,
            quarantined=counts.quarantined,
            holes=counts.gaps,
        )


def _identity(request: work_pb2.DataRequest) -> JobIdentity:
    params = request.historical
    return JobIdentity(
        job_id=request.job_id,
        attempt=request.attempt,
        request_id=request.request_id,
        client_id=request.client_id,
        ticker=request.ticker,
        period_seconds=max(1, params.period_seconds),
        span=Range(params.start_time, params.end_time),
    )


def _set_batch_sources(batch: market_pb2.OHLCBatch, exchange: Exchange, archived: Sequence[Range]) -> None:
    batch.source = API
    if archived and exchange.past and exchange.past.archive:
        batch.archive = exchange.past.archive.source
        batch.archived.extend(to_wire(archived))


def _make_page_prefetcher(
    exchange: Exchange, listing: Listing | None, request: work_pb2.DataRequest, *, now_ns: int
) -> PagePrefetcher:
    async def fetch(wanted: BarsWanted) -> BarsPage:
        assert listing is not None  # noqa: S101 - the engine asks only after it was started with one
        return await exchange.adapter.fetch_bars_page(listing, wanted)

    params = request.historical
    pages_max = 0
    if exchange.gate is not None and not params.HasField("limit"):
        pages_max = min(_PAGES_AHEAD_MAX, exchange.gate.budget.limits.burst_weight // _BURST_WEIGHT_A_PAGE)
    return PagePrefetcher(fetch, pages_max=pages_max, end_ns=min(params.end_time, now_ns))


def _archive_advice(exchange: Exchange, params: work_pb2.HistoricalParams) -> str:
    """Return the advice to enable an archive, if this fetch of candles needs many requests without it."""
    if exchange.past is None or not exchange.past.advice or params.refresh or params.HasField("limit"):
        return ""
    page_ns = max(1, params.period_seconds) * SECOND_NS * exchange.adapter.capabilities.page_rows_max
    requests = (params.end_time - params.start_time) // page_ns
    return f"about {requests:,} requests: {exchange.past.advice}" if requests >= LONG_FETCH_REQUESTS else ""


def _has_new_market(lists: Iterable[Mapping[str, Listing]], stored: Iterable[work_pb2.StoredName]) -> bool:
    """Return whether a market trades that the tables do not show as active."""
    known = {name.ticker for name in stored if name.is_active}
    listed = (item for listings in lists for item in listings.items())
    return any(listing.status is ListingStatus.ACTIVE and ticker not in known for ticker, listing in listed)


def _error_to_job_result(error: RelayError) -> JobResult:
    if isinstance(error, BannedError):
        raise error
    return JobResult(False, 0, error.code, str(error))
