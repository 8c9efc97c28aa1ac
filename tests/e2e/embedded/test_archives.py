"""Bybit's archive through the whole platform: reads that fetch, and a recording that fills its past by itself."""

import time

import pytest

from ingestors.simulation.server import SimulatedExchange
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.tables.port import FeedRange
from relay_client import BookUnavailableError
from tests.e2e.test_other_exchanges import fields, true_trades
from tests.support.feeds.books import step_levels
from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(900)]

SECOND_NS = 10**9
DAY_NS = 86_400 * SECOND_NS
TICKER = "BTC/USDT:USDT.BYBIT"
MIDNIGHT = (time.time_ns() // DAY_NS - 1) * DAY_NS


def is_far_from_midnight():
    """At midnight the archive publishes the day that holds the last few seconds."""
    return 10 * SECOND_NS < time.time_ns() % DAY_NS < DAY_NS - 180 * SECOND_NS


def market_of(ticker):
    return SimulatedExchange().markets("bybit")[ticker.rpartition(".")[0]]


def test_every_read_of_books_fetches_what_is_missing(platform, tmp_path):
    true = market_of(TICKER).book
    at_ns = MIDNIGHT - 90 * SECOND_NS
    span = {"start": format_ns(MIDNIGHT - 100 * SECOND_NS), "end": format_ns(MIDNIGHT - 50 * SECOND_NS)}
    progress = []
    with platform.client() as client:
        with pytest.raises(BookUnavailableError):
            client.book(TICKER, at=format_ns(at_ns))
        book = client.book(TICKER, at=format_ns(at_ns), fetch=True, on_progress=progress.append)
        levels = [list(map(tuple, side)) for side in (book.bids, book.asks)]
        assert tuple(levels) == step_levels(true.state(true.position_at(at_ns)), 200)
        assert (progress[0].cost, book.received_ns) == ("books from BYBIT, in 1 archive file", 0)
        samples = client.book_samples(TICKER, fetch=True, **span)
        assert (samples.status, samples.warning, len(samples)) == ("OK", "", 50)
        assert client.fetch_records(TICKER, kind="book", **span).ranges == ()
        assert client.book_updates(TICKER, fetch=True, **span).status == "OK"
        wait_until(is_far_from_midnight, what="the new day", deadline_s=300)
        with pytest.raises(BookUnavailableError, match="It could not be fetched: NO_DATA: BYBIT's archive should have"):
            client.book(TICKER, at=format_ns(time.time_ns() - SECOND_NS), fetch=True)
        earlier = {"start": format_ns(MIDNIGHT - 115 * SECOND_NS), "end": format_ns(MIDNIGHT - 110 * SECOND_NS)}
        batches = client.book_batches(TICKER, fetch=True, **earlier)
        assert (batches.warning, batches.to_reader().read_all()["is_valid"].to_pylist()) == ("", [True] * 5)
        assert "archive should have" in client.book_batches(TICKER, last="5s", fetch=True).warning
        later = {"start": format_ns(MIDNIGHT - 40 * SECOND_NS), "end": format_ns(MIDNIGHT - 35 * SECOND_NS)}
        *_, last = client.replay(f"{TICKER}|book", fetch=True, books=True, **later)
        levels = [list(map(tuple, side)) for side in (last.bids, last.asks)]
        assert tuple(levels) == step_levels(true.state(true.position_at(MIDNIGHT - 35 * SECOND_NS - 1)), 200)
    shown = platform.command("book", TICKER, "--at", format_ns(MIDNIGHT + 70 * SECOND_NS), "--fetch")
    assert (shown.returncode, "spread" in shown.stdout) == (0, True), shown.stderr
    bounds = "--start", span["start"], "--end", span["end"]
    output = "--format", "tardis", "--output", str(tmp_path / "books.csv.gz")
    assert "updates have no time of receipt" in platform.command("export", f"{TICKER}|book", *bounds, *output).stderr


def test_a_recording_fills_its_past_without_a_client(platform):
    ticker = "ETH/USDT:USDT.BYBIT"
    span = Range(MIDNIGHT - 60 * SECOND_NS, MIDNIGHT + 60 * SECOND_NS)
    kinds = "--kind", "tick", "--kind", "book"
    added = platform.command("record", "add", ticker, *kinds, "--since", format_ns(span.start_ns))
    assert added.returncode == 0, added.stderr
    lake = platform.lake()
    wanted = [FeedRange(ticker, kind, span) for kind in ("tick", "book")]
    wait_until(lambda: list(map(list, lake.proved_of(wanted))) == [[span]] * 2, what="both kinds", deadline_s=400)
    bounds = {"start": span.start_ns, "end": span.end_ns, "unit": "ns"}
    with platform.client() as client:
        assert list(map(fields, client.ticks(ticker, **bounds))) == true_trades(market_of(ticker), span)
        assert client.book_updates(ticker, **bounds).status == "OK"
