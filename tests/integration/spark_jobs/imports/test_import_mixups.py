"""Files that look like those of another market or data kind, also after a program has saved them again."""

import gzip
import io
from decimal import Decimal

import pandas as pd
import pytest

from relay.errors import SettingsError
from relay.files.contracts import check_tardis_market
from relay.files.options import ReadOptions
from relay.files.reader import MarketFile
from relay.model.kinds.registry import DERIVATIVE, LIQUIDATION, TICK
from relay.model.tickers import parse_ticker
from relay.model.venues import tardis_venue_name
from tests.integration.spark_jobs.imports.test_import_books import BTC, PERPETUAL, T0_US, Lake
from tests.integration.spark_jobs.imports.test_import_contracts import STATES, TRADES, values

FUTURES, T0_MS = "binance-futures,BTCUSDT", T0_US // 1000
SAVED = {
    "with an index": lambda frame: frame.to_csv().encode(),
    "semicolons": lambda frame: frame.to_csv(index=False, sep=";").encode(),
    "quoted": lambda frame: frame.to_csv(index=False, quoting=1).encode(),
    "gzip under another name": lambda frame: gzip.compress(frame.to_csv(index=False).encode()),
    "other columns": lambda frame: frame.iloc[:, ::-1].assign(note="x").rename(columns=str.title).to_csv().encode(),
    "parquet": lambda frame: frame.to_parquet(),
}


def tardis(market, *rows, header=TRADES):
    return "\n".join([header, *(f"{market},{T0_US + at},{T0_US + at},{row}" for at, row in enumerate(rows)), ""])


def saved(path, text, how=None):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(SAVED[how](pd.read_csv(io.StringIO(text))) if how else text.encode())
    return path


@pytest.mark.parametrize("how", SAVED)
def test_a_file_that_was_saved_again_keeps_its_kind_and_market(tmp_path, how):
    lake = Lake(tmp_path)
    states = tardis(FUTURES, ",,,,,,100", f"{T0_US + 9},-1e-05,,7.5,1,99,101", header=STATES)
    closed = saved(tmp_path / "liquidations", tardis(FUTURES, ",sell,100,2", ",buy,101,3"), how)
    lake.load(saved(tmp_path / "a", states, how), closed, "--ticker", PERPETUAL)
    found = values(lake, DERIVATIVE, PERPETUAL, "mark_price", "funding_rate", "funding_time_ns")
    assert found == [(100, None, None), (101, Decimal("-0.00001"), (T0_US + 9) * 1000)]
    assert values(lake, LIQUIDATION, PERPETUAL, "amount", "position_side") == [(2, "long"), (3, "short")]
    trades = saved(tmp_path / "b", tardis(FUTURES, "1,sell,100,2"), how)
    for ticker, advice in ((BTC, "found one of contracts"), (PERPETUAL, "id=none")):
        with pytest.raises(SettingsError, match=advice):
            MarketFile(trades, parse_ticker(ticker))


def test_a_day_without_liquidations_is_passed_over(tmp_path):
    lake, folder = Lake(tmp_path), tmp_path / "liquidations"
    days = saved(folder / "1.csv", tardis(FUTURES)), saved(folder / "2.csv", tardis(FUTURES, ",sell,100,2"))
    lake.load(*days, "--ticker", PERPETUAL)
    assert values(lake, LIQUIDATION, PERPETUAL, "amount") == [(2,)]


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("liquidations/2025/06/15/BTCUSDT.csv", "liquidation"),
        ("trades/binance-futures_liquidations_BTCUSDT.csv", "liquidation"),
        ("liquidation-study/binance-futures_trades_BTCUSDT.csv", "trades"),
        ("liquidation-study/june/BTCUSDT.csv", "trades"),
    ],
)
def test_the_nearest_name_tells_liquidations_from_trades(tmp_path, name, kind):
    path = saved(tmp_path / name, tardis(FUTURES, ",sell,100,2"))
    assert MarketFile(path, parse_ticker(PERPETUAL)).plan.data_kind == kind


@pytest.mark.parametrize(
    ("text", "ticker", "advice"),
    [
        (f"1,100,2,200,{T0_MS},true\n", BTC, "found one of contracts"),
        (f"1,100,2,5,6,{T0_MS},true\n", BTC, "found one of contracts"),
        (f"1,100,2,200,{T0_MS},true\n", PERPETUAL, "id=none"),
        (f"1,100,2,5,6,{T0_MS},True,True\n", PERPETUAL, "found one of a spot market"),
        (f"timestamp,side,size,price,trdMatchID\n{T0_MS},Buy,2,100,a-1\n", "BTC/USDT.BYBIT", "found one of contracts"),
        (tardis("bybit-spot,BTCUSDT", "1,buy,100,2"), "BTC/USDT:USDT.BYBIT", "found one of a spot market"),
        (tardis("bitmex,XBTUSD", "a-1,buy,50000,2000"), "BTC/USD:BTC.BITMEX", "--volume-unit"),
        (
            "time,open,high,low,close,volume\n1750003200,9,9,9,9,1.25\n",
            "BTC/USD:BTC.BYBIT",
            "fractions",
        ),
        (tardis("bybit,BTCUSD", ",,,8,,,1", header=STATES), "BTC/USDT:USDT.BYBIT", "found BTCUSD"),
        (tardis("binance-futures,ETHBTC", ",,,8,,,1", header=STATES), PERPETUAL, "found ETHBTC"),
        (tardis("okex-swap,BTC-USDT-SWAP", ",,,8,,,1", header=STATES), PERPETUAL, "found one of okex-swap"),
        (tardis(FUTURES, ",,,-8,,,1", header=STATES), PERPETUAL, "zero or more"),
    ],
)
def test_a_file_of_another_market_or_unit_is_refused(tmp_path, text, ticker, advice):
    with pytest.raises(SettingsError, match=advice):
        Lake(tmp_path).load(saved(tmp_path / "a.csv", text), "--ticker", ticker)


def test_a_stated_layout_admits_a_spot_archive_without_its_last_column(tmp_path):
    path = saved(tmp_path / "a.csv", f"1,100,2,200,{T0_MS},true\n")
    assert len(MarketFile(path, parse_ticker(BTC), ReadOptions(layout="binance-trades")).read()) == 1


def test_deribits_trade_id_is_not_taken_for_its_sequence(tmp_path):
    lake, ticker = Lake(tmp_path), "BTC/USD:BTC.DERIBIT"
    path = saved(tmp_path / "a.csv", tardis("deribit,BTC-PERPETUAL", "370000001,buy,50000,20"))
    lake.load(path, "--ticker", ticker, "--symbol", "BTC-PERPETUAL")
    [(number,)] = values(lake, TICK, ticker, "trade_number")
    assert number < 0


@pytest.mark.parametrize(
    ("ticker", "venue"),
    [
        (BTC, "binance"),
        (PERPETUAL, "binance-futures"),
        ("BTC/USDT.BYBIT", "bybit-spot"),
        ("BTC/USD:BTC.OKX", "okex-swap"),
        ("BTC/USD:BTC-260327.OKX", "okex-futures"),
        ("BTC/USD.KRAKEN", "kraken"),
    ],
)
def test_an_export_names_the_venue_that_an_import_expects(ticker, venue):
    assert tardis_venue_name(parse_ticker(ticker)) == venue
    check_tardis_market(venue, "BTC", parse_ticker(ticker))
