"""A burst above capacity and refusing exchanges, through real ingestor, manager, gateway and broker processes."""

from __future__ import annotations

import contextlib
import os
import time
import urllib.request
from collections.abc import Iterator

import pytest

from relay.errors import RelayError
from relay.protocol.v1 import market_pb2
from relay.supervisor.feed_tables import tickers_table
from relay.supervisor.status_page import describe_part
from relay_client import CaughtUp, Gap, Lagging, StateChanged
from tests.integration.live.test_kill_while_ticks_flow import SYMBOLS, TICKERS, drive, newest_id, received, sent
from tests.integration.live.world import LivePath, Watcher, control, simulated_path, watching
from tests.support.processes import wait_until
from tests.support.servers.kafka import RunningKafka

pytestmark = [pytest.mark.kafka, pytest.mark.timeout(900)]
LAGGING_MS = 300
BACKLOG = 120_000
"""Trades that wait during a burst: a third of the 64 MiB at which the exchange cuts a slow consumer off."""


@pytest.fixture(scope="module")
def path(kafka: RunningKafka, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LivePath]:
    tickers = [*TICKERS, "BTC/USDT.BINANCE", "币安人生/USDT.BINANCE"]
    with simulated_path(tmp_path_factory.mktemp("live"), kafka, tickers, lagging_after_ms=str(LAGGING_MS)) as opened:
        yield opened


def reasons(watcher: Watcher) -> str:
    return " ".join(event.text for event in list(watcher.events) if isinstance(event, StateChanged))


def test_a_block_reaches_whoever_asks_for_symbols_or_statistics(path: LivePath):
    control(path.exchange_url, "/control/faults", {"kind": "html", "status": 451, "exchange": "kraken"})
    with path.client() as client:
        for ask in (
            lambda: client.symbols(exchange="KRAKEN", timeout=120),
            lambda: client.statistics("KRAKEN", timeout=120),
        ):
            with pytest.raises(RelayError, match=r"kraken\.base_url") as caught:
                ask()
            assert caught.value.code == "BLOCKED"


def test_a_job_outlasts_a_throttle_and_a_ban(path: LivePath):
    control(
        path.exchange_url,
        "/control/faults",
        [{"kind": kind, "count": 1, "exchange": "coinbase"} for kind in ("throttled", "banned")],
    )
    with path.client() as client:
        assert len(client.statistics("COINBASE", timeout=120)) > 3
    counters = path.counters("ingestor")
    assert (counters["coinbase.answers.throttled"], counters["coinbase.answers.banned"]) == (1, 1)


def test_subscribers_learn_why_a_feed_is_down_and_are_served_when_the_block_ends(path: LivePath):
    control(path.exchange_url, "/control/socket-faults", {"kind": "refuse", "status": 451})
    with path.client() as client, contextlib.closing(Watcher(client, "BTC/USDT.BINANCE")) as watcher:
        wait_until(lambda: "binance.socket_url" in reasons(watcher), what="the reason")
        control(path.exchange_url, "/control/socket-faults", method="DELETE")
        watcher.wait_up()


def test_the_demand_for_a_ticker_outside_ascii_reaches_the_ingestor(path: LivePath):
    with path.client() as client, contextlib.closing(Watcher(client, "币安人生/USDT.BINANCE")) as watcher:
        wait_until(lambda: "币安人生/USDT.BINANCE is not among" in reasons(watcher), what="the ingestor's answer")


@pytest.mark.parametrize("seconds", [0, pytest.param(30, marks=pytest.mark.release)])
def test_a_burst_is_reported_keeps_the_leases_and_loses_nothing(path: LivePath, seconds: int):
    url = f"http://127.0.0.1:{path.ports['ingestor_status']}"

    def lagging() -> set[str]:
        last = {e.ticker: e for e in list(watcher.events) if isinstance(e, Lagging | CaughtUp)}
        return {ticker for ticker, event in last.items() if isinstance(event, Lagging)}

    def unprocessed() -> int:
        return sum(newest_id(path, symbol) for symbol in SYMBOLS) - path.counters("ingestor")["live.ticks"]

    def trade(per_second: int) -> None:
        drive(path, per_second)
        began = time.monotonic()
        wait_until(lambda: time.monotonic() >= began + 1, what="a second of trades")

    with path.client() as client, watching(client, *TICKERS) as watcher:
        drive(path, 100)
        wait_until(lambda: all(watcher.of(ticker) for ticker in TICKERS), what="ticks")
        # The rate doubles until the ingestor falls behind, whatever the machine.
        rate, before = 10_000, path.counters("ingestor")
        unprocessed_before = unprocessed()
        while path.counters("ingestor").get("live.lagging") == before.get("live.lagging"):
            trade(rate)
            # A busy ingestor takes seconds to give its counters. If the burst went on meanwhile, the simulation would
            # fall so far behind that the ingestor would replace the connection.
            drive(path, 100)
            rate = min(2 * rate, 160_000)
        end_s = time.monotonic() + seconds
        while time.monotonic() < end_s:
            waiting = unprocessed() - unprocessed_before
            trade(max(100, (BACKLOG - waiting) // 2))
        drive(path, 0)
        wanted = sent(path, watcher)

        def has_every_tick() -> bool:
            gaps = [event for event in list(watcher.events) if isinstance(event, Gap)]
            assert not gaps, "the exchange may have cut the ingestor off as a slow consumer"
            return len(watcher.ticks) >= sum(map(len, wanted.values()))

        wait_until(has_every_tick, what="every tick", deadline_s=600)
        wait_until(lambda: not lagging(), what="the feeds to catch up")
        assert any(isinstance(event, Lagging) and event.age_ms >= LAGGING_MS for event in watcher.events)
        for ticker, numbers in wanted.items():
            assert sorted(received(watcher, ticker)) == list(numbers)
        after = path.counters("ingestor")
        for name in ("leases.lost", "live.binance.connects", "feed.gaps"):
            assert after.get(name, 0) == before.get(name, 0), name

        with urllib.request.urlopen(f"{url}/metrics", timeout=60) as metrics:
            assert f'market_live_data_age_ms{{ticker="{TICKERS[0]}"}}' in metrics.read().decode()
        part = describe_part(
            {"name": "ingestor", "pid": os.getpid(), "deaths": 0, "log": "", "ready_url": f"{url}/health"}
        )
        assert set(tickers_table([part]).columns[0].cells) >= set(TICKERS)

    def is_logged() -> bool:
        logged = {(m.ticker, int(m.trade_id)) for m in path.logged() if isinstance(m, market_pb2.Tick)}
        return all((ticker, number) in logged for ticker, numbers in wanted.items() for number in numbers)

    wait_until(is_logged, what="every tick in the log", deadline_s=300)


def test_an_outage_is_one_row_of_the_status_however_many_feeds_it_hits(path: LivePath):
    url = f"http://127.0.0.1:{path.ports['ingestor_status']}/health"
    tickers = TICKERS[:2]

    def all_refused():
        part = describe_part({"name": "ingestor", "pid": os.getpid(), "deaths": 0, "log": "", "ready_url": url})
        return sum("503" in feed["reason"] for feed in part.get("tickers", {}).values()) >= 4 and part

    control(path.exchange_url, "/control/socket-faults", {"kind": "refuse", "status": 503})
    with path.client() as client:
        try:
            for ticker in tickers:
                client.recordings.add(ticker, kinds=["quotes", "books"])
            part = wait_until(all_refused, what="every feed to be refused")
        finally:
            control(path.exchange_url, "/control/socket-faults", method="DELETE")
            for ticker in tickers:
                client.recordings.remove(ticker)
    shown = list(tickers_table([part], shows_all=False).columns[3].cells)
    assert sum("503" in reason for reason in shown) == 1, shown
