"""Against an exchange that remembers its book, no live or stored book or quote is wrong, and few are unavailable."""

import asyncio
import random
from dataclasses import replace
from functools import wraps
from itertools import pairwise

import pytest

from ingestors.engine.values import ListingStatus
from ingestors.feeds.engine.values import BadMessage, Connected, Messages
from relay.model.books.stored import missing_of
from relay.model.ranges import Range
from relay.protocol.v1.book_pb2 import Quote
from relay_client import BookUnavailable
from tests.support.exchanges.true_exchange import S
from tests.support.feeds.true_world import START_NS, TrueWorld
from tests.support.seeds import seeds

LIVE = ("book", "depth", "quote")
STORED = ("sampled", "updates", "quotes")
BOTH_MARKET_TYPES = pytest.mark.parametrize("is_contract", [False, True], ids=["spot", "contract"])


def in_loop(test):
    @wraps(test)
    def run(**arguments):
        asyncio.run(test(**arguments))

    return run


async def started(*bases, **options):
    world = TrueWorld(bases or ("BTC", "ETH"), **options)
    await world.run(4, is_judged=False)
    return world


async def finish(world):
    """Let the quiet market send again, judge what is stored, and see that everything has come back."""
    end_ns = world.now_ns
    await world.run(35 if len(world.tickers) > 1 or "ETH" in world.tickers[0] else 3)
    world.judge_stored(START_NS + 4 * S, end_ns // S * S)
    assert world.judge.wrong == []
    assert all(world.shown(way, ticker) for way in LIVE for ticker in world.tickers)


def losses(world, way="book"):
    """Return why the first market became unavailable after it had been there."""
    events = world.subscribers[way, world.tickers[0]].events
    return [event.reason for event in events if isinstance(event, BookUnavailable) and "waiting" not in event.reason]


@pytest.mark.parametrize("bases", [("BTC", "ETH"), ("ETH",)], ids=["shared", "quiet alone"])
@pytest.mark.parametrize(("is_contract", "offset_s"), [(False, 30), (False, -30), (True, 0)])
@in_loop
async def test_without_faults_every_answer_is_right_whatever_the_hosts_clock(bases, is_contract, offset_s):
    world = await started(*bases, is_contract=is_contract, offset_ns=offset_s * S)
    await world.run(45)
    await finish(world)
    assert [world.judge.share_right(way) for way in (*LIVE, *STORED)] == [1] * 6
    for times in world.pings.values():
        assert all(later - earlier >= S for earlier, later in pairwise(times))


@BOTH_MARKET_TYPES
@pytest.mark.parametrize("base", ["BTC", "ETH"])
@in_loop
async def test_a_half_open_connection_is_reported_within_three_seconds_and_replaced(base, is_contract):
    world = await started(base, is_contract=is_contract)
    world.exchange.half_open()
    await world.run(3)
    assert [world.shown(way, world.tickers[0]) for way in LIVE] == [None] * 3
    assert "silent for 3 s" in losses(world)[0]
    await world.run(12)
    assert world.shown("book", world.tickers[0])
    await finish(world)


@BOTH_MARKET_TYPES
@pytest.mark.parametrize("fault", ["stall", "pause"])
@in_loop
async def test_a_backlog_is_not_shown_as_current_and_costs_no_stored_book(fault, is_contract):
    world = await started(is_contract=is_contract)
    (world.pause if fault == "pause" else world.exchange.stall)(8)
    await world.run(10)
    assert world.shown("book", world.tickers[0])
    await finish(world)
    assert world.judge.share_right("sampled") == 1
    # Only spot quotes lack the exchange's time.
    assert (world.judge.share_right("quotes") == 1) == is_contract


@in_loop
async def test_messages_that_the_exchange_holds_back_are_late_although_it_answers_pings():
    world = await started("BTC", is_contract=True)
    for seconds in range(1, 21):
        # The queue grows slowly, so the connection is never silent.
        world.exchange.lag(seconds / 3)
        await world.run(1)
    await world.run(60)
    assert [world.shown(way, world.tickers[0]) for way in LIVE] == [None] * 3
    assert losses(world) == ["the exchange's messages arrive 3 s late or more"]
    world.exchange.lag(0)
    await world.run(8)
    await finish(world)


@BOTH_MARKET_TYPES
@pytest.mark.parametrize("base", ["BTC", "ETH"])
@in_loop
async def test_a_slow_link_stays_valid(base, is_contract):
    world = TrueWorld([base], is_contract=is_contract)
    world.exchange.slow_down(1.1)
    await world.run(6, is_judged=False)
    await world.run(40)
    assert [world.judge.share_right(way) for way in LIVE] == [1] * 3


@in_loop
async def test_a_link_at_the_limit_does_not_flap():
    world = await started("ETH")
    for turn in range(30):
        world.exchange.slow_down(1.45 if turn % 2 else 1.25)
        await world.run(2)
    assert len(losses(world)) == 1


@in_loop
async def test_the_quiet_time_after_a_lost_delta_is_withdrawn_when_the_next_one_shows_the_loss():
    world = await started()
    quiet = world.exchange.markets["ETHUSDT"]
    world.exchange.lose("ETHUSDT")
    await world.run(65)
    await finish(world)
    [(lost_ns, revealed_ns)] = quiet.losses
    [gap] = missing_of(world.reader(world.tickers[1], 2), Range(START_NS + 2 * S, START_NS + 69 * S))
    assert gap.start_ns == quiet.at(lost_ns - 1).time_ns
    assert revealed_ns <= gap.end_ns < revealed_ns + 12 * S


@pytest.mark.parametrize("seconds", [20, 300, -20])
@in_loop
async def test_one_wrong_timestamp_moves_no_other_row_and_costs_less_than_a_second(seconds):
    world = await started("BTC", is_contract=True)
    world.exchange.misdate("BTCUSDT", seconds)
    await world.run(25)
    await finish(world)
    assert [world.judge.share_right(way) for way in LIVE] == [1] * 3
    assert all(world.judge.counts[way]["unavailable"] <= 1 for way in STORED)


@pytest.mark.parametrize("seconds", [30, -30])
@in_loop
async def test_a_step_of_the_hosts_clock_changes_nothing(seconds):
    world = await started(is_contract=True)
    await world.run(5)
    world.set_clock(seconds)
    await world.run(40)
    await finish(world)
    assert [world.judge.share_right(way) for way in LIVE] == [1] * 3
    assert world.judge.share_right("sampled") == 1


@BOTH_MARKET_TYPES
@in_loop
async def test_a_quiet_book_loses_no_time_when_its_host_is_behind_and_its_updates_are_now_and_then_late(is_contract):
    world = await started(is_contract=is_contract, offset_ns=-20 * S)
    for latency_s in (0, 1.1, 0, 1.1, 0):
        world.exchange.slow_down(latency_s)
        await world.run(20)
    await finish(world)
    assert world.judge.share_right("sampled") == 1


@pytest.mark.parametrize("steps", [30, 130, -130])
@in_loop
async def test_no_level_beyond_the_snapshots_range_is_shown(steps):
    world = await started("BTC")
    await world.run(10)
    world.exchange.jump("BTCUSDT", steps)
    await world.run(10)
    await finish(world)


@pytest.mark.parametrize("how", ["expired", "delisted"])
@in_loop
async def test_the_book_and_the_quote_of_a_market_that_has_ended_end_too(how):
    world = await started("ETH", is_contract=True, expires_ns=START_NS + 15 * S if how == "expired" else None)
    [ticker] = world.tickers
    await world.run(10)
    assert all(world.shown(way, ticker) for way in LIVE)
    for feed in world.feeds.values() if how == "delisted" else ():
        feed.market.listing = replace(world.listings[ticker], status=ListingStatus.DELISTED)
    await world.run(60)
    assert [world.shown(way, ticker) for way in LIVE] == [None] * 3
    assert [how in reason for reason in losses(world)] == [True]
    assert missing_of(world.reader(ticker), Range(START_NS + 15 * S, world.now_ns)) == [
        Range(START_NS + 15 * S, world.now_ns)
    ]


@pytest.mark.parametrize("seed", seeds(2, 1216692732, 1490737678, new=97))
@in_loop
async def test_nothing_is_wrong_under_any_mix_of_faults(seed):
    choose = random.Random(seed)
    world = await started(is_contract=seed % 2 == 0, offset_ns=choose.choice((0, 30, -30)) * S, seed=seed)
    exchange = world.exchange

    def misdate():
        seconds = choose.choice((15, -15))
        # The first quote of a subscription may rightly have the time of an old change, so nothing can refute it.
        if seconds > 0 or world.shown("quote", world.tickers[0]):
            exchange.misdate("BTCUSDT", seconds)

    faults = [
        exchange.half_open,
        exchange.disconnect,
        lambda: exchange.stall(choose.uniform(0.5, 15)),
        lambda: world.pause(choose.randrange(1, 15)),
        lambda: exchange.lose(choose.choice(list(exchange.markets))),
        misdate,
        lambda: exchange.jump(choose.choice(list(exchange.markets)), choose.choice((60, -60, 130))),
    ]
    for fault in choose.sample(faults * 2, 2 * len(faults)):
        fault()
        await world.run(choose.randrange(2, 25))
    await world.run(65)
    await finish(world)
    assert all(world.judge.share_right(way) > 0.4 for way in (*LIVE, *STORED)), world.judge.counts


@in_loop
async def test_a_step_of_the_hosts_clock_proves_no_quote_of_the_future():
    world = await started("ETH", is_contract=True)
    await world.run(5)
    world.set_clock(300)
    await world.run(12)
    world.exchange.half_open()
    await world.run(3)
    [feed] = [one for name, one in world.feeds.items() if "quote" in name]
    assert 0 < feed._engine.quiet_until_ns <= world.now_ns


@in_loop
async def test_a_run_that_the_rest_of_an_ended_subscription_begins_does_not_reach_into_the_next():
    world = await started("BTC")
    (ticker,) = world.tickers
    feed = world.feeds[f"{ticker}|quote"]
    feed.on_event(BadMessage(ticker, "unreadable"))
    feed.on_event(Messages(ticker, [Quote(ticker=ticker, timestamp=world.now_ns, received_at=world.now_ns)]))
    assert not feed.is_waiting
    feed.on_event(Connected(ticker))
    assert feed.is_waiting
