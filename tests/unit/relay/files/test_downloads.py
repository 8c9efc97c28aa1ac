"""The exchanges' own downloads and collectors' files, with invented values, and files that contradict themselves."""

import gzip
import io
import json
import zipfile
from collections import Counter
from decimal import Decimal
from unittest.mock import Mock

import openpyxl
import pyarrow as pa
import pytest

from relay.errors import SettingsError
from relay.files.captures import CaptureOptions, read_captures
from relay.files.options import ReadOptions
from relay.files.reader import MarketFile
from relay.files.series import SeriesOptions, SeriesReader
from relay.files.units import ListedContract
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker

T = 1_736_380_800
T_NS = T * 10**9
GATE_CONTRACT = "ETH/USDT:USDT.GATE"


@pytest.fixture
def opened(tmp_path):
    def open_file(content, ticker, *, skip_bad_rows=False, **options):
        path = tmp_path / "data"
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        contract = ListedContract(Decimal("0.01"), Decimal(1)) if ticker == GATE_CONTRACT else None
        market = parse_ticker(ticker)
        return MarketFile(path, market, ReadOptions(**options), skip_bad_rows=skip_bad_rows, contract=contract)

    return open_file


def values(file, names):
    rows = pa.concat_tables(file.batches()).select(names.split()).to_pylist()
    return [tuple(row.values()) for row in rows]


def zipped(name, content):
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        archive.writestr(name, content)
    return packed.getvalue()


UPBIT_CANDLE = {
    "market": "USDT-ETH",
    "candle_date_time_utc": "2025-01-09T00:00:00",
    "candle_date_time_kst": "2025-01-09T09:00:00",
    "opening_price": 20,
    "high_price": 23,
    "low_price": 19,
    "trade_price": 21,
    "timestamp": T * 1_000 + 298_123,
    "candle_acc_trade_price": 147,
    "candle_acc_trade_volume": 7,
    "unit": 5,
}


@pytest.mark.parametrize(
    ("content", "ticker", "quote_volume"),
    [
        (gzip.compress(f"{T},7,21,23,19,20\n".encode()), "ETH/USDT.GATE", None),
        (f"{T},7,21,23,19,20\n", GATE_CONTRACT, None),
        (f"{T},20,23,19,21,7\n", "ETH/USDT.GATE", None),
        (f"open_time,open,high,low,close,volume,amount,close_time\n{T},20,23,19,21,7,147,0\n", "ETH/USDT.MEXC", 147),
        (json.dumps([UPBIT_CANDLE]), "ETH/USDT.UPBIT", 147),
    ],
    ids=["Gate", "Gate's contracts", "ccxt's order at Gate", "MEXC", "Upbit"],
)
def test_candles_need_only_the_ticker(opened, content, ticker, quote_volume):
    file = opened(content, ticker)
    assert values(file, "time open high low close volume quote_volume") == [(T_NS, 20, 23, 19, 21, 7, quote_volume)]
    assert file.warnings == []


EXECUTION = {"uid": "77", "timestamp": T * 1_000, "price": "20", "quantity": "5"}
TAKER = {"takerOrder": {"tradeable": "PF_XBTUSD", "direction": "Sell", "quantity": "9"}}
EVENT = {"uid": "another", "timestamp": T * 1_000, "event": {"Execution": {"execution": EXECUTION | TAKER}}}
UPBIT_TRADE = {"market": "KRW-ETH", "trade_date_utc": "2025-01-09", "trade_time_utc": "00:00:00"} | {
    "timestamp": T * 1_000,
    "trade_price": 20,
    "trade_volume": 5,
    "ask_bid": "ASK",
    "sequential_id": 77,
}


@pytest.mark.parametrize(
    ("content", "ticker", "quote_amount"),
    [
        (f"{T}.000000,77,20,-5\n", GATE_CONTRACT, 1),
        (f"trade_id,timestamp,price,side,volume(quote),size(base)\n77,{T}000,20,sell,100,5\n", "ETH/USDT.BITGET", 100),
        (json.dumps({"elements": [EVENT], "len": 1}), "BTC/USD:USD.KRAKENFUTURES", None),
        (json.dumps([UPBIT_TRADE]), "ETH/KRW.UPBIT", None),
    ],
    ids=["Gate's contracts", "Bitget", "Kraken Futures", "Upbit"],
)
def test_trades_need_only_the_ticker(opened, content, ticker, quote_amount):
    found = values(opened(content, ticker), "time exchange_trade_id price amount taker_buy quote_amount")
    assert found == [(T_NS, "77", 20, 5, False, quote_amount)]


def test_gates_positive_sizes_are_purchases_even_without_a_sale(opened):
    assert values(opened(f"{T}.25,77,20,5\n", GATE_CONTRACT), "taker_buy") == [(True,)]


def test_two_columns_are_funding_only_for_a_contract_of_gate(opened):
    content = f"{T},0.0001\n{T + 28_801},-0.0002\n"
    assert values(opened(content, GATE_CONTRACT), "rate") == [(Decimal("0.0001"),), (Decimal("-0.0002"),)]
    for ticker in ("ETH/USDT.GATE", "ETH/USDT:USDT.OKX"):
        with pytest.raises(SettingsError, match="expected a header or one known layout"):
            opened(content, ticker)


def test_bitgets_quotes_are_a_workbook_in_a_zip_with_a_number_for_an_empty_side(opened):
    book = openpyxl.Workbook()
    book.active.append(["timestamp", "askPrice", "bidPrice", "askVolume", "bidVolume"])
    book.active.append([T, 21, 20, 3, 4])
    book.active.append([T + 1, -999_999, 20, -999_999, 4])
    book.save(packed := io.BytesIO())
    file = opened(zipped("20250109.xlsx", packed.getvalue()), "ETH/USDT.BITGET")
    assert values(file, "bid_price bid_amount ask_price ask_amount") == [(20, 4, 21, 3), (20, 4, None, None)]
    with pytest.raises(SettingsError, match="found a zip; unpack it first"):
        opened(zipped("inner.zip", zipped("a.csv", "1")), "ETH/USDT.BITGET")


@pytest.mark.parametrize("clock", ["23:59:59", "23:59"])
def test_days_that_are_labelled_by_their_last_second_or_minute_are_read(opened, clock):
    rows = "".join(f"{day},Ethereum,ETH,2025-01-{day:02} {clock},23,19,20,21,700,9000\n" for day in (9, 10))
    content = "SNo,Name,Symbol,Date,High,Low,Open,Close,Volume,Marketcap\n" + rows
    file = opened(content, "ETH/USD.OTHER", timezone="UTC", bar_time="end")
    assert values(file, "time quote_volume") == [(T_NS, 700), (T_NS + 86_400 * 10**9, 700)]


def test_the_liquidations_in_a_file_of_aggr_server_are_no_trades_and_no_bad_rows(opened):
    file = opened(f"{T}000 20.5 3 0 1\n{T}000 20.5 2 0\n{T}500 21 1e-3 1\n", "ETH/USDT:USDT.BYBIT")
    assert values(file, "amount taker_buy") == [(2, False), (Decimal("0.001"), True)]
    assert (file.skipped, file.bad_rows.count) == ({"liquidations, which repeat trades": 1}, 0)


def test_binances_samples_that_are_stamped_seconds_late_cover_their_five_minutes(opened):
    ticker = "ETH/USDT:USDT.BINANCE"
    rows = "".join(f"2025-01-09 00:{clock},ETHUSDT,500\n" for clock in ("00:00", "05:04", "10:00"))
    file = opened("create_time,symbol,sum_open_interest\n" + rows, ticker)
    reader = SeriesReader(file, parse_ticker(ticker), SeriesOptions())
    assert pa.concat_tables(reader.tables())["time_ns"].to_pylist() == [T_NS + n * 300 * 10**9 for n in range(3)]
    assert reader.proved == [Range(T_NS, T_NS + 900 * 10**9)]


def test_a_capture_may_have_binary_frames_as_python_prints_them_and_go_on_in_a_second_file(tmp_path):
    def line(second):
        trade = {"ty": "trade", "cd": "KRW-ETH", "ttms": T * 1_000, "tp": 20, "tv": 5, "ab": "BID", "st": "REALTIME"}
        return f"{T + second}.1: {json.dumps(trade | {'sid': second}, separators=(',', ':')).encode()}\n"

    (tmp_path / "0").write_text(f"wss://api.upbit.com/websocket/v1 <-> {T}\n{line(1)}")
    (tmp_path / "1").write_text(line(2))
    (tmp_path / "2").write_text(line(60))
    read_captures([tmp_path / name for name in "012"], CaptureOptions(), sink := Mock())
    assert [call.args[1].exchange_trade_id for call in sink.on_tick.call_args_list] == ["1", "2"]
    sink.on_count.assert_called_with("", "messages without a connection that an adapter reads")


def partly_swapped(swapped, count=600):
    volumes = ("404000,50.5" if n in swapped else "50.5,404000" for n in range(count))
    rows = (f"{T + 3_600 * n},8000,8050,7950,8000,{both}\n" for n, both in enumerate(volumes))
    return "unix,open,high,low,close,Volume BTC,Volume USD\n" + "".join(rows)


@pytest.mark.parametrize(
    ("swapped", "columns", "times"),
    [
        (range(2, 4), "", "2025-01-09T02:00:00Z to 2025-01-09T03:00:00Z"),
        (range(550), "", "2025-01-09T00:00:00Z to 2025-01-31T21:00:00Z"),
        (range(550), "volume=7,quote_volume=none", "2025-01-31T22:00:00Z to 2025-02-02T23:00:00Z"),
        (range(2, 4), "volume=6,quote_volume=7", "2025-01-09T02:00:00Z to 2025-01-09T03:00:00Z"),
    ],
)
def test_rows_with_swapped_volumes_are_refused_with_their_time_also_in_named_columns(opened, swapped, columns, times):
    with pytest.raises(SettingsError, match=f"swapped in rows from {times}, but not in the others; pass --skip-bad"):
        opened(partly_swapped(swapped), "BTC/USD.BITSTAMP", columns=columns).read()


def test_the_advice_for_partly_swapped_volumes_gives_every_bar_once_and_in_coins(opened):
    content = partly_swapped(range(550))
    times = Counter()
    for columns in ("", "volume=7,quote_volume=6"):
        rows = values(opened(content, "BTC/USD.BITSTAMP", columns=columns, skip_bad_rows=True), "time volume")
        assert {volume for _, volume in rows} == {Decimal("50.5")}
        times.update(time for time, _ in rows)
    assert list(times.values()) == [1] * 600


def book_levels(ids, *, lost):
    """Return a snapshot and 12 updates. ``ids`` gives the id columns of an update from its step."""
    names = list(ids(0))
    lines = [",".join(["event_time,event_type,side,price,quantity,last_update_id", *names])]
    lines += [f"{T}000,snapshot,{level},1,{max(ids(0).values())}" + "," * len(names) for level in ("bid,99", "ask,101")]
    for step in range(1, 13):
        if step != lost:
            lines.append(",".join(map(str, [f"{T * 1_000 + step},update,bid,99,{step + 1},", *ids(step).values()])))
    return "\n".join(lines)


@pytest.mark.parametrize(
    "ids",
    [
        lambda step: {"final_update_id": 100 + 10 * step, "prev_final_update_id": 90 + 10 * step},
        lambda step: {"first_update_id": 91 + 10 * step, "final_update_id": 100 + 10 * step},
        lambda step: {"final_update_id": 100 + step},
    ],
    ids=["previous", "first and last", "a counter"],
)
@pytest.mark.parametrize(("lost", "updates"), [(None, 12), (1, 0), (5, 4)])
def test_a_book_ends_where_any_kind_of_id_shows_a_lost_update(opened, ids, lost, updates):
    assert deltas(opened, book_levels(ids, lost=lost)) == updates


def test_ids_that_never_follow_each_other_show_no_loss(opened):
    content = book_levels(lambda step: {"first_update_id": 95 + 10 * step, "final_update_id": 100 + 10 * step}, lost=0)
    assert deltas(opened, content) == 12


def deltas(opened, content):
    ticker = "BTC/USDT:USDT.BINANCE"
    tables = SeriesReader(opened(content, ticker), parse_ticker(ticker), SeriesOptions()).tables()
    return pa.concat_tables(tables)["kind"].to_pylist().count("DELTA")


def test_a_stated_size_is_named_beside_the_listed_one_and_makes_no_contracts_of_coins(opened):
    file = opened(f"time,price,size\n{T},3000,10\n", GATE_CONTRACT, volume_unit="0.0001ETH")
    assert "the amount is read in contracts of 0.0001ETH, although the market list says 0.01ETH" in file.notes
    with pytest.raises(SettingsError, match=r"found the column 'size\(base\)'; convert it"):
        opened(f"time,price,size(base)\n{T},3000,0.1\n", GATE_CONTRACT, volume_unit="0.01ETH")
