"""A subscriber of trades can tell a quiet market from a silent socket within seconds."""

import pytest

from relay_client import StateChanged
from tests.simulation.scheduler import DAY, MINUTE, SECOND
from tests.simulation.steps import subscribed
from tests.simulation.world import World

TICKERS = ("QUIET/USDT.BINANCE", "QUIET/USDT.BYBIT")


def _quiet_world(seed, ticker):
    return World(seed, pace=DAY // SECOND).running({ticker: ["tick"]})


def _states(subscriber):
    return [event.state for event in subscriber.events if isinstance(event, StateChanged)]


@pytest.mark.parametrize("ticker", TICKERS)
@pytest.mark.parametrize("seed", [1, 2])
def test_quiet_trades_are_up_and_a_silent_socket_makes_them_mute(seed, ticker):
    with _quiet_world(seed, ticker) as world:
        subscriber = subscribed(world)
        world.scheduler.run(MINUTE)
        assert _states(subscriber) == []
        for socket in world.exchanges[ticker.rpartition(".")[2]].sockets:
            socket.down.stalled_until = world.scheduler.now + 6 * SECOND
        world.scheduler.run(4 * SECOND)
        assert _states(subscriber) == ["MUTE"]
        world.scheduler.run(10 * SECOND)
        assert _states(subscriber) == ["MUTE", "UP"]


def test_trades_without_a_subscriber_cost_no_such_pings():
    with _quiet_world(3, TICKERS[0]) as world:
        subscriber = subscribed(world)
        for socket in world.exchanges["BINANCE"].sockets:
            socket.down.stalled_until = world.scheduler.now + 6 * SECOND
        world.scheduler.run(14 * SECOND)
        assert _states(subscriber) == []
