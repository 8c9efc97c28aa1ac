"""The research calls on small imported files, whose right answers can be seen by eye."""

import time
from datetime import timedelta
from itertools import count

import pytest

from relay.errors import RetryableError, SettingsError
from relay.model.tickers import parse_ticker
from relay.tables.rows.deleted import Deletion
from relay.tables.upkeep.deletion import TableDeleter
from relay_client import ClockWarning
from relay_client.stored import record_pages
from spark_jobs.imports.job import ImportRequest, run_import
from tests.support.client_world import ready_world
from tests.support.servers.reader import running_reader
from tests.support.stored.lake import FIRST_DAY_NS

SPAN = {"start": FIRST_DAY_NS, "end": FIRST_DAY_NS + 100 * 10**9, "unit": "ns"}
TRADES = "id,time,price,amount,side"
QUOTES = "timestamp,local_timestamp,bid_price,bid_amount,ask_price,ask_amount"
NAMES = count()


def micros(seconds):
    return FIRST_DAY_NS // 1_000 + round(seconds * 10**6)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("imports")) as running, running_reader(running.tables) as running.reader:
        yield running


@pytest.fixture
def client(world):
    with world.client(reader_endpoint=world.reader) as opened:
        yield opened


@pytest.fixture
def store(world, tmp_path):
    def stored(ticker, header, rows):
        path = tmp_path / f"{next(NAMES)}.csv"
        path.write_text("\n".join([header, *(",".join(map(str, row)) for row in rows)]) + "\n")
        run_import(ImportRequest([path], parse_ticker(ticker)), world.tables)

    return stored


def delete(world, ticker, kind, start_s, end_s):
    deletion = Deletion(ticker, kind, 0, micros(start_s) * 1_000, micros(end_s) * 1_000, time.time_ns())
    TableDeleter(world.tables).order(str(next(NAMES)), deletion)


def outlines(bars):
    return [(bar["first_trade_id"], bar["last_trade_id"], bar["closed_by"]) for bar in bars.to_arrow().to_pylist()]


def test_a_hole_among_trades_of_one_timestamp_ends_the_bar_there(client, store):
    ticker = "BURST/USDT.BINANCE"
    seconds = {1: 1, 2: 2, 3: 2, 5: 2, 6: 3, 7: 4, 9: 4, 11: 5, 13: 5, 14: 6, 15: 7}
    store(ticker, TRADES, [(number, micros(at), 100, 1, "buy") for number, at in seconds.items()])
    bars = client.trade_bars(ticker, by="count", size=50, start=micros(1), end=micros(7) + 1, unit="us")
    assert outlines(bars) == [(1, 3, "hole"), (5, 7, "hole"), (9, 9, "hole"), (11, 11, "hole"), (13, 15, "hole")]


def test_the_vwap_of_an_inverse_contract_is_its_value_over_its_base_asset(client, store):
    ticker = "BTC/USD:BTC.BYBIT"
    store(ticker, TRADES, [(1, micros(1), 100, 100, "buy"), (2, micros(2), 400, 100, "buy")])
    [bar] = client.trade_bars(ticker, by="value", size=200, **SPAN).to_arrow().to_pylist()
    assert bar["vwap"] == pytest.approx(200 / (1 + 0.25))


def test_the_delay_of_a_trade_from_tardis_dates_the_quotes_unless_its_receipt_is_a_copy(client, store):
    ticker = "LOCAL/USDT.BINANCE"
    store(ticker, QUOTES, [(micros(at), micros(at), 100 + at, 1, 101 + at, 1) for at in range(1, 5)])
    rows = [("LOCALUSDT", micros(1.9), micros(2.1), 1), ("LOCALUSDT", micros(3.5), micros(3.5), 2)]
    store(
        ticker,
        "symbol,timestamp,local_timestamp,id,side,price,amount",
        [(*row, "buy", 102 + row[-1], 1) for row in rows],
    )
    found = client.ticks(ticker, **SPAN, with_quote=True).to_arrow()
    assert found["bid_price"].to_pylist() == [102, 103]
    assert found["quote_clock"].to_pylist() == ["estimated"] * 2


@pytest.fixture
def steady(store):
    """A new ticker with a quote each second, and a trade between each two."""
    ticker = f"S{next(NAMES)}/USDT.BINANCE"
    store(ticker, QUOTES, [(micros(at), micros(at) + 5, 100 + at, 1, 200, 1) for at in range(1, 8)])
    store(ticker, TRADES, [(at, micros(at + 0.5), 150, 1, "buy") for at in range(1, 7)])
    return ticker


def test_quotes_that_are_deleted_after_the_call_leave_nulls(world, client, steady):
    batches = client.batches(steady, **SPAN, with_quote=True)
    delete(world, steady, "quote", 3, 5)
    assert batches.to_reader().read_all()["bid_price"].to_pylist() == [101, None, None, None, 105, 106]


def test_bars_do_not_run_across_trades_that_are_deleted_after_the_call(world, client, steady):
    bars = client.trade_bars(steady, by="count", size=4, **SPAN)
    delete(world, steady, "tick", 3, 5)
    with pytest.raises(RetryableError, match="call again"):
        bars.to_arrow()
    assert outlines(client.trade_bars(steady, by="count", size=4, **SPAN)) == [(1, 2, "hole"), (5, 6, "hole")]


def test_no_quote_is_valid_across_those_that_are_deleted_during_a_query(world, client, steady, monkeypatch):
    each = record_pages.RecordPages.each

    def after_deletion(*arguments, **options):
        delete(world, steady, "quote", 3, 5)
        return each(*arguments, **options)

    monkeypatch.setattr(record_pages.RecordPages, "each", after_deletion)
    with pytest.raises(RetryableError, match="call again"):
        client.sql("SELECT max(valid_until_ns - time_ns) FROM quotes", tickers=steady)


def test_arguments_are_refused_and_not_rounded(client):
    with pytest.raises(SettingsError, match="whole milliseconds"):
        client.ticks("BTC/USDT.BINANCE", **SPAN, markouts=timedelta(microseconds=1_500))
    with pytest.raises(SettingsError, match="as a list"):
        client.sql("SELECT ?", 5)


@pytest.mark.parametrize(
    ("ticker", "name", "clock", "bid"),
    [
        ("OWN/USDT.BINANCE", "timestamp", "estimated", 110),
        ("NAMED/USDT.BINANCE", "local_timestamp", "estimated", 110),
        ("OWN/USD.KRAKEN", "timestamp", "estimated", 110),
        ("LOCAL/USD.COINBASE", "local_timestamp", "estimated", 110),
        ("OWN/USD.COINBASE", "timestamp", "exchange", 112),
    ],
)
def test_a_collectors_own_time_is_not_taken_for_the_exchanges(client, store, ticker, name, clock, bid):
    # The collector's clock is two seconds behind.
    store(ticker, f"{TRADES},local_timestamp", [(1, micros(10.5), 111, 1, "buy", micros(8.5))])
    quotes = [(micros(at - 2), 100 + at, 1, 101 + at, 1) for at in range(5, 20)]
    store(ticker, f"{name},bid_price,bid_amount,ask_price,ask_amount", quotes)
    [row] = client.ticks(ticker, with_quote=True, **SPAN).to_arrow().to_pylist()
    assert (row["quote_clock"], row["bid_price"]) == (clock, bid)


def test_the_digest_of_a_join_changes_with_its_quotes(client, store):
    tickers = {"SAME/USDT.OKX": 100, "TWIN/USDT.OKX": 100, "MOVED/USDT.OKX": 107}
    for ticker, bid in tickers.items():
        store(ticker, TRADES, [(1, micros(2.5), 100, 1, "buy")])
        store(ticker, QUOTES, [(micros(at), micros(at + 0.1), bid, 1, bid + 1, at) for at in range(1, 6)])
    assert len({client.ticks(ticker, **SPAN).digest for ticker in tickers}) == 1
    for join in ({"with_quote": True}, {"markouts": "1s"}):
        same, twin, moved = (client.ticks(ticker, **join, **SPAN).digest for ticker in tickers)
        assert same == twin != moved


@pytest.mark.parametrize("shift_s", [-2, -0.1, 2])
def test_the_trades_of_another_host_date_no_quotes(client, store, shift_s):
    ticker = f"H{next(NAMES)}/USDT.BINANCE"
    quotes = [(micros(5 + step / 20 + shift_s), 10_000 + step, 1, 10_001 + step, 1) for step in range(600)]
    store(ticker, "local_timestamp,bid_price,bid_amount,ask_price,ask_amount", quotes)
    trades = [
        (step, micros(5 + step / 5), 10_000 + 4 * step, 1, "buy", micros(5.002 + step / 5)) for step in range(150)
    ]
    store(ticker, f"{TRADES},local_timestamp", trades)
    with pytest.warns(ClockWarning, match="of the same host"):
        found = client.quotes(ticker, **SPAN, clock="exchange")
    assert found.to_arrow()["quote_clock"].null_count == len(quotes)
    assert "150 of 150 trades have no quote" in client.ticks(ticker, **SPAN, with_quote=True).warning
