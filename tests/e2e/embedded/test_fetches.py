"""Fetches from an exchange that has one slot: they give way, and can be listed and cancelled."""

from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest

from relay.errors import RetryableError
from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

TICKER = "BTC/USDT.OKX"


def fetch_of(client, ticker):
    return next((one for one in client.fetches.list() if one.name == ticker and one.seconds_left), None)


def pages_of_trades(platform):
    return platform.simulation("/control/requests")["paths"]["/okx/api/v5/market/history-trades"]["count"]


def hour_of_bars(client, day):
    return client.history("ETH/USDT.OKX", start=f"2024-04-{day}T12:00Z", end=f"2024-04-{day}T13:00Z")


def test_a_long_request_gives_way_is_named_in_a_timeout_and_stops_when_it_is_cancelled(platform):
    month = {"start": "2024-03-01", "end": "2024-03-31"}
    with platform.client() as client, ThreadPoolExecutor() as pool:
        call = pool.submit(client.fetch_ticks, TICKER, **month, timeout=500)
        fetch = wait_until(lambda: fetch_of(client, TICKER), what="progress")
        assert len(hour_of_bars(client, 10)) == 60
        year = client.submit("ETH/USDT.OKX", start="2023-01-01", end="2024-01-01")

        def timeout_text():
            with pytest.raises(RetryableError) as timeout:
                client.wait(year, timeout=1)
            return str(timeout.value)

        behind = f"it waits behind the trades of {TICKER} (fetch {fetch.fetch_id[:8]})"
        wait_until(lambda: behind in timeout_text(), what="the timeout to name the other fetch")
        assert behind in platform.command("fetches", "list").stdout
        wait_until(lambda: client.inventory(TICKER, kind="tick"), what="stored trades")

        cancelled = platform.command("fetches", "cancel", fetch.fetch_id[:8], year.request_id)
        assert cancelled.stdout.count("cancelled the ") == 2, cancelled.stderr
        assert (call.exception().code, client.wait(year).error_code) == ("CANCELLED", "CANCELLED")
        # The ingestor gets this request after the cancellation.
        hour_of_bars(client, 11)
        pages = pages_of_trades(platform)
        hour_of_bars(client, 12)
        assert pages_of_trades(platform) == pages
        kept = client.ticks(TICKER, **month)
        assert (len(kept) > 0, len(kept.missing)) == (True, 1)
        assert platform.command("fetches", "cancel", fetch.fetch_id).returncode == 3


def test_a_backfill_covers_only_its_kind_lets_bars_pass_and_ends_with_its_recording(platform):
    with platform.client() as client:
        client.recordings.add(TICKER, bars="1m")
        client.recordings.add(TICKER, kinds="trades", since=datetime.now(UTC) - timedelta(days=30))
        fetch = wait_until(lambda: fetch_of(client, TICKER), what="progress")
        assert len(hour_of_bars(client, 20)) == 60
        [later] = [one for one in client.fetches.list() if one.purpose == "backfill"]
        assert (later.fetch_id, later.kind) == (fetch.fetch_id, "tick")
        assert 0 < later.progress < 1
        client.recordings.remove(TICKER)
        assert not [one for one in client.fetches.list() if one.name == TICKER and one.kind == "tick"]
