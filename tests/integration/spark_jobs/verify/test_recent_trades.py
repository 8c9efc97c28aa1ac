"""Recorded trades without consecutive ids, against their candles: sound ones become checked, and lost ones missing."""

import asyncio
import threading
import uuid
from contextlib import closing

import pytest
from msgspec.structs import replace

from ingestors.feeds.engine.page_records import page_record
from relay.eventlog import HISTORY_TOPIC, PAST_TOPIC
from relay.model.candles.shifted_trades import SHIFT_MAX_NS
from relay.model.grades import Grade
from relay.model.kinds.registry import TICK
from relay.model.periods import DAY_NS, MINUTE_NS
from relay.model.ranges import Range, intersect, subtract, to_wire
from relay.observability import Counters
from relay.protocol.envelope import encode_record
from relay.protocol.v1 import market_pb2
from relay.tables.check_results import CheckResult, Difference
from relay.tables.rows.deleted import Deletion
from relay.tables.upkeep.deletion import TableDeleter
from relay.tables.verify.findings import Agreement, short_minutes
from relay.tables.verify.stored import VerdictWriter
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.sink.tick_writers import TICK_WRITERS
from spark_jobs.verify.finished_days import verify_finished_days
from spark_jobs.verify.recent import RecentChecks
from tests.integration.spark_jobs.fetch.test_recovered_trades import TICKER, World
from tests.support.exchanges.archives import MIDNIGHT, ArchiveLake, S
from tests.support.stored.stream_jobs import DrivenJob

SETTLING_MINUTES = 10
PRICES = dict.fromkeys(("open", "high", "low", "close"), 100)


class Recording(World):
    """Attributes:
    extra: given a minute, returns the volume that its candle has beyond its trades.
    shift_ns: how much later than its time the candles count a trade.
    """

    def __init__(self, lake):
        super().__init__(lake)
        self.history = DrivenJob(lambda: STREAMING_JOBS["history"](lake.context()))
        self.checks = RecentChecks(lake.settings.tables(), Counters(), now_ns=0)
        self.first_ns = -(-self.now_ns // MINUTE_NS) * MINUTE_NS
        self.covered = 0
        self.made = 0
        self.extra = lambda _: 0
        self.shift_ns = 0
        self.start()
        self.run_until(0)

    def minutes(self, start, end):
        return Range(self.first_ns + start * MINUTE_NS, self.first_ns + end * MINUTE_NS)

    def around(self, start, end):
        """Return some minutes, with the time whose trades their candles may count."""
        own = self.minutes(start, end)
        return Range(own.start_ns - SHIFT_MAX_NS, own.end_ns + SHIFT_MAX_NS)

    def run_until(self, minute):
        while self.now_ns < self.first_ns + minute * MINUTE_NS:
            self.run(0.25, per_step=1)
            self.run(4.75)

    def lose_trades_in(self, minute):
        self.run_until(minute + 0.4)
        self.is_mute = True
        self.run_until(minute + 0.6)
        self.is_mute = False

    def fetch_candles(self):
        now = (self.now_ns - self.first_ns) // MINUTE_NS
        settled = max(self.covered, now - SETTLING_MINUTES)
        self._log_bars_from_trades(now)
        for name, start, end in (("covered", self.covered, settled), ("provisional", settled, now)):
            if start < end:
                self.log_candles(name, start, end)
        self.covered = settled
        self.history.turn()

    def check_at(self, minute):
        self.run_until(minute + 0.2)
        self.store()
        self.fetch_candles()
        self.checks.poll(self.now_ns, stopping=threading.Event())
        assert self.checks.warnings == []

    def fetch_trades(self, within, *, ticker=TICKER, trades=()):
        """Answer as the exchange's pages do."""
        wider = Range(within.start_ns - S, within.end_ns + S)
        record = page_record([one for one in trades or self.trades if wider.start_ns <= one.time_ns < wider.end_ns])
        record.MergeFrom(market_pb2.PastRows(ticker=ticker, kind="tick", job_id=str(uuid.uuid4()), is_last=True))
        record.fetched_at = self.now_ns
        record.spans.add(start=wider.start_ns, end=wider.end_ns)
        self.lake.log.append(PAST_TOPIC, key=ticker.encode(), value=encode_record(record))
        self.store()

    def graded(self, grade, start, end):
        [series] = self.lake.tables.inventory(TICKER, kind="tick", with_grades=True)
        return intersect(self.minutes(start, end), series.grades.ranges(grade))

    def _log_bars_from_trades(self, end):
        """The bars job makes these of every feed, and the table prefers them to provisional candles."""
        for minute in range(self.made, end):
            own = self.minutes(minute, minute + 1)
            trades = [one for one in self.trades if one.native_id in self.delivered]
            volume = sum(own.start_ns <= one.time_ns < own.end_ns for one in trades)
            bar = market_pb2.OHLC(ticker=TICKER, period_seconds=60, timestamp=own.start_ns, source="TICKS", **PRICES)
            bar.MergeFrom(market_pb2.OHLC(volume=str(volume), is_final=True, stamp={"published_at": own.end_ns}))
            self.lake.log.append(HISTORY_TOPIC, key=TICKER.encode(), value=encode_record(bar))
        self.made = end

    def log_candles(self, name, start, end, *, ticker=TICKER, trades=()):
        span = self.minutes(start, end)
        batch = market_pb2.OHLCBatch(ticker=ticker, period_seconds=60, job_id=str(uuid.uuid4()), is_last=True)
        batch.MergeFrom(market_pb2.OHLCBatch(start_time=span.start_ns, end_time=span.end_ns, is_bracketed=True))
        batch.MergeFrom(market_pb2.OHLCBatch(fetched_at=self.now_ns, settling_seconds=60 * SETTLING_MINUTES))
        getattr(batch, name).extend(to_wire([span]))
        for minute in range(start, end):
            own = self.minutes(minute, minute + 1)
            counted = (one.time_ns + self.shift_ns for one in trades or self.trades)
            volume = sum(own.start_ns <= time_ns < own.end_ns for time_ns in counted) + self.extra(minute)
            batch.rows.add(timestamp=own.start_ns, volume=str(volume), is_final=True, **PRICES)
        self.lake.log.append(HISTORY_TOPIC, key=ticker.encode(), value=encode_record(batch))


@pytest.fixture
def world(tmp_path):
    lake = ArchiveLake(tmp_path)
    lake.start_ns = MIDNIGHT + 3_630 * S
    with asyncio.Runner() as lake.runner:
        world = Recording(lake)
        yield world
        world.checks.close()
    TICK_WRITERS.__init__()


def test_sound_trades_are_checked_once_their_candles_have_settled(world):
    world.check_at(5)
    assert world.graded(Grade.RECEIVED, 0, 5) == [world.minutes(0, 5)]
    for minute in (10, 15, 20):
        world.check_at(minute)
    assert world.graded(Grade.CHECKED, 0, 20) == [world.minutes(0, 10)]
    assert world.graded(Grade.RECEIVED, 0, 20) == [world.minutes(10, 20)]
    spans = world.lake.tables.read_spans(TICK, TICKER, within=world.minutes(0, 20))
    assert spans["source"].to_pylist().count("CHECK") == 1


def test_lost_trades_are_missing_until_a_fetch_has_them_while_the_feed_goes_on(world):
    world.lose_trades_in(7)
    world.check_at(10)
    assert set(world.lake.tables.read_bars(TICKER, 60, within=world.minutes(0, 10))["source"].to_pylist()) == {"TICKS"}
    assert (world.missing(), world.lost_in_complete_time()) == ([world.minutes(7, 8)], [])
    world.fetch_trades(world.minutes(7, 8))
    for minute in (15, 20):
        world.check_at(minute)
    assert (world.stored_ids(), world.missing()) == (world.true_ids(), [])
    assert world.graded(Grade.PROVED, 7, 8) == [world.minutes(7, 8)]
    assert world.graded(Grade.RECEIVED, 0, 10) == []


def test_a_loss_that_no_source_fills_stays_missing(world):
    world.lose_trades_in(7)
    for minute in (10, 15, 20, 25):
        world.check_at(minute)
    assert world.missing() == [world.minutes(7, 8)]
    assert world.graded(Grade.CHECKED, 0, 15) == subtract(world.minutes(0, 15), [world.around(7, 8)])


def test_pages_that_equal_the_stored_trades_outweigh_the_candle(world):
    world.extra = lambda minute: 5 * (minute == 7)
    world.check_at(10)
    assert world.missing() == [world.minutes(7, 8)]
    world.fetch_trades(world.minutes(7, 8))
    for minute in (15, 20):
        world.check_at(minute)
        assert (world.stored_ids(), world.missing()) == (world.true_ids(), [])


def test_a_settled_candle_revokes_the_loss_that_a_provisional_one_has_shown_before_a_restart(world):
    world.extra = lambda minute: 5 * (minute == 7)
    world.check_at(10)
    assert world.missing() == [world.minutes(7, 8)]
    world.extra = lambda _: 0
    world.checks.close()
    world.checks = RecentChecks(world.lake.settings.tables(), Counters(), now_ns=0)
    for minute in (15, 20):
        world.check_at(minute)
    assert world.graded(Grade.CHECKED, 0, 10) == [world.minutes(0, 10)]


@pytest.mark.parametrize(
    ("extra", "differing"),
    [
        pytest.param(lambda _: 1, range(10), id="hidden trades"),
        pytest.param(lambda minute: minute % 2, range(1, 10, 2), id="frequent hidden trades"),
        pytest.param(lambda minute: -(minute == 7), [7], id="a trade that the candle omits"),
        pytest.param(lambda minute: (minute == 7) - (minute == 6), [6, 7], id="volume in the next minute"),
        pytest.param(lambda minute: (minute == 9) - (minute == 10), [9], id="volume of a minute still to come"),
    ],
)
def test_a_convention_of_the_candles_leaves_time_received(world, extra, differing):
    world.extra = lambda minute: 3 * extra(minute)
    for minute in (10, 15, 20):
        world.check_at(minute)
        assert world.missing() == []
    unchecked = [world.around(one, one + 1) for one in differing]
    assert world.graded(Grade.CHECKED, 0, 10) == subtract(world.minutes(0, 10), unchecked)


def test_a_loss_shows_although_the_candles_count_the_last_trades_of_each_minute_in_the_next(world):
    world.shift_ns = 500 * 10**6
    for minute in range(20):
        world.run_until(minute + 0.4)
        world.is_mute = minute == 7
        world.run(0.25, per_step=9)
        world.is_mute = False
        world.run((world.minutes(0, minute + 1).end_ns - world.now_ns) / S - 0.25)
        world.run(0.25, per_step=1 + minute % 3)
        if minute % 5 == 4:
            world.check_at(minute + 1)
    assert world.lost_in_complete_time() == []
    [missing] = world.missing()
    assert intersect(missing, [world.minutes(7, 8)]) == [world.minutes(7, 8)]
    assert missing.end_ns - missing.start_ns < 2 * MINUTE_NS


def trade_before_minute(world, minute, *, is_lost=False):
    world.run_until(minute - 0.1)
    world.run((world.minutes(0, minute).end_ns - world.now_ns) / S - 0.5)
    world.is_mute = is_lost
    world.run(0.25, per_step=1)
    world.is_mute = False
    world.run(3)


def test_a_lost_trade_that_the_next_candle_counts_is_not_checked_although_no_shift_is_known(world):
    world.shift_ns = S
    trade_before_minute(world, 7, is_lost=True)
    for minute in (10, 15, 20, 25):
        world.check_at(minute)
    assert world.graded(Grade.CHECKED, 0, 15) == subtract(world.minutes(0, 15), [world.around(7, 8)])


def test_the_time_after_a_difference_stays_received_once_that_minute_is_no_longer_compared(world):
    world.extra = lambda minute: -3 * (minute == 7)
    for minute in (20, 25):
        world.check_at(minute)
    assert world.graded(Grade.CHECKED, 0, 15) == subtract(world.minutes(0, 15), [world.around(7, 8)])


def test_a_quiet_market_is_judged_by_the_shift_that_another_one_of_its_exchange_shows(world):
    world.shift_ns = S
    trade_before_minute(world, 7, is_lost=True)
    world.run_until(10)
    times_ns = [world.first_ns + seconds * S for seconds in sorted([119, 299, *range(30, 600, 60)])]
    busy = [replace(world.trades[0], time_ns=at, exchange_id=str(at)) for at in times_ns]
    world.fetch_trades(world.minutes(0, 10), ticker="XYZ/USDT.BITGET", trades=busy)
    world.log_candles("provisional", 0, 10, ticker="XYZ/USDT.BITGET", trades=busy)
    world.check_at(10)
    assert (world.missing(), world.lost_in_complete_time()) == ([world.around(7, 8)], [])


def test_a_first_minute_without_a_neighbor_is_lost_only_in_a_market_whose_candles_mostly_agree():
    minute = Range(0, MINUTE_NS)
    result = CheckResult("candles", (Range(0, 5 * MINUTE_NS),), (Difference(0, "volume", "3", "4"),))
    assert short_minutes(result, Agreement(3, 2)) == []
    assert short_minutes(result, Agreement(9, 1)) == [minute]


def test_deleted_time_is_no_longer_checked(world):
    world.check_at(20)
    deleted = world.minutes(3, 4)
    with closing(TableDeleter(world.lake.settings.tables())) as deleter:
        deleter.order("one", Deletion(TICKER, "tick", 0, deleted.start_ns, deleted.end_ns, world.now_ns))
    marks = world.lake.tables.read_spans(TICK, TICKER, within=world.minutes(0, 20)).to_pylist()
    checked = sorted(Range(one["start_ns"], one["end_ns"]) for one in marks if one["source"] == "CHECK")
    assert checked == subtract(world.minutes(0, 10), [deleted])


def verify_day(world):
    day_ns = world.first_ns // DAY_NS * DAY_NS
    verify_finished_days(world.lake.settings.tables(), Range(day_ns, day_ns + DAY_NS), tell=lambda _: None)


def test_the_daily_verification_gives_the_same_grades(world):
    world.lose_trades_in(7)
    world.run_until(20.2)
    world.store()
    world.fetch_candles()
    verify_day(world)
    assert world.missing() == [world.minutes(7, 8)]
    assert world.graded(Grade.CHECKED, 0, 20) == subtract(world.minutes(0, 10), [world.around(7, 8)])


def test_the_verdicts_of_an_earlier_release_give_grades(world, monkeypatch):
    world.run_until(20.2)
    world.store()
    world.fetch_candles()
    with monkeypatch.context() as patch:
        patch.setattr(VerdictWriter, "store_findings", lambda *_: None)
        verify_day(world)
    assert world.graded(Grade.CHECKED, 0, 20) == []
    world.checks.poll(world.now_ns + 30 * DAY_NS, stopping=threading.Event())
    assert world.graded(Grade.CHECKED, 0, 20) == [world.minutes(0, 10)]
