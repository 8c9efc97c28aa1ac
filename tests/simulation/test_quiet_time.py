"""A quiet feed claims no time by a frame that was read late, or by a clock that is ahead."""

import pytest

from relay.protocol.topics import feed_name
from tests.simulation.exchange import Socket, _wall_ns
from tests.simulation.parts import store_markets
from tests.simulation.scheduler import DAY, MS, SECOND
from tests.simulation.world import World

BUSY = "BUSY/USDT:USDT.BYBIT"
QUIET = "QUIET/USDT:USDT.BYBIT"


def _is_complete(world, kind, time_ns):
    return any(one.start_ns <= time_ns < one.end_ns for one in world.tables.complete_time(feed_name(QUIET, kind)))


@pytest.mark.parametrize("seed", [2, 3])
@pytest.mark.parametrize(
    ("kind", "delay", "last_frame"),
    [
        ("liquidation", "pause", "ping"),
        ("liquidation", "stall", "ping"),
        ("liquidation", "pause", "data"),
        ("liquidation", "stall", "data"),
        ("tick", "pause", "ping"),
        ("tick", "two pauses", "ping"),
        ("tick", "stall", "ping"),
        ("tick", "pause without pongs", "ping"),
        ("liquidation", "pause without pongs", "ping"),
        ("tick", "stall without pongs", "ping"),
        ("liquidation", "stall without pongs", "ping"),
        ("tick", "stall without pongs", "data"),
        ("liquidation", "stall without pongs", "data"),
        ("tick", "pause", "data"),
        ("tick", "stall", "data"),
    ],
)
def test_the_time_after_a_cut_is_missing_although_an_earlier_frame_is_read_later(
    seed, kind, delay, last_frame, monkeypatch
):
    has_pongs = "without pongs" not in delay
    if not has_pongs:
        monkeypatch.setattr(Socket, "_on_pong", lambda self, _: self._call_owner("socket_alive", _wall_ns()))
    world = World(seed, pace=DAY // SECOND)
    del world.ingestors[1:]
    exchange = world.exchanges["BYBIT"]
    busy, quiet = (exchange.list_market(base, DAY, "USDT:USDT") for base in ("BUSY", "QUIET"))
    store_markets(world.tables, exchange)
    act = exchange.liquidate if kind == "liquidation" else exchange._trade
    with world.running({BUSY: [kind], QUIET: [kind]}):
        process = world.ingestors[0].process
        run = world.scheduler.run
        act(quiet)
        quiet_ns = world.scheduler.now + 5 * SECOND
        run(20 * SECOND)
        if not has_pongs:
            # Only a timestamp can show that nothing was held up.
            assert not _is_complete(world, kind, quiet_ns)
            act(busy)
        run(20 * SECOND)
        assert _is_complete(world, kind, quiet_ns)
        [socket] = exchange.sockets
        if delay.startswith("stall"):
            socket.down.stalled_until = world.scheduler.now + 9 * SECOND
        else:
            process.pause()
        socket.ping() if last_frame == "ping" else act(busy)
        run(100 * MS)
        socket.down.is_cut = True
        run(2 * SECOND)
        lost_ns = world.scheduler.now
        act(quiet)
        run(7 * SECOND)
        process.resume()
        if delay == "two pauses":
            run(500 * MS)
            process.pause()
            run(3 * SECOND)
            process.resume()
        run(14 * SECOND)
        assert world.scheduler.errors == []
        assert not _is_complete(world, kind, lost_ns)


@pytest.mark.parametrize("kind", ["liquidation", "tick"])
def test_a_pause_on_a_working_connection_leaves_no_time_missing(kind):
    world = World(2, pace=DAY // SECOND)
    del world.ingestors[1:]
    exchange = world.exchanges["BYBIT"]
    quiet = exchange.list_market("QUIET", DAY, "USDT:USDT")
    store_markets(world.tables, exchange)
    with world.running({QUIET: [kind]}):
        process = world.ingestors[0].process
        (exchange.liquidate if kind == "liquidation" else exchange._trade)(quiet)
        world.scheduler.run(10 * SECOND)
        process.pause()
        exchange.sockets[0].ping()
        world.scheduler.run(9 * SECOND)
        process.resume()
        resumed_ns = world.scheduler.now
        world.scheduler.run(40 * SECOND)
        [complete] = world.tables.complete_time(feed_name(QUIET, kind))
        assert complete.start_ns < resumed_ns - 9 * SECOND
        assert complete.end_ns > resumed_ns


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("ticker", ["QUIET/USDT.BINANCE", "QUIET/USDT.BYBIT"])
def test_a_clock_that_is_ahead_makes_no_future_time_quiet_for_a_subscribed_feed(seed, ticker):
    world = World(seed, pace=DAY // SECOND)
    del world.ingestors[1:]
    world.ingestors[0].host.offset = 30 * SECOND
    exchange = world.exchanges[ticker.rpartition(".")[2]]
    with world.running({ticker: ["tick"]}):
        world.subscribe(ticker, "tick", is_on=True)
        for _ in range(5):
            world.scheduler.run(2 * SECOND)
            exchange._trade(exchange.markets[ticker])
        world.scheduler.run(40 * SECOND)
        behind_ns = world.scheduler.now - world.tables.complete_time(ticker)[-1].end_ns
        assert 0 < behind_ns < 30 * SECOND
