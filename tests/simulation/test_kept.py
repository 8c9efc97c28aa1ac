"""Pauses and connections that fall behind cost no delivered message."""

import asyncio
from collections import Counter
from contextlib import contextmanager

import pytest

from relay.model.ranges import Range, subtract
from relay_client import Quote, Tick
from tests.simulation import checks
from tests.simulation.deliveries import sequence_of
from tests.simulation.scheduler import DAY, MINUTE, MS, SECOND
from tests.simulation.steps import run_until, subscribed
from tests.simulation.world import World

UNDATED = ("BUSY/USDT.BINANCE|quote", "QUIET/USDT.BINANCE|quote")
with_and_without_lanes = pytest.mark.parametrize("seed", [3, 4])


@contextmanager
def _working(seed, *, ingestors=2, standby=False):
    world = World(seed, standby=standby, has_quote_times=False)
    del world.ingestors[ingestors:]
    with world.running():
        run_until(world, lambda: all(world.tables.rows[ticker] for ticker in world.markets), 5 * MINUTE)
        world.scheduler.run(20 * SECOND)
        yield world


def _pause(world, *parts):
    for part in parts:
        part.process.pause()
    world.scheduler.run(45 * SECOND)
    for part in parts:
        part.process.resume()
    world.scheduler.run(10 * SECOND)


def _missing_after_check(world, subscriber):
    """Assert that all messages since the subscription are stored; return the missing seconds of each feed."""
    within = Range(subscriber.since, world.scheduler.now)
    world.scheduler.run(MINUTE)
    assert [*world.scheduler.errors, *checks.safety(world), *world.live_books.violations] == []
    assert list(world.deliveries.violations(within.end_ns)) == []
    assert list(checks.progress(world, within.start_ns, within.end_ns)) == []
    trades = Counter((one.ticker, one.amount) for one in subscriber.events if isinstance(one, Tick))
    assert set(trades.values()) == {1}
    holes = {feed: subtract(within, world.tables.complete_time(feed)) for feed in world.recorded_feeds()}
    return {feed: sum(one.end_ns - one.start_ns for one in own) / SECOND for feed, own in holes.items() if own}


def _sockets(world):
    return [socket for exchange in world.exchanges.values() for socket in exchange.sockets]


@with_and_without_lanes
@pytest.mark.parametrize("standby", [False, True])
def test_a_pause_of_all_processes_leaves_only_the_time_of_undated_quotes_missing(seed, standby):
    with _working(seed, standby=standby) as world:
        subscriber = subscribed(world)
        _pause(world, world.manager, *world.ingestors)
        missing = _missing_after_check(world, subscriber)
        assert set(missing) <= set(UNDATED)
        assert 45 <= missing[UNDATED[0]] < 55
        late = world.tables.late[UNDATED[0]]
        merged = sorted([*late.items(), *world.tables.rows[UNDATED[0]].items()])
        sequences = [sequence_of(quote) for _, quote in merged]
        assert len(late) > 20
        assert sequences == list(range(sequences[0], sequences[-1] + 1))
        quotes = [one for one in subscriber.events if isinstance(one, Quote) and UNDATED[0].startswith(one.ticker)]
        assert {one.sequence for one in quotes}.isdisjoint(map(sequence_of, late.values()))


@with_and_without_lanes
def test_the_only_ingestor_keeps_its_feeds_through_a_pause(seed):
    with _working(seed, ingestors=1) as world:
        subscriber = subscribed(world)
        _pause(world, world.ingestors[0])
        assert set(_missing_after_check(world, subscriber)) <= set(UNDATED)


@with_and_without_lanes
@pytest.mark.parametrize("standby", [False, True])
@pytest.mark.parametrize("paused", [0, 1])
def test_a_paused_ingestor_stores_what_came_before_another_took_over(seed, standby, paused):
    with _working(seed, standby=standby) as world:
        subscriber = subscribed(world)
        _pause(world, world.ingestors[paused])
        missing = _missing_after_check(world, subscriber)
        # The moment at which one run follows the other is not proved.
        assert all(seconds < 10 for feed, seconds in missing.items() if "BUSY" in feed and feed not in UNDATED)
        assert not (standby and missing)


@with_and_without_lanes
def test_a_connection_that_stays_behind_is_replaced_and_read_to_its_end(seed):
    with _working(seed, ingestors=1) as world:
        subscriber = subscribed(world)
        slow = _sockets(world)
        for _ in range(80):
            for socket in slow:
                socket.down.latency += SECOND // 4
            world.scheduler.run(SECOND)
        world.scheduler.run(30 * SECOND)
        assert [socket.kind for socket in slow if socket in _sockets(world)] == []
        missing = _missing_after_check(world, subscriber)
        assert {feed for feed in missing if "BUSY" in feed or "quote" not in feed} == {UNDATED[0]}


def test_connections_to_an_exchange_that_is_late_itself_are_replaced_ever_less_often():
    with _working(4, ingestors=1) as world:
        seen = set()
        for tenths in range(3_000):
            for socket in _sockets(world):
                socket.down.latency = min(tenths * SECOND // 40, 7 * SECOND)
                seen.add(socket)
            world.scheduler.run(SECOND // 10)
        assert 2 <= Counter(socket.kind for socket in seen)["book"] // 2 <= 5
        assert [*world.scheduler.errors, *checks.safety(world), *world.live_books.violations] == []


def test_a_first_quote_from_rest_does_not_overtake_quotes_that_wait_in_a_batch():
    ticker = "QUIET/USDT.BINANCE"
    world = World(3, slack=10 * MS, pace=DAY // SECOND, has_quote_times=False)
    exchange = world.exchanges["BINANCE"]
    exchange.rest_latency = 0
    best_prices = exchange.best_prices

    async def just_after_two_changes(wanted):
        await asyncio.sleep(10)
        while len(exchange.markets[ticker].books) < 3:
            exchange._change_book(exchange.markets[ticker])
        await asyncio.sleep(0.03)
        return await best_prices(wanted)

    exchange.best_prices = just_after_two_changes
    with world.running({ticker: ["quote"]}):
        world.scheduler.run(30 * SECOND)
    assert [sequence_of(row) for _, row in sorted(world.tables.rows[f"{ticker}|quote"].items())] == [2, 3]


@with_and_without_lanes
@pytest.mark.parametrize("seconds", [1, 2.5])
def test_a_cut_during_a_short_pause_hides_no_undated_quote(seed, seconds):
    with _working(seed, ingestors=1) as world:
        [ingestor] = world.ingestors
        market = world.markets["BUSY/USDT.BINANCE"]
        exchange = world.exchanges["BINANCE"]
        ingestor.process.pause()
        exchange._change_book(market)
        world.scheduler.run(100 * MS)
        for socket in _sockets(world):
            socket.drop()
        world.scheduler.run(int(seconds * SECOND) // 2)
        exchange._change_book(market)
        lost = market.books[-1]
        world.scheduler.run(int(seconds * SECOND) // 2)
        ingestor.process.resume()
        world.scheduler.run(MINUTE)
        assert not any(one.start_ns <= lost.time_ns < one.end_ns for one in world.tables.complete_time(UNDATED[0]))
