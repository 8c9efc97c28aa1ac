"""Runs all live jobs of a process in one loop, with one attempt for each ticker and kind."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, cast

import structlog

from ingestors.clock import Clock
from ingestors.engine.request_plan import Need
from ingestors.exchanges.definition import BookSync, LocalNumbers
from ingestors.exchanges.registry import segment_name
from ingestors.feeds.attempt import Attempt, LiveProgress
from ingestors.feeds.dependencies import FeedDependencies, unlimited_lease_end_ns
from ingestors.feeds.engine.commands import GapFillRules
from ingestors.feeds.engine.connections.read_batches import BATCH_NS
from ingestors.feeds.engine.lane_share import LaneShares
from ingestors.feeds.engine.resumption import takeover_wait_ns
from ingestors.feeds.engine.roles import OvertakenRole
from ingestors.feeds.heartbeats import ConnectionProgress, Heartbeats
from ingestors.feeds.kinds.builder import FeedBuilder
from ingestors.feeds.kinds.feed import Feed
from ingestors.feeds.kinds.numbered_trades import NumberedTradeFeed
from ingestors.feeds.kinds.trades import TradeFeed
from ingestors.feeds.listing_checks import ListingChecks
from ingestors.feeds.live_market import LiveMarket
from ingestors.feeds.scheduler import FeedScheduler
from ingestors.feeds.spill import LogEntry
from ingestors.feeds.witnesses.monitor import MuteChannelMonitor
from ingestors.slots.engine.job_state import JobKey, JobResult
from relay.errors import RelayError
from relay.eventlog import PAST_TOPIC, EventLog
from relay.model.kinds.feeds import feed_fault
from relay.model.kinds.registry import BOOK, KINDS, LIQUIDATION, LOG_TOPICS, TICK
from relay.model.periods import MINUTE_NS
from relay.observability.garbage import LongLivedObjects
from relay.protocol.codes import ErrorCode
from relay.protocol.deadlines import RELEASE_NS
from relay.protocol.recordings import FEED_STARTING
from relay.protocol.topics import feed_name, feed_type_id
from relay.protocol.v1 import market_pb2, work_pb2

__all__ = ["LiveService"]

_LOG = structlog.get_logger(__name__)
_TURN_NS = 50_000_000
_BUSY_TURN_NS = 10_000_000
_TIMERS_AT_ONCE = 256
_FLUSH_EVERY_NS = 250_000_000
_FLUSH_PHASE_NS = 200_000_000
"""Tick batches reach the log just before the micro-batches of bars and triggers, which start on the quarter second."""
_FLUSHED_TICKERS_MAX = 250
"""With more busy tickers, flushes are skipped, so that the log gets about a thousand part-filled records a second."""
_HEARTBEAT_NS = 1_000_000_000
_HEARTBEAT_PHASE_NS = 100_000_000
"""Offset of heartbeats from the full second: a bar is finalised by the first heartbeat after its end."""
_FLUSH_NS = 2_000_000_000
_CUT_FLUSH_NS = 500_000_000
"""The wait for the log after a cut. It is short, because the successor starts only once the attempt has ended."""
_FAILURE_SHOWN_NS = 90_000_000_000
"""How long a failure stays on the status page. The manager retries a failed feed within about a minute."""


class LiveService:
    """Runs live jobs until they are cancelled.

    Args:
        markets: by ``EXCHANGE|kind``; for ticks, by the exchange alone. A segment is named ``EXCHANGE:segment``.
        ended_epoch: the epoch of an earlier process that is known to have ended.
        has_lanes: the accelerator is in use, so the status names the exchanges that it does not serve.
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
        has_lanes: bool = False,
    ) -> None:
        self._shared = shared
        self._log = log
        self._markets = markets
        self._ended_epoch = ended_epoch
        self._has_lanes = has_lanes
        self._clock = clock
        self._builder = FeedBuilder(shared, source_id, rules)
        self._attempts: dict[str, Attempt] = {}
        self._by_key: dict[JobKey, Attempt] = {}
        self._tasks: dict[str, asyncio.Task[Any]] = {}
        self._failures: dict[str, tuple[str, int]] = {}
        self._long_lived = LongLivedObjects()
        self._listing_checks = ListingChecks()
        self._scheduler = FeedScheduler()
        self._heartbeats = Heartbeats(shared)
        self._witnesses = MuteChannelMonitor(self._feed_of, clock, shared.counters)
        self._subscribed: dict[str, set[bytes]] = {}
        self._ages_ms: dict[str, int] = {}
        self._lane_shares = LaneShares()
        self._flush_due_ns = 0
        self._pump: asyncio.Task[None] | None = None

    @property
    def attempts(self) -> Mapping[str, Attempt]:
        """The attempts whose feed has started, by the feed's name."""
        return self._attempts

    @property
    def feeds(self) -> Mapping[str, str]:
        """The encoding and stream that each exchange's trades use."""
        return {name: market.feed for name, market in self._markets.items()}

    @property
    def changes(self) -> list[work_pb2.ChannelChange]:
        """What the exchanges seem to have changed; safe to read from another thread."""
        return [change for market in self._markets.values() if market.watch for change in market.watch.changes]

    @property
    def lane_warnings(self) -> list[str]:
        """About the busy exchanges most of whose messages miss the lanes; safe to read from another thread."""
        return self._lane_shares.warnings

    def tickers(self) -> dict[str, dict[str, Any]]:
        """Return the state and data age of each live ticker; safe to call from another thread."""
        found: dict[str, dict[str, Any]] = {
            name: {"state": "DOWN", "data_age_ms": 0, "lagging": False, "open_gaps": 0, "reason": text}
            for name, (text, _) in self._recent_failures().items()
        }
        found |= {name: attempt.status() for name, attempt in self._attempts.copy().items()}
        return dict(sorted(found.items()))

    def data_ages_ms(self) -> dict[str, int]:
        """Return only the data ages of :meth:`tickers`, which is far cheaper."""
        return self._gauge(lambda feed: feed.lag.age_ms)

    def open_gaps(self) -> dict[str, int]:
        """Return only the counts of open gaps of :meth:`tickers`."""
        return self._gauge(lambda feed: feed.open_gaps)

    def start(self) -> None:
        """Start the service's loop, which also forwards records spilled before a restart.

        Needs a running event loop.
        """
        self._pump = asyncio.get_running_loop().create_task(self._run_timer_loop())

    def acknowledged(self, entry: LogEntry) -> None:
        """Pass the log's acknowledgement of a record to its feed."""
        feed = self._feed_of(entry.key.decode())
        if feed is not None:
            feed.on_acknowledged(entry)

    def refetch(self, lost: market_pb2.Gap) -> None:
        """Have a ticker's feed fetch trades again that the log has lost."""
        feed = self._feed_of(lost.ticker)
        ids = (lost.from_trade_id, lost.to_trade_id)
        if isinstance(feed, TradeFeed) and all(text.isascii() and text.isdigit() and len(text) <= 20 for text in ids):
            feed.refetch((int(ids[0]), lost.from_time), (int(ids[1]), lost.to_time))

    def snapshot_fetch_duration_ns(self) -> int:
        """Return how long another ingestor needs for the snapshots of all books; hosts work side by side."""
        counts = Counter(id(attempt.market) for attempt in self._attempts.values())
        return max((counts[id(one)] * _shadow_snapshot_duration_ns(one) for one in self._markets.values()), default=0)

    def attempt_of(self, key: JobKey) -> Attempt | None:
        """Return an attempt; None before its feed has started, and after it has stopped."""
        return self._by_key.get(key)

    def take_over(self, key: JobKey, name: str, cut: work_pb2.FeedCut) -> None:
        """Make the shadow of a feed continue from its predecessor's cut."""
        attempt = self._by_key.get(key)
        if attempt is None or not attempt.take_over(cut):
            return
        self._shared.counters.add("live.handovers.whole" if cut.is_whole else "live.handovers.broken")
        _LOG.info("feed_taken_over", feed=name, is_whole=cut.is_whole, from_mark=cut.is_mark)
        for topic in self._subscribed.get(name, ()):
            attempt.on_subscription(topic, is_on=True)
        # Send snapshots first: a subscriber drops its book at a heartbeat from a publisher that has sent it none.
        attempt.feed.on_timer(self._clock.monotonic_ns())
        self._heartbeats.send(name, {})

    @property
    def has_unlogged(self) -> bool:
        """Whether records wait for the log."""
        forwarder = self._shared.forwarder
        return not forwarder.is_direct or forwarder.outstanding > 0

    def problem(self, request: work_pb2.DataRequest) -> str:
        """Return why a job's feed receives nothing; empty if it is connected."""
        attempt = self._attempts.get(feed_name(request.ticker, request.realtime.kind or TICK.name))
        return FEED_STARTING if attempt is None else attempt.problem()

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
        lease_end_ns: Callable[[], int] = unlimited_lease_end_ns,
        is_confirmed: Callable[[], bool] = lambda: True,
        report_state: Callable[[], None] = lambda: None,
    ) -> JobResult:
        """Run one live attempt until it is cancelled or the exchange refuses the ticker.

        Args:
            lease_end_ns, is_confirmed: the state of the lease. Messages without ids need a confirmed, unexpired one.
            report_state: see :class:`Attempt`.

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
        await self._end_earlier_attempt(name)
        self._tasks[name] = cast("asyncio.Task[Any]", asyncio.current_task())
        try:
            listing = await market.find(ticker)
            self._failures.pop(name, None)
            if isinstance(market.ordering, LocalNumbers) or request.realtime.kind == LIQUIDATION.name:
                await self._clock.sleep_ns(takeover_wait_ns(request.realtime, ended_epoch=self._ended_epoch))
                while not is_confirmed():
                    await self._clock.sleep_ns(_BUSY_TURN_NS)
            feed = self._builder.build(listing, market, request, lease_end_ns)
            is_shadow = request.realtime.is_shadow
            attempt = Attempt(
                name, feed, market, self._shared, progress, report_state=report_state, is_shadow=is_shadow
            )
            self._attempts[name] = attempt
            self._scheduler.add(ticker, feed)
            result = await self._run_attempt(JobKey(request.job_id, request.attempt), ticker, name, attempt)
        except RelayError as error:
            self._record_failure(name, error.code, str(error))
            raise
        else:
            if feed.output.is_open:
                self._record_failure(name, result.code, result.message)
            return result
        finally:
            # Nothing is awaited here: a repeated cancellation cannot leave the ticker occupied.
            del self._tasks[name]
            self._shared.urgent.discard(name)
            if name in self._attempts:
                self._scheduler.remove(ticker, self._attempts.pop(name).feed)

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

    async def _end_earlier_attempt(self, name: str) -> None:
        """End this process's earlier attempt at the feed, which has lost its lease or is stopping."""
        while (earlier := self._tasks.get(name)) is not None:
            if name in self._attempts and isinstance(self._attempts[name].role, OvertakenRole):
                await asyncio.wait([earlier], timeout=RELEASE_NS / 1e9)
            earlier.cancel()
            await asyncio.wait([earlier])

    def _gauge(self, value_of: Callable[[Feed], int]) -> dict[str, int]:
        running = {name: value_of(attempt.feed) for name, attempt in self._attempts.copy().items()}
        return dict.fromkeys(self._recent_failures(), 0) | running

    def _feed_of(self, name: str) -> Feed | None:
        attempt = self._attempts.get(name)
        return None if attempt is None else attempt.feed

    def _record_failure(self, name: str, code: str, text: str) -> None:
        """Keep a failed attempt on the status page, unless the subscriber has mistyped a ticker."""
        if code != ErrorCode.UNKNOWN_SYMBOL:
            self._failures = self._recent_failures() | {name: (text, self._clock.monotonic_ns())}

    def _recent_failures(self) -> dict[str, tuple[str, int]]:
        since_ns = self._clock.monotonic_ns() - _FAILURE_SHOWN_NS
        return {name: failure for name, failure in self._failures.copy().items() if failure[1] > since_ns}

    async def _run_attempt(self, key: JobKey, ticker: str, name: str, attempt: Attempt) -> JobResult:
        feed = attempt.feed
        self._by_key[key] = attempt
        self._long_lived.on_added()
        self._listing_checks.add(attempt)
        if (channel := attempt.channel()) is not None:
            self._witnesses.add(channel)
        try:
            feed.start()
            for topic in self._subscribed.get(name, ()):
                attempt.on_subscription(topic, is_on=True)
            attempt.subscribe()
            attempt.heartbeat({})
            self._heartbeats.add(
                name, partial(self._heartbeat, name, attempt), attempt.heartbeat_needed_ns, feed.idle_heartbeat_ns
            )
            return await attempt.wait()
        finally:
            del self._by_key[key]
            self._long_lived.on_ended()
            self._listing_checks.remove(attempt)
            self._heartbeats.remove(name)
            self._ages_ms.pop(name, None)
            self._witnesses.remove(name)
            attempt.stop()
            self._builder.ended(ticker, feed)
            await self._wait_for_log_acks(feed)
            attempt.report()

    def _heartbeat(self, name: str, attempt: Attempt, known: ConnectionProgress) -> None:
        attempt.heartbeat(known)
        self._ages_ms[name] = attempt.feed.lag.age_ms

    async def _wait_for_log_acks(self, feed: Feed) -> None:
        """Wait briefly for the log to acknowledge the last records, so that the next attempt resumes after them."""
        is_cut = not feed.output.is_open
        deadline_ns = self._clock.monotonic_ns() + (_CUT_FLUSH_NS if is_cut else _FLUSH_NS)
        while self._clock.monotonic_ns() < deadline_ns:
            self._shared.forwarder.turn()
            if not self._shared.forwarder.outstanding or (is_cut and feed.is_logged):
                break
            await self._clock.sleep_ns(_BUSY_TURN_NS)

    async def _run_timer_loop(self) -> None:
        """Every few milliseconds, handle acknowledgements, forward queued records, and run the feeds' timers."""
        preparing = asyncio.create_task(self._load_log_topics())
        heartbeats = asyncio.create_task(self._send_heartbeats())
        try:
            while True:
                try:
                    await self._run_timer_iteration(self._clock.monotonic_ns())
                except Exception:  # noqa: BLE001 - ending this task would stop every ticker for good
                    self._shared.counters.add("live.turns.failed")
                    _LOG.exception("live_turn_failed")
                    await self._clock.sleep_ns(_HEARTBEAT_NS)
                await self._clock.sleep_ns(self._time_to_next_iteration_ns())
        finally:
            preparing.cancel()
            heartbeats.cancel()

    def _time_to_next_iteration_ns(self) -> int:
        """While all feeds are steady, wake up only when their connections do."""
        if not self._shared.forwarder.is_direct:
            return _BUSY_TURN_NS
        has_work = self._shared.urgent or self._scheduler.has_active or self.has_unlogged
        return self._clock.time_to_next_period_ns(_TURN_NS if has_work else BATCH_NS)

    async def _send_heartbeats(self) -> None:
        now_s = 0
        while True:
            await asyncio.sleep(self._clock.time_to_next_period_ns(_HEARTBEAT_NS, _HEARTBEAT_PHASE_NS) / 1e9)
            since_s = now_s
            now_s = self._clock.wall_ns() // _HEARTBEAT_NS
            self._process_batches()
            self._activate_changed()
            await self._heartbeats.send_due(since_s, now_s)
            try:
                for _ in self._scheduler.flush_excess():
                    await asyncio.sleep(0)
                self._flush_deferred()
                await self._witnesses.check_due()
            except Exception:  # noqa: BLE001 - ending this task would stop every heartbeat for good
                self._shared.counters.add("live.turns.failed")
                _LOG.exception("live_turn_failed")
            self._shared.counters.set("live.data_age_ms.max", max(self._ages_ms.values(), default=0))

    def _flush_deferred(self) -> None:
        """Flush right after the heartbeats, so that both share requests to the log, and right before the witnesses."""
        self._process_batches()
        self._scheduler.flush_deferred()
        self._shared.forwarder.turn()
        self._activate_changed()
        for name in self._scheduler.take_heard():
            self._witnesses.activate(name)

    def _process_batches(self) -> None:
        """Process the collected reads, so that heartbeats and witnesses see all that has arrived."""
        try:
            for market in self._markets.values():
                if (connections := market.own_connections) is not None:
                    connections.process_batches()
        except Exception:  # noqa: BLE001 - ending the caller's task would stop every heartbeat for good
            self._shared.counters.add("live.turns.failed")
            _LOG.exception("live_turn_failed")

    def _activate_changed(self) -> None:
        for name in self._scheduler.take_changed():
            self._heartbeats.activate(name)
            self._witnesses.activate(name)

    async def _run_timer_iteration(self, now_ns: int) -> None:
        self._shared.pauses.on_running(now_ns)
        self._shared.sink.turn(now_ns)
        self._shared.warnings.on_timer(now_ns)
        if changes := self._shared.sink.take_subscriptions():
            self._on_subscribers_changed({topic for topic, _ in changes})
        for topic, is_on in changes:
            self._on_subscription(topic, is_on=is_on)
        self._pass_on_book_gaps()
        due = self._scheduler.due()
        await self._run_feed_timers(due, now_ns)
        if any(feed.is_stale and self._has_standby(feed) for feed in due):
            for attempt in self._by_key.values():
                attempt.check_standby()
        self._flush(now_ns)
        self._shared.counters.set("live.tickers", len(self._attempts))
        self._shared.forwarder.turn()
        if self._lane_shares.is_due(now_ns):
            self._check_lane_shares(now_ns)

    def _check_lane_shares(self, now_ns: int) -> None:
        """Without the accelerator, or with ``native_ticks`` off, every message is meant to be parsed in Python."""
        connections = [own for market in self._markets.values() if (own := market.own_connections) is not None]
        counts = {one.message_counts for one in connections}
        self._lane_shares.check(sorted(counts) if self._has_lanes else (), now_ns)

    def _pass_on_book_gaps(self) -> None:
        """Have a market's trades checked if its book shows a loss, since local numbers would not show theirs."""
        gaps = self._shared.book_gaps
        while gaps:
            ticker, within = gaps.pop()
            feed = self._feed_of(ticker)
            if isinstance(feed, NumberedTradeFeed):
                feed.on_possible_loss(within)

    async def _run_feed_timers(self, due: Sequence[Feed], now_ns: int) -> None:
        """Yield to the sockets between batches.

        One pass over thousands of feeds would make their connections stale, and that would make all of them due again.
        """
        for index, feed in enumerate(due):
            if index and index % _TIMERS_AT_ONCE == 0:
                await asyncio.sleep(0)
                now_ns = self._clock.monotonic_ns()
                self._shared.pauses.on_running(now_ns)
            if self._scheduler.is_active(feed):
                feed.on_timer(now_ns)

    def _has_standby(self, feed: Feed) -> bool:
        attempt = self._attempts.get(feed.output.feed_name)
        return attempt is not None and attempt.role.standby is not None

    def _flush(self, now_ns: int) -> None:
        if now_ns >= self._flush_due_ns or not self._shared.is_batched:
            flushed = self._scheduler.flush()
            self._flush_due_ns = now_ns + flushed // _FLUSHED_TICKERS_MAX * _FLUSH_EVERY_NS
            self._flush_due_ns += self._clock.time_to_next_period_ns(_FLUSH_EVERY_NS, _FLUSH_PHASE_NS) - _BUSY_TURN_NS

    def _on_subscribers_changed(self, topics: set[bytes]) -> None:
        """Notify the feeds whose topics may start with one of these prefixes that their subscribers have changed."""
        names = {
            feed_name(topic.partition(b"|")[0].decode(errors="replace"), kind) for topic in topics for kind in KINDS
        }
        if wide := tuple(topic for topic in topics if b"|" not in topic):
            names.update(name for name in self._attempts if name.encode().startswith(wide))
        for name in names & self._attempts.keys():
            self._attempts[name].on_subscribers_changed()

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
        if (attempt := self._attempts.get(name)) is not None:
            attempt.on_subscription(topic, is_on=is_on)

    async def _load_log_topics(self) -> None:
        """Learn the log's topics on a thread; until then every record waits on disk, and the fast path continues."""
        while True:
            try:
                for topic in (*LOG_TOPICS, PAST_TOPIC):
                    name = self._shared.topic_prefix + topic
                    self._shared.forwarder.partitions[name] = await asyncio.to_thread(self._log.prepare, name)
            except RelayError as error:
                self._shared.forwarder.prepare_error = str(error)
                await self._clock.sleep_ns(_HEARTBEAT_NS)
            else:
                self._shared.forwarder.is_prepared = True
                return


def _shadow_snapshot_duration_ns(market: LiveMarket) -> int:
    """Return how long a shadow's snapshot takes with a third of the available request budget."""
    weight = market.ordering.weight if isinstance(market.ordering, BookSync) else 0
    return 3 * weight * MINUTE_NS // market.weight_per_minute(Need.FEED)
