"""All live jobs of a process: one feed for each ticker, their heartbeats, acknowledgements and ends."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, cast

import structlog

from ingestors.clock import Clock
from ingestors.engine.feed import FeedEngine
from ingestors.engine.feed_commands import GapFillRules
from ingestors.engine.feed_records import FeedRecords
from ingestors.engine.job_state import JobResult
from ingestors.engine.log_watermark import Logged, LogWatermark
from ingestors.engine.values import Listing
from ingestors.exchanges.trade_paging import LiveFiller
from ingestors.live.connections import LiveConnections
from ingestors.live.feed_runtime import FeedDependencies, FeedRuntime
from ingestors.live.spill import LogEntry
from relay.errors import RelayError
from relay.eventlog import EventLog
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import work_pb2

__all__ = ["LiveMarket", "LiveProgress", "LiveService"]

_LOG = structlog.get_logger(__name__)
_TURN_NS = 10_000_000
_HEARTBEAT_NS = 1_000_000_000
_HEARTBEAT_PHASE_NS = 100_000_000
"""Offset of heartbeats from the full second: a bar is finalised by the first heartbeat after its end."""
_FLUSH_NS = 2_000_000_000

LiveProgress = Callable[[int, int, Logged], None]
"""Called with emitted trades, the newest exchange time, and the watermark of the log."""


@dataclass(frozen=True, slots=True)
class LiveMarket:
    """One exchange's live side.

    Attributes:
        find: looks a listing up by ticker; raises ``RelayError`` when it is unknown or the exchange is unreachable.
        feed: how trades come and whose ids they have, such as ``sbe trade`` or ``json aggTrade``.
    """

    connections: LiveConnections
    filler: LiveFiller
    find: Callable[[str], Awaitable[Listing]]
    feed: str = "json trade"
    settling_ns: int = 0


class LiveService:
    """Runs live jobs until they are cancelled.

    Args:
        shared: shared by all feeds.
        log: event log, to learn its topic.
        markets: live side by exchange.
        source_id: name of this ingestor.
        rules: bounds of feeds.
        clock: time.
    """

    def __init__(
        self,
        *,
        shared: FeedDependencies,
        log: EventLog,
        markets: Mapping[str, LiveMarket],
        source_id: str,
        rules: GapFillRules,
        clock: Clock,
    ) -> None:
        self._shared, self._log, self._markets = shared, log, markets
        self._source_id, self._rules, self._clock = source_id, rules, clock
        self._feeds: dict[str, FeedRuntime] = {}
        self._attempts: dict[str, asyncio.Task[Any]] = {}
        self._pump: asyncio.Task[None] | None = None

    @property
    def feeds(self) -> Mapping[str, str]:
        """How the trades of each exchange come and whose ids they have."""
        return {name: market.feed for name, market in self._markets.items()}

    def tickers(self) -> dict[str, dict[str, Any]]:
        """Return the state and data age of each live ticker; safe to call from another thread."""
        return {ticker: feed.status() for ticker, feed in sorted(self._feeds.copy().items())}

    def start(self) -> None:
        """Begin to forward what waits for the log, also from before a restart; inside the running loop."""
        self._pump = asyncio.get_running_loop().create_task(self._turns())

    def acknowledged(self, entry: LogEntry) -> None:
        """Take an acknowledgement of the log."""
        feed = self._feeds.get(entry.key.decode())
        if feed is not None:
            feed.on_acknowledged(entry)

    async def run(self, request: work_pb2.DataRequest, progress: LiveProgress) -> JobResult:
        """Run one live attempt until it is cancelled or the exchange refuses the ticker.

        Raises:
            RelayError: the ticker is unknown, or the exchange cannot be asked.
            asyncio.CancelledError: after the feed has published its end.
        """
        ticker, exchange = request.ticker, request.ticker.rpartition(".")[2]
        market = self._markets.get(exchange)
        if market is None:
            raise RelayError(f"expected an exchange with a live feed, got {exchange}", code=ErrorCode.UNKNOWN_EXCHANGE)
        # The manager runs one attempt for a ticker, so an earlier one here has lost its lease or is stopping.
        while (earlier := self._attempts.get(ticker)) is not None:
            earlier.cancel()
            await asyncio.wait([earlier])
        self._attempts[ticker] = cast("asyncio.Task[Any]", asyncio.current_task())
        try:
            return await self._serve(await market.find(ticker), market, request, progress)
        finally:
            # Nothing is awaited here: a repeated cancellation cannot leave the ticker occupied.
            del self._attempts[ticker]
            self._feeds.pop(ticker, None)

    async def _serve(
        self, listing: Listing, market: LiveMarket, request: work_pb2.DataRequest, progress: LiveProgress
    ) -> JobResult:
        ticker, connections = request.ticker, market.connections
        feed = self._feeds[ticker] = self._new_feed(listing, market, request)
        try:
            feed.start()
            connections.add(listing, feed.on_event)
            while not feed.refused.done():
                progress(feed.emitted, feed.newest_ns, feed.logged)
                feed.on_alive(connections.alive_ns(ticker), lag_ns=connections.lag_ns(ticker))
                feed.heartbeat()
                await asyncio.wait([feed.refused], timeout=_until_heartbeat_ns(self._clock.wall_ns()) / 1e9)
            return JobResult(False, feed.emitted, feed.refused.result().code, feed.refused.result().text)
        finally:
            connections.remove(ticker)
            feed.stop()
            await self._settle(feed, progress)

    async def close(self) -> None:
        """Close the sockets; every job has ended before."""
        if self._pump is not None:
            self._pump.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._pump
        for market in self._markets.values():
            await market.connections.close()
        self._shared.sink.close()
        self._shared.forwarder.close()

    def _new_feed(self, listing: Listing, market: LiveMarket, request: work_pb2.DataRequest) -> FeedRuntime:
        text = request.realtime.resume_after_trade_id
        resume_after = int(text) if text.isascii() and text.isdigit() else None
        resumed_ns = request.realtime.resume_after_time
        counters = self._shared.counters
        rules = replace(self._rules, fill_deadline_ns=self._rules.fill_deadline_ns + market.settling_ns)
        return FeedRuntime(
            listing=listing,
            engine=FeedEngine(resume_after=resume_after, resumed_ns=resumed_ns, rules=rules, count=counters.add),
            records=FeedRecords(request.ticker, self._source_id, self._shared.stamper.epoch, request.attempt),
            shared=self._shared,
            filler=market.filler,
            settling_ns=market.settling_ns,
            watermark=LogWatermark(resume_after, resumed_ns),
        )

    async def _settle(self, feed: FeedRuntime, progress: LiveProgress) -> None:
        """Let the last records reach the log, as far as it takes them, so that the next attempt resumes behind them."""
        deadline_ns = self._clock.monotonic_ns() + _FLUSH_NS
        while self._clock.monotonic_ns() < deadline_ns:
            self._shared.forwarder.turn()
            if not self._shared.forwarder.outstanding:
                break
            await self._clock.sleep_ns(_TURN_NS)
        progress(feed.emitted, feed.newest_ns, feed.logged)

    async def _turns(self) -> None:
        """Every few milliseconds: acknowledgements, what waits for the log, and what is due in feeds."""
        preparing = asyncio.create_task(self._prepare())
        try:
            while True:
                try:
                    self._turn(self._clock.monotonic_ns())
                except Exception:  # noqa: BLE001 - ending this task would stop every ticker for good
                    self._shared.counters.add("live.turns.failed")
                    _LOG.exception("live_turn_failed")
                    await self._clock.sleep_ns(_HEARTBEAT_NS)
                await self._clock.sleep_ns(_TURN_NS)
        finally:
            preparing.cancel()

    def _turn(self, now_ns: int) -> None:
        self._shared.sink.turn(now_ns)
        feeds = tuple(self._feeds.values())
        for feed in feeds:
            feed.on_tick(now_ns)
        self._shared.counters.set("live.tickers", len(feeds))
        self._shared.counters.set("live.data_age_ms.max", max((feed.age_ms for feed in feeds), default=0))
        self._shared.forwarder.turn()

    async def _prepare(self) -> None:
        """Learn the log's topic on a thread; until then every record waits on disk, and the fast path continues."""
        while True:
            try:
                await asyncio.to_thread(self._log.prepare, self._shared.topic)
            except RelayError:
                await self._clock.sleep_ns(_HEARTBEAT_NS)
            else:
                self._shared.forwarder.is_prepared = True
                return


def _until_heartbeat_ns(wall_ns: int) -> int:
    return _HEARTBEAT_NS - (wall_ns - _HEARTBEAT_PHASE_NS) % _HEARTBEAT_NS
