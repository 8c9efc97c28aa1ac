"""Samples of books, the cost of orders and past market lists, against plain loops over a truth that has holes."""

import asyncio
import json
import random
from decimal import Decimal
from fractions import Fraction
from statistics import mean

import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

from relay.access.table import Caller, User
from relay.errors import PeerError, SettingsError
from relay.protocol.v1.read_pb2 import ReadRequest
from relay.reader.policy import ReadPolicy
from relay.tables.reader import open_tables
from relay_client import AsyncClient
from relay_client.stored.books import flows as book_flows
from relay_client.stored.books import samples as book_samples
from spark_jobs.imports.job import ImportRequest, import_files
from tests.support.client_world import ready_world
from tests.support.feeds.books import levels_of
from tests.support.servers.reader import running_reader
from tests.support.stored.research import (
    MS,
    START_NS,
    made_up_book,
    made_up_market,
    mid,
    order_price,
    quote_of,
    rounded,
    run_example,
    store,
    store_books,
    store_listings,
)

SPOT, LINEAR, INVERSE, UNSIZED = "B/USDT.BINANCE", "B/USDT:USDT.OKX", "B/USD:B.OKX", "C/USDT:USDT.OKX"
UNITS = {SPOT: {}, LINEAR: {"size": "0.01"}, INVERSE: {"size": 100, "is_inverse": True}}
BOOKS = {ticker: made_up_book(ticker, seed) for seed, ticker in enumerate([*UNITS, UNSIZED])}
TRADED = made_up_market(SPOT, 0)
GRID = {"start": START_NS - 1_000 * MS, "end": START_NS + 14_000 * MS, "unit": "ns", "every": "100ms"}
TIMES = range(GRID["start"], GRID["end"], 100 * MS)
DAY_NS = 86_400 * 10**9
CONTRACTS = {
    LINEAR: {"contract_size": "0.01", "contract_asset": "B", "segment": "swap"},
    INVERSE: {"contract_size": "100", "contract_asset": "USD", "is_inverse": True, "segment": "swap"},
}
LISTINGS = [
    (START_NS, {SPOT: {"price_increment": "0.01"}, "OLD/USDT.BINANCE": {}}),
    (START_NS + DAY_NS, {"B/USDT.OKX": {}}),
    (START_NS + 2 * DAY_NS, {SPOT: {"price_increment": "0.1"}, "NEW/USDT.BINANCE": {}}),
    (START_NS + 3 * DAY_NS, {"B/USDT.OKX": {}, **CONTRACTS}),
]


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("books")) as running:
        store_books(running.tables, list(BOOKS.values()))
        store(running.tables, [TRADED])
        store_listings(running.tables, LISTINGS)
        with running_reader(running.tables) as running.reader:
            yield running


@pytest.fixture(params=["direct", "reader"])
def client(request, world, monkeypatch):
    monkeypatch.setattr(book_flows, "_PAGE_ROWS", 60)
    monkeypatch.setattr(book_samples, "_BATCH_LEVELS", 1_000)
    with world.client(reader_endpoint=world.reader if request.param == "reader" else "off") as opened:
        yield opened


def base_amount(level, *, size=1, is_inverse=False):
    price, amount = map(Fraction, level)
    return rounded(amount * Fraction(size) / (price if is_inverse else 1))


def test_several_markets_share_a_grid_with_amounts_in_the_base_asset(client):
    samples = client.book_samples(list(UNITS), **GRID, depth=2, amounts="base")
    for ticker, unit in UNITS.items():
        states = list(map(BOOKS[ticker].at, TIMES))
        rows = samples[ticker].to_arrow().to_pydict()
        assert rows["time_ns"] == list(TIMES)
        assert rows["mid"] == [one and (one.bids[0][0] + one.asks[0][0]) / 2 for one in states]
        assert rows["asks[0].amount"] == [one and base_amount(one.asks[0], **unit) for one in states]
        assert str(samples[ticker].amount_unit) == "1 B"
        assert 0 < states.count(None) < len(states) / 2
    assert samples.to_df()["mid"].unstack("ticker").shape == (len(TIMES), len(UNITS))
    assert set(client.book_samples("B/*", **GRID, depth=1)) == set(UNITS)


@pytest.mark.parametrize("seed", range(2))
def test_books_at_given_times_come_in_the_order_of_the_times(client, seed):
    chance = random.Random(seed)
    book = BOOKS[SPOT]
    times = [chance.choice(book.states).time_ns + chance.choice([-1, 0, 1, 30 * MS]) for _ in range(150)]
    times += [times[0], START_NS - DAY_NS, START_NS + 700_000 * MS, START_NS + DAY_NS]
    samples = client.book_samples(SPOT, at=times, unit="ns", depth=30)
    states = list(map(book.at, times))
    assert [one and (one.time_ns, levels_of(one)) for one in samples] == [
        state and (time_ns, (state.bids, state.asks)) for time_ns, state in zip(times, states, strict=True)
    ]
    unknown = {time_ns for time_ns, state in zip(times, states, strict=True) if state is None}
    assert {at for hole in samples.missing for at in range(hole.start_ns, hole.end_ns)} == unknown


def test_times_may_come_from_a_frame(client):
    times = [state.time_ns for state in BOOKS[SPOT].states[:3]]
    index = pd.to_datetime(times, utc=True)
    for given in (index, index.to_series(), pa.array(index), [one.isoformat() for one in index]):
        assert client.book_samples(SPOT, at=given).to_arrow()["time_ns"].to_pylist() == times
    just_before = pl.Series([times[1] - 1]).cast(pl.Datetime("ns", "UTC"))
    assert client.book_samples(SPOT, at=just_before).to_arrow()["time_ns"].to_pylist() == [times[1] - 1]
    assert len(client.book_samples(SPOT, at=index[0])) == 1
    assert len(client.book_samples(SPOT, at=[], cost_value=1).to_df()) == 0


@pytest.mark.parametrize(
    ("ticker", "arguments", "wanted"),
    [
        (SPOT, {"cost_value": 1_234.5}, {"value": "1234.5"}),
        (LINEAR, {"cost_amount": 12}, {"amount": 12}),
        (LINEAR, {"cost_amount": "0.12", "amounts": "base"}, {"base": "0.12"}),
        (INVERSE, {"cost_value": 1_200}, {"value": 1_200}),
        (INVERSE, {"cost_amount": 12, "amounts": "base"}, {"base": 12}),
    ],
)
def test_a_sampled_order_takes_all_known_levels_and_none_beyond(client, ticker, arguments, wanted):
    rows = client.book_samples(ticker, **GRID, depth=1, **arguments).to_arrow().to_pydict()
    states = list(map(BOOKS[ticker].at, TIMES))
    for column, side in (("buy_price", "asks"), ("sell_price", "bids")):
        expected = [one and rounded(order_price(getattr(one, side), **UNITS[ticker], **wanted)) for one in states]
        assert rows[column] == expected
        assert states.count(None) < expected.count(None) < len(expected)


def test_a_book_prices_an_order_within_its_own_levels(client):
    state = BOOKS[INVERSE].states[-1]
    book = client.book(INVERSE, at=state.time_ns, unit="ns")
    amount = state.bids[0][1] + state.bids[1][1] / 2
    price = order_price(state.bids, **UNITS[INVERSE], amount=amount)
    cost = book.cost("sell", amount=amount)
    assert (cost.price, cost.worst_price) == (rounded(price), state.bids[1][0])
    assert (cost.amount, cost.value, cost.slippage) == (amount, 100 * amount, rounded(1 - price / 100))
    assert book.cost("sell", value=100 * amount) == cost
    known = sum(amount for _, amount in state.asks)
    assert book.cost("buy", amount=known).worst_price == state.asks[-1][0]
    assert book.cost("buy", amount=known + Decimal("0.01")) is None
    for depth, expected in ((2, cost), (1, None)):
        [sample] = client.book_samples(INVERSE, at=[state.time_ns], unit="ns", depth=depth)
        assert sample.cost("sell", amount=amount) == expected


def test_batches_hold_the_same_rows_by_time_also_for_the_async_client(world, client):
    arguments = GRID | {"depth": 3, "amounts": "base", "cost_value": 20}

    async def read():
        async with AsyncClient(settings=world.settings()) as other:
            batches = [batch async for batch in await other.book_batches(list(UNITS), **arguments)]
            past = await other.symbols(at=START_NS, unit="ns")
            return batches, await other.book_samples(list(UNITS), **arguments), past

    batches, samples, past = asyncio.run(read())
    assert len(batches) > 1
    expected = samples.to_arrow().sort_by("time_ns")
    assert pa.Table.from_batches(batches) == expected
    assert client.book_batches(list(UNITS), **arguments).to_reader().read_all() == expected
    assert past == client.symbols(at=START_NS, unit="ns")


def test_wrong_arguments_say_what_is_expected(client):
    for arguments, expected in (
        (GRID | {"at": [START_NS]}, "either at, or a range"),
        ({"at": [START_NS]}, "has no unit"),
        ({"at": [None]}, "expected an aware datetime"),
        (GRID | {"amounts": "quote"}, "base"),
        (GRID | {"cost_value": 1, "cost_amount": 1}, "got both"),
        (GRID | {"cost_value": -1}, "cost_value: expected a number"),
        ({"last": "1d", "depth": 60}, "book_batches"),
    ):
        with pytest.raises(SettingsError, match=expected):
            client.book_samples([SPOT, LINEAR], **arguments)
    with pytest.raises(SettingsError, match="ascending"):
        client.book_batches(SPOT, at=[START_NS + 1, START_NS], unit="ns")
    with pytest.raises(SettingsError, match="known contract size"):
        client.book_samples(UNSIZED, **GRID, amounts="base")
    book = client.book(SPOT, at=BOOKS[SPOT].states[0].time_ns, unit="ns")
    for side, size, expected in (("bid", {"amount": 1}, "'buy' or 'sell'"), ("buy", {}, "got neither")):
        with pytest.raises(SettingsError, match=expected):
            book.cost(side, **size)


def test_quoted_ticks_in_sql_fall_back_to_the_book(client):
    names = ["bid_price", "ask_price", "quote_clock"]
    found = client.sql(f"SELECT {', '.join(names)} FROM quoted_ticks ORDER BY time_ns, trade_number", tickers=SPOT)
    ticks = client.ticks(SPOT, start=START_NS, end=START_NS + 86_400_000 * MS, unit="ns", with_quote=True)
    assert "book" in found["quote_clock"].to_pylist()
    assert found.to_pylist() == ticks.to_arrow().select(names).to_pylist()


def test_the_example_goes_from_a_recording_to_markouts_and_slippage(world, tmp_path):
    picture = tmp_path / "plots.png"
    arguments = ("--last", "3h", "--end", "2023-11-15T02:00Z", "--values", "500", "--output", picture)
    printed = run_example(world, SPOT, *arguments)

    def mid_at(trade, offset_ns):
        quote, _ = quote_of(TRADED, trade, offset_ns)
        book = BOOKS[SPOT].at(trade["time_ns"] + offset_ns - 1)
        return mid(quote) if quote or not book else (book.bids[0][0] + book.asks[0][0]) / 2

    moves = []
    for trade in TRADED.stored_trades:
        before, after = (mid_at(trade, offset_ns) for offset_ns in (0, 1_000 * MS))
        if before and after:
            moves.append((after / before - 1) * (10_000 if trade["taker_buy"] else -10_000))
    assert f"markout after 1s: {mean(moves):.2f} bp, of {len(moves)} of {len(TRADED.stored_trades)} trades" in printed
    states = filter(None, map(BOOKS[SPOT].at, range(START_NS, START_NS + 1_300_000 * MS, 1_000 * MS)))
    costs = [float(price - 100) * 100 for state in states if (price := order_price(state.asks, value=500))]
    assert f"slippage of 500: {mean(costs):.2f} bp, in {len(costs)} of 10800 seconds" in printed
    assert picture.read_bytes().startswith(b"\x89PNG")


def test_the_markets_of_a_past_day_include_those_delisted_since(client):
    def listed(days, **more):
        found = client.symbols(at=START_NS + days * DAY_NS, unit="ns", **more)
        return [(one.ticker, one.status, one.price_increment) for one in found]

    assert listed(1, exchange="binance") == [(SPOT, "ACTIVE", "0.01"), ("OLD/USDT.BINANCE", "ACTIVE", "")]
    assert listed(2, exchange="binance") == [
        (SPOT, "ACTIVE", "0.1"),
        ("NEW/USDT.BINANCE", "ACTIVE", ""),
        ("OLD/USDT.BINANCE", "DELISTED", ""),
    ]
    assert listed(1, ticker="NEW/USDT.BINANCE") == []
    assert listed(3, text=":USDT") == listed(3, ticker=LINEAR) == [(LINEAR, "ACTIVE", "")]
    assert len(listed(3, limit=2)) == 2


def test_past_markets_say_from_when_they_are_known(client):
    first = client.symbols(at=START_NS, unit="ns")
    assert first.known_from_ns == {"BINANCE": START_NS, "OKX": START_NS + DAY_NS}
    assert [notice.split(" from ")[0] for notice in first.notices] == ["the markets of OKX are known only"]
    later = client.symbols(exchange="OKX", contracts=True, at=START_NS + DAY_NS, unit="ns")
    assert ([one.ticker for one in later], later.known_from_ns) == (["B/USDT.OKX"], {"OKX": START_NS + 3 * DAY_NS})
    for arguments, expected in (
        ({"at": START_NS - 1}, "BINANCE are known only from"),
        ({"at": START_NS + DAY_NS, "ticker": LINEAR}, "OKX swap are known only from"),
        ({"at": START_NS, "exchange": "KRAKEN"}, "no list of KRAKEN is stored"),
    ):
        with pytest.raises(PeerError, match=expected):
            client.symbols(**arguments, unit="ns")
    for arguments, expected in (({"at": "2099-01-01"}, "a past time"), ({"at": "2024-01-01", "refresh": True}, "both")):
        with pytest.raises(SettingsError, match=expected):
            client.symbols(**arguments)


def test_past_markets_are_narrowed_to_a_users_ticker_list(world):
    request = ReadRequest(kind="MARKETS_AT", start=START_NS, allowed=["*"])
    ReadPolicy().check(Caller("ann", User(mark="a" * 15, roles=["read"], tickers=["OLD/*"])), request, 0)
    found = open_tables(world.tables).markets_at(request.start, allowed=request.allowed)
    assert {one.market_id for one in found} == {"OLD/USDT.BINANCE"}


def test_a_book_of_okxs_capture_has_the_unit_that_the_capture_states(world, client, tmp_path):
    ticker = "D/USD:D.OKX"
    second = START_NS // 10**9
    contract = {"instId": "D-USD-SWAP", "instType": "SWAP", "ctVal": "10", "ctValCcy": "USD"}
    trade = {"instId": "D-USD-SWAP", "tradeId": "7", "px": "5", "sz": "3", "side": "buy", "ts": str(second * 1_000)}
    book = {
        "bids": [["4", "2", "0", "1"]],
        "asks": [["5", "2", "0", "1"]],
        "ts": trade["ts"],
        "seqId": 1,
        "prevSeqId": -1,
    }
    messages = [
        {"arg": {"channel": "books", "instId": "D-USD-SWAP"}, "action": "snapshot", "data": [book]},
        {"arg": {"channel": "trades-all", "instId": "D-USD-SWAP"}, "data": [trade]},
    ]
    lines = [
        f"wss://ws.okx.com/ws/v5/public <-> {second}",
        f"https://www.okx.com/api/v5/public/instruments -> {second}: {json.dumps({'data': [contract]})}",
        *(f"{second}.1: {json.dumps(one)}" for one in messages),
    ]
    (tmp_path / "capture").write_text("\n".join(lines))
    import_files(ImportRequest([tmp_path / "capture"], None), world.tables)
    assert str(client.book(ticker, at=second * 10**9, unit="ns").amount_unit) == "10 USD"
    assert client.amount_unit(UNSIZED) is None
