"""Triggers on the mid price and the spread."""

import uuid

import pytest

from relay.model.kinds.registry import QUOTE
from relay.patterns.compile import PatternError, compile_pattern
from relay.patterns.series import unsupported_series_reason
from relay.protocol.envelope import encode_record
from relay.protocol.record_batch import encode_record_batch
from relay.protocol.v1 import book_pb2, contract_pb2, market_pb2
from relay_client.pattern_builder import when
from tests.unit.spark_jobs.triggers.job_world import BTC, IDS, JobWorld, at


class QuoteWorld(JobWorld):
    last = 0

    def quote(self, seconds, bid, ask, *, after_gap=False):
        self.last += 1 + 100 * after_gap
        sides = {"bid_price": bid, "bid_amount": 1, "ask_price": ask, "ask_amount": int(ask > 0)}
        quote = book_pb2.Quote(ticker=BTC, timestamp=at(seconds), number=self.last, **sides)
        self.log.append(
            QUOTE.log_topic, key=BTC.encode(), value=encode_record_batch(QUOTE.type_id, [quote.SerializeToString()])
        )
        return self

    def reach(self, seconds):
        heartbeat = market_pb2.Heartbeat(
            source="INGESTOR", ticker=BTC, feed="quote", exchange_time_reached=at(seconds), last_trade_id=str(self.last)
        )
        self.log.append(QUOTE.log_topic, key=BTC.encode(), value=encode_record(heartbeat))
        return self.turn()


@pytest.fixture
def world(tmp_path):
    return QuoteWorld(tmp_path).start()


def test_the_mid_crosses_a_level_exactly_and_trades_do_not_count(world):
    world.define(when(BTC).mid.crosses_above("100.5")).define(when(BTC).crosses_above("100.5"), IDS[1]).turn()
    world.tick(1, 1).tick(1.5, 200).heartbeat(20)
    world.quote(1, 99, 101).quote(2, 100, 101).quote(3, 101, 102).reach(20)
    [event] = world.fired()
    assert (event.ticker, event.matched[0].series, event.matched[0].price) == (BTC, "mid", "101.5")
    assert (world.seconds(), world.seconds(IDS[1])) == ([3], [1.5])


def test_no_crossing_is_inferred_across_a_gap_or_an_empty_side_also_after_a_restart(world):
    world.define(when(BTC).spread_bps.crosses(150)).turn()
    world.quote(1, 100, 101).reach(5).start()
    world.quote(6, 100, 102, after_gap=True).quote(7, 100, 0).quote(8, 100, 101).reach(11).start()
    world.quote(12, 100, 102).reach(20)
    assert world.seconds() == [12]


@pytest.mark.parametrize(("after_gap", "fired"), [(False, [12]), (True, [])])
def test_an_absence_is_not_claimed_across_a_gap(world, after_gap, fired):
    spread = when(BTC).spread
    world.define(spread.crosses_above(2).then_not(spread.crosses_below(2), within="10s")).turn()
    world.quote(1, 100, 101).quote(2, 100, 103).quote(8, 100, 104, after_gap=after_gap).reach(30)
    assert world.seconds() == fired


def test_a_funding_rate_or_open_interest_that_crosses_during_a_gap_fires_once_and_late(world):
    world.define(when(BTC).funding_rate.crosses_below(0)).define(when(BTC).open_interest.crosses("1000"), IDS[1]).turn()
    states = [(1, "0.0001", "900"), (2, "0.0001", "900"), (50, "-0.0002", "1100"), (51, "-0.0002", "900")]
    for number, rate, interest in states:
        numbers = {"funding_rate": rate, "open_interest": interest}
        state = contract_pb2.DerivativeTicker(ticker=BTC, timestamp=at(number), number=number, **numbers)
        world.log.append(QUOTE.log_topic, key=BTC.encode(), value=encode_record(state))
        world.turn().start()
    reached = {"feed": "derivative", "exchange_time_reached": at(70), "last_trade_id": "51"}
    heartbeat = market_pb2.Heartbeat(source="INGESTOR", ticker=BTC, **reached)
    world.log.append(QUOTE.log_topic, key=BTC.encode(), value=encode_record(heartbeat))
    world.turn()
    assert [world.seconds(one) for one in IDS[:2]] == [[50], [50, 51]]
    assert [event.is_late for one in IDS[:2] for event in world.fired(one)] == [True, True, False]


def test_only_a_perpetual_has_a_funding_rate():
    assert "expires" in unsupported_series_reason("BTC/USDT:USDT-260327.BINANCE|funding_rate")
    assert not unsupported_series_reason("BTC/USDT:USDT-260327.BINANCE|open_interest")
    assert not unsupported_series_reason("BTC/USDT:USDT.BINANCE|funding_rate")


def test_a_series_needs_the_quotes_feed_and_a_known_name():
    pattern = compile_pattern(when(BTC).mid.crosses(1).then(when(BTC).crosses(1)).build())
    assert (pattern.tickers, pattern.feeds) == ((BTC,), (BTC, f"{BTC}|quote"))
    with pytest.raises(PatternError, match="mid, spread"):
        when(BTC).series("midd").crosses(1).build()


def test_funding_crosses_zero_and_mark_price_and_open_interest_their_levels(world):
    world.define(when(BTC).funding_rate.crosses_below(0)).define(when(BTC).mark_price.crosses_above("100.5"), IDS[1])
    world.define(when(BTC).open_interest.crosses("1000"), third := str(uuid.UUID(int=99))).turn()
    states = [("0.0001", "100", None), ("-0.0000000000000012345678", "100.5", "999"), ("-0.1", "101", "1e4")]
    for number, (rate, mark, interest) in enumerate(states, 1):
        numbers = {"funding_rate": rate, "mark_price": mark, "open_interest": interest}
        state = contract_pb2.DerivativeTicker(ticker=BTC, timestamp=at(number), number=number, **numbers)
        world.log.append(QUOTE.log_topic, key=BTC.encode(), value=encode_record(state))
    reached = {"feed": "derivative", "exchange_time_reached": at(20), "last_trade_id": "3"}
    heartbeat = market_pb2.Heartbeat(source="INGESTOR", ticker=BTC, **reached)
    world.turn().start().log.append(QUOTE.log_topic, key=BTC.encode(), value=encode_record(heartbeat))
    world.turn()
    assert [world.seconds(one) for one in (*IDS, third)] == [[2], [3], [3]]
    assert world.fired()[0].matched[0].price == "-0.000000000000001235"
