"""An unmodified freqtrade gets through the relay what it gets from the same stand-in exchange without it."""

import json
import os
import signal
import subprocess
import sys
import zipfile
from pathlib import Path

import pandas as pd
import pytest

from tests.e2e.test_ccxt import on_the_stand_in
from tests.support.other_programs import installed
from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(3_600)]

PAIRS = {"spot": "ETH/USDT", "futures": "BTC/USDT:USDT"}
DAYS = ("--timerange", "20230301-20230304")
STRATEGY = """
from freqtrade.strategy import IStrategy

class Swing(IStrategy):
    timeframe = "5m"
    stoploss = -0.01
    # The simulated market may be calm for days, so every trade ends after three hours.
    minimal_roi = {"0": 0.004, "180": -1}

    def populate_indicators(self, frame, metadata):
        return frame

    def populate_entry_trend(self, frame, metadata):
        return frame.assign(enter_long=1)

    def populate_exit_trend(self, frame, metadata):
        return frame
"""


class Freqtrade:
    """A user's folder. With ``is_relayed`` every command goes through ``relay run``."""

    def __init__(self, platform, folder, mode, *, is_relayed):
        self.platform, self.folder, self.is_relayed = platform, folder, is_relayed
        exchange = {"name": "binance", "pair_whitelist": [PAIRS[mode]], "only_from_ccxt": True, "enable_ws": False}
        pricing = {"price_side": "other", "use_order_book": mode == "futures"}
        config = {
            "exchange": exchange | ({} if is_relayed else {"ccxt_config": on_the_stand_in(platform)}),
            "pairlists": [{"method": "StaticPairList"}],
            "trading_mode": mode,
            "margin_mode": "isolated",
            "dry_run": True,
            "db_url": f"sqlite:///{folder}/trades.sqlite",
            "initial_state": "running",
            "stake_currency": "USDT",
            "stake_amount": 500,
            "max_open_trades": 1,
            "fee": 0.0005,
            "entry_pricing": pricing,
            "exit_pricing": pricing,
        }
        (folder / "strategies").mkdir(parents=True)
        (folder / "config.json").write_text(json.dumps(config))
        (folder / "strategies" / "swing.py").write_text(STRATEGY)

    def arguments(self, *step):
        program = str(installed("freqtrade").with_name("freqtrade"))
        return [program, *step, "--userdir", str(self.folder), "-c", str(self.folder / "config.json")]

    def run(self, *step):
        if self.is_relayed:
            done = self.platform.command("run", "--simulated", "--", *self.arguments(*step), deadline_s=900)
            assert "relay run: refused" not in done.stderr, done.stderr[-3_000:]
        else:
            done = subprocess.run(self.arguments(*step), capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr[-3_000:]

    def files(self):
        return {path.name: pd.read_feather(path) for path in (self.folder / "data").rglob("*.feather")}

    def backtest(self):
        self.run("backtesting", "--strategy", "Swing", *DAYS)
        [result] = (self.folder / "backtest_results").glob("*.zip")
        with zipfile.ZipFile(result) as archive:
            return json.loads(archive.read(f"{result.stem}.json"))["strategy"]["Swing"]["trades"]


@pytest.mark.parametrize("mode", PAIRS)
def test_downloads_and_backtests_are_equal_with_and_without_the_relay(platform, tmp_path, mode):
    platform.wait_ready()
    plain = Freqtrade(platform, tmp_path / "plain", mode, is_relayed=False)
    relayed = Freqtrade(platform, tmp_path / "relayed", mode, is_relayed=True)
    exported = Freqtrade(platform, tmp_path / "exported", mode, is_relayed=True)
    for one in (plain, relayed):
        one.run("download-data", "-t", "5m", *DAYS)
    theirs, ours = plain.files(), relayed.files()
    assert (ours.keys(), len(ours)) == (theirs.keys(), 3 if mode == "futures" else 1)
    for name, frame in theirs.items():
        pd.testing.assert_frame_equal(ours[name], frame, obj=name)
    span = ("--start", "2023-03-01", "--end", "2023-03-04T01:00Z", "--period", "5m")
    output = ("--format", "freqtrade", "--output", str(exported.folder / "data" / "binance"))
    done = platform.command("export", f"{PAIRS[mode]}.BINANCE", *span, *output, "--strict")
    assert done.returncode == 0, done.stderr
    trades = plain.backtest()
    assert len(trades) > 10
    assert any(trade["funding_fees"] for trade in trades) == (mode == "futures")
    assert relayed.backtest() == exported.backtest() == trades


@pytest.mark.parametrize("mode", PAIRS)
def test_a_dry_run_opens_a_trade_and_no_call_is_refused(platform, tmp_path, mode):
    platform.wait_ready()
    bot = Freqtrade(platform, tmp_path / "bot", mode, is_relayed=True)
    relay = [str(Path(sys.executable).with_name("relay")), "run", "--simulated", "--"]
    environment = os.environ | platform.environment | {"RELAY_CONFIG": str(platform.folder / "run" / "relay.toml")}
    log = tmp_path / "log"
    with log.open("w") as output:
        running = subprocess.Popen(
            [*relay, *bot.arguments("trade", "--strategy", "Swing")], stderr=output, env=environment
        )
    try:
        wait_until(lambda: "has been fulfilled" in log.read_text(), what="a filled order", deadline_s=900, every_s=1)
    finally:
        running.send_signal(signal.SIGTERM)
        running.wait()
    assert "relay run: served: " in log.read_text()
    assert "relay run: refused" not in log.read_text()
