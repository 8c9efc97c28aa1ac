"""A damaged batch in either event log, and a folder that changes its log."""

from contextlib import closing

import pytest

from relay_client import Tick
from tests.e2e import test_kill_matrix, test_triggers
from tests.support.accelerator import accelerator
from tests.support.platform import Platform
from tests.support.processes import wait_until
from tests.support.servers.kafka import overwrite_batches

accelerator()
pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]


def damage_a_batch(platform, log_folder, damage):
    """Damage trades that the jobs have not read: bars and archive get them all the same, and clients once."""
    ticker, ticks, bars = "DOGE/USDT.BINANCE", [], {}
    with platform.client() as client, client.subscribe([ticker, f"{ticker}|ohlc:1"], timeout=180) as items:

        def read():
            while (item := items.next(timeout=0)) is not None:
                if isinstance(item, Tick):
                    ticks.append(item)
                elif item.is_final:
                    bars[item.start] = item
            return len(ticks)

        def await_ticks(count):
            wanted = read() + count
            wait_until(lambda: read() >= wanted, what="trades", deadline_s=180)

        platform.simulation("/control/drive", {"exchange": "binance", "symbols": ["DOGE/USDT"], "per_second": 20})
        wait_until(
            lambda: read() and len(bars) > 2 and len(client.ticks(ticker, last="1m")), what="bars", deadline_s=300
        )
        with platform.stopped("history"):
            await_ticks(40)
            first = ticks[-1]
            segments = {
                path: path.stat().st_size for path in (platform.folder / log_folder).glob("market-tick-*/*.log")
            }
            await_ticks(40)
            for path, size in segments.items():
                damage(path, size)
            await_ticks(40)
        start, end = first.time.replace(microsecond=0), ticks[-1].time.replace(microsecond=0)

        def is_whole():
            read()
            traded = [tick.trade_id for tick in ticks if start <= tick.time < end]
            made = sum(bar.trades for at, bar in bars.items() if start <= at < end and not bar.incomplete)
            return made == len(traded) and [t.trade_id for t in client.ticks(ticker, start=start, end=end)] == traded

        wait_until(is_whole, what="every trade in its bar and in the archive", deadline_s=300, every_s=0.5)
    assert len({tick.trade_id for tick in ticks}) == len(ticks)
    # The job that passes the damage first has the trades fetched, and the other may then see no hole.
    counters = platform.counters("history")
    assert counters.get("bars.holes.found") or counters.get("ticks.holes.found")


@pytest.mark.release
def test_trades_of_a_damaged_batch_are_fetched_again_on_kafka(tmp_path, monkeypatch):
    # Spark reads every micro-batch, and its consumer fails where the driver's skips.
    monkeypatch.setenv("RELAY_JOB_DRIVER_TICKS_MAX", "0")
    with closing(Platform(tmp_path / "data", "--event-log", "kafka")) as platform:
        platform.wait_ready()
        damage_a_batch(platform, "kafka/data", overwrite_batches)
        assert "damaged or lost" in platform.command("status").stdout


@pytest.mark.release
def test_a_folder_changes_its_log_in_the_way_that_the_refusal_describes(tmp_path):
    for name, folder, other in (("kafka", "kafka", "embedded"), ("embedded", "eventlog", "kafka")):
        with closing(Platform(tmp_path / "data", "--event-log", name)) as platform:
            test_kill_matrix.test_a_request_ends_once_whatever_dies(platform, "gateway", "logged")
            test_triggers.test_a_trigger_makes_its_ticker_live_and_fires_once_a_bar(platform, "")
        assert f"move {platform.folder / folder} away" in platform.command("up", "--event-log", other).stderr
        (platform.folder / folder).rename(tmp_path / folder)
