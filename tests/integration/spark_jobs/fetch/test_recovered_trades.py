"""A feed of trades without consecutive ids, with kills and outages, through the log and both jobs into the tables."""

import asyncio
import random
from contextlib import closing
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from ingestors.engine.outcomes import CallOutcome, ExchangeError, OutcomeKind
from ingestors.engine.values import Listing
from ingestors.exchanges.definition import LocalNumbers
from ingestors.feeds.dependencies import FeedDependencies, unlimited_lease_end_ns
from ingestors.feeds.engine.commands import GapFillRules
from ingestors.feeds.engine.values import Connected, Disconnected, LiveTrade, LostCause, PolledTrades, Trades
from ingestors.feeds.kinds.builder import FeedBuilder
from ingestors.feeds.live_market import LiveMarket
from relay.model.evidence import UNORDERED_NUMBER
from relay.model.kinds.registry import TICK
from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.observability import Counters
from relay.protocol.stamps import Stamper
from relay.protocol.v1 import market_pb2, work_pb2
from relay.tables.reader import open_tables
from relay.tables.rows.deleted import Deletion
from relay.tables.store.bulk import BulkWriter
from relay.tables.upkeep.deletion import TableDeleter
from relay_client.stored.tick_flows import completeness_by_ticker
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.runtime.records import RawRecord
from spark_jobs.sink.tick_writers import TICK_WRITERS
from spark_jobs.ticks.checks import messages_of
from tests.integration.spark_jobs.imports.test_overlapping_attempts import with_column
from tests.support.exchanges.archives import ArchiveLake, S
from tests.support.feeds.in_memory import NullForwarder, NullSink
from tests.support.seeds import seeds
from tests.support.stored.stream_jobs import DrivenJob

TICKER = "ABC/USDT.BITGET"
MS = 10**6
STEP_NS = 250 * MS


class World(NullSink, NullForwarder):
    """An exchange with one market, and the ingestor that records it.

    Attributes:
        snapshot, page: how many trades a subscription begins with, and how many REST returns.
        step_ns: the unit of the times in REST's answers.
        lag_ns: how far REST is behind.
        delivered: the ids of the trades that the ingestor has received.
    """

    def __init__(self, lake, *, snapshot=0, page=100, pages_back=False, step_ns=MS):
        super().__init__()
        self.lake = lake
        self.sink = DrivenJob(lambda: STREAMING_JOBS["ticks"](lake.context()))
        self.snapshot = snapshot
        self.page = page
        self.pages_back = pages_back
        self.step_ns = step_ns
        self.lag_ns = 0
        self.is_rest_down = False
        self.is_mute = False
        self.now_ns = lake.start_ns + 7 * MS
        self.trades = []
        self.delivered = set()
        self.logged = []
        self.position = {}
        self.feed = None
        self.is_connected = False
        self.attempts = 0
        self.requests = 0

    def trade(self, count=1):
        """Let some trades happen in one instant."""
        for _ in range(count):
            name = str(4_099 * len(self.trades))
            values = self.now_ns // 1_000, self.now_ns, 100, 1, 0, 0, True, self.now_ns
            self.trades.append(LiveTrade(*values, native_id=name, exchange_id=name))
        if self.is_connected and not self.is_mute:
            self.feed.on_event(Trades(TICKER, self._deliver(self.trades[-count:])))

    def start(self):
        self.attempts += 1
        clocks = [lambda: self.now_ns] * 2
        shared = FeedDependencies(self, Stamper(self.attempts), self, "", *clocks, Counters())
        ordering = LocalNumbers(self._recent, older=self._older if self.pages_back else None)
        market = LiveMarket(SimpleNamespace(resubscribe=print), ordering, None)
        request = work_pb2.DataRequest(ticker=TICKER, attempt=self.attempts, realtime=self.position)
        listing = Listing(parse_ticker(TICKER), "ABCUSDT")
        self.feed = FeedBuilder(shared, "test", GapFillRules()).build(listing, market, request, unlimited_lease_end_ns)
        self.feed.start()
        self.connect()

    def connect(self):
        self.is_connected = True
        self.feed.on_event(Connected(TICKER))
        if self.snapshot and self.trades:
            self.feed.on_event(Trades(TICKER, self._deliver(self.trades[-self.snapshot :]), is_snapshot=True))

    def cut(self):
        self.is_connected = False
        self.feed.on_event(Disconnected(TICKER, LostCause.DISCONNECT))

    def kill(self):
        self.feed.output.is_open = False
        self.feed = None
        self.is_connected = False

    def report(self):
        """Tell the manager where the next attempt resumes."""
        if (logged := self.feed.logged).trade_id:
            self.position = {
                "resume_after_trade_id": logged.trade_id,
                "resume_after_time": logged.time_ns,
                "resume_until_time": logged.until_ns,
            }

    def run(self, seconds, *, per_step=0):
        self.lake.runner.run(self._run(seconds, per_step))

    async def _run(self, seconds, per_step):
        for step in range(int(seconds * S) // STEP_NS):
            self.now_ns += STEP_NS
            if per_step:
                self.trade(per_step)
            if self.feed is not None:
                if self.feed.idle_while is None:
                    self.feed.on_timer(self.now_ns)
                self.feed.on_alive(self.now_ns if self.is_connected else 0)
                if step % 4 == 3:
                    self.feed.heartbeat()
            await asyncio.sleep(0)

    def append(self, entry, **_):
        self.lake.log.append(entry.topic, key=entry.key, value=entry.value)
        if entry.topic == TICK.log_topic:
            self.logged += messages_of(RawRecord("", 0, 0, entry.key, entry.value))
        if entry.first <= entry.last:
            self.feed.on_acknowledged(entry)
        return True

    def store(self, *, is_sink_first=True):
        for job in (self.sink, self.lake.past)[:: 1 if is_sink_first else -1]:
            job.turn()

    def stored_ids(self):
        return sorted(self.lake.rows(TICKER, "tick")["exchange_trade_id"].to_pylist())

    def true_ids(self):
        return sorted(trade.native_id for trade in self.trades)

    def missing(self, *, until_ns=0):
        within = Range(self.trades[0].time_ns + MS, until_ns or self.trades[-1].time_ns)
        return self.lake.missing(TICKER, "tick", within)

    def unordered_times(self):
        with closing(open_tables(self.lake.settings.tables())) as tables:
            spans = tables.read_spans(TICK, TICKER, within=Range(0, 2 * self.now_ns)).to_pylist()
        return [span["start_ns"] for span in spans if span["last_number"] == UNORDERED_NUMBER]

    def lost_in_complete_time(self):
        stored = set(self.stored_ids())
        proved = self.lake.proved_of(TICKER, "tick")
        lost = (trade for trade in self.trades if trade.native_id not in stored)
        return [trade for trade in lost if any(one.start_ns <= trade.time_ns < one.end_ns for one in proved)]

    def _deliver(self, trades):
        self.delivered.update(trade.native_id for trade in trades)
        return trades

    async def _recent(self, _listing):
        self.requests += 1
        if self.is_rest_down:
            raise ExchangeError(CallOutcome(OutcomeKind.TRANSIENT, "HTTP 502"))
        return self._page([one for one in self.trades if one.time_ns <= self.now_ns - self.lag_ns])

    async def _older(self, _listing, known):
        return self._page([one for one in self.trades if int(one.native_id) < int(known[0].native_id)])

    def _page(self, trades):
        step_ns = self.step_ns
        return [replace(one, time_ns=one.time_ns // step_ns * step_ns) for one in self._deliver(trades[-self.page :])]


@pytest.fixture
def lake(tmp_path):
    lake = ArchiveLake(tmp_path)
    with asyncio.Runner() as lake.runner:
        yield lake
    TICK_WRITERS.__init__()


def recording(lake, **exchange):
    """Return a world whose feed has reported its last trade."""
    world = World(lake, **exchange)
    world.start()
    world.run(3, per_step=2)
    world.report()
    return world


@pytest.mark.parametrize("is_sink_first", [True, False], ids=["sink first", "page first"])
@pytest.mark.parametrize("snapshot", [0, 1, 50])
def test_the_trades_of_a_crash_come_from_the_next_snapshot_or_page(lake, snapshot, is_sink_first):
    world = recording(lake, snapshot=snapshot)
    world.store()
    # The manager never learns of these trades, and they are still in the log when the page arrives.
    world.run(2, per_step=2)
    world.kill()
    world.run(3, per_step=2)
    world.start()
    world.run(3, per_step=2)
    world.store(is_sink_first=is_sink_first)
    assert (world.stored_ids(), world.missing()) == (world.true_ids(), [])
    published = [one.exchange_trade_id for one in world.logged if isinstance(one, market_pb2.Tick)]
    assert len(published) == len(set(published))
    assert world.requests == (snapshot < 50)


@pytest.mark.parametrize(("snapshot", "step_ns"), [(0, MS), (0, S), (50, MS)])
@pytest.mark.parametrize("missed", [0, 3])
@pytest.mark.parametrize("is_killed", [True, False], ids=["kill", "cut"])
def test_a_quiet_market_is_complete_again_without_its_next_trade(lake, is_killed, missed, snapshot, step_ns):
    world = recording(lake, snapshot=snapshot, step_ns=step_ns)
    world.kill() if is_killed else world.cut()
    for _ in range(missed):
        world.run(2)
        world.trade(2)
    world.run(30)
    world.start() if is_killed else world.connect()
    world.run(30)
    world.store()
    assert (world.stored_ids(), world.missing(until_ns=world.now_ns - 10 * S)) == (world.true_ids(), [])
    world.run(2, per_step=1)
    world.store()
    assert (world.stored_ids(), world.missing()) == (world.true_ids(), [])


@pytest.mark.parametrize(("snapshot", "step_ns"), [(0, MS), (0, S), (50, MS)])
@pytest.mark.parametrize("is_killed", [True, False], ids=["kill", "cut"])
def test_a_market_whose_first_trades_fall_into_an_outage_has_them(lake, is_killed, snapshot, step_ns):
    world = World(lake, snapshot=snapshot, step_ns=step_ns)
    world.trade()
    world.run(120)
    world.start()
    world.run(30)
    assert world.requests == 0
    world.kill() if is_killed else world.cut()
    for _ in range(3):
        world.run(2)
        world.trade(2)
    world.start() if is_killed else world.connect()
    world.run(30)
    world.store()
    assert world.stored_ids() == world.true_ids()
    assert lake.missing(TICKER, "tick", Range(world.trades[0].time_ns + S, world.now_ns - 10 * S)) == []
    assert world.requests <= 2


@pytest.mark.parametrize("is_killed", [True, False], ids=["kill", "cut"])
def test_a_trade_that_a_lagging_page_has_hidden_comes_with_the_next_one(lake, is_killed):
    world = recording(lake)
    world.kill() if is_killed else world.cut()
    world.run(2)
    world.trade()
    world.lag_ns = 8 * S
    world.run(1)
    world.start() if is_killed else world.connect()
    world.run(30)
    world.lag_ns = 0
    world.run(2, per_step=1)
    world.store()
    assert (world.stored_ids(), world.missing()) == (world.true_ids(), [])


def test_an_outage_longer_than_a_page_is_repaired_live_where_the_exchange_pages(lake):
    world = recording(lake, pages_back=True)
    world.cut()
    world.run(20, per_step=10)
    world.connect()
    world.run(2, per_step=10)
    numbers = [int(one.trade_id) for one in world.logged if isinstance(one, market_pb2.Tick)]
    assert numbers == list(range(numbers[0], numbers[0] + len(world.trades)))


@pytest.mark.parametrize("is_killed", [True, False], ids=["kill", "cut"])
def test_a_page_that_is_too_short_and_behind_is_kept_and_the_rest_is_missing(lake, is_killed):
    world = recording(lake, page=25)
    world.kill() if is_killed else world.cut()
    world.run(20, per_step=2)
    world.lag_ns = 5 * S
    world.start() if is_killed else world.connect()
    world.run(12, per_step=2)
    world.store()
    assert world.stored_ids() == sorted(world.delivered) != world.true_ids()
    assert world.lost_in_complete_time() == []


@pytest.mark.parametrize("is_rest_down", [False, True])
def test_a_second_snapshot_during_a_repair_hides_no_trade_before_it(lake, is_rest_down):
    world = recording(lake, snapshot=1)
    world.cut()
    world.run(2, per_step=1)
    world.is_rest_down = True
    world.connect()
    world.run(0.5, per_step=1)
    # An exchange that replaces all subscriptions pauses the stream without a word.
    world.is_connected = False
    world.run(1, per_step=1)
    world.connect()
    world.is_rest_down = is_rest_down
    world.run(7, per_step=1)
    world.store()
    assert world.stored_ids() == sorted(world.delivered)
    assert world.lost_in_complete_time() == []
    assert is_rest_down or world.missing() == []


def test_the_trades_of_a_poll_are_kept_when_the_next_page_no_longer_reaches_them(lake):
    world = recording(lake, page=25)
    world.cut()
    world.run(2, per_step=2)
    world.feed.on_event(PolledTrades(TICKER, lake.runner.run(world._recent(None))))
    world.run(10, per_step=2)
    world.connect()
    world.run(7, per_step=1)
    world.store()
    assert world.stored_ids() == sorted(world.delivered) != world.true_ids()
    assert world.lost_in_complete_time() == []


@pytest.mark.parametrize("step_ns", [MS, S])
def test_a_page_that_is_larger_than_a_log_record_is_stored_whole(lake, step_ns):
    world = recording(lake, page=30_000, step_ns=step_ns)
    world.kill()
    world.run(60, per_step=100)
    world.start()
    world.run(3, per_step=2)
    world.store()
    assert (world.stored_ids(), world.missing()) == (world.true_ids(), [])


def test_held_trades_are_stored_when_the_feed_is_stopped(lake):
    world = recording(lake)
    world.cut()
    world.is_rest_down = True
    world.run(2, per_step=1)
    world.connect()
    world.run(2, per_step=2)
    world.feed.stop()
    world.store()
    assert world.stored_ids() == sorted(world.delivered) != world.true_ids()
    assert world.lost_in_complete_time() == []


def test_an_outage_is_filled_when_rest_returns_after_the_stream(lake):
    world = recording(lake)
    world.cut()
    world.is_rest_down = True
    world.run(5, per_step=1)
    world.connect()
    world.run(7, per_step=1)
    world.is_rest_down = False
    world.run(7, per_step=1)
    world.store()
    assert (world.stored_ids(), world.missing()) == (world.true_ids(), [])


def mute(world, seconds, *, per_step):
    """Let the exchange leave messages out on a working connection, as the market's book then shows."""
    start_ns = world.now_ns
    world.is_mute = True
    world.run(seconds, per_step=per_step)
    world.is_mute = False
    world.feed.on_possible_loss(Range(start_ns, world.now_ns))


@pytest.mark.parametrize("step_ns", [MS, S])
@pytest.mark.parametrize("later", [0, 1], ids=["quiet", "busy"])
def test_trades_that_were_lost_with_book_updates_are_missing_until_a_page_has_them(lake, later, step_ns):
    world = recording(lake, step_ns=step_ns)
    mute(world, 4, per_step=1)
    world.run(1, per_step=1)
    world.store()
    assert world.stored_ids() != world.true_ids()
    assert world.lost_in_complete_time() == []
    for _ in range(4):
        world.run(15, per_step=later)
        world.store()
    assert (world.stored_ids(), world.missing(until_ns=world.now_ns - 10 * S)) == (world.true_ids(), [])


def test_a_gap_of_the_book_costs_no_time_and_no_gap_if_the_page_has_no_other_trades(lake):
    world = recording(lake)
    mute(world, 4, per_step=0)
    for _ in range(3):
        world.run(15, per_step=1)
        world.store()
    assert (world.stored_ids(), world.missing(), world.requests) == (world.true_ids(), [], 1)
    assert [one.from_trade_id for one in world.logged if isinstance(one, market_pb2.Gap)] == ["", ""]


def test_trades_that_were_lost_with_book_updates_stay_missing_without_a_page(lake):
    world = recording(lake)
    world.is_rest_down = True
    mute(world, 4, per_step=1)
    world.run(60, per_step=1)
    world.store()
    assert world.missing() != []
    assert world.lost_in_complete_time() == []


def test_the_first_trades_of_a_new_listing_come_from_its_snapshot(lake):
    world = World(lake, snapshot=50)
    world.run(3, per_step=2)
    world.start()
    world.run(2, per_step=2)
    world.store(is_sink_first=False)
    assert (world.stored_ids(), world.missing(), world.requests) == (world.true_ids(), [], 0)


def test_a_page_does_not_bring_deleted_trades_back(lake):
    world = recording(lake, snapshot=50)
    world.run(2, per_step=2)
    world.kill()
    world.store()
    deleted = Range(0, world.now_ns + 1)
    with closing(TableDeleter(lake.settings.tables())) as tables:
        tables.order("one", Deletion(TICKER, "tick", 0, 0, deleted.end_ns, world.now_ns))
    world.run(2, per_step=2)
    world.start()
    world.run(2, per_step=2)
    world.store()
    assert world.stored_ids() == sorted(one.native_id for one in world.trades if one.time_ns >= deleted.end_ns)
    assert lake.proved_of(TICKER, "tick", deleted) == []


@pytest.mark.parametrize("seed", seeds(*range(6), new=100))
def test_whatever_happens_each_delivered_trade_is_stored_once_and_no_loss_is_hidden(lake, seed):
    chance = random.Random(seed)
    habits = {"snapshot": chance.choice([0, 1, 20]), "pages_back": chance.random() < 0.3, "step_ns": [MS, S][seed % 2]}
    world = recording(lake, page=40, **habits)
    for _ in range(12):
        is_killed = chance.random() < 0.5
        world.kill() if is_killed else world.cut()
        world.run(chance.choice([0.25, 2, 9]), per_step=chance.choice([0, 1, 3]))
        world.run(chance.choice([0, 1]))
        world.lag_ns = chance.choice([0, 0, S])
        world.start() if is_killed else world.connect()
        world.run(chance.choice([0, 8]))
        world.run(chance.choice([7, 12]), per_step=chance.choice([0, 1, 3]))
        if chance.random() < 0.6:
            world.report()
        if chance.random() < 0.3:
            world.store(is_sink_first=chance.random() < 0.5)
    world.store()
    assert world.stored_ids() == sorted(world.delivered)
    assert world.lost_in_complete_time() == []
    assert world.unordered_times() == []


def test_a_timestamp_is_missing_if_the_feed_has_a_trade_between_two_of_a_file(lake):
    lake.start_ns -= DAY_NS
    world = recording(lake)
    world.store()
    world.trade(3)
    first, _, third = world.trades[-3:]
    of_file = lake.rows(TICKER, "tick")[:2]
    changes = {
        "time": [first.time_ns // 1_000] * 2,
        "time_ns": [first.time_ns] * 2,
        "trade_number": [first.time_ns // 1_000 - 10**8 + index for index in range(2)],
        "exchange_trade_id": [first.native_id, third.native_id],
        "imported_from": ["day.csv"] * 2,
        "log_offset": [-1] * 2,
    }
    for name, values in changes.items():
        of_file = with_column(of_file, name, values)
    writer = BulkWriter(lake.settings.tables())
    view = writer.view("ticks", TICKER)
    writer.commit(view, view.write(of_file))
    world.run(2, per_step=1)
    world.store()
    assert (world.stored_ids(), world.unordered_times()) == (world.true_ids(), [first.time_ns])


@pytest.mark.parametrize("snapshot", [1, 50])
def test_a_recording_that_begins_with_a_snapshot_has_lost_nothing(lake, snapshot):
    world = World(lake, snapshot=snapshot)
    world.run(3, per_step=2)
    world.start()
    world.run(3, per_step=2)
    world.store()
    [series] = lake.tables.inventory(TICKER, kind="tick")
    within = Range(0, world.now_ns)
    report = completeness_by_ticker(lake.tables, TICK, [TICKER], within, now_ns=world.now_ns)[TICKER]
    assert (series.missing, report.lost_ranges, report.is_lossless) == ([], (), True)
