"""Trades with quotes, markouts, bars by size and SQL, against plain loops over a market whose truth is known."""

import asyncio
from datetime import timedelta
from decimal import Decimal
from itertools import pairwise

import pyarrow as pa
import pytest

from relay.errors import AccessError, SettingsError
from relay.tables.catalog import open_catalog, open_table
from relay.tables.iceberg.files import plain_path
from relay.tables.read import quote_joins
from relay_client import AsyncClient
from relay_client.sql import views
from relay_client.stored import record_pages, stored_batches
from tests.support.client_world import ready_world
from tests.support.servers.reader import running_reader
from tests.support.stored.research import MS, SPAN, expected_bars, made_up_market, manuals_join, mid, quote_of, store

MARKETS = [made_up_market(f"M{seed}/USDT.BINANCE", seed, has_quote_times=seed < 3) for seed in range(5)]
FIRST = MARKETS[0].ticker
SIDES = ("bid_price", "bid_amount", "ask_price", "ask_amount")
each_market = pytest.mark.parametrize("market", MARKETS, ids=lambda market: market.ticker)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("research")) as running:
        store(running.tables, MARKETS)
        with running_reader(running.tables) as running.reader:
            yield running


@pytest.fixture(params=["direct", "reader"])
def client(request, world, monkeypatch):
    monkeypatch.setattr(record_pages, "PAGE_ROWS", 40)
    monkeypatch.setattr(stored_batches, "PAGE_ROWS", 40)
    monkeypatch.setattr(quote_joins, "_PART_ROWS", 150)
    with world.client(reader_endpoint=world.reader if request.param == "reader" else "off") as opened:
        yield opened


@each_market
def test_a_trade_gets_the_quote_strictly_before_it_or_null(client, market):
    ticks = client.ticks(market.ticker, **SPAN, with_quote=True)
    expected = []
    for trade in market.stored_trades:
        quote, clock = quote_of(market, trade)
        expected.append({name: quote.get(name) for name in SIDES} | {"quote_clock": clock if quote else None})
    assert ticks.to_arrow().select([*SIDES, "quote_clock"]).to_pylist() == expected
    without = sum(row["quote_clock"] is None for row in expected)
    assert 0 < without < len(expected) / 2
    assert f"{without} of {len(expected)} trades have no quote" in ticks.warning
    assert client.ticks(market.ticker, **SPAN, with_quote=True, markouts=["1s"]).warning == ticks.warning


@pytest.mark.parametrize("market", [MARKETS[0], MARKETS[3]], ids=["exchange", "estimated"])
def test_markouts_in_batches_are_the_mid_prices_of_proved_time(client, market):
    offsets = {"mid_-1s": -1_000 * MS, "mid_70ms": 70 * MS, "mid_1m": 60_000 * MS}
    batches = client.batches(market.ticker, **SPAN, markouts=["-1s", timedelta(milliseconds=70), "1m"])
    assert len(list(batches)) > 1
    expected = [
        {name: mid(quote_of(market, trade, offset_ns)[0]) for name, offset_ns in offsets.items()}
        for trade in market.stored_trades
    ]
    assert batches.to_reader().read_all().select(list(offsets)).to_pylist() == expected


def test_a_range_that_starts_between_two_quotes_finds_the_earlier_one(client):
    whole = client.ticks(FIRST, **SPAN, with_quote=True).to_arrow()
    for index in range(0, len(whole), 37):
        time_ns = whole["time_ns"][index].as_py()
        part = client.ticks(FIRST, start=time_ns, end=time_ns + 1, unit="ns", with_quote=True).to_arrow()
        assert whole.slice(index, 1).to_pylist()[0] in part.to_pylist()


@pytest.mark.parametrize(
    ("by", "size", "measure"),
    [
        ("count", 7, lambda _: 1),
        ("amount", "20.0005", lambda trade: trade["amount"]),
        ("value", 15_000.5, lambda trade: trade["price"] * trade["amount"]),
    ],
)
@pytest.mark.parametrize("market", MARKETS[:2], ids=lambda market: market.ticker)
def test_a_bar_closes_at_its_size_or_at_a_hole(client, market, by, size, measure):
    bars = client.trade_bars(market.ticker, by=by, size=size, **SPAN).to_arrow().to_pylist()
    expected = expected_bars(market.stored_trades, measure, Decimal(str(size)))
    assert [(bar["first_trade_id"], bar["last_trade_id"], bar["closed_by"]) for bar in bars] == [
        (trades[0]["trade_number"], trades[-1]["trade_number"], reason) for trades, reason in expected
    ]
    for bar, (trades, _) in zip(bars, expected, strict=True):
        prices = [trade["price"] for trade in trades]
        volume = sum(trade["amount"] for trade in trades)
        value = sum(trade["price"] * trade["amount"] for trade in trades)
        assert (bar["open"], bar["high"], bar["low"], bar["close"]) == (prices[0], max(prices), min(prices), prices[-1])
        assert (bar["volume"], bar["quote_volume"], bar["trades"]) == (volume, value, len(trades))
        assert bar["buy_volume"] == sum(trade["amount"] for trade in trades if trade["taker_buy"])
        assert bar["vwap"] == pytest.approx(float(value / volume), rel=1e-12)


def test_the_async_client_gives_the_same(world):
    async def read():
        async with AsyncClient(settings=world.settings()) as client:
            bars = await client.trade_bars(FIRST, by="count", size=9, **SPAN)
            joined = await client.batches(FIRST, **SPAN, with_quote=True)
            ticks = await client.ticks([FIRST], **SPAN, with_quote=True)
            return [batch async for batch in bars], [batch async for batch in joined], ticks, await bars.load()

    bar_batches, joined, ticks, bars = asyncio.run(read())
    with world.client() as client:
        assert pa.Table.from_batches(bar_batches) == client.trade_bars(FIRST, by="count", size=9, **SPAN).to_arrow()
        assert pa.Table.from_batches(joined) == client.ticks(FIRST, **SPAN, with_quote=True).to_arrow()
    assert ticks.to_df()["bid_price"].dtype == bars.to_df()["volume"].dtype == float


def test_wrong_arguments_say_what_is_expected(client):
    for arguments, expected in (
        ({"by": "ticks", "size": 1}, "count"),
        ({"by": "count", "size": 1.5}, "whole number"),
        ({"by": "value", "size": "nan"}, "above 0"),
        ({"by": "value", "size": 0}, "above 0"),
    ):
        with pytest.raises(SettingsError, match=expected):
            client.trade_bars(FIRST, **arguments, **SPAN)
    with pytest.raises(SettingsError, match="100ms, 1s"):
        client.ticks(FIRST, **SPAN, markouts=["soon"])
    with pytest.raises(SettingsError, match="expected trades"):
        client.batches(f"{FIRST}|quote", **SPAN, with_quote=True)


@each_market
def test_the_join_of_the_manual_is_null_across_a_hole(client, market):
    expected = [quote_of(market, trade)[0].get("ask_price") for trade in market.stored_trades]
    assert manuals_join(client, market.ticker)["ask_price"].to_pylist() == expected


@pytest.mark.parametrize("market", [MARKETS[0], MARKETS[3]], ids=["exchange", "estimated"])
def test_quoted_ticks_in_sql_are_those_of_the_call_also_at_the_edges_of_a_range(client, market):
    names = ["time_ns", "price", *SIDES, "mid_1s", "mid_-70ms", "quote_clock"]
    columns = ", ".join(f'"{name}"' for name in names)
    query = f"SELECT {columns} FROM quoted_ticks ORDER BY time_ns, trade_number"
    ticks = client.ticks(market.ticker, **SPAN, with_quote=True, markouts=["1s", "-70ms"])
    whole = ticks.to_arrow().select(names).to_pylist()
    assert client.sql(query, tickers=market.ticker).to_pylist() == whole
    row = next(row for row in whole[50:] if row["ask_price"] and row["mid_1s"])
    start, end = (timestamp(row["time_ns"] + offset_ns) for offset_ns in (0, 1_000))
    assert row in client.sql(query, tickers=market.ticker, start=start, end=end).to_pylist()


def test_quoted_ticks_can_be_counted_and_read_whole(client):
    count = len(MARKETS[0].stored_trades)
    assert client.sql("SELECT count(*) FROM quoted_ticks", tickers=FIRST)[0][0].as_py() == count
    assert client.sql("FROM quoted_ticks WHERE ticker = ? LIMIT 3", [FIRST]).column_names[-5:] == [
        *SIDES,
        "quote_clock",
    ]


def test_the_validity_of_a_quote_does_not_depend_on_the_range_that_is_read(client):
    query = "SELECT number, valid_until_ns FROM quotes"
    whole = client.sql(query, tickers=FIRST).to_pylist()
    for quote in MARKETS[0].stored_quotes[5::97]:
        part = client.sql(query, tickers=FIRST, end=timestamp(quote["time_ns"] + 1_000)).to_pylist()
        assert part == whole[: len(part)] != []


def timestamp(time_ns):
    return pa.scalar(time_ns // 1_000, pa.timestamp("us", "UTC")).as_py()


def test_the_table_missing_has_a_row_for_each_hole(client):
    quotes = MARKETS[0].stored_quotes
    holes = [
        (one["time_ns"], other["time_ns"] + 1) for one, other in pairwise(quotes) if other["number"] > one["number"] + 1
    ]
    found = client.sql("SELECT start_ns, end_ns FROM missing WHERE ticker = ? AND kind = 'quote' ORDER BY 1", [FIRST])
    assert list(zip(*found.to_pydict().values(), strict=True)) == holes


@pytest.fixture(scope="module")
def database(world):
    """DuckDB with all rows of the tables."""
    import duckdb

    database = duckdb.connect()
    database.execute("SET TimeZone = 'UTC'")
    with open_catalog(world.tables) as catalog:
        for name in ("ticks", "quotes"):
            rows = open_table(catalog, name).scan().to_arrow()
            narrow = [
                one.with_type(pa.decimal128(38, 8)) if pa.types.is_decimal(one.type) else one for one in rows.schema
            ]
            database.register(name, rows.cast(pa.schema(narrow)))
    yield database
    database.close()


@pytest.mark.parametrize(
    "query",
    [
        "SELECT count(*) FROM ticks",
        "SELECT ticker, count(*) FROM quotes GROUP BY 1 ORDER BY 1",
        "SELECT sum(price * amount * amount) FROM ticks",
        "SELECT p * a FROM (SELECT PRICE AS p, amount AS a FROM ticks) ORDER BY 1",
        "FROM ticks ORDER BY amount DESC, ticker, trade_number LIMIT 10",
        "SELECT max(COLUMNS('.*_price')) FROM quotes",
        "SELECT max(t).price FROM ticks t",
        "SELECT max(#5) FROM ticks",
        "SELECT max(price.round(1)) FROM ticks",
        "SELECT max(b) FROM ticks t(a, b)",
        "SELECT count(*) FROM ticks JOIN quotes USING (ticker, time)",
        "SELECT count(*) FROM ticks a NATURAL JOIN ticks b",
        "SELECT count(*) FROM ticks a JOIN ticks b ON a.price = b.price",
        f"SELECT avg(ask_price - bid_price) FROM quotes WHERE ticker IN ('{FIRST}', 'NO/SUCH.BINANCE')",
        "SELECT count(imported_from), count(is_block) FROM ticks WHERE time > '2020-01-01'",
        "SET threads = 1; SELECT sum(amount) FROM ticks",
    ],
)
def test_a_query_gives_what_duckdb_gives_on_all_rows(database, client, query):
    expected = database.sql(query).to_arrow_table().to_pylist()
    database.execute("RESET threads")
    assert client.sql(query).to_pylist() == [pytest.approx(row) if "avg" in query else row for row in expected]


def test_a_query_lists_only_the_documented_tables(client):
    assert set(client.sql("SHOW TABLES")["name"].to_pylist()) == set(views.TABLES)
    assert "valid_until" in client.sql("DESCRIBE quotes")["column_name"].to_pylist()


def test_a_query_whose_files_are_replaced_goes_on_with_the_new_ones(world, monkeypatch):
    def expired(snapshot, wanted):
        return [f"{plain_path(world.tables.warehouse)}/compacted-away.parquet"]

    monkeypatch.setattr("relay.tables.read.series_snapshot.SeriesSnapshot.plain_files", expired)
    with world.client() as client:
        assert client.sql("SELECT count(price) FROM ticks")[0][0].as_py() == sum(len(m.stored_trades) for m in MARKETS)


def test_a_refusal_of_the_reader_is_not_taken_for_a_wrong_query(world, monkeypatch):
    def refuse(*_):
        raise AccessError("over the limit")

    monkeypatch.setattr(record_pages.RecordPages, "read", refuse)
    with world.client(reader_endpoint=world.reader) as client, pytest.raises(AccessError, match="over the limit"):
        client.sql("SELECT max(price) FROM ticks")


def test_a_long_query_shows_progress_and_stops_at_ctrl_c(client):
    shares = []

    def interrupt(share):
        shares.append(share)
        if len(shares) == 2:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        client.sql("SELECT sum(hash(a.range, price)) FROM range(1000000000000) a, ticks", on_progress=interrupt)
    assert all(share is None or 0 <= share <= 1 for share in shares)
