"""OKX, Bybit, Deribit and Hyperliquid through the whole platform: under failures, and replayed from captures."""

import random
import time
from contextlib import closing
from decimal import Decimal
from itertools import groupby

import pytest

from ingestors.simulation.plain_rest import trade_texts
from ingestors.simulation.server import SimulatedExchange
from relay.model.ranges import Range
from relay.model.times import format_ns
from tests.e2e.test_chaos import assert_becomes, failing
from tests.support.feeds.books import expected_books, levels_of, step_levels
from tests.support.feeds.captured_trades import RECORDINGS, captured_trades
from tests.support.platform import Platform
from tests.support.processes import wait_until

pytest.importorskip("ccxt")
pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(1_800)]

SECOND_NS, RATE, PERIOD = 10**9, 20, 2
NUMBERED = ("BTC/USDT:USDT.BYBIT", "BTC/USDC:USDC.HYPERLIQUID")
QUOTE_AMOUNTS = {
    "BTC/USDT:USDT.OKX": lambda price, amount: price * amount / 100,
    "BTC/USD:BTC.DERIBIT": lambda _, amount: amount,
    **dict.fromkeys(NUMBERED, lambda price, amount: price * amount),
}
FAULTS = [(how, part) for how in ("pause", "kill") for part in ("ingestor", "manager", "kafka", "simulation")]


def fields(tick):
    return tick.time_ns, tick.price, tick.amount, tick.taker_buy


def driven_market(ticker, since_ns):
    symbol, _, name = ticker.rpartition(".")
    source = SimulatedExchange().markets(name.lower())[symbol]
    source.drive(RATE, from_ns=since_ns)
    return source


def true_trades(source, span):
    trades = source.trades(source.position_at(span.start_ns), source.position_at(span.end_ns))
    texts = (trade_texts(source.listing, one) for one in trades)
    return [(one.time_ms * 10**6, Decimal(one.price), Decimal(one.amount), one.taker_buy) for one in texts]


def until_stored(platform):
    """Wait for a stored bar of every ticker that begins from now on, and return the latest of their starts."""
    lake, since, starts = platform.lake(), Range(time.time_ns(), 4 * 10**18), []
    for ticker in QUOTE_AMOUNTS:
        found = wait_until(
            lambda one=ticker: lake.read_bars(one, PERIOD, within=since).to_pylist(),
            what=ticker,
            deadline_s=300,
            every_s=0.5,
        )
        starts.append(int(found[0]["start"].timestamp()) * SECOND_NS)
    return max(starts)


def check_ticks_and_bars(platform, client, ticker, span, truth):
    asked = {"start": span.start_ns, "end": span.end_ns, "unit": "ns"}

    def stored():
        return [fields(one) for one in client.ticks(ticker, **asked, fetch=False)]

    assert_becomes(lambda: stored()[-1:], truth[-1:], f"the last tick of {ticker}")
    if ticker not in NUMBERED:
        assert_becomes(stored, truth, f"ticks of {ticker}")
    found, report = stored(), client.completeness(ticker, **asked)
    assert found == [one for one in truth if one in set(found)]
    lost = [one[0] for one in truth if one not in set(found)]
    assert all(any(part.start_ns <= at < part.end_ns for part in report.missing_ranges) for at in lost)
    assert (report.stored, report.evidence) == (len(found), "connection" if ticker in NUMBERED else "ids")
    # An outage without ids loses trades only if it outlasts the exchange's recent ones, which depends on the machine.
    assert report.missing == ()
    bars = platform.lake().read_bars(ticker, PERIOD, within=span).to_pylist()
    whole = {int(row["start"].timestamp()): row for row in bars if not row["incomplete"]}
    assert whole
    for start, group in groupby(truth, lambda one: one[0] // (PERIOD * SECOND_NS) * PERIOD):
        trades = [one[1:3] for one in group]
        sums = sum(amount for _, amount in trades), sum(QUOTE_AMOUNTS[ticker](*one) for one in trades)
        assert start not in whole or (whole[start]["volume"], whole[start]["quote_volume"]) == sums, (ticker, start)


def test_after_random_failures_nothing_is_doubled_or_wrong_and_what_is_lost_is_reported(tmp_path, monkeypatch):
    since_ns = int(time.time()) * SECOND_NS
    driven = (f"{ticker} {RATE} {format_ns(since_ns)}" for ticker in QUOTE_AMOUNTS)
    monkeypatch.setenv("MARKET_RELAY_SIMULATION_DRIVE", " ".join(driven))
    monkeypatch.setenv("RELAY_UP_EXCHANGES", ",".join(ticker.rpartition(".")[2] for ticker in QUOTE_AMOUNTS))
    topics = [f"{ticker}|{kind}" for ticker in QUOTE_AMOUNTS for kind in ("tick", f"ohlc:{PERIOD}", "book")]
    with (
        closing(Platform(tmp_path / "data", "--event-log", "embedded")) as platform,
        platform.client() as client,
        client.subscribe(topics, timeout=180),
    ):
        start_ns = until_stored(platform) + PERIOD * SECOND_NS
        for how, part in random.Random(1).sample(FAULTS, len(FAULTS)):
            # The ingestor's pause outlasts its lease.
            end_ns = time.time_ns() + (20 if (how, part) == ("pause", "ingestor") else 3) * SECOND_NS
            with failing(platform, how, part):
                wait_until(lambda end_ns=end_ns: time.time_ns() > end_ns, what="the outage to end")
        platform.wait_ready()
        span = Range(start_ns, until_stored(platform) + 2 * PERIOD * SECOND_NS)
        until_stored(platform), until_stored(platform)
        for ticker in QUOTE_AMOUNTS:
            source = driven_market(ticker, since_ns)
            check_ticks_and_bars(platform, client, ticker, span, true_trades(source, span))
            samples = client.book_samples(ticker, start=span.start_ns, end=span.end_ns, unit="ns", every="1s", depth=10)
            books = [book for book in samples if book is not None]
            assert books
            for book in books:
                assert levels_of(book) == step_levels(source.book.state(source.book.position_at(book.time_ns)), 10)


@pytest.mark.parametrize("name", RECORDINGS)
def test_relay_up_serves_a_capture_live_and_stores_it(recorded_data, tmp_path, monkeypatch, name):
    *_, ticker = RECORDINGS[name].values()
    monkeypatch.setenv("RELAY_UP_EXCHANGES", ticker.rpartition(".")[2])
    path = recorded_data / "books" / f"{name}.gz"
    trades = captured_trades(path)[ticker]
    books = [row[1:3] for row in expected_books(path.with_suffix(".expected.json")) if row[0] == ticker]
    arguments = ["--event-log", "embedded", "--replay", str(path), "--ticker", ticker, "--live-speed", "step"]
    with closing(Platform(tmp_path / "data", *arguments)) as platform, platform.client() as client:
        with client.subscribe(ticker, timeout=180) as ticks, client.books([ticker], depth=10, conflate=False) as live:
            assert live.next(timeout=180)
            wait_until(lambda: set(ticks.states.values()) == {"UP"}, what="the trades' feed")
            platform.simulation("/control/clock", {"to": "end"})
            assert [fields(ticks.next(timeout=180)) for _ in trades] == trades
            while levels_of(live.next(timeout=180)) != books[-1][1]:
                pass
        asked = {"start": trades[0][0], "end": trades[-1][0] + 1, "unit": "ns", "fetch": False}
        assert_becomes(lambda: [fields(one) for one in client.ticks(ticker, **asked)], trades, "stored trades")
        for time_ns, levels in books[:-1]:
            sampled = {"start": time_ns, "end": time_ns + 1, "unit": "ns"}
            wait_until(lambda one=sampled: not client.book_updates(ticker, **one).missing, what="a stored book")
            assert levels_of(client.book(ticker, at=time_ns, unit="ns", depth=10)) == levels
