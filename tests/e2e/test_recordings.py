"""A standing recording collects everything while no client is connected, across a downtime."""

import json
import time
from contextlib import closing
from decimal import Decimal

import pytest

from relay.errors import PeerError
from relay.model.ranges import Range
from relay.model.times import format_ns
from tests.support.platform import MINUTE_NS, Platform
from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]

TICKER, PATTERN = "DOGE/USDT.BINANCE", "DOGE/*.BINANCE"


def newest(platform):
    return platform.simulation("/binance/api/v3/trades?symbol=DOGEUSDT&limit=1")[0]["id"]


def stored(platform, first):
    with closing(platform.lake()) as lake:
        rows = lake.read_ticks(TICKER, within=Range(0, 4 * 10**18)).to_pylist()
    return [(row["trade_number"], row["price"], row["amount"]) for row in rows if row["trade_number"] >= first]


def is_noted_as_recorded(platform):
    with closing(platform.lake()) as lake:
        changes = lake.read_recording_changes().to_pylist()
    return [row["is_recorded"] for row in changes if (row["ticker"], row["kind"]) == (TICKER, "tick")][-1:] == [True]


def resumable(platform, first):
    """The manager learns where a new feed has begun from a heartbeat, and those are 250 trades apart."""
    wait_until(lambda: len(stored(platform, first)) > 750, what="a few heartbeats", deadline_s=180)


def check_equal_to_the_exchange(platform, first):
    last, traded = newest(platform), []
    while len(traded) <= last - first:
        page = platform.simulation(f"/binance/api/v3/historicalTrades?symbol=DOGEUSDT&fromId={first + len(traded)}")
        traded += [(row["id"], Decimal(row["price"]), Decimal(row["qty"])) for row in page if row["id"] <= last]
    wait_until(lambda: stored(platform, first)[: len(traded)] == traded, what="every trade", deadline_s=240)


def test_the_tables_equal_the_exchange_after_manager_and_ingestor_were_down(platform):
    platform.wait_ready()
    market = {"exchange": "binance", "symbols": ["DOGE/USDT"]}
    platform.simulation("/control/drive", market | {"per_second": 50})
    since_ns = (time.time_ns() // MINUTE_NS - 180) * MINUTE_NS
    try:
        tried = platform.command("record", "add", PATTERN, "--bars=1m", "--dry-run")
        assert "bars of 1 market: 34.6 kB a day" in tried.stdout, tried.stdout + tried.stderr
        assert PATTERN not in platform.command("record", "list", "--json").stdout
        added = platform.command(
            "record", "add", PATTERN.lower(), "--kind=tick", "--bars=1m", "--since", format_ns(since_ns)
        )
        assert f"{PATTERN} stands for 1 market now" in added.stdout, added.stderr
        assert "only spot markets match" in added.stdout
        start = newest(platform)
        first = wait_until(lambda: stored(platform, start), what="the first trades", deadline_s=180)[0][0]
        resumable(platform, first)
        with platform.unsupervised():
            platform.kill("ingestor")
            platform.kill("manager")
            missed = newest(platform) + 100
            wait_until(lambda: newest(platform) > missed, what="trades that nobody receives")
        check_equal_to_the_exchange(platform, first)

        with platform.client() as client:
            [entry] = client.recordings.list()
            assert (entry.name, entry.tickers, entry.periods, entry.user) == (PATTERN, (TICKER,), (60,), "local")
            wait_until(lambda: client.recordings.completeness(entry)["ohlc:1m"] == 1, what="the bars", deadline_s=180)
            bars, ticks = (client.inventory(PATTERN, kind=kind, since=entry.since)[0] for kind in ("ohlc", "tick"))
            assert (bars.span.start_ns, bars.period_seconds, ticks.ticker) == (since_ns, 60, TICKER)
            # Later bars may have been built from the live ticks, and those are not covered before they are fetched.
            assert all(hole.start_ns >= since_ns + 180 * MINUTE_NS for hole in bars.missing)
            assert client.ticks(TICKER, last="1m").is_simulated
            for typo in ("DOGE/USTD.BINANCE", "*/USTD.BINANCE"):
                with pytest.raises(PeerError, match="USTD"):
                    client.recordings.add(typo)
        wait_until(lambda: is_noted_as_recorded(platform), what="the recording's start in the tables", deadline_s=180)
        [listed] = json.loads(platform.command("record", "list", "--json").stdout)
        assert listed["completeness"].keys() == {"tick", "ohlc:1m"}
    finally:
        removed = platform.command("record", "remove", PATTERN)
        platform.simulation("/control/drive", market | {"per_second": 0})
    assert removed.returncode == 0, removed.stderr
    wait_until(lambda: not is_noted_as_recorded(platform), what="the recording's end in the tables", deadline_s=180)


@pytest.mark.release
def test_an_entry_of_the_settings_fills_a_downtime_of_the_whole_platform(tmp_path, monkeypatch):
    monkeypatch.setenv("MARKET_RELAY_SIMULATION_DRIVE", f"{TICKER} 50 {format_ns(int(time.time()) * 10**9)}")
    monkeypatch.setenv("RELAY_INGESTOR_FILL_TRADES_MAX", "10")
    (config := tmp_path / "relay.toml").write_text(f'[[up.recordings]]\nticker = "{PATTERN}"\n')
    with closing(Platform(tmp_path / "data", "--event-log", "embedded", "--config", str(config))) as platform:
        first = wait_until(lambda: stored(platform, 0), what="the first trades", deadline_s=240)[0][0]
        resumable(platform, first)
        platform.process.terminate(60)
        platform.start()
        check_equal_to_the_exchange(platform, first)
