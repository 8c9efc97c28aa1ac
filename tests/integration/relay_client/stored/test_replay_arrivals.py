"""Replays by the time of receipt and as books, against a plain sort of what is known to have arrived when."""

import asyncio
import random
from decimal import Decimal

import pyarrow as pa
import pytest

from relay.errors import SettingsError
from relay.model.ranges import Range
from relay_client import AsyncClient, Bar, Book, BookUnavailable, Gap, Tick
from relay_client.live import stored_pages, tick_player
from relay_client.stored import record_pages
from relay_client.stored.books import flows as book_flows
from tests.support.client_world import BTC, MINUTE_NS, ready_world
from tests.support.feeds.books import levels_of
from tests.support.servers.reader import running_reader
from tests.support.stored.research import MS, SPAN, START_NS, made_up_book, made_up_market, store, store_books

LATENCY_NS = 40 * MS


def delayed(ticker, seed, delay_ms, *, has_fetched=False):
    """Rows overtake each other by up to two seconds. A negative delay is a host whose clock is behind."""
    market = made_up_market(ticker, seed, count=100)
    chance = random.Random(seed)
    for row in (*market.quotes, *market.trades):
        row["received_ns"] = row["time_ns"] + delay_ms * MS + chance.randrange(2_000 * MS)
    for trade in market.trades:
        trade["backfill"] &= has_fetched
    if has_fetched:
        market.stored_trades[40] |= {"fetched_from": "api"}
        market.stored_trades[50] |= {"received_ns": 0, "imported_from": "trades.csv"}
    return market


NEAR = delayed("N/USDT.OKX", 0, -3_000)
FAR = delayed("F/USDT.BINANCE", 1, 200)
MIXED = delayed("M/USDT.BINANCE", 2, 5, has_fetched=True)
BOOKS = [made_up_book(NEAR.ticker, 3, delay_ms=-3_000), made_up_book(FAR.ticker, 4, delay_ms=200)]
ARCHIVED = made_up_book(MIXED.ticker, 5, has_receipts=False)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("arrivals")) as running:
        store(running.tables, [NEAR, FAR, MIXED])
        store_books(running.tables, [*BOOKS, ARCHIVED])
        with running_reader(running.tables) as running.reader:
            yield running


@pytest.fixture(params=["direct", "reader"])
def client(request, world, monkeypatch):
    monkeypatch.setattr(record_pages, "PAGE_ROWS", 20)
    monkeypatch.setattr(stored_pages, "_PAGE_ROWS", 20)
    monkeypatch.setattr(book_flows, "_PAGE_ROWS", 60)
    with world.client(reader_endpoint=world.reader if request.param == "reader" else "off") as opened:
        yield opened


def arrival(trade):
    is_live = trade["received_ns"] and not trade["backfill"] and "fetched_from" not in trade
    return trade["received_ns"] if is_live else trade["time_ns"] + LATENCY_NS


def test_all_tickers_and_kinds_come_as_they_were_received(client):
    topics = [f"{market.ticker}|{kind}" for market in (NEAR, FAR) for kind in ("tick", "quote", "book")]
    expected = []
    for market, book in zip((NEAR, FAR), BOOKS, strict=True):
        rows = [*market.stored_trades, *market.stored_quotes, *map(vars, book.states)]
        expected += [(row["received_ns"], market.ticker, row["time_ns"]) for row in rows]
    played = [(one.received_ns, one.ticker, one.time_ns) for one in client.replay(topics, **SPAN, clock="receipt")]
    assert played == sorted(expected, key=lambda one: one[0])
    assert played != sorted(played, key=lambda one: one[2])


def test_rows_without_a_time_of_receipt_are_refused_at_once_or_take_the_latency(client):
    for topic in (MIXED.ticker, f"{MIXED.ticker}|book"):
        with pytest.raises(SettingsError, match=r'M/USDT.BINANCE\|\w+, but that of .* latency="50ms"'):
            client.replay([FAR.ticker, topic], **SPAN, clock="receipt")
    expected = sorted([*MIXED.stored_trades, *FAR.stored_trades], key=arrival)
    replay = client.replay([MIXED.ticker, FAR.ticker], **SPAN, clock="receipt", latency="40ms")
    rows = pa.Table.from_batches(replay.batches(max_rows=7)).select(["ticker", "trade_id"]).to_pylist()
    assert rows == [{"ticker": one["ticker"], "trade_id": str(one["trade_number"])} for one in expected]


def test_a_bar_comes_the_latency_after_its_end(world):
    end_ns = START_NS - 40_000 * MS
    minute = Range(end_ns - MINUTE_NS, end_ns)
    world.manager.store(minute)
    span = {"start": minute.start_ns, "end": end_ns + MINUTE_NS - 1, "unit": "ns"}
    with world.client() as client:
        played = list(client.replay([f"{BTC}|ohlc:1m", f"{FAR.ticker}|book"], **span, clock="receipt", latency="45s"))
    [place] = [index for index, item in enumerate(played) if isinstance(item, Bar)]
    due_ns = end_ns + 45_000 * MS
    assert 0 < place == sum(state.received_ns < due_ns for state in BOOKS[1].states) < len(played) - 1


def strategy(feed):
    """Return what a program that is written for ``books()`` sees."""
    seen = []
    for item in feed.items():
        if isinstance(item, Book):
            seen.append((item.time_ns, levels_of(item)))
        elif isinstance(item, BookUnavailable):
            seen.append(item.time_ns)
    return seen


def seen_of(states, depth):
    seen = []
    for state, following in zip(states, [*states[1:], None], strict=True):
        seen.append((state.time_ns, (state.bids[:depth], state.asks[:depth])))
        if following is None or (following.run != state.run and following.time_ns > state.time_ns + 1):
            seen.append(state.time_ns)
    return seen


@pytest.mark.parametrize(
    ("book", "depth", "arguments"),
    [
        (BOOKS[0], None, {}),
        (BOOKS[0], 3, {"clock": "receipt"}),
        (BOOKS[1], None, {"clock": "receipt"}),
        (ARCHIVED, 3, {"clock": "receipt", "latency": "1s"}),
    ],
)
def test_a_strategy_for_books_sees_each_book_and_each_outage_in_its_place(client, book, depth, arguments):
    replay = client.replay(f"{book.ticker}|book", **SPAN, books=True, depth=depth, **arguments)
    assert strategy(replay) == [0, *seen_of(book.states, depth)]


@pytest.mark.parametrize("clock", ["exchange", "receipt"])
def test_a_replay_of_books_that_starts_within_a_run_begins_with_the_book_of_that_time(client, clock):
    book = BOOKS[1]
    before = book.states[99]
    start_ns = before.time_ns + 700_000 * MS
    replay = client.replay(f"{book.ticker}|book", **SPAN | {"start": start_ns}, books=True, clock=clock)
    assert strategy(replay) == [(start_ns, (before.bids, before.asks)), *seen_of(book.states[100:], None)]


def test_books_stay_right_after_batches_have_skipped_some(client):
    book = BOOKS[1]
    replay = client.replay([book.ticker, f"{book.ticker}|book"], **SPAN, books=True, clock="receipt")
    next(replay.batches())
    later = [one for one in replay if isinstance(one, Book)]
    assert 0 < len(later) < len(book.states)
    assert list(map(levels_of, later)) == [(state.bids, state.asks) for state in book.states[-len(later) :]]
    assert later[-1].cost("buy", amount="0.01").price == Decimal("100.25")


def test_a_hole_comes_after_the_trades_before_it(client):
    ends = []
    for item in client.replay(FAR.ticker, **SPAN, clock="receipt").items():
        if isinstance(item, Gap):
            ends.append(item.from_ns)
        else:
            assert item.time_ns >= ends[-1]
    assert len(ends) > 2


def test_the_pace_follows_the_times_of_receipt(client, monkeypatch):
    waited = []
    monkeypatch.setattr(tick_player.Pace, "wait_for_s", lambda _, times, __: waited.append(times[0]))
    ticks = list(client.replay(FAR.ticker, **SPAN, clock="receipt", speed=1))
    assert waited == [tick.received_ns for tick in ticks] != []


def test_the_async_client_gives_the_same(world):
    topics = [FAR.ticker, f"{NEAR.ticker}|book"]
    arguments = SPAN | {"clock": "receipt", "books": True, "depth": 2}

    async def read():
        items = []
        async with AsyncClient(settings=world.settings()) as client:
            await client.replay(topics, **arguments).on(items.append)
        return items

    with world.client() as client:
        expected = list(client.replay(topics, **arguments))
    assert asyncio.run(read()) == expected
    assert {isinstance(one, Tick) for one in expected} == {True, False}


def test_wrong_arguments_say_what_is_expected(world):
    with world.client() as client:
        for topic, arguments, expected in (
            (FAR.ticker, {"clock": "local"}, "receipt"),
            (FAR.ticker, {"latency": "1s"}, "only with clock"),
            (FAR.ticker, {"clock": "receipt", "latency": 50}, "latency: expected a span"),
            (f"{FAR.ticker}|ohlc:1m", {"clock": "receipt"}, "bars have no time of receipt"),
            (FAR.ticker, {"books": True}, r"TICKER\|book"),
            (f"{FAR.ticker}|book", {"depth": 5}, "only with books"),
        ):
            with pytest.raises(SettingsError, match=expected):
                client.replay(topic, **SPAN, **arguments)
