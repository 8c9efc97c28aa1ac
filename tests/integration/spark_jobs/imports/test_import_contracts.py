"""Files of contracts: their units, their kinds, and the mix-ups that are refused."""

from decimal import Decimal

import pyarrow as pa
import pytest

from relay.errors import SettingsError
from relay.files.options import ReadOptions
from relay.files.reader import MarketFile
from relay.model.kinds.registry import DERIVATIVE, LIQUIDATION, TICK
from relay.model.tickers import parse_ticker
from relay.tables.schema import TICKS_TABLE
from relay.tables.store.bulk import BulkWriter
from relay_client.common.files import write_batches
from relay_client.export.tardis import tardis_batches
from spark_jobs.imports.table_rows import as_ticks
from tests.integration.spark_jobs.imports.test_import_books import HEAD, T0_US, Lake

PERPETUAL, TRADES = "BTC/USDT:USDT.BINANCE", f"{HEAD},id,side,price,amount"
STATES = f"{HEAD},funding_timestamp,funding_rate,predicted_funding_rate,open_interest,last_price,index_price,mark_price"


@pytest.fixture
def lake(tmp_path):
    return Lake(tmp_path)


def written(lake, name, header, market, *rows):
    lines = [f"{market},{T0_US + at},{T0_US + at},{row}" for at, row in enumerate(rows)]
    (path := lake.folder / name).write_text("\n".join([header, *lines, ""]))
    return path


def values(lake, kind, ticker, *names):
    return [tuple(row.values()) for row in lake.rows(kind, ticker).select(names).to_pylist()]


def test_an_absurd_open_interest_is_stored_as_sent_and_moves_no_other_row(lake):
    rows = (f"{T0_US + 9},-1.2e-7,,{interest},1,99,101" for interest in ("51234.5", 18446744073709552000, 51240))
    lake.load(written(lake, "a.csv", STATES, "bybit,BTCUSDT", *rows), "--ticker", "BTC/USDT:USDT.BYBIT")
    found = values(lake, DERIVATIVE, "BTC/USDT:USDT.BYBIT", "funding_rate", "open_interest")
    assert found == [(Decimal("-1.2e-7"), half) for half in (Decimal("25617.25"), 9223372036854776000, 25620)]


def test_derivative_tickers_and_liquidations_are_stored_once(lake):
    market = "binance-futures,BTCUSDT"
    states = written(lake, "a.csv", STATES, market, ",,,,,,100", f"{T0_US + 9},-1e-05,,7.5,1,99,101")
    closed = written(lake, "b_liquidations.csv", TRADES, market, ",sell,100,2", ",buy,101,3")
    for outcome in ("new", "equal"):
        assert {one["outcome"] for one in lake.load(states, closed, "--ticker", PERPETUAL)["series"]} == {outcome}
    found = values(lake, DERIVATIVE, PERPETUAL, "mark_price", "funding_rate", "open_interest", "funding_time_ns")
    assert found == [(100, None, None, None), (101, Decimal("-0.00001"), Decimal("7.5"), (T0_US + 9) * 1000)]
    found = values(lake, LIQUIDATION, PERPETUAL, "amount", "position_side", "is_sample")
    assert found == [(2, "long", True), (3, "short", True)]


@pytest.mark.parametrize(
    ("market", "ticker", "options", "quote"),
    [
        ("okex-swap,BTC-USDT-SWAP", "BTC/USDT:USDT.OKX", ["--volume-unit", "0.01BTC"], 15_000),
        ("okex-swap,BTC-USD-SWAP", "BTC/USD:BTC.OKX", ["--volume-unit", "100USD"], 3_000),
        ("deribit,BTC-PERPETUAL", "BTC/USD:BTC.DERIBIT", [], 30),
    ],
)
def test_amounts_stay_in_contracts_and_get_their_quote_amount(lake, market, ticker, options, quote):
    path = written(lake, "a.csv", TRADES, market, "1,buy,50000,30")
    lake.load(path, "--ticker", ticker, "--symbol", market.partition(",")[2], *options)
    assert values(lake, TICK, ticker, "amount", "quote_amount") == [(30, quote)]


def test_an_export_of_aggregated_trades_is_imported_with_its_ids(lake):
    numbers = {"price": Decimal(50_000), "amount": Decimal(3), "taker_buy": True, "received_ns": 0}
    rows = pa.RecordBatch.from_pylist([numbers | {"trade_number": 7 + n, "time_ns": 17 * 10**17 + n} for n in range(2)])
    exported = tardis_batches("tick", [rows], exchange="binance-futures", symbol="BTCUSDT")
    write_batches(exported, path := lake.folder / "trades.csv", "csv")
    lake.load(path, "--ticker", PERPETUAL)
    assert values(lake, TICK, PERPETUAL, "trade_number", "amount") == [(7, 3), (8, 3)]


@pytest.mark.parametrize(
    ("market", "ticker", "advice"),
    [
        ("binance-futures,BTCUSDT", "BTC/USDT.BINANCE", PERPETUAL),
        ("binance-futures,BTCUSDT", PERPETUAL, "id=none"),
        ("okex-swap,BTC-USDT-SWAP", "BTC/USDT:USDT.OKX", "--volume-unit 0.01BTC"),
    ],
)
def test_a_file_that_would_be_misread_is_refused(lake, market, ticker, advice):
    path = written(lake, "a.csv", TRADES, market, "1,buy,50000,30")
    with pytest.raises(SettingsError, match=advice):
        lake.load(path, "--ticker", ticker, "--symbol", market.partition(",")[2])


def test_a_captures_market_list_gives_its_contracts_their_size(lake, recorded_data):
    lake.load(recorded_data / "books" / "okx-2022.gz")
    found = values(lake, TICK, "UNI/USD:UNI.OKX", "amount", "quote_amount")
    assert found
    assert all(quote == 10 * amount for amount, quote in found)


@pytest.mark.parametrize(
    ("market", "ticker", "ids"),
    [
        ("bybit,BTCUSDT", "BTC/USDT:USDT.BYBIT", ["a-1", "b-2", "c-3", "d-4"]),
        ("bybit-spot,BTCUSDT", "BTC/USDT.BYBIT", [229 * 10**16 + step for step in (1, 4, 5, 9)]),
        ("hyperliquid,BTC", "BTC/USDC:USDC.HYPERLIQUID", [2**50 - 1, 7, 10**15, 99]),
    ],
)
def test_an_import_over_locally_numbered_trades_adds_the_others_or_replaces_them(lake, market, ticker, ids):
    path = written(lake, "a.csv", TRADES, market, *(f"{one},buy,{100 + at},1" for at, one in enumerate(ids)))
    options = ["--ticker", ticker, "--symbol", market.partition(",")[2]]
    # The feed has recorded the second and the third trade.
    rows = MarketFile(path, parse_ticker(ticker), ReadOptions(symbol=options[-1])).read().slice(1, 2)
    rows = rows.set_column(rows.schema.get_field_index("id"), "id", pa.array([T0_US + 1, T0_US + 2]))
    writer = BulkWriter(lake.settings)
    view = writer.view(TICKS_TABLE, ticker)
    writer.commit(
        view, view.write(as_ticks(rows.append_column("imported_from", pa.nulls(2, pa.string())), ticker=ticker))
    )
    others = written(lake, "b.csv", TRADES, market, *(f"{one}0,buy,{200 + at},1" for at, one in enumerate(ids)))
    with pytest.raises(SettingsError, match="which the import would double; pass --replace"):
        lake.load(others, *options)
    lake.load(path, *options)
    found = values(lake, TICK, ticker, "price", "trade_number")
    assert [(price, number < 0) for price, number in found] == [(100, True), (101, False), (102, False), (103, True)]
    for more in (["--replace"], []):
        lake.load(path, *options, *more)
        found = values(lake, TICK, ticker, "price", "trade_number")
        assert [(price, number < 0) for price, number in found] == [(100 + at, True) for at in range(4)]


@pytest.mark.parametrize(
    ("market", "ticker", "one_side"),
    [
        ("bybit,BTCUSDT", "BTC/USDT:USDT.BYBIT", 4),
        ("hyperliquid,BTC", "BTC/USDC:USDC.HYPERLIQUID", 4),
        ("binance-futures,BTCUSDT", PERPETUAL, 8),
    ],
)
def test_open_interest_counts_one_side(lake, market, ticker, one_side):
    lake.load(
        written(lake, "a.csv", STATES, market, ",,,8,,,"), "--ticker", ticker, "--symbol", market.partition(",")[2]
    )
    assert values(lake, DERIVATIVE, ticker, "open_interest") == [(one_side,)]
