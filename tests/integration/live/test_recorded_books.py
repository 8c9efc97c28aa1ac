"""Recorded books through the simulation's sockets, ingestor, gateway and SDK are the expected ones."""

from contextlib import closing

import pytest

from ingestors.simulation.captures import load_captures
from ingestors.simulation.replay_clock import LiveReplay, ReplayPace
from tests.integration.live.world import ExchangeThread, LivePath, control
from tests.support.exchanges.simulated import GENEROUS
from tests.support.feeds.books import check_played_books, expected_books

pytestmark = pytest.mark.kafka


@pytest.mark.parametrize("name", ["kraken-v2-btcusd-2023", "coinbase-advanced-btc-usd-2026"])
def test_a_replayed_capture_gives_its_expected_books_live(recorded_data, kafka, tmp_path, name):
    expected = recorded_data / "books" / f"{name}.expected.json"
    tickers = sorted({row[0] for row in expected_books(expected)})
    recordings = load_captures(recorded_data / "books" / f"{name}.gz")
    with (
        closing(ExchangeThread(recordings=recordings, replay=LiveReplay(ReplayPace.STEP), limits=GENEROUS)) as exchange,
        closing(LivePath(tmp_path, kafka, tickers=tickers)) as path,
    ):
        api = "advanced" if "advanced" in name else "exchange"
        path.serve(exchange.url, simulation_url=exchange.url, exchange__coinbase__api=api)
        with path.client() as client, client.books(tickers, depth=10, conflate=False) as books:
            check_played_books(books, expected, lambda: control(exchange.url, "/control/clock", {"to": "end"}))
