"""The whole platform against an exchange that remembers its book: each second is right or unavailable, in every way.

The exact bound of three seconds is tested on a virtual clock, in ``test_book_truth.py``.
"""

import random
from contextlib import closing, suppress

import httpx
import pytest

from relay.model.times import format_ns
from relay_client import Book, BookUnavailable, BookUnavailableError, BookUpdate, Gap
from tests.support.exchanges.true_exchange import SNAPSHOT_LEVELS, Judge, S, books_of_updates, sides_of
from tests.support.exchanges.true_server import TrueServer
from tests.support.platform import Platform
from tests.support.processes import wait_until
from tests.support.seeds import new_seeds

BUSY, QUIET, PERPETUAL = TICKERS = ("BTC/USDT.BINANCE", "ETH/USDT.BINANCE", "BTC/USDT:USDT.BINANCE")
LOAD_NS = 3 * S
"""Granted to live answers, because the machine may be busy. The faults last longer."""
STORED = ("at", "sampled", "updates", "replayed", "http")


@pytest.fixture(scope="module")
def server():
    with closing(TrueServer(offset_ns=-30 * S, quiet_ns=8 * S)) as running:
        yield running


@pytest.fixture(scope="module")
def platform(tmp_path_factory, server):
    with pytest.MonkeyPatch.context() as patch:
        for name, value in server.environment.items():
            patch.setenv(name, value)
        running = Platform(tmp_path_factory.mktemp("data"), "--event-log", "embedded")
    with closing(running):
        with running.client() as client:
            for ticker in TICKERS:
                client.recordings.add(ticker, kinds=["book", "quote"], timeout=120)
            for ticker in TICKERS:
                client.book(ticker, timeout=120)
        yield running


def get(platform, route, **query):
    return httpx.get(f"http://127.0.0.1:{platform.ports['web']}/api/{route}", params=query, timeout=120)


def follow(client, server, judge, faults, seconds):
    """Apply the faults, given by their second, and judge what a follower holds each second. Return the span."""
    shown = dict.fromkeys(TICKERS)
    with client.books(TICKERS, timeout=120) as books:
        start_ns = (server.now_ns() // S + 1) * S
        for second in range(seconds):
            while (left_ns := start_ns + second * S - server.now_ns()) > 0:
                book = books.next(timeout=left_ns / S)
                for item in (*books.events(), book):
                    if isinstance(item, Book | BookUnavailable):
                        shown[item.ticker] = item if isinstance(item, Book) else None
            if second in faults:
                server.do(*faults[second])
            for ticker, book in shown.items():
                due_ns = start_ns + second * S
                judge.live("followed", ticker, sides_of(book), due_ns - LOAD_NS, until_ns=server.now_ns())
    return start_ns, start_ns + seconds * S


def book_at(client, ticker, time_ns):
    with suppress(BookUnavailableError):
        return client.book(ticker, at=time_ns, unit="ns", timeout=120)
    return None


def judge_stored(platform, client, server, judge, start_ns, end_ns):
    """Wait until a later update of each market is stored, which settles the time before it."""
    span = {"start": start_ns, "end": end_ns, "unit": "ns"}
    times = range(start_ns, end_ns, S)
    for ticker in TICKERS:
        wait_until(
            lambda t=ticker: any(
                not one.is_snapshot for one in client.book_updates(t, start=end_ns, end=end_ns + 600 * S, unit="ns")
            ),
            what=f"a later update of {ticker}",
            deadline_s=240,
        )
        updates = client.book_updates(ticker, **span)
        report = client.completeness(ticker, **span, kind="book")
        unknown_ns = sum(one.end_ns - one.start_ns for one in updates.missing)
        assert abs(end_ns - start_ns - report.covered_ns - unknown_ns) <= 2 * len(report.missing_ranges)
        texts = {"start": format_ns(start_ns), "end": format_ns(end_ns)}
        with client.replay(f"{ticker}|book", **texts) as replay:
            items = list(replay.items())
        gaps = [(one.from_ns, one.to_ns) for one in items if isinstance(one, Gap)]
        rows = get(platform, "book-samples", ticker=ticker, depth=SNAPSHOT_LEVELS, **texts).json()["rows"]
        ways = {
            "sampled": map(sides_of, client.book_samples(ticker, **span, depth=SNAPSHOT_LEVELS)),
            "updates": books_of_updates(updates, [(one.start_ns, one.end_ns) for one in updates.missing], times),
            "replayed": books_of_updates([one for one in items if isinstance(one, BookUpdate)], gaps, times),
            "http": map(sides_of_row, rows),
        }
        for way, books in ways.items():
            for time_ns, sides in zip(times, books, strict=True):
                judge.stored(way, ticker, sides, time_ns)
        for time_ns in times[::3]:
            judge.stored("at", ticker, sides_of(book_at(client, ticker, time_ns)), time_ns)


def sides_of_row(row):
    def side(name):
        pairs = ((row[f"{name}[{at}].price"], row[f"{name}[{at}].amount"]) for at in range(SNAPSHOT_LEVELS))
        return [(int(price), int(amount)) for price, amount in pairs if price is not None]

    return (side("bids"), side("asks")) if row["is_valid"] else None


def judged(platform, server, faults, seconds):
    judge = Judge(server.exchange)
    with platform.client() as client:
        judge_stored(platform, client, server, judge, *follow(client, server, judge, faults, seconds))
    assert judge.wrong == [], judge.counts
    return judge


@pytest.mark.release
def test_no_second_is_wrong_under_faults(platform, server):
    faults = {1: ("misdate", "BTCUSDT", 20), 3: ("jump", "BTCUSDT", 60), 5: ("lose", "ETHUSDT"), 12: ("half_open",)}
    judge = judged(platform, server, faults, 27)
    assert all(judge.counts[way]["right"] and judge.counts[way]["unavailable"] for way in ("followed", *STORED))


@pytest.mark.release
def test_a_quote_has_the_exchanges_time_and_the_hosts_time_of_receipt(platform):
    with platform.client() as client, client.subscribe(f"{PERPETUAL}|quote") as quotes:
        live = quotes.next(timeout=120)
    assert live.received_ns - int(live.time.timestamp()) * S >= 30 * S


@pytest.mark.soak
@pytest.mark.timeout(3_600)
def test_nearly_every_second_is_right_without_faults(platform, server):
    with platform.client() as client:
        for ticker in TICKERS:
            wait_until(lambda t=ticker: book_at(client, t, server.now_ns() - 20 * S), what="a book", deadline_s=240)
    judge = judged(platform, server, {}, 900)
    assert all(judge.share_right(way) >= 0.999 for way in STORED)
    # The first second is judged before the subscription can have a book.
    assert judge.counts["followed"]["unavailable"] <= len(TICKERS) + judge.counts["followed"].total() // 1_000


@pytest.mark.soak
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize("seed", new_seeds(1))
def test_no_second_is_wrong_in_a_long_mix_of_faults(platform, server, seed):
    choose = random.Random(seed)
    kinds = [("half_open",), ("disconnect",), ("stall", 2), ("stall", 8), ("stall", 15), ("lose", "ETHUSDT")]
    kinds += [("lose", "BTCUSDT"), ("misdate", "BTCUSDT", 20), ("misdate", "BTCUSDT", -20), ("jump", "BTCUSDT", 130)]
    judge = judged(platform, server, {second: choose.choice(kinds) for second in range(5, 860, 30)}, 900)
    assert all(judge.share_right(way) > 0.6 for way in ("followed", *STORED))
