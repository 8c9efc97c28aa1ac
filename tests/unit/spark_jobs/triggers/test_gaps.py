"""Triggers wait for a gap's trades, fire late on them, and claim no absence where trades are missing."""

import random
from itertools import groupby

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from relay.protocol.v1 import trigger_pb2
from relay_client.pattern_builder import CLOSE, when
from spark_jobs.bars.engine.values import BarTrade
from spark_jobs.triggers.engine.values import BarEvent, MatcherRules, TickEvent
from spark_jobs.triggers.evaluator import TriggerEvaluator
from tests.support.feeds.logged_feed import STEP_NS, LoggedFeed, random_trades
from tests.unit.spark_jobs.triggers import worlds
from tests.unit.spark_jobs.triggers.job_world import JobWorld
from tests.unit.spark_jobs.triggers.market import Market
from tests.unit.spark_jobs.triggers.oracle import Wanted, World, firings
from tests.unit.spark_jobs.triggers.worlds import BASE, BTC, ETH, IDS, PERIODS, TICKERS, S

STEPS = 80
FALL, RISE = when(BTC).crosses_below("90"), when(BTC).crosses_above("110")


def started(tmp_path, pattern):
    return JobWorld(tmp_path).define(pattern).start().tick(0, 100).heartbeat(0.5)


def missing(world, count, seconds, end_seconds, *, price=100):
    """Open a gap that a trade at its end reveals; return its first id."""
    first = world.number + 1
    world.gap("OPEN", first, first + count - 1, seconds, end_seconds)
    world.number += count
    world.tick(end_seconds, price)
    return first


def fill(world, first, *trades):
    newest, world.number = world.number, first - 1
    for seconds, price in trades:
        world.tick(seconds, price)
    world.number = newest


@pytest.mark.parametrize("restarts", [False, True])
def test_a_crossing_inside_a_gap_fires_once_and_late_when_the_gap_is_filled(tmp_path, restarts):
    world = started(tmp_path, FALL)
    first = missing(world, 2, 0, 4)
    world.heartbeat(5).heartbeat(6).turn()
    if restarts:
        world.service.close()
        world.start()
    fill(world, first, (1, 80), (2, 100))
    world.gap("FILLED", first, first + 1, 0, 4).heartbeat(7).tick(8, 80).heartbeat(9).turn()
    assert world.seconds() == [1, 8]
    assert [event.is_late for event in world.fired()] == [True, False]


def test_the_trades_of_a_slow_fill_count_before_it_ends(tmp_path):
    world = started(tmp_path, FALL)
    fill(world, missing(world, 5, 0, 9), (1, 80), (2, 100))
    assert world.heartbeat(10).turn().seconds() == [1]


def test_a_trade_that_a_quiet_ticker_had_lost_counts_although_its_time_had_passed(tmp_path):
    world = started(tmp_path, FALL).heartbeat(30)
    first = missing(world, 1, 0, 40, price=80)
    fill(world, first, (10, 80))
    assert world.gap("FILLED", first, first, 0, 40).heartbeat(41).turn().seconds() == [10]


@pytest.mark.parametrize("pattern", [when(BTC).silent_for("10s"), FALL.then_not(RISE, within="12s")])
@pytest.mark.parametrize("end", ["FILLED", "UNFILLABLE", None])
def test_no_absence_fires_across_a_gap_whatever_becomes_of_it(tmp_path, pattern, end):
    world = started(tmp_path, pattern).tick(1, 80)
    first = missing(world, 2, 1, 17, price=80)
    world.heartbeat(18).heartbeat(19)
    if end == "FILLED":
        fill(world, first, (5, 120), (11, 120))
    if end:
        world.gap(end, first, first + 1, 1, 17)
    for second in range(20, 700, 5):
        world.tick(second, 120).heartbeat(second + 1)
    assert world.turn().seconds() == []


def test_a_gap_is_waited_for_ten_minutes(tmp_path):
    world = started(tmp_path, FALL)
    missing(world, 1, 0, 4)
    assert world.tick(5, 80).heartbeat(604).turn().seconds() == []
    assert world.heartbeat(605).turn().seconds() == [5]
    assert world.fired()[0].is_late
    assert world.counters.get("triggers.matcher.gaps_given_up") == 1


def test_a_silence_after_an_unfillable_gap_counts_from_its_end(tmp_path):
    world = started(tmp_path, when(BTC).silent_for("10s"))
    world.gap("OPEN", 2, 5, 0, 30).gap("UNFILLABLE", 2, 5, 0, 30)
    assert world.heartbeat(60).turn().seconds() == [40]


def test_a_bar_that_is_incomplete_proves_no_absence(tmp_path):
    world = started(tmp_path, FALL.then_not(when(BTC).bar(10, CLOSE.above("110")), within="15s"))
    world.heartbeat(10).tick(11, 80)
    first = missing(world, 1, 11, 12)
    assert world.gap("UNFILLABLE", first, first, 11, 12).tick(41, 80).heartbeat(90).turn().seconds() == [56]


def test_a_volume_is_not_compared_with_a_mean_that_lacks_trades(tmp_path):
    world = started(tmp_path, when(BTC).volume_above("2", average_of=2, window="5s"))
    first = missing(world, 50, 0, 20)
    world.gap("UNFILLABLE", first, first + 49, 0, 20).tick(21, 100).tick(60, 100).tick(61, 100)
    assert all(second >= 60 for second in world.heartbeat(62).turn().seconds())


def test_time_before_a_feed_is_connected_is_no_silence(tmp_path):
    world = JobWorld(tmp_path).define(when(BTC).silent_for("10s")).start()
    world.heartbeat(0).heartbeat(1).heartbeat(1, state="CONNECTING").heartbeat(50).heartbeat(55)
    assert world.turn().seconds() == []
    assert world.heartbeat(61).turn().seconds() == [pytest.approx(60)]


def test_an_event_that_a_lagging_source_brings_too_late_still_rules_out_its_absence():
    pattern = when(ETH).crosses_below("90").then_not(RISE, within="1h")
    market = Market(pattern, rules=MatcherRules(lateness_ns=0)).prices(100, 80, ticker=ETH).tick(0, 100).mark(5)
    assert market.mark(1_000, ETH).tick(20, 120).mark(5_000).fired() == []


def evaluated(wanted, rng, *, refuses):
    """Return the whole market, the trades that were logged, and what fired, with restarts of the evaluator."""
    markets = {ticker: random_trades(rng, BASE, steps=STEPS) for ticker in TICKERS}
    feeds = [LoggedFeed(ticker, trades, rng, refuses=refuses) for ticker, trades in markets.items()]
    evaluator, fired = TriggerEvaluator(lateness_ns=0), []
    for trigger_id, one in zip(IDS, wanted, strict=False):
        request = trigger_pb2.CEPTriggerRequest(
            trigger_id=trigger_id, pattern=one.pattern, cooldown_ms=one.cooldown // 10**6, one_shot=one.one_shot
        )
        request.expires_at = one.expires
        evaluator.register(request, since_ns=one.start)
    for step in range(-6, 3 * STEPS):
        for feed in feeds:
            records = feed.step(BASE + step * STEP_NS, faults=0.1 * (0 <= step < STEPS))
            fired += [one.match for one in evaluator.process(records)]
        if rng.random() < 0.03:
            evaluator = TriggerEvaluator(evaluator.encode(), lateness_ns=0)
    ticks = [TickEvent(t, at, n, price, 0, amount, 0, 0) for t in TICKERS for n, at, price, amount in markets[t]]
    known = worlds.known_at({feed.ticker: feed.engine.exchange_time_reached_ns for feed in feeds})
    logged = {(r.ticker, r.payload.number) for f in feeds for r in f.records if isinstance(r.payload, BarTrade)}
    return World(ticks, list(bars_of(ticks)), known), logged, fired


def bars_of(ticks):
    for period in PERIODS:
        for (ticker, start), group in groupby(ticks, lambda t, p=period: (t.ticker, t.time_ns // (p * S) * p * S)):
            prices, amounts = zip(*((tick.price, tick.amount) for tick in group), strict=True)
            numbers = prices[0], max(prices), min(prices), prices[-1]
            yield BarEvent(ticker, period, start, *numbers, 0, sum(amounts), 0, len(prices), 0)


@settings(max_examples=60, deadline=None, suppress_health_check=list(HealthCheck))
@given(wanted=st.lists(worlds.wanteds(), min_size=2, max_size=2), seed=st.integers(0, 2**32))
def test_events_are_those_of_the_oracle_when_every_gap_is_filled(wanted, seed):
    world, logged, fired = evaluated(wanted, random.Random(seed), refuses=0)
    assert len(logged) == len(world.ticks)
    for trigger_id, one in zip(IDS, wanted, strict=True):
        assert worlds.told(fired, trigger_id) == firings(world, one)


def test_every_absence_that_fires_is_true_when_gaps_stay_unfilled():
    silence, fall = when(BTC).silent_for("2s"), when(ETH).crosses_below("9.5")
    wanted = [Wanted(one.build(), BASE) for one in (silence, fall.then_not(when(BTC).crosses("10.5"), within="2s"))]
    claims = lost = 0
    for seed in range(40):
        world, logged, fired = evaluated(wanted, random.Random(seed), refuses=0.5)
        lost += len(world.ticks) - len(logged)
        btc = [tick for tick in world.ticks if tick.ticker == BTC]
        for match in fired:
            claims += 1
            inside = [tick for tick in btc if match.fired_at_ns - 2 * S < tick.time_ns < match.fired_at_ns]
            before = [tick for tick in btc if tick.time_ns <= match.fired_at_ns - 2 * S][-1:]
            is_true = not inside if match.trigger_id == IDS[0] else len({t.price > 10 for t in before + inside}) == 1
            assert is_true, (seed, match)
    assert claims > 100
    assert lost > 100
