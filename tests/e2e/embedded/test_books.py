"""Order books and quotes through the whole platform: each book that is shown equals the simulated exchange's."""

import asyncio
import csv
import json
import time
import uuid
from datetime import timedelta
from functools import partial
from itertools import islice

import httpx
import pytest
import zmq

from examples import plain_book_client
from relay.errors import RelayError
from relay.model.times import format_ns
from relay.protocol.v1.book_pb2 import BookUpdate as Message
from relay_client import (
    AsyncClient,
    Bar,
    Book,
    BookUnavailable,
    BookUnavailableError,
    BookUpdate,
    Client,
    ClientSettings,
    Tick,
    when,
)
from tests.support.feeds.books import levels_of, model_levels, played
from tests.support.platform import RELAY
from tests.support.processes import Process, wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]

BINANCE, KRAKEN, COINBASE = TICKERS = ("BTC/USDT.BINANCE", "ETH/USD.KRAKEN", "BTC/USD.COINBASE")
SECOND_NS = 10**9


@pytest.fixture(scope="module", autouse=True)
def _recorded(platform):
    with platform.client() as client:
        for ticker in TICKERS:
            client.recordings.add(ticker, kinds=["book", "quote", "tick"])


def is_true(book, depth=10):
    """Binance's snapshot has no time, so that book is found by its sequence."""
    at_ns = book.sequence // 4 * 100_000_000 if book.sequence else book.time_ns
    return levels_of(book) == model_levels(book.ticker, at_ns, depth)


def take_books(subscription, tickers, count):
    """Check books until each ticker has had so many; return the events among them."""
    left, events, deadline = dict.fromkeys(tickers, count), [], time.monotonic() + 180
    while any(one > 0 for one in left.values()):
        book = subscription.next(timeout=max(0, deadline - time.monotonic()))
        assert isinstance(book, Book), (left, events, subscription.events())
        assert is_true(book), book
        events += subscription.events()
        left[book.ticker] = left.get(book.ticker, 0) - 1
    return events


def stored_span(client, ticker, seconds=3):
    """Return the start and end of a few seconds in which the book is stored."""

    def found():
        updates = client.book_updates(ticker, last="10m")
        starts = [one.end_ns for one in updates.missing]
        ends = [one.start_ns for one in updates.missing[1:]]
        spans = [(-(-start // SECOND_NS) * SECOND_NS, end) for start, end in zip(starts, ends, strict=False)]
        return next(
            ((start, start + seconds * SECOND_NS) for start, end in spans if end - start > seconds * SECOND_NS), None
        )

    wait_until(found, what=f"a stored book of {ticker}", deadline_s=180)
    return found()


@pytest.mark.parametrize("transport", ["shm", "tcp", "udp"])
def test_a_late_joiner_gets_the_exchanges_books(platform, monkeypatch, transport):
    monkeypatch.setenv("RELAY_CLIENT_TRANSPORT", transport)
    with platform.client() as client, client.books(TICKERS, depth=10, conflate=False) as books:
        take_books(books, TICKERS, 15)
        assert books.transport == transport
        assert levels_of(book := client.book(KRAKEN, timeout=60)) == model_levels(KRAKEN, book.time_ns, 100)


def test_updates_start_with_a_snapshot_and_depth_topics_and_quotes_agree_with_them(platform):
    with platform.client() as client:
        with client.subscribe(f"{COINBASE}|book") as subscription:
            updates = [subscription.next(timeout=120) for _ in range(10)]
        assert [update.is_snapshot for update in updates] == [True] + [False] * 9
        assert played(updates) == model_levels(COINBASE, updates[-1].time_ns)

        with client.subscribe(f"{KRAKEN}|depth:5:100") as depths:
            assert all(is_true(depths.next(timeout=120), 5) for _ in range(3))

        with client.subscribe([f"{ticker}|quote" for ticker in TICKERS]) as quotes:
            waiting = set(TICKERS)
            while waiting:
                quote = quotes.next(timeout=120)
                at_ns = quote.sequence // 4 * 100_000_000 if quote.sequence else quote.time_ns
                best = [(quote.bid_price, quote.bid_amount)], [(quote.ask_price, quote.ask_amount)]
                assert best == model_levels(quote.ticker, at_ns, 1)
                waiting.discard(quote.ticker)


def test_a_plain_socket_gets_a_snapshot_by_subscribing(platform):
    with platform.client() as client:
        client.book(KRAKEN, timeout=120)
    topic = f"{KRAKEN}|snapshot:book:{uuid.uuid4()}".encode()
    with platform.context.socket(zmq.SUB) as socket:
        socket.linger, socket.rcvtimeo = 0, 60_000
        socket.connect(f"tcp://127.0.0.1:{platform.ports['subscribe']}")
        socket.subscribe(topic)
        name, version, body = socket.recv_multipart()
    snapshot = Message.FromString(body[1:])
    assert (name, version, body[0], snapshot.kind) == (topic, b"\x01", 0x31, Message.SNAPSHOT)
    assert len(snapshot.bid_prices) == 100
    assert snapshot.stamp.topic_sequence > 0


class LossySocket(zmq.Socket):
    """Spoils the fifth update of a book."""

    updates = 0

    def recv_multipart(self):
        topic, version, body = super().recv_multipart()
        self.updates += topic.endswith(b"|book")
        return [topic, b"" if self.updates == 5 and topic.endswith(b"|book") else version, body]


def test_the_example_without_the_sdk_follows_a_book_and_joins_again_after_a_loss(platform):
    with platform.client() as client:
        client.book(COINBASE, timeout=120)
    with LossySocket(platform.context, zmq.SUB) as socket:
        socket.linger = 0
        socket.connect(f"tcp://127.0.0.1:{platform.ports['subscribe']}")
        numbers = []
        for book in islice(filter(None, plain_book_client.books(socket, COINBASE)), 12):
            sides = sorted(book.bids.items(), reverse=True), sorted(book.asks.items())
            assert sides == model_levels(COINBASE, book.last.timestamp)
            numbers.append(book.last.number)
    assert socket.updates > 5
    assert numbers == sorted(numbers)


def test_stored_books_are_read_at_a_time_as_samples_as_updates_and_in_a_replay(platform):
    with platform.client() as client:
        for ticker, depth in ((BINANCE, None), (KRAKEN, 100), (COINBASE, None)):
            start, end = stored_span(client, ticker)
            span = {"start": start, "end": end, "unit": "ns"}
            assert levels_of(client.book(ticker, at=start + 123, unit="ns")) == model_levels(ticker, start, depth)
            samples = client.book_samples(ticker, **span, every="500ms", depth=3)
            assert (len(samples), samples.status, samples.is_simulated) == (6, "OK", True)
            assert all(levels_of(book) == model_levels(ticker, book.time_ns, 3) for book in samples)
            assert samples.to_pandas()["bids[0].price"].iloc[0] == samples[0].bids[0].price
            updates = client.book_updates(ticker, **span)
            assert (updates.status, played(updates)) == ("OK", model_levels(ticker, end - 1, depth))
            assert len(updates.to_pandas()) == sum(len(one.bids) + len(one.asks) for one in updates)
            wait_until(lambda t=ticker: len(client.quotes(t, last="10m")), what="stored quotes", deadline_s=120)

        times = {"start": samples[0].time, "end": samples[-1].time}
        items = list(client.replay([COINBASE, f"{COINBASE}|book"], **times))
        assert [item.time_ns for item in items] == sorted(item.time_ns for item in items)
        assert [one.trade_id for one in items if isinstance(one, Tick)] == [
            tick.trade_id for tick in client.ticks(COINBASE, **times)
        ]
        updates = [item for item in items if isinstance(item, BookUpdate)]
        assert played(updates) == model_levels(COINBASE, updates[-1].time_ns)

        with pytest.raises(BookUnavailableError, match="the stored book begins at"):
            client.book(BINANCE, at=start - 3_600 * SECOND_NS, unit="ns")


@pytest.mark.parametrize(
    ("arguments", "word"), [(["book", KRAKEN, "--follow"], "spread"), (["stat", "--watch"], "counter ")]
)
def test_a_command_that_updates_its_table_prints_each_one_without_a_terminal(platform, tmp_path, arguments, word):
    environment = platform.environment | {"RELAY_CONFIG": str(platform.folder / "run" / "relay.toml")}
    process = Process([*RELAY, *arguments], log=tmp_path / "printed", environment=environment)
    try:
        wait_until(lambda: process.log.read_text().count(word) >= 3, what="three tables")
    finally:
        process.kill()


def test_the_command_the_api_and_the_async_client_show_books(platform):
    with platform.client() as client:
        start, end = stored_span(client, KRAKEN)
        book = client.book(KRAKEN, at=start, unit="ns", depth=4)
        last = client.book(KRAKEN, at=end, unit="ns").as_dict()["time"]
    shown, api = book.as_dict(), f"http://127.0.0.1:{platform.ports['web']}/api"
    assert json.loads(platform.command("book", KRAKEN, "--at", shown["time"], "--depth", "4", "--json").stdout) == shown
    assert "spread" in platform.command("book", KRAKEN).stdout
    assert platform.command("book", KRAKEN, "--at", "2020-01-01").returncode == 3
    watched = platform.command("watch", f"{KRAKEN}|book", f"{KRAKEN}|depth:5:0", "--count", "6", "--json")
    assert {json.loads(line)["kind"] for line in watched.stdout.splitlines()} >= {"book", "depth"}, watched.stderr

    def get(path, **query):
        return httpx.get(f"{api}/{path}", params={"ticker": KRAKEN, **query}, timeout=60)

    span = {"start": shown["time"], "end": last}
    assert get("book", at=shown["time"], depth=4).json() == shown
    assert get("book", at="2020-01-01").status_code == 404
    assert get("book-samples", **span, depth=1).json()["rows"][0]["bids[0].price"] == shown["bids"][0][0]
    assert get("book-updates", **span).json()["rows"][0]["price"] == shown["bids"][0][0]
    assert get("quotes", last="10m", format="csv").text.startswith("ticker,time,bid_price")

    async def read():
        async with AsyncClient(
            request_port=platform.ports["request"], subscribe_port=platform.ports["subscribe"]
        ) as one:
            return await one.book(KRAKEN, depth=10, timeout=60), await one.book(KRAKEN, at=start, unit="ns", depth=4)

    live, stored = asyncio.run(read())
    assert is_true(live)
    assert stored == book


def test_the_reader_serves_the_same_books(platform):
    with platform.client() as direct:
        start, _ = stored_span(direct, KRAKEN)
    ports = {f"{name}_port": platform.ports[name] for name in ("request", "subscribe")}
    settings = ClientSettings(**ports, reader_endpoint=f"tcp://127.0.0.1:{platform.ports['reader']}")
    with Client(settings=settings) as client:
        assert levels_of(client.book(KRAKEN, at=start, unit="ns")) == model_levels(KRAKEN, start, 100)


def test_a_trigger_fires_when_the_mid_crosses_a_level(platform):
    # At the model's own rate, a mid price can stand still for minutes.
    ticker = "SOL/USDT.BINANCE"
    platform.simulation("/control/drive", {"exchange": "binance", "symbols": ["SOL/USDT"], "per_second": 4})
    with platform.client() as client:

        def crossed():
            """A trigger whose level the price has left behind is replaced."""
            with client.subscribe(ticker, of=Tick) as ticks:
                level = sum(ticks.next(timeout=240).price for _ in range(4)) / 4
            trigger = client.triggers.register(when(ticker).mid.crosses(level))
            try:
                return client.triggers.events(trigger).next(timeout=25)
            finally:
                client.triggers.cancel(trigger)

        event = wait_until(crossed, what="the mid to cross a level", deadline_s=400)
    assert event.matched[-1].series == "mid"


def check_stored(client, since_ns):
    """Each stored book since a time is the model's. Return how many samples are in gaps."""
    gaps = 0
    for ticker in (BINANCE, COINBASE):
        now_ns = time.time_ns()
        wait_until(
            lambda t=ticker, n=now_ns: len(client.book_updates(t, start=n, end=n + 600 * SECOND_NS, unit="ns")),
            what="the newest rows",
            deadline_s=180,
        )
        samples = client.book_samples(ticker, start=since_ns, end=now_ns, unit="ns", every="100ms")
        assert all(levels_of(book) == model_levels(ticker, book.time_ns, 10) for book in samples if book)
        gaps += sum(book is None for book in samples)
    return gaps


def test_faults_and_a_killed_ingestor_or_gateway_leave_gaps_and_never_a_wrong_book(platform):
    since_ns = time.time_ns()
    with platform.client() as client, client.books(TICKERS, depth=10, conflate=False) as books:
        take_books(books, TICKERS, 2)
        faults = [
            {"kind": "drop", "exchange": "binance", "channel": "books", "count": 2},
            {"kind": "alter", "exchange": "kraken", "count": 2},
            {"kind": "truncated", "exchange": "coinbase", "channel": "books", "count": 1},
            {"kind": "double", "channel": "books", "percent": 30},
        ]
        platform.simulation("/control/socket-faults", faults)
        events = take_books(books, TICKERS, 15)
        reasons = {event.ticker: event.reason for event in reversed(events) if isinstance(event, BookUnavailable)}
        assert "missing between sequence" in reasons[BINANCE]
        assert "checksum" in reasons[KRAKEN]
        assert "unreadable" in reasons[COINBASE]
        for part in ("gateway", "ingestor"):
            platform.kill(part)
            while not any(isinstance(event, BookUnavailable) for event in take_books(books, TICKERS, 1)):
                pass
            take_books(books, TICKERS, 3)
        assert check_stored(client, since_ns)


@pytest.mark.release
@pytest.mark.parametrize("part", ["manager", "kafka", "history", "simulation"])
def test_no_book_is_wrong_after_another_process_is_killed(platform, part):
    since_ns = time.time_ns()
    with platform.client() as client, client.books(TICKERS, depth=10, conflate=False) as books:
        take_books(books, TICKERS, 2)
        platform.kill(part)
        take_books(books, TICKERS, 100)
        platform.wait_ready()
        check_stored(client, since_ns)


PERPETUAL = "ETH/USDT:USDT.BINANCE"


def test_contracts_are_listed_on_request(platform):
    with platform.client() as client:
        assert not any(one.settle for one in client.symbols(exchange="BINANCE", timeout=120))
        wait_until(lambda: client.symbols(ticker=PERPETUAL), what="the contracts", deadline_s=120)
        listed = {one.ticker: one for one in client.symbols(exchange="BINANCE", contracts=True)}
        assert (listed[PERPETUAL].contract_asset, listed[PERPETUAL].segment) == ("ETH", "usdm")
        assert PERPETUAL not in {row.ticker for row in client.statistics("BINANCE")}
        assert PERPETUAL in {row.ticker for row in client.statistics("BINANCE", contracts=True)}
        assert len(client.history(PERPETUAL, last="3h", period="1h", timeout=120)) >= 2


def test_a_perpetual_is_live_stored_and_replayed_in_every_kind(platform):
    kinds = {"tick", "book", "quote", "derivative", "liquidation"}
    # Only every tenth trade is a liquidation.
    market = {"exchange": "binance-usdm", "symbols": [PERPETUAL.rpartition(".")[0]]}
    platform.simulation("/control/drive", market | {"per_second": 5})
    with platform.client() as client:
        with client.subscribe([f"{PERPETUAL}|{kind}" for kind in kinds]) as live:
            seen, deadline = {}, time.monotonic() + 180
            while len(seen) < len(kinds) or seen["DerivativeTicker"].open_interest is None:
                one = live.next(timeout=max(0, deadline - time.monotonic()))
                assert one is not None, (seen, live.events())
                seen[type(one).__name__] = one
        state, liquidation = seen["DerivativeTicker"], seen["Liquidation"]
        assert state.funding_interval_seconds == 4 * 3_600
        assert 0 < state.funding_time_ns - state.time_ns <= 4 * 3_600 * SECOND_NS
        for read, value in ((client.derivative_tickers, state), (client.liquidations, liquidation)):
            span = {"start": value.time_ns, "end": value.time_ns + 1, "unit": "ns"}
            wait_until(partial(is_stored, read, value, span), what=f"a stored {value.kind.name}", deadline_s=180)
            with client.replay(
                f"{PERPETUAL}|{value.kind.name}", start=format_ns(value.time_ns), end=format_ns(value.time_ns + 10**6)
            ) as replayed:
                assert value in list(replayed)


def test_live_trades_make_a_live_bar_and_are_stored_and_replayed(platform):
    market = {"exchange": "binance-usdm", "symbols": [PERPETUAL.rpartition(".")[0]]}
    platform.simulation("/control/drive", market | {"per_second": 5})
    with platform.client() as client, client.subscribe([PERPETUAL, f"{PERPETUAL}|ohlc:1"], timeout=180) as live:
        ticks = []

        def whole_bar():
            one = live.next(timeout=1)
            if isinstance(one, Tick) and not one.backfill:
                ticks.append(one)
            is_whole = isinstance(one, Bar) and one.is_final and not one.incomplete
            return is_whole and ticks and ticks[0].time < one.start and one

        bar = wait_until(whole_bar, what="a final bar", deadline_s=240, every_s=0)
        end = bar.start + timedelta(seconds=1)
        traded = [(one.price, one.amount) for one in ticks if bar.start <= one.time < end]
        prices, amounts = zip(*traded, strict=True)
        assert (bar.open, bar.high, bar.low, bar.close) == (prices[0], max(prices), min(prices), prices[-1])
        assert bar.volume == sum(amounts)
        span = {"start": bar.start, "end": end}
        wait_until(lambda: not client.ticks(PERPETUAL, **span).missing, what="the stored trades", deadline_s=180)
        assert [(one.price, one.amount) for one in client.ticks(PERPETUAL, **span)] == traded
        with client.replay(PERPETUAL, **span) as replayed:
            assert [(one.price, one.amount) for one in replayed] == traded


def test_books_quotes_routes_and_exports_name_the_unit_and_the_known_range(platform, tmp_path):
    def get(route, **query):
        url = f"http://127.0.0.1:{platform.ports['web']}/api/{route}"
        return httpx.get(url, params={"ticker": PERPETUAL, **query}, timeout=120)

    with platform.client() as client, client.subscribe(f"{PERPETUAL}|quote", timeout=120) as quotes:
        live = quotes.next(timeout=120)
        wait_until(lambda: len(client.quotes(PERPETUAL, last="1h")), what="stored quotes", deadline_s=120)
        stored = client.quotes(PERPETUAL, last="1h")[0]
        book = client.book(PERPETUAL, depth=5, timeout=120)
    assert {str(one.amount_unit) for one in (stored, live, book)} == {"1 ETH"}
    assert book.complete_range == (book.bids[4].price, book.asks[4].price)
    shown = get("book", depth=5).json()
    assert (shown["amount_unit"], shown["complete_range"]) == ("1 ETH", [shown["bids"][4][0], shown["asks"][4][0]])
    assert get("quotes", last="1h", format="csv").headers["Relay-Amount-Unit"] == "1 ETH"
    path = tmp_path / "quotes.csv"
    exported = platform.command("export", PERPETUAL, "--kind", "quote", "--output", str(path))
    assert exported.returncode == 0, exported.stderr
    assert {row["amount_unit"] for row in csv.DictReader(path.read_text().splitlines())} == {"1 ETH"}


def is_stored(read, value, span):
    return value in list(read(value.ticker, **span))


def test_each_settlement_is_stored_at_its_own_time_with_its_interval(platform):
    span = {"start": "2024-12-31T00:00:00Z", "end": "2025-01-01T12:00:00Z"}
    with platform.client() as client:
        found = client.funding(PERPETUAL, **span, timeout=180)
        hours = [(one.time_ns // 3_600 // SECOND_NS % 24, one.interval_seconds // 3_600) for one in found]
        assert (hours, found.status) == ([(0, 8), (8, 8), (16, 8), (0, 8), (4, 4), (8, 4)], "OK")
        assert list(client.funding(PERPETUAL, **span, fetch=False)) == list(found)
        wider = client.funding(PERPETUAL, start="2024-12-30T00:00:00Z", end=span["end"], timeout=180)
        assert (list(wider)[3:], wider.status) == (list(found), "OK")
        with client.replay(f"{PERPETUAL}|funding", **span) as replayed:
            assert list(replayed) == list(found)
        with pytest.raises(RelayError, match="expected a contract"):
            client.funding(BINANCE, **span, timeout=180)

        minutes = client.mark_candles(PERPETUAL, start="2025-01-01T00:00Z", end="2025-01-01T01:00Z", timeout=180)
        hours = client.mark_candles(PERPETUAL, period="1h", start="2025-01-01T00:00Z", end=span["end"], fetch=False)
        assert (len(minutes), minutes.status, len(hours), hours.status) == (60, "OK", 1, "PARTIAL")
        assert (hours[0].high, hours[0].close) == (max(one.high for one in minutes), minutes[-1].close)
        index = client.index_candles(PERPETUAL, start="2025-01-01T00:00Z", end="2025-01-01T01:00Z", timeout=180)
        assert ([one.time_ns for one in index], index.status) == ([one.time_ns for one in minutes], "OK")
        fetched = platform.command("data", "fetch", PERPETUAL, "--kind", "openinterest", "--last", "1h", "--json")
        assert json.loads(fetched.stdout)["warning"] == "", fetched.stderr
        assert len(client.open_interest(PERPETUAL, last="2h", fetch=False)) >= 11
