"""The manual's recovery from a damaged batch that Kafka's readers cannot pass (docs/operations.md)."""

import time
from contextlib import closing

import pytest

from relay.model.times import format_ns
from relay_client import Quote, Tick
from tests.support.platform import Platform
from tests.support.processes import suspend, wait_until
from tests.support.servers.kafka import flip_batches

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(900)]
TICKER = "DOGE/USDT.BINANCE"


def received(items, count):
    """Return at least so many further trades and quotes."""
    found = {Tick: [], Quote: []}
    while min(map(len, found.values())) < count:
        item = items.next(timeout=180)
        found[type(item)].append(item)
    return found[Tick], found[Quote]


def test_kafkas_own_recovery_keeps_unread_quotes_and_the_cut_trades_are_fetched_again(tmp_path, monkeypatch):
    # The exchange then serves the same trades after a restart.
    monkeypatch.setenv("MARKET_RELAY_SIMULATION_DRIVE", f"{TICKER} 20 {format_ns(int(time.time()) * 10**9)}")
    with closing(Platform(tmp_path / "data", "--event-log", "kafka")) as platform:
        log = platform.folder / "kafka" / "data"
        with platform.client() as client, client.subscribe([TICKER, f"{TICKER}|quote"], timeout=180) as items:
            wait_until(lambda: len(client.ticks(TICKER, last="1m")), what="stored trades", deadline_s=300, every_s=0.5)
            suspend(platform.parts()["history"]["pid"], with_group=True)
            segments = {path: path.stat().st_size for path in log.glob("market-tick-*/*.log")}
            while items.next(timeout=0) is not None:
                pass
            ticks, quotes = received(items, 40)
        platform.process.terminate(120)
        for path, size in segments.items():
            flip_batches(path, size, count=1)

        (log / ".kafka_cleanshutdown").unlink(missing_ok=True)
        (log / "recovery-point-offset-checkpoint").unlink()
        platform.start()

        assert "Corruption found in segment" in (platform.folder / "logs" / "kafka.log").read_text()
        with platform.client() as client, client.subscribe([TICKER], timeout=180):

            def is_stored():
                ids = {tick.trade_id for tick in client.ticks(TICKER, last="1h")}
                stored_quotes = set(client.quotes(TICKER, last="1h"))
                return ids >= {tick.trade_id for tick in ticks} and stored_quotes >= set(quotes)

            wait_until(is_stored, what="every trade and quote in the tables", deadline_s=300, every_s=1)
