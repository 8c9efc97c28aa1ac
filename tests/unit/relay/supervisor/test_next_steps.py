"""The closing message of `relay up`."""

import pytest
from rich.console import Console

from relay.supervisor.commands import _print_next_steps
from relay.supervisor.settings import UpSettings


@pytest.mark.parametrize("live", [False, True])
def test_it_says_whether_prices_are_simulated(tmp_path, live):
    console = Console(width=200)
    with console.capture() as shown:
        _print_next_steps(UpSettings(data_folder=tmp_path, live=live), console)
    assert ("Prices are simulated" in shown.get(), "up --live" in shown.get()) == (not live, not live)


def test_it_suggests_only_exchanges_that_are_served(tmp_path):
    console = Console(width=200)
    with console.capture() as shown:
        _print_next_steps(UpSettings(data_folder=tmp_path, exchanges=("COINBASE", "OKX")), console)
    assert "watch BTC/USD.COINBASE BTC/USDT.OKX" in shown.get()
    assert "record add BTC/USD.COINBASE" in shown.get()
    assert "BINANCE" not in shown.get()
    assert "KRAKEN" not in shown.get()
