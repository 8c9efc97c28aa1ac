"""A book's next update confirms the silence of its quotes, or shows a loss, also while REST fails."""

from contextlib import contextmanager

import pytest

from relay.model.ranges import Range, subtract
from tests.simulation import checks
from tests.simulation.scheduler import MINUTE, MS, SECOND
from tests.simulation.world import World

QUIET = "QUIET/USDT.BINANCE"
STILL = "STILL/USDT.BINANCE"


def _sockets(world, *kinds):
    return [one for exchange in world.exchanges.values() for one in exchange.sockets if one.kind in kinds]


def _missing(world, within):
    feeds = [feed for feed in world.recorded_feeds() if "|" in feed]
    for ticker in world.markets:
        world.tables.check_quotes(ticker)
    return {feed: holes for feed in feeds if (holes := subtract(within, world.tables.complete_time(feed)))}


def _fail_rest(world, duration):
    outage = Range(world.scheduler.now, world.scheduler.now + duration)
    for is_down, time in ((True, duration), (False, 40 * SECOND)):
        for exchange in world.exchanges.values():
            exchange.is_rest_down = is_down
        world.scheduler.run(time)
    assert [*world.scheduler.errors, *checks.safety(world), *world.deliveries.violations(outage.end_ns)] == []
    return outage


@pytest.mark.parametrize(("seed", "has_quote_times", "slower"), [(1, False, "book"), (2, True, "quote")])
def test_no_time_is_missing_while_rest_fails_for_ten_minutes(seed, has_quote_times, slower):
    world = World(seed, has_quote_times=has_quote_times)
    with world.running({QUIET: ["tick", "quote", "book"], "QUIET/USDT.BYBIT": ["quote", "book"]}):
        for socket in _sockets(world, slower):
            socket.down.latency = 400 * MS
        outage = _fail_rest(world, 10 * MINUTE)
        assert _missing(world, outage) == {}
        if has_quote_times:
            earlier = Range(outage.start_ns, outage.end_ns - 3 * MINUTE)
            assert subtract(earlier, world.tables.check_quotes(QUIET)) == []


def test_the_silences_of_quiet_quotes_are_received_without_any_witness():
    with World(2).running({QUIET: ["quote"]}) as world:
        world.scheduler.run(3 * MINUTE)
        assert _missing(world, _fail_rest(world, 10 * MINUTE)) == {}


@contextmanager
def _unproved_silence():
    """Yield the world, and a function that changes the best levels of a market that is otherwise still."""
    with World(2).running({}) as world:
        exchange = world.exchanges["BINANCE"]
        market = exchange.list_market("STILL", 10_000 * MINUTE)
        world.record(STILL, ["quote", "book"])
        world.scheduler.run(10 * SECOND)
        exchange._change_book(market)
        exchange.is_rest_down = True
        world.scheduler.run(20 * SECOND)
        yield world, lambda: exchange._change_book(market)


@pytest.mark.parametrize(
    ("muted", "resumed"), [(["quote"], ["quote"]), (["quote", "book"], ["quote"]), (["quote", "book"],) * 2]
)
def test_a_change_that_a_mute_channel_has_left_out_is_missing(muted, resumed):
    with _unproved_silence() as (world, change):
        for socket in _sockets(world, *muted):
            socket.mute(STILL)
        change()
        lost = Range(world.scheduler.now, world.scheduler.now + 5 * SECOND)
        world.scheduler.run(5 * SECOND)
        for socket in _sockets(world, *resumed):
            socket.tickers[:] = [STILL]
        change()
        world.scheduler.run(25 * SECOND)
        assert _missing(world, lost)[f"{STILL}|quote"] == [lost]
        assert world.tables.has_row(f"{STILL}|quote", lost.end_ns, world.scheduler.now)


def test_a_quote_after_a_long_silence_is_stored_when_its_connection_ends():
    with _unproved_silence() as (world, change):
        changed_ns = world.scheduler.now
        change()
        for socket in _sockets(world, "quote"):
            socket.drop()
        world.scheduler.run(10 * SECOND)
        assert world.tables.has_row(f"{STILL}|quote", changed_ns, world.scheduler.now)


def test_quotes_follow_their_book_to_another_ingestor_without_a_gap():
    with World(1).running({QUIET: ["quote"]}) as world:
        since_ns = world.scheduler.now
        first, second = sorted(world.ingestors, key=lambda one: not one.live.attempts)
        world.manager.service._broker.slots.park(first.name, "BINANCE", until_ns=since_ns + 5 * SECOND)
        world.record(QUIET, ["book"])
        world.scheduler.run(40 * SECOND)
        assert (len(first.live.attempts), len(second.live.attempts)) == (0, 2)
        assert _missing(world, _fail_rest(world, MINUTE)) == {}
        assert len(world.tables.runs(f"{QUIET}|quote")) == 1
