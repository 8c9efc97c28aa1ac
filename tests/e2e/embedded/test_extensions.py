"""What is added as one folder and one registry line works through the whole platform."""

import csv
import json
import os
import subprocess
import sys
import time
from decimal import Decimal

import pytest

from ingestors.simulation.listings import MODEL_MARKETS
from ingestors.simulation.markets.market import ModelledMarket
from tests.support.platform import MINUTE_NS
from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]

TICKER = "BTC/USD.TOY"


@pytest.fixture(autouse=True)
def _plugins(plugin_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", plugin_path, prepend=os.pathsep)


def values(ticks):
    return [(tick.trade_id, tick.price, tick.amount) for tick in ticks]


def test_the_trades_of_a_new_exchange_are_read_live_replayed_and_stored(platform):
    platform.simulation("/control/drive", {"exchange": "toy", "symbols": ["BTC/USD"], "per_second": 20})
    with platform.client() as client, client.subscribe(TICKER) as ticks:
        live = [ticks.next(timeout=120) for _ in range(40)]
        sent = platform.simulation(f"/toy/trades?market=BTC/USD&id={live[0].trade_id}")[:40]
        assert values(live) == [(str(number), Decimal(price), Decimal(size)) for number, _, price, size, _ in sent]

        start_ns, end_ns = sent[0][1], sent[-1][1] + 1_000
        with client.subscribe(TICKER, start=live[0].time) as replayed:
            assert values(replayed.next(timeout=120) for _ in live) == values(live)

        def stored():
            return list(client.ticks(TICKER, start=start_ns // 1_000 * 1_000, end=end_ns, unit="ns"))

        wait_until(lambda: len(stored()) >= len(live), what="the ticks in their table", deadline_s=180)
        assert values(stored()[: len(live)]) == values(live)


def test_the_bars_of_a_new_exchange_are_fetched_and_stored(platform):
    end_ns = (time.time_ns() // MINUTE_NS - 600) * MINUTE_NS
    start_ns = end_ns - 30 * MINUTE_NS
    market = ModelledMarket(next(one for one in MODEL_MARKETS if one.listing.symbol == "ETH/USD"), seed=1)
    trades = market.trades(market.position_at(start_ns), market.position_at(end_ns))
    with platform.client() as client:
        bars = client.history("ETH/USD.TOY", start=start_ns, end=end_ns, unit="ns", timeout=180)
    assert (bars.status, bars.missing) == ("OK", ())
    assert sum(bar.volume for bar in bars) == Decimal(sum(trade.size_units for trade in trades)).scaleb(-8)


def test_a_new_kind_is_read_live_replayed_stored_and_fetched(platform):
    """A registry is fixed when it is imported, so the client is a process of its own."""
    platform.simulation("/control/drive", {"exchange": "toy", "symbols": ["ETH/USD"], "per_second": 20})
    ports = [str(platform.ports[name]) for name in ("request", "subscribe", "simulation", "web")]
    done = subprocess.run(
        [sys.executable, "-m", "tests.toy.read_bids", *ports], capture_output=True, text=True, timeout=280, check=False
    )
    assert done.returncode == 0, done.stderr
    watched = platform.command("watch", "ETH/USD.TOY|bid", "--count", "1", "--json", is_forked=False)
    assert json.loads(watched.stdout).keys() == {"kind", "time", "ticker", "bid"}, watched.stderr


def test_a_new_kind_is_imported_exported_and_undone(platform, tmp_path):
    ticker, data = "SOL/USD.TOY", ["--data", str(platform.folder)]
    (tmp_path / "own.csv").write_text("Time;Bid\n2024-01-01T00:00:00Z;10,5\n2024-01-01T00:00:01Z;-0,25\n")

    def run(*arguments):
        done = platform.command(*arguments, is_forked=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    assert json.loads(run("import", str(tmp_path / "own.csv"), "--ticker", ticker, "--json", *data))["added"] == 2
    run("export", ticker, "--kind", "bid", "--strict", "--output", str(tmp_path / "out.csv"))
    assert [row["bid"] for row in csv.DictReader((tmp_path / "out.csv").read_text().splitlines())] == ["10.5", "-0.25"]
    assert "deleted 2 rows" in run("import", "--undo", "own.csv", "--yes", *data)
    assert json.loads(run("import", str(tmp_path / "out.csv"), "--ticker", ticker, "--json", *data))["added"] == 2
