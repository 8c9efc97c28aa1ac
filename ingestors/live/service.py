"""All live jobs of a process: one feed for each ticker and kind, their heartbeats, acknowledgements and ends."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, cast

import structlog

from ingestors.clock import Clock
from ingestors.engine.budget import MINUTE_NS
from ingestors.engine.feeds.commands import FeedPhase, GapFillRules
from ingestors.engine.feeds.local_numbers import LocalNumbering
from ingestors.engine.feeds.messages import MessageEngine
from ingestors.engine.feeds.records import FeedRecords
from ingestors.engine.feeds.trades import FeedEngine
from ingestors.engine.feeds.values import TradeMark
from ingestors.engine.request_plan import Need
from ingestors.engine.slots.job_state import JobKey, JobResult
from ingestors.engine.slots.log_watermark import Logged, LogWatermark
from ingestors.engine.values import Listing, ListingStatus
from ingestors.exchanges.definition import (
    BestPrices,
    BookSync,
    ConsecutiveIds,
    LocalNumbers,
    Ordering,
    SteadyState,
    TradeStream,
)
from ingestors.exchanges.registry import segment_name
from ingestors.live.agenda import Agenda
from ingestors.live.aliases import AliasedConnections
from ingestors.live.book_feed import BookFeed
from ingestors.live.book_quote_feed import BookQuoteFeed
from ingestors.live.connections import LiveConnections
from ingestors.live.feed import LISTING_CHECK_NS, Feed, FeedDependencies, for_ever
from ingestors.live.feed_runtime import FeedRuntime
from ingestors.live.handover import Handover
from ingestors.live.heartbeats import Heartbeats
from ingestors.live.message_feed import MessageFeed
from ingestors.live.numbered_feed import NumberedFeed, numbering_after, takeover_wait_ns
from ingestors.live.spill import LogEntry
from ingestors.live.state_feed import StateFeed
from ingestors.live.witnesses import Channel, Witnesses
from relay.errors import RelayError
from relay.eventlog import EventLog
from relay.protocol.codes import ErrorCode
from relay.protocol.kinds.feeds import feed_fault
from relay.protocol.kinds.registry import BOOK, KINDS, LIQUIDATION, LOG_TOPICS, QUOTE, TICK
from relay.protocol.periods import NANOSECONDS
from relay.protocol.recordings import FEED_STARTING, snapshot_wait_notice
from relay.protocol.scaled import INT64_MAX
from relay.protocol.topics import feed_name, feed_type_id, split_feed
from relay.protocol.v1 import market_pb2, work_pb2

__all__ = ["LiveMarket", "LiveProgress", "LiveService"]

_LOG = structlog.get_logger(__name__)
_TURN_NS = 50_000_000
_BUSY_TURN_NS = 10_000_000
_FLUSH_EVERY_NS = 250_000_000
_FLUSH_PHASE_NS = 200_000_000
"""Tick batches reach the log just before the micro-batches of bars and triggers, which start on the quarter second."""
_FLUSHED_TICKERS_MAX = 250
"""With more busy tickers, flushes are skipped, so that the log gets about a thousand part-filled records a second."""
_HEARTBEAT_NS = 1_000_000_000
_HEARTBEAT_PHASE_NS = 100_000_000
"""Offset of heartbeats from the full second: a bar is finalised by the first heartbeat after its end."""
_EARLY_NS = 5_000_000
_FLUSH_NS = 2_000_000_000
_CUT_FLUSH_NS = 500_000_000
"""After a cut, subscribers wait for the successor, which starts only once the attempt has ended."""
_CHECK_NS = 2_000_000_000
_LONG_WAIT_NS = 40_000_000_000
"""A shorter one cannot be foretold: it depends on where in the exchange's minute it falls."""
_CLOCK_BEHIND_MAX_NS = 600_000_000_000
"""The archive refuses trades that are further ahead of the host's clock."""
_FAILURE_SHOWN_NS = 90_000_000_000
"""The manager tries a failed feed again within about a minute, for as long as it is wanted."""

LiveProgress = Callable[[int, int, Logged], None]
"""Called with emitted trades, the newest exchange time, and the watermark of the log."""


@dataclass(frozen=True, slots=True)
class LiveMarket:
    """One exchange's live side for one data kind.

    Attributes:
        find: looks a listing up by ticker; raises ``RelayError`` when it is unknown or the exchange is unreachable.
        feed: how trades come and whose ids they have, such as ``sbe trade`` or ``json aggTrade``.
        weight_per_minute: returns how much of the host's budget a class of requests gets.
        clock_lead_ns: returns by how much the wall clock is ahead of the exchange's at most.
    """

    connections: LiveConnections | AliasedConnections | TradeStream
    ordering: Ordering
    find: Callable[[str], Awaitable[Listing]]
    feed: str = "json trade"
    settling_ns: int = 0
    sends_changes_only: bool = False
    weight_per_minute: Callable[[Need], int] = lambda _: 1
    best_prices: BestPrices | None = None
    clock_lead_ns: Callable[[], int] = lambda: INT64_MAX


class LiveService:
    """Runs live jobs until they are cancelled.

    Args:
        markets: by ``EXCHANGE|kind``; for ticks, by the exchange alone. A segment is named ``EXCHANGE:segment``.
        ended_epoch: of an earlier process that is known to have ended.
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
        ended_epoch: int = 0,
    ) -> None:
        self._shared = shared
        self._log = log
        self._markets = markets
        self._ended_epoch = ended_epoch
        self._source_id = source_id
        self._rules = rules
        self._clock = clock
        self._feeds: dict[str, Feed] = {}
        self._failures: dict[str, tuple[str, int]] = {}
        self._numbered: dict[str, TradeMark] = {}
        self._attempts: dict[str, asyncio.Task[Any]] = {}
        self._agenda = Agenda()
        self._heartbeats = Heartbeats(shared, lambda name: self._feeds[name].log_order())
        self._witnesses = Witnesses(self._feeds.get, clock, shared.counters)
        self._handovers: dict[JobKey, Handover] = {}
        self._subscribed: dict[str, set[bytes]] = {}
        self._flush_due_ns = 0
        self._pump: asyncio.Task[None] | None = None

    @property
    def feeds(self) -> Mapping[str, str]:
        """How the trades of each exchange come and whose ids they have."""
        return {name: market.feed for name, market in self._markets.items()}

    def tickers(self) -> dict[str, dict[str, Any]]:
        """Return the state and data age of each live ticker; safe to call from another thread."""
        found: dict[str, dict[str, Any]] = {
            name: {"state": "DOWN", "data_age_ms": 0, "lagging": False, "open_gaps": 0, "reason": text}
            for name, (text, _) in self._recent_failures().items()
        }
        found |= {name: feed.status() for name, feed in self._feeds.copy().items()}
        return dict(sorted(found.items()))

    def start(self) -> None:
        """Begin to forward what waits for the log, also from before a restart; inside the running loop."""
        self._pump = asyncio.get_running_loop().create_task(self._turns())

    def acknowledged(self, entry: LogEntry) -> None:
        """Take an acknowledgement of the log."""
        feed = self._feeds.get(entry.key.decode())
        if feed is not None:
            feed.on_acknowledged(entry)

    def refetch(self, lost: market_pb2.Gap) -> None:
        """Have a ticker's feed fetch trades again that the log has lost."""
        feed = self._feeds.get(lost.ticker)
        ids = (lost.from_trade_id, lost.to_trade_id)
        if isinstance(feed, FeedRuntime) and all(text.isascii() and text.isdigit() and len(text) <= 20 for text in ids):
            feed.refetch((int(ids[0]), lost.from_time), (int(ids[1]), lost.to_time))

    def snapshots_ns(self) -> int:
        """Return how long another ingestor needs for the snapshots of all books; hosts work side by side."""
        by_market: Counter[str] = Counter()
        for name, feed in self._feeds.items():
            if isinstance(feed, BookFeed | BookQuoteFeed):
                ticker, kind = split_feed(name)
                by_market[feed_name(segment_name(ticker), kind)] += 1
        return max((count * _spare_snapshot_ns(self._markets[name]) for name, count in by_market.items()), default=0)

    def handover_of(self, key: JobKey) -> Handover | None:
        """Return an attempt's part in handovers; None before its feed has started."""
        return self._handovers.get(key)

    def take_over(self, key: JobKey, name: str, cut: work_pb2.FeedCut) -> None:
        """Let the shadow of a feed go on from its predecessor's cut."""
        handover = self._handovers.get(key)
        if handover is None or not handover.take_over(cut):
            return
        feed = self._feeds[name]
        self._shared.counters.add("live.handovers.whole" if cut.is_whole else "live.handovers.broken")
        _LOG.info("feed_taken_over", feed=name, is_whole=cut.is_whole, from_mark=cut.is_mark)
        for topic in self._subscribed.get(name, ()):
            feed.on_subscription(topic, is_on=True)
        # A subscriber drops its book at a heartbeat of a publisher whose snapshot it has not had.
        feed.on_timer(self._clock.monotonic_ns())
        self._heartbeats.send(name)

    @property
    def has_unlogged(self) -> bool:
        """Whether records wait for the log."""
        forwarder = self._shared.forwarder
        return not forwarder.is_straight or forwarder.outstanding > 0

    def problem(self, request: work_pb2.DataRequest) -> str:
        """Return why a job's feed receives nothing; empty if it is connected."""
        feed = self._feeds.get(feed_name(request.ticker, request.realtime.kind or TICK.name))
        if feed is None:
            return FEED_STARTING
        status = feed.status()
        if status["state"] == FeedPhase.MUTE.value:
            return f"the channel is mute: {status['reason'] or 'subscribing again'}"
        if status["state"] not in (FeedPhase.CONNECTING.value, FeedPhase.DOWN.value):
            return ""
        if wait := self._snapshot_wait(request, feed):
            return wait
        what = "no book" if isinstance(feed, BookFeed) else "no connection to the exchange"
        return f"{what}: {status['reason'] or 'connecting'}"

    def _snapshot_wait(self, request: work_pb2.DataRequest, feed: Feed) -> str:
        """Say how long the snapshots of a feed's host will take, if that is long."""
        market = self._markets[feed_name(segment_name(request.ticker), request.realtime.kind or TICK.name)]
        if not isinstance(market.ordering, BookSync) or feed.fault:
            return ""
        need = Need.SPARE if feed.is_shadow else Need.FEED
        wait_ns = market.ordering.turns.wait_ns(need, market.weight_per_minute(need), self._clock.monotonic_ns())
        return snapshot_wait_notice(wait_ns // NANOSECONDS) if wait_ns >= _LONG_WAIT_NS else ""

    def log_error(self, request: work_pb2.DataRequest) -> str:
        """Return why the event log refuses the records of a job's feed; empty if it takes them."""
        kind = KINDS.get(request.realtime.kind or TICK.name)
        if kind is None:
            return ""
        return self._shared.forwarder.refusal_of(self._shared.topic_prefix + kind.log_topic, request.ticker.encode())

    async def run(
        self,
        request: work_pb2.DataRequest,
        progress: LiveProgress,
        lease_end_ns: Callable[[], int] = for_ever,
        is_confirmed: Callable[[], bool] = lambda: True,
    ) -> JobResult:
        """Run one live attempt until it is cancelled or the exchange refuses the ticker.

        Args:
            lease_end_ns, is_confirmed: of the attempt's lease. Messages without ids of their own wait for both.

        Raises:
            RelayError: the ticker is unknown, or the exchange cannot be asked.
            asyncio.CancelledError: after the feed has published its end.
        """
        ticker = request.ticker
        exchange = segment_name(request.ticker)
        kind = request.realtime.kind or TICK.name
        name = feed_name(ticker, kind)
        market = self._markets.get(feed_name(exchange, kind))
        if fault := feed_fault(ticker, kind):
            raise RelayError(fault, code=ErrorCode.UNKNOWN_SYMBOL)
        if market is None:
            what = "a live feed" if kind == TICK.name else f"a live feed of the kind {kind}"
            raise RelayError(f"expected an exchange with {what}, got {exchange}", code=ErrorCode.UNKNOWN_EXCHANGE)
        # The manager runs one attempt for a feed, so an earlier one here has lost its lease or is stopping.
        while (earlier := self._attempts.get(name)) is not None:
            earlier.cancel()
            await asyncio.wait([earlier])
        self._attempts[name] = cast("asyncio.Task[Any]", asyncio.current_task())
        try:
            listing = await market.find(ticker)
            self._failures.pop(name, None)
            if isinstance(market.ordering, LocalNumbers) or request.realtime.kind == LIQUIDATION.name:
                await self._clock.sleep_ns(takeover_wait_ns(request.realtime, ended_epoch=self._ended_epoch))
                while not is_confirmed():
                    await self._clock.sleep_ns(_BUSY_TURN_NS)
            feed = self._feeds[name] = self._new_feed(listing, market, request, lease_end_ns)
            self._agenda.add(ticker, feed)
            if request.realtime.is_shadow:
                feed.hold()
            key = JobKey(request.job_id, request.attempt)
            result = await self._serve(key, name, feed, listing, market, progress)
        except RelayError as error:
            self._note_failure(name, error.code, str(error))
            raise
        else:
            if not feed.is_shadow:
                self._note_failure(name, result.code, result.message)
            return result
        finally:
            # Nothing is awaited here: a repeated cancellation cannot leave the ticker occupied.
            del self._attempts[name]
            if name in self._feeds:
                self._agenda.remove(ticker, self._feeds.pop(name))

    def _note_failure(self, name: str, code: str, text: str) -> None:
        """Keep a failed attempt on the status page, unless the subscriber has mistyped a ticker."""
        if code != ErrorCode.UNKNOWN_SYMBOL:
            self._failures = self._recent_failures() | {name: (text, self._clock.monotonic_ns())}

    def _recent_failures(self) -> dict[str, tuple[str, int]]:
        since_ns = self._clock.monotonic_ns() - _FAILURE_SHOWN_NS
        return {name: failure for name, failure in self._failures.copy().items() if failure[1] > since_ns}

    async def _serve(
        self, key: JobKey, name: str, feed: Feed, listing: Listing, market: LiveMarket, progress: LiveProgress
    ) -> JobResult:
        ticker = str(listing.ticker)
        connections = market.connections
        proved = connections if isinstance(connections, LiveConnections | AliasedConnections) else None
        kind = KINDS[split_feed(name)[1]]
        passed_ns = partial(connections.alive_ns if proved is None else proved.passed_ns, ticker)
        handover = Handover(feed, passed_ns, self._clock, self._shared.forwarder)
        self._handovers[key] = handover
        if kind in (BOOK, QUOTE) and proved is not None:
            channel = Channel(
                listing=listing,
                kind=kind.name,
                feed=feed,
                source=segment_name(ticker),
                prices=market.best_prices,
                begins_empty=market.sends_changes_only,
                deliver=handover.on_event,
                resubscribe=partial(connections.resubscribe, ticker),
                passed_ns=passed_ns,
                clock_lead_ns=market.clock_lead_ns,
                note=partial(proved.note, ticker),
            )
            self._witnesses.add(channel)

        def heartbeat() -> None:
            feed.on_alive(connections.alive_ns(ticker), lag_ns=connections.lag_ns(ticker))
            feed.fault = connections.fault(ticker)
            feed.heartbeat()
            if proved is not None and not kind.has_state:
                # Otherwise a half-open connection would last for longer than a shadow holds its messages.
                feed.is_connection_in_doubt = handover.is_under_way and proved.is_in_doubt(ticker)
            handover.check()
            progress(feed.emitted, feed.newest_ns, feed.logged)

        def is_awaited() -> bool:
            return handover.is_under_way or feed.is_awaited()

        try:
            feed.start()
            if not feed.is_shadow:
                for topic in self._subscribed.get(name, ()):
                    feed.on_subscription(topic, is_on=True)
            _subscribe(market, listing, feed, handover)
            heartbeat()
            self._heartbeats.add(name, heartbeat, is_awaited, is_trades=isinstance(feed, FeedRuntime))
            ends: list[asyncio.Future[Any]] = [feed.refused, handover.ended]
            wait = partial(asyncio.wait, ends, timeout=LISTING_CHECK_NS / 1e9, return_when=asyncio.FIRST_COMPLETED)
            while not (await wait())[0]:
                if self._clock.wall_ns() - feed.newest_ns >= LISTING_CHECK_NS:
                    await _check_listing(market, listing, feed)
            if handover.ended.done():
                return handover.ended.result()
            return JobResult(False, feed.emitted, feed.refused.result().code, feed.refused.result().text)
        finally:
            del self._handovers[key]
            self._heartbeats.remove(name)
            self._witnesses.remove(name)
            connections.remove(ticker)
            feed.stop()
            if isinstance(feed, NumberedFeed) and (published := feed.published):
                self._numbered[ticker] = published
            await self._settle(feed, progress)

    async def close(self) -> None:
        """Close the sockets; every job has ended before."""
        if self._pump is not None:
            self._pump.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._pump
        self._witnesses.close()
        for market in self._markets.values():
            await market.connections.close()
        self._shared.sink.close()
        self._shared.forwarder.close()

    def _new_feed(
        self, listing: Listing, market: LiveMarket, request: work_pb2.DataRequest, lease_end_ns: Callable[[], int]
    ) -> Feed:
        kind = request.realtime.kind or TICK.name
        unit = None if listing.unit.is_base else listing.unit
        records = FeedRecords(request.ticker, self._source_id, self._shared.stamper.epoch, request.attempt, kind, unit)
        resubscribe = partial(market.connections.resubscribe, request.ticker)
        quiet_ns = self._rules.quiet_ns
        connections = market.connections
        lane = connections.lane_of(listing) if isinstance(connections, LiveConnections | AliasedConnections) else None
        if isinstance(market.ordering, BookSync):
            if kind == BOOK.name:
                return BookFeed(listing, market.ordering, records, self._shared, resubscribe, lane=lane)
            return BookQuoteFeed(listing, market.ordering, records, self._shared, resubscribe, quiet_ns=quiet_ns)
        if not isinstance(market.ordering, ConsecutiveIds | LocalNumbers):
            engine = MessageEngine(market.ordering, quiet_ns=quiet_ns, sends_changes_only=market.sends_changes_only)
            if isinstance(market.ordering, SteadyState):
                return StateFeed(listing, engine, records, self._shared, resubscribe, state=market.ordering)
            return MessageFeed(
                listing, engine, records, self._shared, resubscribe, lane=lane, lease_end_ns=lease_end_ns
            )
        text = request.realtime.resume_after_trade_id
        resume_after = int(text) if text.isascii() and text.isdigit() else None
        resumed_ns = request.realtime.resume_after_time
        known_until_ns = request.realtime.resume_until_time
        # An attempt that loses its lease cannot tell the manager how far it came, and its trades are no gap.
        published = self._numbered.get(request.ticker)
        if published is not None and not request.realtime.is_shadow and published[0] > (resume_after or 0):
            resume_after, resumed_ns = published
            known_until_ns = resumed_ns
        cut = request.realtime.cut
        is_cut = (
            isinstance(market.ordering, LocalNumbers) and cut.HasField("number") and cut.number >= (resume_after or 0)
        )
        if is_cut:
            resume_after = cut.number
            resumed_ns = cut.time
            known_until_ns = cut.until
        until_ns = known_until_ns or self._clock.wall_ns() + _CLOCK_BEHIND_MAX_NS
        watermark = LogWatermark(resume_after, resumed_ns, known_until_ns)
        new_engine = partial(
            FeedEngine,
            resume_after=resume_after,
            resumed_ns=resumed_ns,
            until_ns=until_ns,
            count=self._shared.counters.add,
        )
        if isinstance(market.ordering, LocalNumbers):
            rules = replace(self._rules, fill_trades_max=0, hold_ns=0)
            return NumberedFeed(
                market.ordering,
                numbering_after(cut) if is_cut else LocalNumbering(resume_after, resumed_ns),
                lane=lane,
                lease_end_ns=lease_end_ns,
                listing=listing,
                engine=new_engine(rules=rules),
                records=records,
                shared=self._shared,
                watermark=watermark,
            )
        rules = replace(
            self._rules,
            fill_deadline_ns=self._rules.fill_deadline_ns + market.settling_ns,
            fill_trades_max=max(self._rules.fill_trades_max, request.realtime.fill_trades_min),
            check_ns=_CHECK_NS,
        )
        return FeedRuntime(
            listing=listing,
            engine=new_engine(rules=rules),
            records=records,
            shared=self._shared,
            filler=market.ordering.filler,
            settling_ns=market.settling_ns,
            lane=lane,
            watermark=watermark,
        )

    async def _settle(self, feed: Feed, progress: LiveProgress) -> None:
        """Let the last records reach the log, as far as it takes them, so that the next attempt resumes behind them."""
        deadline_ns = self._clock.monotonic_ns() + (_CUT_FLUSH_NS if feed.is_shadow else _FLUSH_NS)
        while self._clock.monotonic_ns() < deadline_ns:
            self._shared.forwarder.turn()
            if not self._shared.forwarder.outstanding or (feed.is_shadow and feed.is_logged):
                break
            await self._clock.sleep_ns(_BUSY_TURN_NS)
        progress(feed.emitted, feed.newest_ns, feed.logged)

    async def _turns(self) -> None:
        """Every few milliseconds: acknowledgements, what waits for the log, and what is due in feeds."""
        preparing = asyncio.create_task(self._prepare())
        heartbeats = asyncio.create_task(self._send_heartbeats())
        try:
            while True:
                try:
                    self._turn(self._clock.monotonic_ns())
                except Exception:  # noqa: BLE001 - ending this task would stop every ticker for good
                    self._shared.counters.add("live.turns.failed")
                    _LOG.exception("live_turn_failed")
                    await self._clock.sleep_ns(_HEARTBEAT_NS)
                await self._clock.sleep_ns(
                    self._until_ns(_TURN_NS) if self._shared.forwarder.is_straight else _BUSY_TURN_NS
                )
        finally:
            preparing.cancel()
            heartbeats.cancel()

    async def _send_heartbeats(self) -> None:
        now_s = 0
        while True:
            await asyncio.sleep(self._until_ns(_HEARTBEAT_NS, _HEARTBEAT_PHASE_NS) / 1e9)
            since_s = now_s
            now_s = self._clock.wall_ns() // _HEARTBEAT_NS
            await self._heartbeats.send_due(since_s, now_s)
            try:
                await self._witnesses.look()
            except Exception:  # noqa: BLE001 - ending this task would stop every heartbeat for good
                self._shared.counters.add("live.turns.failed")
                _LOG.exception("live_turn_failed")
            ages_ms = [feed.age_ms for feed in self._feeds.values()]
            self._shared.counters.set("live.data_age_ms.max", max(ages_ms, default=0))

    def _until_ns(self, period_ns: int, phase_ns: int = 0) -> int:
        """Return the time to the next point of a grid on the wall clock. Timers may fire a little early."""
        return period_ns + _EARLY_NS - (self._clock.wall_ns() + _EARLY_NS - phase_ns) % period_ns

    def _turn(self, now_ns: int) -> None:
        self._shared.sink.turn(now_ns)
        if changes := self._shared.sink.take_subscriptions():
            self._on_readers({topic for topic, _ in changes})
        for topic, is_on in changes:
            self._on_subscription(topic, is_on=is_on)
        due = self._agenda.due()
        for feed in due:
            feed.on_timer(now_ns)
        if any(feed.is_in_doubt for feed in due):
            for handover in self._handovers.values():
                handover.check_standby()
        if now_ns >= self._flush_due_ns or not self._shared.is_batched:
            flushed = self._agenda.flush()
            self._flush_due_ns = now_ns + flushed // _FLUSHED_TICKERS_MAX * _FLUSH_EVERY_NS
            self._flush_due_ns += self._until_ns(_FLUSH_EVERY_NS, _FLUSH_PHASE_NS) - _BUSY_TURN_NS
        self._shared.counters.set("live.tickers", len(self._feeds))
        self._shared.forwarder.turn()

    def _on_readers(self, topics: set[bytes]) -> None:
        """Notify the feeds whose topics may start with one of these prefixes that their subscribers have changed."""
        names = {
            feed_name(topic.partition(b"|")[0].decode(errors="replace"), kind) for topic in topics for kind in KINDS
        }
        if wide := tuple(topic for topic in topics if b"|" not in topic):
            names.update(name for name in self._feeds if name.encode().startswith(wide))
        for name in names & self._feeds.keys():
            self._feeds[name].on_readers()

    def _on_subscription(self, topic: bytes, *, is_on: bool) -> None:
        """Pass a depth or snapshot subscription to its feed, and remember it for a feed that starts later."""
        ticker, _, suffix = topic.partition(b"|")
        if feed_type_id(suffix) is None:
            return
        kind = BOOK.name if suffix.startswith(b"depth") else suffix.split(b":")[1].decode()
        name = feed_name(ticker.decode(errors="replace"), kind)
        topics = self._subscribed.setdefault(name, set())
        (topics.add if is_on else topics.discard)(topic)
        if not topics:
            del self._subscribed[name]
        if (feed := self._feeds.get(name)) is not None and not feed.is_shadow:
            feed.on_subscription(topic, is_on=is_on)

    async def _prepare(self) -> None:
        """Learn the log's topics on a thread; until then every record waits on disk, and the fast path continues."""
        while True:
            try:
                for topic in LOG_TOPICS:
                    name = self._shared.topic_prefix + topic
                    self._shared.forwarder.partitions[name] = await asyncio.to_thread(self._log.prepare, name)
            except RelayError as error:
                self._shared.forwarder.prepare_error = str(error)
                await self._clock.sleep_ns(_HEARTBEAT_NS)
            else:
                self._shared.forwarder.is_prepared = True
                return


def _spare_snapshot_ns(market: LiveMarket) -> int:
    """Return how long a shadow's snapshot takes, if it gets a third of what is free."""
    weight = market.ordering.weight if isinstance(market.ordering, BookSync) else 0
    return 3 * weight * MINUTE_NS // market.weight_per_minute(Need.FEED)


async def _check_listing(market: LiveMarket, listing: Listing, feed: Feed) -> None:
    """Tell a silent feed what the exchange's market list says now."""
    try:
        feed.on_listing(await market.find(str(listing.ticker)))
    except RelayError as error:
        # Some exchanges drop a delisted market from their list. Its state must not stand for ever.
        if error.code == ErrorCode.UNKNOWN_SYMBOL and not isinstance(feed, FeedRuntime):
            feed.on_listing(replace(listing, status=ListingStatus.DELISTED))


def _subscribe(market: LiveMarket, listing: Listing, feed: Feed, handover: Handover) -> None:
    """Only our own connections poll silent markets, and only for trades."""
    connections = market.connections
    if isinstance(connections, LiveConnections | AliasedConnections):
        reached = feed.reached_id if isinstance(feed, FeedRuntime) else None
        connections.add(listing, handover.on_event, reached, lambda: feed.emitted)
    else:
        connections.add(listing, handover.on_event)
