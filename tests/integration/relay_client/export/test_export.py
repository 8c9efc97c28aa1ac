"""Several tickers at once, exports and SQL, over a real gateway and real tables."""

import asyncio
import csv
import gzip
import json
import subprocess
from decimal import Decimal

import pandas as pd
import pyarrow.parquet as pq
import pytest

from relay.errors import PeerError, SettingsError
from relay.files.reader import MarketFile
from relay.model.kinds.registry import KINDS
from relay.model.ranges import Range, describe
from relay.model.tickers import parse_ticker
from relay.protocol.v1 import market_pb2, request_pb2
from relay.tables.reader import open_tables
from relay_client import AsyncClient
from relay_client.common.lake import Lake
from relay_client.sql.streams import RowStream
from spark_jobs.imports.job import ImportRequest, run_import
from tests.integration.relay_client.test_commands import relay
from tests.integration.spark_jobs.imports.test_import_kinds import SAMPLES
from tests.support.client_world import BTC, ready_world
from tests.support.other_programs import installed
from tests.support.stored.lake import lake_in

ETH, SOL = "ETH/USDT.BINANCE", "SOL/USD.KRAKEN"
T = 1_700_000_040
SPAN = {"start": "2023-11-14T22:14:00Z", "end": "2023-11-14T22:17:00Z"}
RANGE = ["--start", SPAN["start"], "--end", SPAN["end"]]
TRADES = (
    f"id,time,price,amount,side\n7,{T}.000001,42000.5,0.00000001,buy\n8,{T + 60},42100,250,sell\n9,{T + 120},42200,1,\n"
)
BARS = "time,open,high,low,close,volume\n" + "".join(f"{T + 60 * n},10.1,12,10,11,{n}\n" for n in range(3))


def symbols(query):
    markets = [
        market_pb2.Market(market_id=name, native_symbol=name.partition(".")[0].replace("/", ""), status=status)
        for name, status in {BTC: "ACTIVE", ETH: "ACTIVE", SOL: "ACTIVE", "OLD/USDT.BINANCE": "DELISTED"}.items()
        if query.ticker in ("", name) and name.endswith(query.exchange)
    ]
    return request_pb2.SymbolReply(markets=markets)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    folder = tmp_path_factory.mktemp("export")
    with ready_world(folder) as running:
        running.manager.symbols = symbols
        for name, content in {"=trades.csv": TRADES, "bars.csv": BARS}.items():
            (folder / name).write_text(content)
            for ticker in (BTC, ETH, SOL):
                run_import(ImportRequest([folder / name], parse_ticker(ticker)), running.tables)
        yield running


def test_every_read_takes_lists_and_patterns(world):
    with world.client() as client:
        assert client.tickers(["*/usdt", SOL, BTC]) == [BTC, ETH, SOL]
        for fetch in (True, False):
            assert list(client.history("*/USDT.BINANCE", **SPAN, fetch=fetch)) == [BTC, ETH]
        ticks = client.ticks([SOL.lower(), "B*", "TYPO/USD.KRAKEN"], **SPAN)
        assert (list(ticks), ticks.unknown, ticks.to_df().loc[SOL].price.tolist()) == (
            [SOL, BTC],
            ("TYPO/USD.KRAKEN",),
            [42000.5, 42100, 42200],
        )
        assert len(client.records("*", kind="tick", **SPAN).to_arrow()) == 9
        assert [report.stored for report in client.completeness("*/USDT", **SPAN).values()] == [3, 3]
        assert len(list(client.replay(["*.KRAKEN", "*/USDT|ohlc:1m"], **SPAN))) == 9
        with client.subscribe("*/USDT.BINANCE|ohlc:1m") as live:
            assert live.topics == [f"{BTC}|ohlc:60", f"{ETH}|ohlc:60"]
        with pytest.raises(PeerError, match=r"\*/USTD to match"):
            client.ticks("*/USTD", **SPAN)

    async def awaited():
        async with AsyncClient(request_port=world.ports["request"], subscribe_port=world.ports["subscribe"]) as client:
            return list(await client.ticks("*/USDT", **SPAN)), len(await client.sql("FROM ticks"))

    assert asyncio.run(awaited()) == ([BTC, ETH], 9)


def test_ticks_and_export_write_a_trade_alike(world, tmp_path):
    written = []
    for command in (["ticks", "--no-fetch"], ["export"]):
        output = tmp_path / f"{command[0]}.csv"
        relay(world, *command, BTC, *RANGE, "--output", str(output))
        rows = csv.DictReader(output.read_text().splitlines())
        written.append([(row["time"], row["price"], row["amount"]) for row in rows])
    assert written[0] == written[1]
    assert written[0][0][1:] == ("42000.5", "0.00000001")


def test_commands_take_lists_and_patterns(world, tmp_path):
    assert [one["ticker"] for one in json.loads(relay(world, "history", "*/USDT", SOL, *RANGE, "--json").stdout)] == [
        BTC,
        ETH,
        SOL,
    ]
    relay(world, "history", BTC, ETH, *RANGE, "--output", str(tmp_path / "a.csv"))
    relay(world, "ticks", "*/USDT", *RANGE, "--no-fetch", "--output", str(tmp_path / "b.csv"))
    assert len(pd.read_csv(tmp_path / "a.csv")) == len(pd.read_csv(tmp_path / "b.csv")) == 6
    assert len(json.loads(relay(world, "report", "*.BINANCE", "--day", "2023-11-14", "--json").stdout)) == 2


@pytest.mark.parametrize(
    "options", [("a.parquet",), ("a.csv",), ("a.csv.gz", "--format", "tardis"), ("a.csv", "--period", "1m")]
)
def test_an_export_is_imported_as_the_same_rows(world, tmp_path, options):
    done = relay(world, "export", "*/USDT", "--output", str(tmp_path / options[0]), *options[1:])
    assert (done.returncode, done.stderr.count(": 3 rows\n")) == (0, 2), done.stderr
    (tmp_path / "original").write_text(BARS if "--period" in options else TRADES)
    found, expected = (MarketFile(tmp_path / name, parse_ticker(ETH)).read() for name in (options[0], "original"))
    # The import has computed the quote amounts, which the original lacks.
    names = [name for name in found.column_names if name not in ("order", "received_ns", "backfill", "quote_amount")]
    assert found.select(names) == expected.select(names)


def test_exported_text_has_plain_numbers_and_no_formulas(world, tmp_path):
    relay(world, "export", BTC, "--output", str(tmp_path / "a.csv"))
    first = (tmp_path / "a.csv").read_text().splitlines()[1]
    assert first.startswith(f"{BTC},7,2023-11-14T22:14:00.000001Z,{T}000001000,42000.5,0.00000001,0.000420005,true,")
    assert ",'=trades.csv," in first
    relay(world, "export", BTC, "--format", "tardis", "--output", str(tmp_path / "a.csv.gz"))
    assert gzip.decompress((tmp_path / "a.csv.gz").read_bytes()).decode().splitlines()[::3] == [
        "exchange,symbol,timestamp,local_timestamp,id,side,price,amount",
        f"binance,BTCUSDT,{T + 120}000000,{T + 120}000000,9,unknown,42200,1",
    ]


def test_an_export_names_what_is_missing_and_fails_without_rows(world, tmp_path):
    output = ["--output", str(tmp_path / "a.parquet")]
    empty = relay(world, "export", BTC, "--period", "5m", *output)
    assert (empty.returncode, list(tmp_path.iterdir())) == (3, [])
    assert relay(world, "export", BTC, "--period", "1m", "--format", "tardis", *output).returncode == 2
    done = relay(world, "export", BTC, "--period", "1m", *RANGE[:2], "--end", "2023-11-15", "--strict", *output)
    assert (done.returncode, len(pq.read_table(output[1]))) == (5, 3)
    assert "missing 2023-11-14T22:17:00Z to 2023-11-15" in done.stderr


def export_for_freqtrade(world, folder):
    done = relay(world, "export", BTC, f"{BTC}|ohlc:1m", "--format", "freqtrade", "--output", str(folder))
    assert done.returncode == 0, done.stderr


def test_freqtrades_files_have_its_names_and_columns(world, tmp_path):
    export_for_freqtrade(world, tmp_path)
    bars, trades = (pd.read_feather(tmp_path / f"BTC_USDT-{name}.feather") for name in ("1m", "trades"))
    assert bars.iloc[2].tolist() == [pd.Timestamp(T + 120, unit="s", tz="UTC"), 10.1, 12, 10, 11, 2]
    assert trades.iloc[1].dropna().tolist() == [(T + 60) * 1000, "8", "sell", 42100, 250, 10_525_000]


def test_a_perpetuals_export_for_freqtrade_says_how_to_fetch_what_a_backtest_lacks(tmp_path):
    ticker = "ETH/USDT:USDT.BINANCE"
    market = market_pb2.Market(market_id=ticker, contract_size="1", settle_asset="USDT")
    (tmp_path / "bars.csv").write_text(BARS)
    with ready_world(tmp_path) as own:
        own.manager.symbols = lambda _: request_pb2.SymbolReply(markets=[market])
        run_import(ImportRequest([tmp_path / "bars.csv"], parse_ticker(ticker)), own.tables)
        done = relay(own, "export", ticker, "--period", "1m", "--format", "freqtrade", "--output", str(tmp_path))
    assert done.returncode == 0, done.stderr
    for kind in ("funding", "mark"):
        assert (
            f"`relay data fetch {ticker} --kind {kind} --start 2023-11-14T22:00:00Z --end {SPAN['end']}`" in done.stderr
        )


FREQTRADE = """
import pathlib, sys
from freqtrade.data.history import get_datahandler, load_pair_history
from freqtrade.enums import TradingMode
folder = pathlib.Path(sys.argv[1])
print(load_pair_history("BTC/USDT", "1m", folder).volume.tolist())
print(get_datahandler(folder).trades_load("BTC/USDT", TradingMode.SPOT).price.tolist())
"""
NAUTILUS = """
import sys
from nautilus_trader.adapters.tardis.loaders import TardisCSVDataLoader
for one in TardisCSVDataLoader(size_precision=8).load_trades(sys.argv[1]):
    print(one.instrument_id, one.ts_event, one.price, one.size, one.aggressor_side.name)
"""


@pytest.mark.release
@pytest.mark.timeout(1_200)
def test_freqtrade_and_nautilus_load_the_exports_with_their_own_readers(world, tmp_path):
    export_for_freqtrade(world, tmp_path)
    printed = subprocess.check_output([installed("freqtrade"), "-c", FREQTRADE, tmp_path], text=True)
    assert printed.splitlines() == ["[0.0, 1.0, 2.0]", "[42000.5, 42100.0, 42200.0]"]
    relay(world, "export", BTC, "--format", "tardis", "--output", str(tmp_path / "a.csv.gz"))
    printed = subprocess.check_output([installed("nautilus_trader"), "-c", NAUTILUS, tmp_path / "a.csv.gz"], text=True)
    assert printed.splitlines() == [
        f"BTCUSDT.BINANCE {T}000001000 42000.5 0.00000001 BUYER",
        f"BTCUSDT.BINANCE {T + 60}000000000 42100.0 250.00000000 SELLER",
        f"BTCUSDT.BINANCE {T + 120}000000000 42200.0 1.00000000 NO_AGGRESSOR",
    ]


@pytest.mark.parametrize(
    ("query", "parameters", "value", "streamed"),
    [
        (f"SELECT sum(price * amount) FROM ticks WHERE ticker = '{BTC}'", None, Decimal("10567200.000420005"), 3),
        (
            "SELECT count(*) FROM market.ticks t WHERE t.ticker IN (?, ?) AND ? <= time",
            [BTC, SOL, "2023-11-14 22:16"],
            2,
            2,
        ),
        ("SELECT count(*) FROM ohlc WHERE start < $end AND period_seconds = 60", {"end": "2023-11-14 22:14:30"}, 3, 6),
        ("SELECT count(*) FROM ticks WHERE time > now() - INTERVAL 1 DAY", None, 0, 0),
        (f"SELECT count(*) FROM ticks WHERE ticker = '{BTC}' OR price > 42150", None, 5, 9),
        (
            f"SELECT count(*) FROM ticks WHERE NOT ticker = '{BTC}' AND time NOT BETWEEN '2020-01-01' AND '2021-01-01'",
            None,
            6,
            9,
        ),
        (f"SELECT count(*) FROM ticks WHERE ticker = '{BTC}' AND price < (SELECT max(price) FROM ticks)", None, 2, 9),
        ("SELECT count(*) FROM ticks t JOIN ohlc b ON t.ticker = b.ticker AND t.time = b.start", None, 6, 18),
        ("CREATE TABLE a AS FROM ticks; SELECT count(*) FROM a", None, 9, 9),
    ],
)
def test_sql_streams_only_the_rows_that_a_query_can_need(world, monkeypatch, query, parameters, value, streamed):
    rows = set()
    pages = RowStream._pages

    def noted(stream, series, span):
        for page in pages(stream, series, span):
            rows.update((series.ticker, series.kind, index) for index in range(len(page)))
            yield page

    with world.client() as client:
        assert client.sql(query, parameters)[0][0].as_py() == value
        monkeypatch.setattr(RowStream, "_pages", noted)
        monkeypatch.setattr(Lake, "local_snapshot", lambda *_: None)
        assert (client.sql(query, parameters)[0][0].as_py(), len(rows)) == (value, streamed)


def test_the_sql_command_prints_text_as_text_and_names_the_tables(world, tmp_path):
    query = "SELECT '[/x]' AS name, max(price) AS top, min(time) AS first, count(*) AS n FROM ticks"
    assert json.loads(relay(world, "sql", query, "--ticker", "*.KRAKEN", "--json").stdout) == [
        {"name": "[/x]", "top": "42200", "first": "2023-11-14T22:14:00.000001Z", "n": 3}
    ]
    assert "[/x]" in relay(world, "sql", query).stdout
    relay(world, "sql", "SELECT close FROM ohlc WHERE false", "--output", str(tmp_path / "a.csv"))
    assert (tmp_path / "a.csv").read_text() == "close\n"
    with world.client() as client, pytest.raises(SettingsError, match=r"(?s)the tables are .*ohlc.*ticks"):
        client.sql("FROM candles")


def test_every_command_writes_a_row_as_the_same_text(world, tmp_path):
    def written(*command):
        relay(world, *command, BTC, *RANGE, "--output", str(tmp_path / "rows.csv"))
        return list(csv.DictReader((tmp_path / "rows.csv").read_text().splitlines()))

    ticks = written("ticks", "--no-fetch")
    assert (ticks[0]["amount"], ticks[0]["imported_from"]) == ("0.00000001", "'=trades.csv")
    assert ticks == written("export")
    assert written("history", "--no-fetch", "--period", "1m") == written("export", "--period", "1m")


def test_tickers_that_freqtrade_names_alike_are_refused(world, tmp_path):
    tickers = "A.B/USDT.BINANCE", "A_B/USDT.BINANCE"
    result = relay(world, "export", *tickers, "--format", "freqtrade", "--output", str(tmp_path))
    assert result.returncode == 2
    assert "different folders" in result.stderr


def test_a_strict_export_of_a_whole_series_misses_what_the_inventory_misses(world, tmp_path):
    header = "exchange,symbol,timestamp,local_timestamp,ask_amount,ask_price,bid_price,bid_amount\n"
    for ticker, seconds, holes in (("XRP/USDT.BINANCE", (0, 1, 2), 0), ("ADA/USDT.BINANCE", (0, 1, 60, 61), 1)):
        times = [(T + second) * 10**6 for second in seconds]
        rows = "".join(f"binance,{ticker[:3]}USDT,{at},{at},1,2,1,1\n" for at in times)
        (tmp_path / "quotes.csv").write_text(header + rows)
        run_import(ImportRequest([tmp_path / "quotes.csv"], parse_ticker(ticker)), world.tables)
        with world.client() as client:
            [series] = client.inventory(ticker, kind="quote")
        result = relay(world, "export", ticker, "--kind", "quote", "--strict", "--output", str(tmp_path / "q.parquet"))
        assert (len(series.missing), result.returncode) == (holes, 5 * holes)
        assert result.stderr.partition("; missing ")[2].strip() == describe(series.missing)


WIDE_BOOK = "time,is_snapshot,side,price,amount\n" + "".join(
    f"{T},true,bid,{10**6 - n}.12345678,123456.12345678\n" for n in range(3_100)
)
OWN_TRADES = (
    "ticker,trade_number,time_ns,price,amount,backfill,received_ns,sequence,exchange_trade_id,is_block\n"
    f"BTC/USDT:USDT.BYBIT,-5,{T}000000000,1,0,false,0,,,\n"
    f"BTC/USDT:USDT.BYBIT,{T}000001,{T + 1}000000000,1,2,true,{T + 2}000000000,9,a-1,true\n"
)


@pytest.mark.parametrize("kind", [*SAMPLES, "tick"])
def test_an_export_of_any_kind_is_imported_with_equal_rows(world, tmp_path, kind):
    ticker = "BTC/USDT:USDT.BYBIT" if kind == "tick" else "BTC/USDT:USDT.BINANCE"
    samples = {"tick": [("trades.csv", OWN_TRADES)], "book": [SAMPLES["book"], ("wide.csv", WIDE_BOOK)]}
    for name, text in samples.get(kind) or [SAMPLES[kind]]:
        (tmp_path / name).write_text(text)
        run_import(ImportRequest([tmp_path / name], parse_ticker(ticker), accept_doubts=True), world.tables)

    def stored(tables):
        rows = open_tables(tables).read_records(KINDS[kind], [ticker], within=Range(0, 2**62))
        return rows.drop_columns("imported_from").to_pylist()

    for suffix in ("csv", "parquet"):
        output = tmp_path / suffix / f"out.{suffix}"
        done = relay(world, "export", ticker, "--kind", kind, "--output", str(output))
        assert done.returncode == 0, done.stderr
        other = lake_in(output.parent)
        run_import(ImportRequest([output], parse_ticker(ticker)), other)
        assert stored(other) == stored(world.tables)
    if kind == "tick":
        assert [(row["exchange_trade_id"], row["backfill"]) for row in stored(other)] == [(None, False), ("a-1", True)]
