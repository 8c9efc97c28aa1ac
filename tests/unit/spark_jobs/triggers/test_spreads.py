"""Triggers on a funding spread and on a basis."""

from collections import Counter

import pytest

from relay.model.kinds.registry import DERIVATIVE
from relay.patterns.compile import PatternError, compile_pattern
from relay.patterns.text import pattern_text
from relay.protocol.envelope import encode_record
from relay.protocol.v1 import contract_pb2, market_pb2
from relay_client.pattern_builder import when
from spark_jobs.triggers.engine import spread_feed
from tests.unit.spark_jobs.triggers.job_world import IDS, JobWorld, at

A, B, C = (f"BTC/USDT:USDT.{exchange}" for exchange in ("BINANCE", "BYBIT", "OKX"))
HOUR = 3_600
TWO = when(A).funding_spread(B)
THREE = when(A).funding_spread(B, C)


class ContractWorld(JobWorld):
    def __init__(self, folder):
        super().__init__(folder)
        self.numbers = Counter()

    def state(self, ticker, seconds, rate=None, *, hours=8, due=None, after_gap=False, **prices):
        self.numbers[ticker] += 1 + 100 * after_gap
        funding = {"funding_rate": rate, "funding_interval_seconds": hours and hours * HOUR}
        state = contract_pb2.DerivativeTicker(
            ticker=ticker, timestamp=at(seconds), number=self.numbers[ticker], **funding, **prices
        )
        if due is not None:
            state.funding_time = at(due)
        self.log.append(DERIVATIVE.log_topic, key=ticker.encode(), value=encode_record(state))
        return self

    def reach(self, seconds, *tickers):
        for ticker in tickers:
            reached = {"exchange_time_reached": at(seconds), "last_trade_id": str(self.numbers[ticker])}
            heartbeat = market_pb2.Heartbeat(source="INGESTOR", ticker=ticker, feed="derivative", **reached)
            self.log.append(DERIVATIVE.log_topic, key=ticker.encode(), value=encode_record(heartbeat))
        return self.turn()

    def values(self, trigger_id=IDS[0]):
        return [event.matched[-1].price for event in self.fired(trigger_id)]


@pytest.fixture
def world(tmp_path):
    return ContractWorld(tmp_path).start()


def test_rates_of_different_intervals_are_compared_for_one_period_also_after_a_restart(world):
    daily = when(B).funding_spread(A, funding_period="1d")
    world.define(TWO.crosses_above("0.0005")).define(daily.crosses_above("0.0015"), IDS[1]).turn()
    world.state(A, 1, "0.0008").state(B, 1, "0.0001", hours=1).reach(5, A, B).start()
    world.state(B, 6.5, "0.0002", hours=1).reach(10, A, B)
    assert (world.seconds(), world.values(), world.values(IDS[1])) == ([7], ["0.0008"], ["0.0024"])
    assert (world.fired()[0].ticker, world.fired()[0].matched[0].series) == (A, "funding_spread")


def test_a_change_of_both_markets_at_one_time_does_not_fire_although_one_arrives_later(world):
    world.define(TWO.crosses("0.0005")).turn()
    world.state(A, 1, "0.0001").state(B, 1, "0.0001").state(A, 5, "0.001").reach(30, A)
    world.state(B, 5, "0.001").state(B, 20, "0.0001").reach(30, B)
    assert world.seconds() == [20]


def test_two_markets_of_one_exchange_make_no_spread(world):
    inverse = "BTC/USD:BTC.BINANCE"
    world.define(when(A).funding_spread(inverse, B).crosses_above("0.0005")).turn()
    world.state(A, 1, "0").state(inverse, 1, "0").state(B, 1, "0")
    world.state(A, 3, "0.0004").state(inverse, 3, "-0.0004").state(B, 6, "0.0002").reach(10, A, B, inverse)
    assert (world.seconds(), world.values()) == ([6], ["0.0006"])


@pytest.mark.parametrize(
    "last",
    [
        {"rate": None},
        {"rate": "x"},
        {"rate": "1e19"},
        {"rate": "0", "hours": None},
        {"rate": "0", "due": 8},
        {"rate": "0", "hours": 1, "due": 4 * HOUR},
    ],
    ids=["no rate", "no number", "absurd", "no interval", "settled", "outdated interval"],
)
def test_an_unusable_rate_fires_nothing(world, last):
    world.define(TWO.crosses("0.0005")).turn()
    world.state(A, 1, "0").state(B, 1, "0").state(B, 5, **last).state(A, 10, "0.001").reach(30, A, B).start()
    assert world.seconds() == []
    world.state(B, 31, "0").reach(35, A, B)
    assert [(event.fired_at, event.is_late) for event in world.fired()] == [(at(31), True)]


def test_a_rate_is_not_used_in_a_gap(world):
    world.define(TWO.crosses("0.0005")).turn()
    world.state(A, 1, "0").state(B, 1, "0").reach(5, A, B)
    world.state(A, 10, "0.001").state(B, 20, "0.001", after_gap=True).state(B, 25, "0").reach(30, A, B)
    assert world.seconds() == [25]


def test_the_rate_of_a_stalled_or_mute_feed_is_not_used(world):
    world.define(TWO.crosses("0.0005")).define(when(A).funding_spread(C).crosses("0.0005"), IDS[1]).turn()
    world.state(A, 1, "0").state(B, 1, "0").state(C, 1, "0").reach(5, A, B, C)
    world.state(A, 400, "0.001").reach(410, A, C).reach(1_000, A, C)
    assert (world.seconds(), world.seconds(IDS[1])) == ([], [])
    world.state(A, 1_001, "0.001").state(C, 1_001, "0").reach(1_005, A, C)
    assert (world.seconds(), world.seconds(IDS[1])) == ([], [1_001])


def test_without_one_market_the_others_can_show_a_rise_but_no_fall(world):
    world.define(THREE.crosses_above("0.0005")).define(THREE.crosses_below("0.0002"), IDS[1]).turn()
    world.state(A, 1, "0").state(B, 1, "0").state(C, 1, "0.0003").state(C, 5, None)
    world.state(B, 10, "0.0006").state(B, 15, "0").state(C, 20, "0.0001").reach(30, A, B, C)
    assert (world.seconds(), world.values(), world.seconds(IDS[1])) == ([10], ["0.0006"], [20])


def keep_rates(world, start, end, **rates):
    """Repeat the rates of A and B each minute, because an older one is missing."""
    for second in range(start, end, 60):
        world.state(A, second, rates["a"]).state(B, second, rates["b"])
    return world.reach(end, A, B)


@pytest.fixture
def without_widest(world):
    """C has made the spread wide, and has then been missing for a quarter of an hour."""
    world.define(THREE.crosses_above("0.0005")).define(THREE.crosses_below("0.0002"), IDS[1]).turn()
    world.state(A, 1, "0").state(B, 1, "0").state(C, 1, "0").state(C, 3, "0.001").reach(5, A, B, C)
    return keep_rates(world, 10, 1_000, a="0", b="0").start()


def test_the_others_fire_a_rise_again_and_without_delay_but_no_fall(without_widest):
    world = without_widest.state(B, 1_001, "0.0006").state(B, 1_003, "0").reach(1_005, A, B)
    assert (world.seconds(), world.seconds(IDS[1])) == ([3, 1_001], [])


@pytest.mark.parametrize(("rate", "falls"), [("0.001", []), ("0", [1_007])])
def test_a_market_that_returns_fires_only_what_has_changed(without_widest, rate, falls):
    world = without_widest.state(C, 1_006, rate).turn().reach(1_020, A, B).reach(1_010, C)
    assert (world.seconds(), world.seconds(IDS[1])) == ([3], falls)


def test_a_delisted_market_does_not_silence_a_fall_for_ever(without_widest, monkeypatch):
    monkeypatch.setattr(spread_feed, "_GONE_NS", 1_050 * 10**9)
    world = keep_rates(without_widest, 1_001, 1_100, a="0", b="0")
    world.state(B, 1_101, "0.0003").state(B, 1_103, "0").reach(1_105, A, B)
    assert (world.seconds(), world.seconds(IDS[1])) == ([3], [1_103])


def test_an_outage_of_all_markets_leaves_none_out(world):
    world.define(THREE.crosses_above("0.0005")).turn()
    world.state(A, 1, "0").state(B, 1, "0").state(C, 1, "0").state(C, 3, "0.001").reach(5, A, B, C)
    world.state(A, 5_000, "0", after_gap=True).state(B, 5_000, "0", after_gap=True).reach(5_100, A, B)
    assert world.state(C, 5_101, "0.001", after_gap=True).reach(5_105, A, B, C).seconds() == [3]


def test_feeds_that_start_one_after_another_cross_nothing(world):
    world.define(THREE.crosses_above("0.0005")).turn()
    world.state(A, 1, "0").state(B, 2, "0").state(C, 9, "0.001").state(C, 20, "0").state(C, 25, "0.001")
    assert world.reach(30, A, B, C).seconds() == [25]


def test_an_unstated_interval_is_learned_at_a_settlement(world):
    world.define(TWO.crosses_above("0.0005")).turn()
    world.state(A, 1, "0").state(B, 1, "0.001", hours=None, due=10)
    world.state(B, 11, "0.0002", hours=None, due=10 + 4 * HOUR).state(B, 15, "0.0003", hours=None, due=10 + 4 * HOUR)
    assert world.reach(30, A, B).values() == ["0.0006"]


@pytest.mark.parametrize(("rate", "fired"), [("0", [13]), (None, [])])
def test_that_a_spread_has_lasted_is_not_claimed_while_a_market_is_missing(world, rate, fired):
    world.define(TWO.crosses_above("0.0005").then_not(TWO.crosses_below("0.0005"), within="10s")).turn()
    world.state(A, 1, "0").state(B, 1, "0").state(A, 3, "0.001").state(B, 6, rate).state(B, 8, "0")
    assert world.reach(30, A, B).seconds() == fired


def test_a_lost_state_repeats_no_firing(world):
    world.define(TWO.crosses_above("0.0005")).turn()
    world.state(A, 1, "0").state(B, 1, "0").state(A, 3, "0.001").reach(10, A, B)
    world.lose_state().start().reach(20, A, B)
    assert world.seconds() == [3]


def test_a_basis_crosses_only_between_known_prices(world):
    world.define(when(A).basis_bps.crosses_below("-10")).turn()
    for second, (mark, index) in enumerate([(100, 100), (99, 0), (99, 100), (100, 100), (None, 100)], 1):
        world.state(A, second, mark_price=mark and str(mark), index_price=str(index))
    world.state(A, 6, mark_price="100", index_price="100").state(A, 7, mark_price="99.8", index_price="100")
    assert (world.reach(10, A).seconds(), world.values()) == ([3, 7], ["-100", "-20"])


def test_a_basis_that_has_crossed_during_a_gap_fires_late(world):
    world.define(when(A).basis_bps.crosses_above("20")).turn()
    world.state(A, 1, mark_price="100", index_price="100")
    world.state(A, 8, mark_price="100.5", index_price="100", after_gap=True).reach(10, A)
    assert [(event.fired_at, event.is_late) for event in world.fired()] == [(at(8), True)]


def test_a_spread_needs_the_feeds_of_all_its_markets_and_names_them():
    pattern = TWO.crosses_above("0.0005").build()
    compiled = compile_pattern(pattern)
    assert (compiled.tickers, compiled.feeds) == ((A, B), (f"{A}|derivative", f"{B}|derivative"))
    assert pattern_text(pattern) == f"funding_spread for 8h crosses above 0.0005 among {A}, {B}"


@pytest.mark.parametrize(
    ("subject", "reason"),
    [
        (when(A).funding_spread(), "at least two exchanges, got only BINANCE"),
        (when(A).funding_spread("nonsense"), r"other_tickers\[0\]"),
        (when(A).funding_spread(*[B] * 32), "at most 32 markets"),
        (when(A).funding_spread(B, funding_period="999d"), "funding_period_ms"),
    ],
)
def test_a_wrong_spread_is_refused(subject, reason):
    with pytest.raises(PatternError, match=reason):
        subject.crosses(1).build()
