"""A capture that `relay up --replay` serves gives its expected books, live and then from the tables."""

from contextlib import closing, suppress
from functools import partial

import pytest

from relay_client import BookUnavailableError
from tests.support.feeds.books import check_played_books, expected_books, shows
from tests.support.platform import Platform
from tests.support.processes import wait_until

pytestmark = pytest.mark.release


@pytest.mark.parametrize(
    "name",
    [
        "kraken-v2-btcusd-2023",
        "kraken-v1-2021",
        "coinbase-advanced-btc-usd-2026",
        "coinbase-exchange-2021",
        "binance-spot-btcusdt-2024",
        "binance-usdm-alts-2021",
        "binance-usdm-btcusdt-2024",
    ],
)
def test_a_replayed_capture_gives_its_expected_books_live_and_stored(recorded_data, tmp_path, monkeypatch, name):
    path = recorded_data / "books" / f"{name}.expected.json"
    expected = list(expected_books(path))
    monkeypatch.setenv("RELAY_INGESTOR_EXCHANGE__COINBASE__API", "advanced" if "advanced" in name else "exchange")
    replay = "--replay", str(path.with_name(f"{name}.gz")), "--ticker", expected[0][0], "--live-speed", "step"
    with closing(Platform(tmp_path, "--event-log", "embedded", *replay)) as platform, platform.client() as client:
        assert not client.probe().simulates(expected[0][0])
        with client.books(sorted({row[0] for row in expected}), depth=10, conflate=False) as books:
            check_played_books(books, path, partial(platform.simulation, "/control/clock", {"to": "end"}))
            for ticker, time_ns, levels, _ in expected:
                read = partial(stored_book, client, ticker, time_ns)
                book = wait_until(read, what=f"the stored book of {ticker} at {time_ns}", deadline_s=120)
                assert shows(book, levels), (ticker, time_ns)


def stored_book(client, ticker, time_ns):
    with suppress(BookUnavailableError):
        return client.book(ticker, at=time_ns, unit="ns", depth=10)
    return None
