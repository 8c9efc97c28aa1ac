"""Files as people save them give what a clean one gives, or an error that names the cause."""

import gzip
import io
import json
import zipfile
from decimal import Decimal

import pandas as pd
import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from relay.errors import SettingsError
from relay.files.cells.numbers import to_numbers
from relay.files.formats import delimited
from relay.files.options import ReadOptions
from relay.files.reader import MarketFile
from relay.files.source import BadCellError
from relay.model.tickers import parse_ticker

T = 1_705_323_600  # 2024-01-15T13:00Z
HEAD = "time,open,high,low,close,volume\n"
ONE, TWO = "1010.5,1012,1009.25,1011,5", "1011,1013,1010,1012.5,0.25"
CLEAN = f"{HEAD}{T},{ONE}\n{T + 60},{TWO}\n"
BARS = [((T + at) * 10**9, *map(Decimal, row.split(","))) for at, row in ((0, ONE), (60, TWO))]
FRAME = pd.read_csv(io.StringIO(CLEAN), index_col=0).set_axis(pd.to_datetime([T, T + 60], unit="s", utc=True))
UTC = {"timezone": "UTC"}


@pytest.fixture(scope="module")
def opened(tmp_path_factory):
    path = tmp_path_factory.mktemp("files") / "data"

    def open_file(content, ticker="BTC/USD.KRAKEN", **options):
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return MarketFile(path, parse_ticker(ticker), ReadOptions(**options))

    return open_file


def values(file, names="time open high low close volume"):
    return [tuple(row[name] for name in names.split()) for row in file.read().to_pylist()]


def timed(first, second, head="time"):
    return f"{head},open,high,low,close,volume\n{first},{ONE}\n{second},{TWO}\n"


def zipped(**members):
    with zipfile.ZipFile(data := io.BytesIO(), "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in members.items():
            archive.writestr(name, content)
    return data.getvalue()


SAME_BARS = {
    "clean": CLEAN,
    "semicolons": CLEAN.replace(",", ";"),
    "tabs": CLEAN.replace(",", "\t"),
    "bars": CLEAN.replace(",", "|"),
    "spaces": CLEAN.replace(",", " "),
    "padded": CLEAN.replace(",", " , "),
    "decimal commas": "sep=;\r\n" + CLEAN.replace(",", ";").replace(".", ",").replace("1010,5", "1.010,5"),
    "thousands": CLEAN.replace("1010.5", '"$1,010.50"').replace(",1012,", ',"1,012",'),
    "byte-order mark": CLEAN.replace("\n", "\r\n").encode("utf-8-sig"),
    "UTF-16": CLEAN.encode("utf-16"),
    "old Mac": CLEAN.replace("\n", "\r").rstrip(),
    "titles": ("Kurse für 2024,,,,,\nhttps://example.com\n\n" + CLEAN).encode("latin-1"),
    "empty rows": CLEAN.replace("\n", "\n,,,,,\n \n,,\n") + f"{T + 120},NaN,null,,N/A,\n",
    "trailing separators": CLEAN.replace("5\n", "5,\n"),
    "joined files": CLEAN + CLEAN,
    "running bar twice": CLEAN + f"{T},1010.5,1011,1010,1011,2\n",
    "newest first": f"{HEAD}{T + 60},{TWO}\n{T},{ONE}\n",
    "other names": CLEAN.replace(HEAD, "Open Time (ms),<OPEN>,High Price,LOW,Close/Last,Vol.\n"),
    "dollars too": f"unix,open,high,low,close,Volume BTC,volume\n{T},{ONE},5050\n{T + 60},{TWO},253\n",
    "two markets": timed(f"XBTUSD,{T}", f"XBTUSD,{T + 60}", "pair,time") + f"ETHUSD,{T},1,1,1,1,1\n",
    "offsets": timed("2024-01-15 14:00:00+01:00", "2024-01-15T13:01Z"),
    "zone in the header": timed("15.01.2024 13:00:00.000", "15.01.2024 13:01:00.000", "Gmt time"),
    "local": (timed("2024-01-15 14:00", "2024-01-15 14:01"), {"timezone": "Europe/Berlin"}),
    "American": (timed("1/15/2024 1:00 PM", '"Jan 15, 2024 1:01 PM"'), UTC),
    "date and time": (timed("2024.01.15,13:00", "2024.01.15,13:01", "Date,Time"), UTC),
    "compact": (timed("20240115,130000", "20240115,130100", "<DATE>,<TIME>"), UTC),
    "named by the user": (CLEAN.replace("open", "erst").replace("time", "wann"), {"columns": "time=1,open=erst"}),
    "gzip": gzip.compress(CLEAN.encode()),
    "zip": zipped(**{"a.csv": CLEAN, "__MACOSX/._a.csv": "x"}),
    "pandas CSV": FRAME.to_csv(),
    "pandas without names": f",0,1,2,3,4,5\n0,{T}000,{ONE}\n1,{T + 60}000,{TWO}\n",
    "pandas Parquet": FRAME.to_parquet(),
    "pandas naive Parquet": (gzip.compress(FRAME.tz_localize(None).to_parquet()), UTC),
    **{f"pandas {orient}": FRAME.to_json(orient=orient) for orient in ("columns", "index", "split", "table")},
    "JSON Lines": FRAME.reset_index(names="date").to_json(orient="records", lines=True),
    "yfinance": FRAME.to_csv(index_label="Price").replace(
        "volume\n", "volume\nTicker" + ",BTC-USD" * 5 + "\nDate,,,,,\n"
    ),
    "ccxt": gzip.compress(f"[[{T}000,{ONE}],[{T + 60}000,{TWO}]]".encode()),
    "Kraken download": f"{T},{ONE},41\n{T + 60},{TWO},2\n",
    "Binance in microseconds": f"{T}000000,{ONE},0,5050,3,1,1010,0\n{T + 60}000000,{TWO},0,253,1,0,0,0\n",
    "Coinbase": f"[[{T + 60},1010,1013,1011,1012.5,0.25],[{T},1009.25,1012,1010.5,1011,5]]",
}


@pytest.mark.parametrize("name", SAME_BARS)
def test_every_form_gives_the_same_bars(opened, name):
    content, options = SAME_BARS[name] if isinstance(SAME_BARS[name], tuple) else (SAME_BARS[name], {})
    file = opened(content, **options)
    assert (values(file), file.period_seconds) == (BARS, 60)


COINBASE = json.dumps([{"trade_id": 7, "side": "buy", "size": "2", "price": "10.5", "time": "2024-01-15T13:00:00Z"}])
SAME_TRADE = {
    "binance-trades": f"7,10.5,2,21,{T}000,True,True\n",
    "binance-trades futures": f"7,10.5,2,21,{T}000,true\n",
    "binance-aggtrades": f"7,10.5,2,70,71,{T}000000,True,True\n",
    "binance-aggtrades futures": f"7,10.5,2,70,71,{T}000,true\n",
    "header of aggTrades": f'[{{"a":7,"p":"10.5","q":"2","f":1,"l":2,"T":{T}000,"m":true,"M":false}}]',
    "binance-stream-trades": f'{{"data":{{"s":"BTCUSD","t":7,"p":"10.5","q":"2","a":9,"T":{T}000,"m":true}}}}',
    "freqtrade-trades": f'[[{T}000,"7",null,"sell",10.5,2.0,21.0]]',
    "kraken-rest-trades": f'{{"result":{{"XXBTZUSD":[["10.5","2",{T}.0,"s","l","",7]],"last":"1"}}}}',
    "tardis-trades": f"symbol,timestamp,local_timestamp,id,side,price,amount\nBTC-USD,{T}000000,1,7,sell,10.5,2",
    "coinbase-trades": COINBASE,
    "header with our scaled numbers": f"trade_id,time,price,price_decimals,amount,taker_buy\n7,{T},1050,2,2,false\n",
}


@pytest.mark.parametrize("name", SAME_TRADE)
def test_every_layout_gives_the_same_trade(opened, name):
    file = opened(SAME_TRADE[name], "BTC/USD.COINBASE")
    assert values(file, "id time price amount taker_buy") == [(7, T * 10**9, Decimal("10.5"), 2, False)]
    assert file.plan.layout == name.split()[0]


REFUSED = {
    "--timezone": timed("2024-01-15 13:00", "2024-01-15 13:01"),
    "--date-order": timed("01/02/2024", "01/03/2024"),
    "--decimal": f"time;price;amount\n{T};1,234;2\n",
    "--symbol": f"symbol,time,price,amount\nETHUSD,{T},1,2\n",
    "--columns volume": f"time,open,high,low,close,volume,amount\n{T},{ONE},9\n",
    "swapped": f"time,open,high,low,close,Volume USD,Volume BTC\n{T},{ONE},5050\n",
    "--columns ROLE=flag": f"time,price,amount,flag\n{T},1,2,True\n",
    "--layout coinbase-trades": COINBASE,
    "--layout or --columns": f"{T},1,2,3\n",
    "the id 0": f"id,time,price,amount\n0,{T},1,2\n0,{T + 86_400},3,4\n",
    "twice with other prices": CLEAN + f"{T},1,1,1,1,1\n",
    "row 2, column 'close'": CLEAN.replace("1012.5", "abc"),
    "row 3 has 2": CLEAN + f"{T},1\n",
    "spreadsheet may have rounded": timed("1.70532E+12", "1.70532E+12"),
    "at most 65536 bytes": CLEAN * 5_000 + "x" * 70_000,
    "at most 1000 columns": "1," * 1_001,
    "200-fold": gzip.compress(CLEAN.encode() + b"\n" * 2**26),
    "one file in the zip": zipped(a=CLEAN, b=CLEAN),
    "readable file": gzip.compress(CLEAN.encode())[:-9],
    "while decoding a JSON array": "[" * 100_000,
}


@pytest.mark.parametrize("cause", REFUSED)
def test_what_is_ambiguous_or_broken_is_refused_with_the_cause(opened, cause):
    with pytest.raises(SettingsError, match=cause):
        opened(REFUSED[cause]).read()


def test_a_time_that_daylight_saving_repeats_is_refused(opened):
    with pytest.raises(SettingsError, match="daylight saving"):
        opened(timed("2024-10-27 02:30", "2024-10-27 02:31"), timezone="Europe/Berlin")


def test_a_late_row_settles_the_day_order_and_blocks_do_not_change_the_result(opened, monkeypatch):
    monkeypatch.setattr(delimited, "_BLOCK_BYTES", 100)
    file = opened(HEAD + "".join(f"{day:02}/02/2024,{ONE}\n" for day in range(1, 15)))
    assert values(file, "time") == [((1_706_745_600 + day * 86_400) * 10**9,) for day in range(14)]
    assert any("UTC" in note for note in file.notes)


def test_skipped_rows_are_counted_and_absent_values_stay_null(opened):
    file = opened(CLEAN + CLEAN + f"{T + 120},,,,,\n")
    assert values(file, "quote_volume trades buy_volume") == [(None, None, None)] * 2
    assert file.skipped == {"duplicate rows": 2, "repeated headers": 1, "rows without values": 1}
    assert values(opened(f"{T},1,2\n{T},1,2\n"), "taker_buy") == [(None,), (None,)]


@pytest.mark.parametrize(
    ("name", "count"),
    [
        ("kraken/http_ohlc", 721),
        ("kraken/http_trades", 1_000),
        ("coinbase/http_candles", 2),
        ("binance/trades_response", 1),
    ],
)
def test_saved_rest_answers_are_read(opened, recorded_data, name, count):
    assert len(opened((recorded_data / "rest" / f"{name}.json").read_bytes(), "BTC/USDT.KRAKEN").read()) == count


@given(st.from_regex(r"[0-9]{1,42}(\.[0-9]{0,18})?|[0-9](\.[0-9]{1,9})?[eE][-+]?[0-9]{1,3}", fullmatch=True))
def test_a_number_is_exact_or_refused(text):
    try:
        numbers, rounded = to_numbers(pa.array([text]), ".")
    except BadCellError:
        assert Decimal(text) >= 10**20 or Decimal(text).normalize().as_tuple().exponent < -18
    else:
        assert (numbers.to_pylist(), rounded) == ([Decimal(text)], 0)


@settings(max_examples=400)
@given(st.data())
def test_a_mutated_file_is_read_or_refused_and_never_crashes(opened, data):
    seeds = [one for one in (*SAME_BARS.values(), *SAME_TRADE.values()) if not isinstance(one, tuple)]
    content = data.draw(st.sampled_from(seeds))
    content = bytearray(content.encode() if isinstance(content, str) else content)
    for _ in range(data.draw(st.integers(1, 3))):
        at = data.draw(st.integers(0, len(content)))
        content[at : at + data.draw(st.integers(0, 12))] = data.draw(
            st.lists(st.sampled_from(b'019,.;:-"e\n[]{}\xff'), max_size=4)
        )
    try:
        assert len(opened(bytes(content)).read())
    except SettingsError as error:
        assert "expected" in str(error)


@pytest.mark.parametrize(
    ("content", "role"),
    [
        (f"{T}000,42000,42010,41990,42005,840,{T + 59}999,2,10,840,2,0\n", "volume"),
        (f"{T}000,42000,42010,41990,42005,840,{T + 59}999,2,10,840,2,0\n", "buy_volume"),
        (f"7,42000,840,2,{T}000,true\n", "amount"),
    ],
)
def test_contracts_are_refused_with_the_columns_that_give_the_base_asset(opened, content, role):
    with pytest.raises(SettingsError, match="contracts worth 100") as refused:
        opened(content)
    advice = str(refused.value).split("pass --columns ")[1].partition(";")[0]
    assert values(opened(content, columns=advice), role) == [(2,)]


@pytest.mark.parametrize(
    "content",
    [
        f"id,price,qty,base_qty,time,is_buyer_maker\n7,42000,840,2,{T}000,true\n",
        f"time,price,size,homeNotional\n{T},42000,2,2.0\n",
        "Date,Trade Time,Price,Amount\n2024-01-15,13:00:00,42000,2\n",
        "Date,Timestamp,Price,Amount\n20240115,13:00:00,42000,2\n",
        "date,hour,price,amount\n2024-01-15,13,42000,2\n",
        f"2024-01-15,2024-01-16,1\nid,time,price,amount\n7,{T},42000,2\n",
    ],
)
def test_time_and_amount_come_from_the_right_columns(opened, content):
    assert values(opened(content, **UTC), "time amount") == [(T * 10**9, 2)]


def test_a_numeric_time_of_day_has_one_meaning_in_the_whole_file(opened, monkeypatch):
    monkeypatch.setattr(delimited, "_BLOCK_BYTES", 64)
    file = opened("date,time,price,amount\n" + "20240115,130,1,2\n" * 9 + "20240115,130000,1,2\n", **UTC)
    assert set(values(file, "time")) == {((T - 13 * 3600 + 90) * 10**9,), (T * 10**9,)}


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (f"time,price,quantity,amount\n{T},42000,0.5,21000\n", "--columns amount=NAME"),
        (f"time,asset,price,amount\n{T},BTC,42000,1\n{T},ETH,2200,1\n", "--columns symbol=asset"),
        (f"time,exchange,symbol,price,amount\n{T},x,BTCUSD,2,1\n{T},y,BTCUSD,2,1\n", "--columns symbol=exchange"),
        (json.dumps({"result": {"symbol": "ETHUSD", "list": [[T * 1000, 2, 3, 1, 2, 5, 10]]}}), "ETHUSD.*--symbol"),
        (json.dumps({"ticker": "ETH/USD.KRAKEN", "ticks": [{"time": T, "price": 1, "amount": 2}]}), "ETH.*--symbol"),
        ("{}", "no columns"),
        ("[[]]", "no columns"),
    ],
)
def test_another_market_or_unit_and_empty_json_are_refused(opened, content, message):
    with pytest.raises(SettingsError, match=message):
        opened(content).read()


def test_a_date_with_its_hour_is_not_epoch_seconds(opened):
    times = opened(timed("2024010109", "2024010110"), timezone="UTC").read()["time"].to_pylist()
    assert times == [1_704_099_600 * 10**9, 1_704_103_200 * 10**9]


def test_a_point_that_may_group_thousands_is_refused_in_a_tab_separated_file(opened):
    with pytest.raises(SettingsError, match="--decimal"):
        opened("time\tprice\tamount\n1704099600\t42.000\t3\n").read()
