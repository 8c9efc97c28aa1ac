"""Users' files and several tickers at once, through the running platform."""

import asyncio
import json
import subprocess

import pytest

from relay.errors import PeerError
from relay_client import AsyncClient, HistoryJoined, Tick
from tests.support.platform import RELAY
from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

OWN = "OWN/USD.ELSEWHERE"
SPAN = {"start": "2020-01-15T09:00Z", "end": "2020-01-15T09:02Z"}


def test_imported_bars_and_trades_are_served_without_an_exchange(platform, tmp_path):
    platform.wait_ready()
    (tmp_path / "bars.csv").write_text(
        "Date;Time;Open;High;Low;Close;Volume\n15.01.2020;10:00;1;2;1;1,5;3\n15.01.2020;10:01;1;2;1;2;4\n"
    )
    (tmp_path / "trades.csv").write_text("1579078801,1.5,3\n1579078861,2,4\n")
    for path in tmp_path.glob("*.csv"):
        done = platform.command("import", str(path), "--ticker", OWN, "--timezone", "Europe/Berlin")
        assert "2 added" in done.stdout, done.stderr
    with platform.client() as client:
        bars = client.history(OWN, **SPAN)
        assert ([str(bar.close) for bar in bars], bars.requests, bars.missing) == (["1.5", "2"], (), ())
        [longer] = client.history(OWN.lower(), period="2min", **SPAN)
        assert (longer.open, longer.close, longer.volume, longer.source) == (1, 2, 7, "ROLLUP")
        assert [tick.amount for tick in client.ticks(OWN, **SPAN)] == [3, 4]
        assert not client.ticks(OWN, **SPAN).is_simulated
        assert [type(item).__name__[-3:] for item in client.replay([OWN, f"{OWN}|ohlc:60"], **SPAN)] == [
            "ick",
            "Bar",
        ] * 2


def test_an_imported_ticker_is_neither_filled_nor_fed_by_the_simulation(platform, tmp_path):
    platform.wait_ready()
    ticker, span = "SHIB/USD.COINBASE", {"start": "2024-01-01T00:00Z", "end": "2024-01-01T00:06Z"}
    rows = [[1_704_067_200_000 + minute * 60_000, 129.0, 130.0, 128.0, 129.5, 10.0] for minute in (0, 1, 3, 4)]
    (tmp_path / "bars.json").write_text(json.dumps(rows))
    with platform.client() as client, client.subscribe(ticker, timeout=180) as subscription:
        invented = client.history(ticker, **span)
        assert (client.probe().is_simulated, invented.is_simulated) == (True, True)
        assert "simulated" in platform.command("history", ticker, "--start", span["start"], "--end", span["end"]).stdout
        done = platform.command("import", str(tmp_path / "bars.json"), "--ticker", ticker)
        assert "simulated bars" in done.stdout, done.stderr
        for refresh in (False, True):
            bars = client.history(ticker, **span, refresh=refresh)
            assert [str(bar.close) for bar in bars] == ["129.5"] * 4
            assert (bars.status, len(bars.missing), bars.is_simulated) == ("PARTIAL", 2, False)
            assert "imported" in bars.warning
        wait_until(
            lambda: subscription.next(timeout=0) is None and "imported" in repr(subscription.events()),
            what="the feed to be reported as down",
        )
        with client.subscribe(ticker, start=span["start"], timeout=180) as again:
            joined = next(item for item in again.items() if isinstance(item, Tick | HistoryJoined))
        assert (type(joined), "imported" in joined.text) == (HistoryJoined, True)


def test_several_tickers_come_at_once_and_are_found_by_other_names(platform):
    tickers = ["BTC/USDT.BINANCE", "BTC/USD.COINBASE"]
    asked = {"start": "2023-06-01", "end": "2023-06-02", "period": "1h"}

    async def again():
        async with AsyncClient(config_file=platform.folder / "run" / "relay.toml") as client:
            return await client.history(tickers, **asked)

    with platform.client() as client:
        found = client.history(tickers, **asked)
        assert {ticker: len(bars) for ticker, bars in found.items()} == dict.fromkeys(tickers, 24)
        assert asyncio.run(again()).to_arrow() == found.to_arrow()
        assert [one.ticker for one in client.symbols("XBT/USD", exchange="KRAKEN", timeout=180)] == ["BTC/USD.KRAKEN"]
        with pytest.raises(PeerError, match=r"did you mean BTC/USD\.KRAKEN"):
            client.subscribe("XBT/USD.KRAKEN", timeout=180)


def test_an_unreadable_recording_is_refused_before_anything_starts(tmp_path):
    (tmp_path / "bars.csv").write_text("date,open,high,low,close\n2024-01-01,1,2,1,2\n")
    (tmp_path / "up.toml").write_text("[up]\nseed = 2\n", encoding="utf-8-sig")
    command = [*RELAY, "up", "--config", "up.toml", "--replay", "bars.csv", "--ticker", "BTC/USDT.BINANCE"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.returncode, "expected a volume" in done.stderr, (tmp_path / ".data").exists()) == (2, True, False)
