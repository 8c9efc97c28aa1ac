"""A quiet market's channel is mute from the start of an attempt, so only the feed knows which trade was the last."""

import pytest

from tests.simulation.scheduler import DAY, MINUTE, SECOND
from tests.simulation.steps import run_until
from tests.simulation.world import World


def _trade_while_mute(world, name, end):
    exchange = world.exchanges[name]
    market = exchange.markets[f"QUIET/USDT.{name}"]
    exchange._trade(market)
    world.scheduler.run(10 * SECOND)
    [old] = [one for one in world.ingestors if market.ticker in one.live.attempts]
    [new] = [one for one in world.ingestors if one is not old]
    getattr(old, end)()
    run_until(world, lambda: (one := new.live.attempts.get(market.ticker)) and one.feed._engine.expected)
    assert not new.counters.get(f"live.{name.lower()}.stalled")
    for socket in exchange.sockets:
        if socket.kind == "tick" and market.ticker in socket.tickers:
            socket.tickers.remove(market.ticker)
    exchange._trade(market)
    world.scheduler.run(2 * MINUTE)
    return market, new.live.attempts[market.ticker].feed


def _quiet_world():
    return World(1, slack=SECOND, pace=DAY // SECOND).running()


@pytest.mark.parametrize("end", ["kill", "stop"])
def test_a_trade_before_the_first_poll_is_fetched(end):
    with _quiet_world() as world:
        market, _ = _trade_while_mute(world, "BINANCE", end)
        assert sorted(world.tables.rows[market.ticker]) == [trade.trade_id for trade in market.trades]


@pytest.mark.parametrize("end", ["kill", "stop"])
def test_without_ids_it_comes_from_the_recent_trades(end):
    with _quiet_world() as world:
        market, feed = _trade_while_mute(world, "BYBIT", end)
        stored = sorted(row.amount for row in world.tables.rows[market.ticker].values())
        assert (stored, feed.status()["open_gaps"]) == ([trade.serial for trade in market.trades], 0)
