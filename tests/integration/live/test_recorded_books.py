"""Recorded books through the simulation's sockets, ingestor, gateway and SDK are the expected ones."""

from contextlib import closing

import pytest

from ingestors.simulation.captures import load_captures
from ingestors.simulation.replay_clock import LiveReplay, ReplayPace
from tests.integration.live.world import ExchangeThread, LivePath, control
from tests.support.books import expected_books, levels_of
from tests.support.simulated import GENEROUS

pytestmark = pytest.mark.kafka
SOAK = pytest.mark.soak


@pytest.mark.parametrize(
    "name",
    [
        "kraken-v2-btcusd-2023",
        "coinbase-advanced-btc-usd-2026",
        *(
            pytest.param(name, marks=SOAK)
            for name in ("kraken-v1-2021", "coinbase-exchange-2021", "binance-spot-btcusdt-2024")
        ),
    ],
)
def test_a_replayed_capture_gives_its_expected_books_live(recorded_data, kafka, tmp_path, name):
    expected = {row[:2]: row[2] for row in expected_books(recorded_data / "books" / f"{name}.expected.json")}
    ends = dict(sorted(expected))
    recordings = load_captures(recorded_data / "books" / f"{name}.gz")
    with (
        closing(ExchangeThread(recordings=recordings, replay=LiveReplay(ReplayPace.STEP), limits=GENEROUS)) as exchange,
        closing(LivePath(tmp_path, kafka, tickers=ends)) as path,
    ):
        api = "advanced" if "advanced" in name else "exchange"
        path.serve(exchange.url, simulation_url=exchange.url, exchange__coinbase__api=api)
        with path.client() as client, client.books(list(ends), depth=10, conflate=False) as books:
            seen = {}

            def take_until(is_done):
                while not is_done():
                    book = books.next(timeout=120)
                    assert book, books.events()
                    seen[book.ticker, book.time_ns] = book

            take_until(lambda: {ticker for ticker, _ in seen} == ends.keys())
            first = dict(seen)
            control(exchange.url, "/control/clock", {"to": "end"})
            # A message that changes no level within the subscribed depth is not sent.
            last = {one.ticker: one for one in first.values()}
            take_until(lambda: all(is_reached(seen, ticker, end_ns, expected) for ticker, end_ns in ends.items()))
    for (ticker, time_ns), levels in expected.items():
        known = [key for key in seen if key[0] == ticker and key[1] <= time_ns]
        assert levels_of(seen[known[-1]] if known else last[ticker]) == levels, (ticker, time_ns)


def is_reached(seen, ticker, end_ns, expected):
    newest = next(book for book in reversed(seen.values()) if book.ticker == ticker)
    return end_ns - 10**9 < newest.time_ns <= end_ns and levels_of(newest) == expected[ticker, end_ns]
