"""What kind of data a file holds, and the values that are read from the kinds other than bars and trades."""

import gzip
import json
from decimal import Decimal

import pyarrow as pa
import pytest

from relay.errors import SettingsError
from relay.files import staging
from relay.files.options import ReadOptions
from relay.files.reader import MarketFile
from relay.files.series import SeriesOptions, SeriesReader
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker

PERPETUAL, SPOT = "BTC/USDT:USDT.BINANCE", "BTC/USDT.BINANCE"
T, HOUR = 1_704_067_200_000, 3_600_000
TARDIS = "exchange,symbol,timestamp,local_timestamp"


def table(header, row, count=4):
    return "".join(f"{line}\n" for line in [header, *map(row, range(count))] if line)


KLINES = (
    "open_time,open,high,low,close,volume,close_time,quote_volume,count,taker_buy_volume,taker_buy_quote_volume,ignore"
)
COMPUTED = table(KLINES, lambda n: f"{T + n * HOUR},10.1,12,10,11,0,{T + n * HOUR + HOUR - 1},0,3600,0,0,0")
TRADED = table("time,open,high,low,close,volume", lambda n: f"{T + n * HOUR},10.1,12,10,11,5")
NO_VOLUME = json.dumps([[T + n * HOUR, 10.1, 12, 10, 11, 0.0] for n in range(4)])
RATE_IN_OPEN = table("date,open,high,low,close,volume", lambda n: f"{T + 8 * n * HOUR},-1e-05,0.0,0.0,0.0,0.0")
BOOK_TICKER = "update_id,best_bid_price,best_bid_qty,best_ask_price,best_ask_qty,transaction_time,event_time"
METRICS = "create_time,symbol,sum_open_interest,sum_open_interest_value,count_long_short_ratio"
FUNDING = table("calc_time,funding_interval_hours,last_funding_rate", lambda n: f"{T + 8 * n * HOUR + n},8,0.0001")
SIDES = ("buy", "sell")
TYPES = ("liquidation", "trade")
PLAIN_TRADES = table("time,side,price,amount", lambda n: f"{T + n},sell,100,2")
DEPTH = table(
    "symbol,timestamp,first_update_id,last_update_id,side,update_type,price,qty,pu",
    lambda n: f"BTCUSDT,{T},770,770,b,snap,{100 - n}.5,1.25,-1",
)


def tardis_quotes(seconds):
    header = f"{TARDIS},ask_amount,ask_price,bid_price,bid_amount\n"
    times = ((T + 1_000 * second) * 1_000 for second in seconds)
    return header + "".join(f"binance-futures,BTCUSDT,{at},{at + 900},1.25,36501.5,36500.25,2.5\n" for at in times)


@pytest.fixture
def opened(tmp_path_factory):
    def open_file(name, text, ticker=PERPETUAL, *, skip_bad_rows=False, **options):
        path = tmp_path_factory.mktemp("files") / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(text if isinstance(text, bytes) else text.encode())
        return MarketFile(path, parse_ticker(ticker), ReadOptions(**options), skip_bad_rows=skip_bad_rows)

    return open_file


def rows_of(file, ticker=PERPETUAL):
    return pa.concat_tables(SeriesReader(file, parse_ticker(ticker), SeriesOptions()).tables()).to_pydict()


def steps(rows):
    return [number - rows["number"][0] for number in rows["number"]]


@pytest.mark.parametrize(
    ("name", "text", "kind"),
    [
        ("markPriceKlines/BTCUSDT/1h/BTCUSDT-1h-2024-01-01.csv", COMPUTED, "mark"),
        ("indexPriceKlines/BTCUSDT/1h/BTCUSDT-1h-2024-01-01.csv", COMPUTED.partition("\n")[2], "index"),
        ("futures/BTC_USDT_USDT-1h-mark.json", NO_VOLUME, "mark"),
        ("mark/BTC_USDT_USDT-1h-futures.json", NO_VOLUME, "bars"),
        ("benchmark_with_funding.csv", TRADED, "bars"),
        ("BTC_USDT_USDT-8h-funding_rate.csv", RATE_IN_OPEN, "funding"),
        (
            "BTC_USDT_USDT-8h-funding_rate.json",
            json.dumps([[T + 8 * n * HOUR, 1e-4, 0, 0, 0, 0] for n in (0, 1)]),
            "funding",
        ),
        ("a.csv", FUNDING, "funding"),
        ("BTCUSDT-fundingRate-2024-01.csv", FUNDING.partition("\n")[2], "funding"),
        ("a.csv", table("Symbol,Date,Funding Rate", lambda n: f"BTCUSDT,2024-01-0{n + 1},0.0001"), "funding"),
        (
            "a.csv",
            table("instrument_name,funding_rate,funding_time", lambda n: f"BTC-USDT-SWAP,0,{T + n * HOUR}"),
            "funding",
        ),
        ("a.json", json.dumps([{"fundingTime": T, "fundingRate": "0.0001", "markPrice": "4"}]), "funding"),
        ("a.csv", table("timestamp,funding_rate,mark_price", lambda n: f"{T + n},0.0001,4"), "derivative"),
        ("a.csv", table(METRICS, lambda n: f"2024-01-01 00:{5 * n:02}:00,BTCUSDT,7.5,750,"), "openinterest"),
        ("a.csv", table(BOOK_TICKER, lambda n: f"{n},1,2,3,4,{T + n},{T + n}"), "quote"),
        ("BTCUSDT-bookTicker-2024-01.csv", table("", lambda n: f"{n + 7},1,2,3,4,{T + n},{T + n}"), "quote"),
        (
            "a.csv",
            table("timestamp,symbol,ask_amount,ask_price,bid_price,bid_amount", lambda n: f"{T},BTCUSDT,{n},3,2,1"),
            "quote",
        ),
        ("a.csv", table("time,price,amount,bid,bid_size,ask,ask_size", lambda n: f"{T + n},2,1,2,1,3,1"), "trades"),
        (
            "a.csv",
            table("time,side,price,amount", lambda n: f"{T + n},{('bid', 'ask')[n % 2]},{9 - n % 2},1"),
            "trades",
        ),
        ("a.csv", table("Symbol,Date,Funding Rate", lambda n: f"BTCUSDT,1{n} Jan 2024,\u22120.0001"), "funding"),
        ("BTCUSDTMarkPrice.json", NO_VOLUME, "mark"),
        ("benchmark_prices.json", NO_VOLUME, "bars"),
        ("a.csv", table("time,funding_rate,next_funding_time", lambda n: f"{T + n * HOUR},0.1,{T}"), "derivative"),
        ("a.csv", table("time,type,side,price,qty", lambda n: f"{T + n},{TYPES[n > 0]},buy,9,1"), "trades"),
        ("a.csv", table("time,side,price,qty", lambda n: f"{T},{SIDES[n % 2]},{9 + n % 2},1", 8), "trades"),
        ("funding_arbitrage.csv", PLAIN_TRADES, "trades"),
        ("liquidations.csv", PLAIN_TRADES, "liquidation"),
        ("a.csv", DEPTH, "book"),
        (
            "a.csv",
            table(
                "Exchange,Symbol,Timestamp,Local Timestamp,Is Snapshot,Side,Price,Amount",
                lambda n: f"binance-futures,BTCUSDT,{T + n}000,{T + n}900,{n < 1},bid,100,{n}.5",
            ),
            "book",
        ),
    ],
)
def test_columns_values_and_name_show_the_kind(opened, name, text, kind):
    file = opened(name, text)
    assert file.plan.data_kind == kind
    assert sum(map(len, file.batches())) > 0


@pytest.mark.parametrize(
    ("name", "text", "likely"),
    [
        ("BTCUSDT-1h-2024-01-01.csv", COMPUTED, "kind mark or index"),
        ("BTCUSDT-1h-2024-01-01.csv", COMPUTED.partition("\n")[2], "kind mark or index"),
        ("BTC-1h-mark.csv", TRADED, "kind ohlc"),
        ("premiumIndexKlines/BTCUSDT/1h/a.csv", COMPUTED, "premium index"),
        ("BTCUSDT premium index.json", NO_VOLUME, "premium index"),
        ("a.csv", COMPUTED.replace(",3600,", ",0,"), "kind mark or index"),
        (
            "a.csv",
            table("time,type,open,high,low,close,volume", lambda n: f"{T + n * HOUR},mark,5,7,4,6,0"),
            "kind mark",
        ),
        ("a.csv", table("time,type,price,qty", lambda n: f"{T},{'ba'[n % 2]},{9 + n % 2},1"), "kind book"),
        ("a.csv", table("time,side,price,qty", lambda n: f"{T},{SIDES[n > 2]},{9 + n},1", 6), "kind book"),
        ("a.csv", table("time,type,side,price,qty", lambda n: f"{T + n},l2update,buy,9,1"), "kind book"),
        ("a.csv", table("time,id,action,side,price,qty", lambda n: f"{T + n},{n},{'AC'[n % 2]},B,9,1"), "kind book"),
        ("a.csv", table("time,type,side,price,qty", lambda n: f"{T + n},liquidation,buy,9,1"), "kind liquidation"),
        ("open_interest.json", NO_VOLUME, "kind openinterest"),
        ("a.csv", RATE_IN_OPEN, "kind funding"),
        ("a.csv", table("time,funding_rate", lambda n: f"{T + 1_000 * n},0.0001"), "kind derivative"),
        ("a.csv", DEPTH.replace("update_type", "what"), "kind book"),
        ("a.csv", table("time,side,price,qty", lambda n: f"{T},{'ba'[n % 2]},{9 + n % 2},1"), "kind book"),
        ("a.csv", table("time,side,price,qty", lambda n: f"{T + n},{('bid', 'ask')[n % 2]},9,{n}"), "kind book"),
        ("liquidations.csv", table("time,id,price,amount", lambda n: f"{T + n},,100,2"), "kind liquidation"),
        ("orderbook.csv", PLAIN_TRADES, "kind book"),
        ("a.csv", table("time,bid,ask", lambda n: f"{T + n},1.5,2.5"), "columns of quotes.*none for bid_amount"),
        ("a.csv", table("timestamp,percentage,depth,notional", lambda n: f"{T},{n},5,50"), "book levels"),
    ],
)
def test_contrary_evidence_names_the_likely_kind(opened, name, text, likely):
    with pytest.raises(SettingsError, match=likely):
        opened(name, text)


def test_the_option_settles_the_kind_and_columns_alone_do_not(opened):
    assert opened("a.csv", COMPUTED, kind="index").plan.data_kind == "index"
    assert opened("BTC-1h-mark.csv", TRADED, kind="ohlc").plan.data_kind == "bars"
    assert opened("liquidations.csv", PLAIN_TRADES, kind="tick").plan.data_kind == "trades"
    quotes = table(BOOK_TICKER, lambda n: f"{n},1,2,3,4,{T + n},{T + n}")
    with pytest.raises(SettingsError, match="kind quote"):
        opened("a.csv", quotes, columns="time=transaction_time,price=best_bid_price,amount=best_bid_qty")
    with pytest.raises(SettingsError, match="--kind out of ohlc, trades, book"):
        opened("a.csv", TRADED, kind="candy")
    with pytest.raises(SettingsError, match="expected a contract"):
        opened("BTC_USDT-1h-mark.json", NO_VOLUME, SPOT)


def test_every_kind_has_roles_for_unknown_columns(opened):
    text = table("Zeitpunkt;Satz", lambda n: f"0{n + 1}.01.2024;0,01 %")
    for options in ({"columns": "time=Zeitpunkt,rate=Satz"}, {"columns": "time,rate", "kind": "funding"}):
        assert rows_of(opened("a.csv", text, **options))["rate"] == [Decimal("0.0001")] * 4


def test_a_rate_keeps_every_digit_and_a_percentage_becomes_a_fraction(opened):
    exact = "0.0000123456789012345678"
    assert rows_of(opened("a.csv", f"time,funding_rate\n{T},{exact}\n"))["rate_text"] == [exact]
    assert rows_of(opened("a.csv", f"time,Funding Rate (%)\n{T},-0.01\n"))["rate_text"] == ["-0.0001"]


def test_interleaved_and_doubled_quotes_are_put_in_order_across_chunks(opened, monkeypatch):
    monkeypatch.setattr(staging, "CHUNK_ROWS", 50)
    numbers = [n + 200 * half for n in range(200) for half in (0, 1, 0)]
    lines = (f"{n + 1},1.5,2,3,4,{T + 100 * (n // 2)},{T}\n" for n in numbers)
    file = opened("a.csv", BOOK_TICKER + "\n" + "".join(lines))
    rows = rows_of(file)
    assert (rows["sequence"], steps(rows)) == (list(range(1, 401)), list(range(400)))
    assert (file.skipped["duplicate rows"], set(rows["received_ns"])) == (200, {0})


@pytest.mark.parametrize(
    ("ticker", "label", "stored_ns", "value"),
    [
        (PERPETUAL, "2026-06-24 23:55:00", 1_782_345_300, 750),
        (PERPETUAL, "2026-06-25 00:00:00", 1_782_345_900, 750),
        ("BTC/USD:BTC.BINANCE", "2026-06-24 23:55:00", 1_782_345_600, None),
    ],
)
def test_open_interest_is_stored_at_the_time_of_its_state(opened, ticker, label, stored_ns, value):
    symbol = "BTCUSDT" if ticker == PERPETUAL else "BTCUSD_PERP"
    rows = rows_of(opened("a.csv", f"{METRICS}\n{label},{symbol},7.5,750,1\n", ticker), ticker)
    assert (rows["time_ns"], rows["quote_amount"]) == ([stored_ns * 10**9], [value])


@pytest.mark.parametrize(
    ("header", "cells", "options", "column"),
    [
        ("timestamp,openInterest", "161", {}, "amount"),
        ("timestamp,openInterest,singleOpenInterest", "161,80.5", {}, "amount"),
        ("timestamp,openInterest", "80.5", {"columns": "amount=openInterest", "kind": "openinterest"}, "amount"),
        ("timestamp,markPrice,indexPrice,openInterest", "9,9,161", {}, "open_interest"),
        ("time_ns,mark_price,index_price,open_interest", "9,9,80.5", {}, "open_interest"),
    ],
)
def test_open_interest_from_a_file_counts_one_side_like_the_fetched_one(opened, header, cells, options, column):
    ticker = "BTC/USDT:USDT.BYBIT"
    file = opened("a.csv", f"{header}\n{T * 10**6},{cells}\n", ticker, **options)
    assert rows_of(file, ticker)[column] == [Decimal("80.5")]


@pytest.mark.parametrize(
    ("text", "ticker", "message"),
    [
        (f"time,Open Interest ($)\n{T},2360916466\n", PERPETUAL, "currency sign"),
        (f"time,open_interest\n{T},$2360916466\n", PERPETUAL, "currency sign"),
        (f"Time,Contracts,Funding Rate\n{T},ETHUSDT Perpetual,0.01%\n", PERPETUAL, "found ETHUSDT Perpetual"),
        (f"time,coin,mark_px\n{T},BTC,61000\n{T},ETH,3000\n", PERPETUAL, "found BTC, ETH"),
        (f"time,exchange,mark_price\n{T},binance,61000\n{T},okx,61001\n", PERPETUAL, "of one market"),
        (f"{BOOK_TICKER}\n1,1,2,3,4,{T},{T}\n", SPOT, "found one of contracts"),
        (
            f"instrument_name,trade_id,side,price,size,created_time\nBTC-USDT,9,buy,61000,3,{T}\n",
            "BTC/USDT:USDT.OKX",
            "found one of a spot market",
        ),
    ],
)
def test_values_of_another_market_or_unit_are_refused(opened, text, ticker, message):
    with pytest.raises(SettingsError, match=message):
        rows_of(opened("a.csv", text, ticker), ticker)


def test_binances_liquidations_count_once_and_at_the_price_of_their_fills(opened):
    header = "time,side,original_quantity,price,average_price,last_fill_quantity,accumulated_fill_quantity"
    rows = rows_of(opened("a.csv", table(header, lambda n: f"{T + n // 2},SELL,8,99,100.5,2,7")))
    assert (rows["price"], rows["amount"]) == ([Decimal("100.5")] * 2, [7, 7])


def test_a_special_settlement_stands_beside_the_regular_one_of_its_time(opened):
    rows = rows_of(opened("a.csv", f"fundingTime,fundingRate,rateType\n{T},0.0001,Regular\n{T},0.01,Special\n"))
    assert (rows["is_special"], steps(rows)) == ([False, True], [0, 1])


def test_an_export_of_candles_keeps_the_period_of_each(opened):
    periods = [60, 3_600, 60, 60]
    starts = [T, T, T + 60_000, T + 120_000]
    header = "kind,time_ns,period_seconds,open,high,low,close"
    rows = rows_of(opened("a.csv", table(header, lambda n: f"mark,{starts[n]}000000,{periods[n]},5,7,4,6")))
    assert (rows["period_seconds"], len(set(rows["number"]))) == (periods, 4)


def test_a_settlement_proves_the_time_of_its_interval_only(opened):
    lines = FUNDING.splitlines(keepends=True)
    reader = SeriesReader(opened("a.csv", "".join(lines[:3] + lines[4:])), parse_ticker(PERPETUAL), SeriesOptions())
    assert sum(map(len, reader.tables())) == 3
    assert reader.proved == [Range(T * 10**6, (T + 8 * HOUR + 1) * 10**6 + 1)]


@pytest.mark.parametrize(
    "saved",
    [
        lambda text: text + text.splitlines(keepends=True)[0],
        lambda text: text + ",,,,,,,\n   \n",
        lambda text: text.replace(",", ";").replace(".", ","),
        lambda text: text.replace("BTCUSDT", " BTCUSDT "),
        lambda text: text.replace("000,", "000.0,").replace("900,", "900.0,"),
        lambda text: text.replace("\n", "\n-,-,us,us,BTC,USDT,USDT,BTC\n", 1),
        lambda text: "Quotes of 1 January\n\n" + text,
    ],
)
def test_a_file_of_quotes_gets_the_tolerance_of_every_file(opened, saved):
    text = tardis_quotes(range(6))
    assert rows_of(opened("a.csv", saved(text))) == rows_of(opened("a.csv", text))


@pytest.mark.parametrize("bad", ["NaN,36500.25", "x,36500.25", "-1,36500.25", "36501.5", "1e19,1e-18"])
@pytest.mark.parametrize("order", [1, -1])
def test_a_bad_quote_is_named_and_if_skipped_leaves_a_gap(opened, bad, order):
    header, *lines = tardis_quotes(range(6)).splitlines(keepends=True)
    lines[2] = lines[2].replace("36501.5,36500.25", bad)
    text = header + "".join(lines[::order])
    with pytest.raises(SettingsError, match=f"(?s)row {3 if order == 1 else 4}.*--skip-bad-rows"):
        rows_of(opened("a.csv", text))
    assert steps(rows_of(opened("a.csv", text, skip_bad_rows=True))) == [0, 1, 3, 4, 5]


def test_every_kind_has_the_limit_on_decompression(opened):
    packed = gzip.compress(tardis_quotes([0]).encode()) + gzip.compress(b"\n" * 2**24) * 2
    with pytest.raises(SettingsError, match="expands at most"):
        rows_of(opened("quotes.csv.gz", packed))


def test_a_kind_other_than_bars_and_trades_cannot_be_replayed(opened):
    with pytest.raises(SettingsError, match="found quotes; store it with relay import"):
        opened("a.csv", tardis_quotes([0])).read()


def test_the_exchanges_own_ids_and_block_trades_are_kept_but_row_counts_are_not(opened):
    ticker = "BTC/USDT:USDT.BYBIT"
    text = f"timestamp,symbol,side,size,price,trdMatchID,isBlockTrade\n{T / 1000},BTCUSDT,Buy,2,100,a-1,true\n"
    rows = opened("a.csv", text, ticker).read().to_pydict()
    assert (rows["exchange_trade_id"], rows["is_block"]) == (["a-1"], [True])
    spot = opened("a.csv", f"id,timestamp,price,volume,side\n1,{T},100,2,buy\n", "BTC/USDT.BYBIT")
    assert spot.read()["exchange_trade_id"].to_pylist() == [None]
