"""The pump pauses until the next trade."""

from types import SimpleNamespace

import pytest

from ingestors.simulation.serving.socket_pump import SocketPump


def hub_with_trade_at(ms):
    return SimpleNamespace(clients=["one"], has_trade_before=lambda time_ns: ms * 10**6 < time_ns)


@pytest.mark.parametrize(("trades_ms", "pause_ms"), [([], 10), ([50], 10), ([9.5], 10), ([7.2, 3.5], 4), ([-2], 1)])
def test_a_pause_ends_within_a_millisecond_after_the_next_trade(trades_ms, pause_ms):
    pump = SocketPump([hub_with_trade_at(ms) for ms in trades_ms], clock=lambda: 0, wall_clock=lambda: 0)
    assert pump.pause_ms() == pause_ms
