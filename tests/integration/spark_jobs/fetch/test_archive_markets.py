"""Fetches from files that are named and filled as the real archives' are: holes, placeholders, chains, old markets."""

import asyncio
import gzip
import hashlib
import io
import json
import tarfile
from decimal import Decimal

import httpx
import pytest

from ingestors.exchanges.deribit.stand_in.rest import DeribitRest
from ingestors.exchanges.past.contract_rows import open_interest, read_page
from ingestors.exchanges.past.files.downloads import Downloads
from ingestors.simulation import archive_files
from ingestors.simulation.answers import json_answer
from ingestors.simulation.archive_files import zipped
from ingestors.simulation.replay import TradeRow, replayed_trades
from ingestors.simulation.server import SimulatedExchange
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.model.times import parse_iso_ns
from relay.protocol.v1.work_pb2 import DataRequest
from spark_jobs.imports.job import ImportRequest, run_import
from spark_jobs.run import STREAMING_JOBS
from tests.support.exchanges.archives import DAY, NOW, SWITCHES, ArchiveLake, S
from tests.support.exchanges.simulated import GENEROUS
from tests.support.feeds.ingestors import batches, bench, covered, history_request, new_log, rows
from tests.support.stored.stream_jobs import DrivenJob

START = parse_iso_ns("2025-07-04T00:00:00Z")
START_MS = START // 10**6
HOURS = Range(START + 7_200 * S, START + 6 * 3_600 * S)
TIMES_MS = range(START_MS, START_MS + 900 * 60_000, 60_000)
BINANCE = "BTC/USDT:USDT.BINANCE"
OKX_HEAD = "instrument_name,trade_id,side,price,size,created_time"


class FilesLake(ArchiveLake):
    """Its archives have the files in ``files``, by name. All else is the simulation's."""

    def __init__(self, folder):
        super().__init__(folder)
        self.files = {}

    def publish(self, name, *lines, encoding="utf-8"):
        text = "\n".join([*lines, ""]).encode(encoding)
        self.files[name] = gzip.compress(text) if name.endswith(".gz") else zipped("a.csv", text)

    def answer(self, request):
        name = request.url.path.rpartition("/")[2]
        content = self.files.get(name.removesuffix(".CHECKSUM"))
        if content is None:
            return httpx.Response(404)
        return httpx.Response(200, content=hashlib.sha256(content).hexdigest() if "CHECKSUM" in name else content)

    async def _run(self, ticker, request):
        async with SimulatedExchange(clock=lambda: NOW, limits=GENEROUS) as server:
            settings = {"simulation_url": server.url, "public_data": SWITCHES, "spill_path": self.folder}
            settings["exchange"] = {"binance": {"archive_url": server.url}}
            used = bench(ticker.rpartition(".")[2], log=self.log, **settings)
            try:
                return await used.runner.run(request, lambda *_: None)
            finally:
                await used.exchange.close()


@pytest.fixture
def lake(tmp_path, monkeypatch):
    lake = FilesLake(tmp_path)

    async def locate(_context, _rest, _module, _task, file):
        return f"http://127.0.0.1/{file.path}"

    monkeypatch.setattr(Downloads, "_client", lambda *_: httpx.AsyncClient(transport=httpx.MockTransport(lake.answer)))
    monkeypatch.setattr("ingestors.exchanges.okx.archive._locate", locate)
    return lake


def test_an_open_interest_of_zero_is_missing_and_counted(lake):
    def row(step):
        values = "0E-8,0E-8" if 30 <= step < 40 else "70000.5,2730000"
        return f"2025-07-04 {step // 12:02}:{step % 12 * 5:02}:00,BTCUSDT,{values}"

    head = "create_time,symbol,sum_open_interest,sum_open_interest_value"
    lake.publish("BTCUSDT-metrics-2025-07-04.zip", head, *map(row, range(288)))
    result = lake.fetch_missing(BINANCE, "openinterest", HOURS)
    assert (result.success, result.code, result.rows) == (True, "NO_DATA", 38)
    assert "10 rows with 0 in place of a value; BINANCE's API serves nothing from before" in result.message
    assert lake.missing(BINANCE, "openinterest", HOURS) == [Range(START + 9_000 * S, START + 12_000 * S)]
    assert read_page([(START_MS, "0.000", "0")], lambda one: open_interest(*one)) == []


def test_a_fetch_that_meets_a_hole_returns_the_rest_and_each_sources_reason(lake):
    for day, minutes in ((3, range(-1_440, 0)), (4, range(570)), (5, range(1_440, 2_880))):
        rows = (f"{9_000 + n},22.5,3,{9_000 + n},{9_000 + n},{START_MS + n * 60_000 + 7},true" for n in minutes)
        lake.publish(f"BTCUSDT-aggTrades-2025-07-0{day}.zip", *rows)
    span = Range(START, START + DAY + 3_600 * S)
    result = lake.fetch_missing(BINANCE, "tick", span)
    assert (result.success, result.code, result.rows) == (True, "NO_DATA", 630)
    assert "archive does not prove the trades" in result.message
    assert "last 48 hours" in result.message
    assert "relay import" not in result.message
    [hole] = lake.missing(BINANCE, "tick", span)
    assert (hole.start_ns // S, hole.end_ns // S) == (START // S + 569 * 60, (START + DAY) // S)
    lake.files["BTCUSDT-aggTrades-2025-07-06.zip"] = b"<html>"
    message = lake.fetch_missing(BINANCE, "tick", Range(START + 2 * DAY + 3_600 * S, START + 4 * DAY)).message
    assert "has a damaged file BTCUSDT-aggTrades-2025-07-06.zip" in message
    assert "has no file BTCUSDT-aggTrades-2025-07-08.zip" in message


@pytest.mark.parametrize(
    ("ticker", "name", "head", "row"),
    [
        (
            "GONE/USDT:USDT-250926.BYBIT",
            "GONEUSDT-26SEP252025-07-04.csv.gz",
            "timestamp,symbol,side,size,price,trdMatchID",
            "{ms},GONEUSDT-26SEP25,Buy,2,50,a-{n}",
        ),
        ("GONE/USDT:USDT.BINANCE", "GONEUSDT-aggTrades-2025-07-04.zip", "", "{n},50,2,{n},{n},{ms},true"),
        ("GONE/USDT.BINANCE", "GONEUSDT-trades-2025-07-04.zip", "", "{n},50,2,100,{ms},True,True"),
        (
            "GONE/USDT.OKX",
            "GONE-USDT-trades-2025-07-04.zip",
            "trade_id/交易id,side/交易方向,size/数量,price/价格,created_time/成交时间",
            "{n},buy,2,50,{ms}",
        ),
    ],
)
def test_a_market_that_is_no_longer_listed_is_fetched_from_its_archive(lake, ticker, name, head, row):
    rows = (row.format(n=1_000 + at, ms=time_ms) for at, time_ms in enumerate(TIMES_MS))
    lake.publish(name, *filter(None, [head, *rows]), encoding="gbk")
    assert lake.fetch_missing(ticker, "tick", HOURS).message == ""
    assert lake.rows(ticker, "tick")["quote_amount"].to_pylist() == [100] * 240
    assert lake.proved_of(ticker, "tick") == [HOURS]


def test_a_typo_stays_unknown_and_never_gets_a_listed_markets_files(lake):
    lake.publish("BTCUSDT-aggTrades-2025-07-04.zip", f"1,50,2,1,1,{START_MS},true")
    for ticker in ("BTC/USTD:USTD.BINANCE", "BTCU/SDT:SDT.BINANCE"):
        result = lake.fetch_missing(ticker, "tick", HOURS, type=DataRequest.PAST_COST, stores=False)
        assert (result.code, "did you mean" in result.message) == ("UNKNOWN_SYMBOL", True)


def test_the_trades_of_a_contract_of_unknown_size_are_not_given_a_wrong_value(lake):
    lake.publish("GONE-USDT-SWAP-trades-2025-07-04.zip", OKX_HEAD, f"GONE-USDT-SWAP,1,buy,90,1,{START_MS}")
    result = lake.fetch_missing("GONE/USDT:USDT.OKX", "tick", HOURS, stores=False)
    assert (result.rows, "--volume-unit" in result.message) == (0, True)


def chain_of_books():
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for name, price in (("BTC-USDT-250725", "70"), ("BTC-USDT-250926", "90"), ("BTC-USDT-251226", "80")):
            head = {"instId": name, "action": "snapshot", "asks": [["99", "3", "1"]], "bids": [[price, "1", "1"]]}
            text = "\n".join(json.dumps(head | {"ts": str(START_MS + 1_000 * n)}) for n in range(90)).encode()
            member = tarfile.TarInfo(f"{name}-L2orderbook-400lv-2025-07-04.data")
            member.size = len(text)
            archive.addfile(member, io.BytesIO(text))
    return packed.getvalue()


def test_okxs_futures_are_taken_from_the_files_of_their_family(lake):
    ticker = "BTC/USDT:USDT-250926.OKX"
    terms = (("250725", 70), ("250926", 90))
    rows = (f"BTC-USDT-{day},{n + 1},buy,{price},1,{ms}" for n, ms in enumerate(TIMES_MS) for day, price in terms)
    lake.publish("BTC-USDT-futureschain-trades-2025-07-04.zip", OKX_HEAD, *rows)
    assert lake.fetch_missing(ticker, "tick", HOURS).message == ""
    assert [float(one) for one in lake.rows(ticker, "tick")["quote_amount"].to_pylist()] == [0.9] * 240
    path = lake.folder / "BTC-USDT-futureschain-L2orderbook-400lv-2025-07-04.tar.gz"
    path.write_bytes(lake.files.setdefault(path.name, chain_of_books()))
    minute = Range(START, START + 60 * S)
    assert lake.fetch_missing(ticker, "book", minute).message == ""
    other = "BTC/USDT:USDT-251226.OKX"
    run_import(ImportRequest([path], parse_ticker(other)), lake.settings.tables())
    assert [lake.rows(one, "book")["bid_prices"][0].as_py() for one in (ticker, other)] == [[90], [80]]
    absent = lake.fetch_missing("BTC/USDT:USDT-260327.OKX", "book", minute, stores=False)
    assert (absent.rows, "only other futures" in absent.message) == (0, True)


def test_an_x_perp_is_taken_from_the_files_of_its_family(lake):
    rows = (f"GONE-USD_UM_XPERP-310404,{n + 1},buy,90,1,{ms}" for n, ms in enumerate(TIMES_MS))
    lake.publish("GONE-USD_UM_XPERP-futureschain-trades-2025-07-04.zip", OKX_HEAD, *rows)
    # Only a file that was found leads to this question.
    assert "--volume-unit" in lake.fetch_missing("GONE/USD:USD-310404.OKX", "tick", HOURS, stores=False).message


def test_the_stand_in_of_okx_serves_its_futures_in_the_files_of_their_family(tmp_path):
    lake = ArchiveLake(tmp_path)
    prices = {"BTC/USDT:USDT-260327.OKX": 70, "BTC/USDT:USDT-260626.OKX": 90}
    lake.recordings = [traded(ticker, price) for ticker, price in prices.items()]
    names = []
    lake.change = lambda name, packed: names.append(name) or packed
    for ticker, price in prices.items():
        assert lake.fetch_missing(ticker, "tick", HOURS).message == ""
        assert lake.rows(ticker, "tick")["price"].to_pylist() == [price] * 240
    assert set(names) == {"BTC-USDT-futureschain-trades-2025-07-04.zip"}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(archive_files, "_DETAILED_NS", S)
        patch.setattr(archive_files, "_SUMMED_NS", DAY // 4)
        assert lake.fetch_missing(ticker, "book", HOURS).message == ""
    assert names[-1] == "BTC-USDT-futureschain-L2orderbook-400lv-2025-07-04.tar.gz"
    assert 80 < lake.rows(ticker, "book")["bid_prices"][0][0].as_py() < 100


def traded(ticker, price):
    """A replayed market with a trade every minute."""
    rows = [TradeRow(n + 1, ms * 10**6, Decimal(price), Decimal(10), True) for n, ms in enumerate(TIMES_MS)]
    return replayed_trades(parse_ticker(ticker), rows)


def test_deribits_history_host_serves_the_trades_and_bars_of_an_expired_future(tmp_path):
    ticker = "BTC/USD:BTC-250725.DERIBIT"
    lake = ArchiveLake(tmp_path)
    lake.recordings = [traded(ticker, 90)]
    listed = DeribitRest._instruments

    def unexpired(self, call):
        answer = json.loads(listed(self, call).body)
        return json_answer(
            answer | {"result": [one for one in answer["result"] if "JUL" not in one["instrument_name"]]}
        )

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(DeribitRest, "_instruments", unexpired)
        assert lake.fetch_missing(ticker, "tick", HOURS).message == ""
        result, bars = fetch_bars(lake, ticker, HOURS, 3_600)
        absent = lake.fetch_missing("BTC/USD:BTC-250726.DERIBIT", "tick", HOURS, stores=False)
        lake.switches = ()
        off, _ = fetch_bars(lake, ticker, HOURS, 3_600)
    assert lake.rows(ticker, "tick")["quote_amount"].to_pylist() == [10] * 240
    assert lake.proved_of(ticker, "tick") == [HOURS]
    assert (result.code, [(one.volume, one.quote_volume) for one in rows(bars)]) == ("", [("600", "600")] * 4)
    assert (absent.code, off.code) == ("UNKNOWN_SYMBOL", "UNKNOWN_SYMBOL")


def fetch_bars(lake, ticker, span, period_seconds, **options):
    """Return the job's result and its batches."""
    log = lake.log
    lake.log = new_log()
    result = asyncio.run(lake._run(ticker, history_request(ticker, span, period_seconds=period_seconds, **options)))
    found = batches(lake.log)
    lake.log = log
    return result, found


@pytest.mark.parametrize("ticker", ["GONE/USDT.BINANCE", "GONE/USDT:USDT.BINANCE"])
def test_the_bars_of_a_delisted_market_come_from_the_archives_candles(lake, ticker):
    hours = [n for n in range(12) if n != 7]
    lines = (f"{START_MS + n * 3_600_000},{50 + n},70,40,60,2,0,110,5,0.5,27,0" for n in hours)
    lake.publish("GONEUSDT-1h-2025-07.zip", *lines)
    result, found = fetch_bars(lake, ticker, HOURS, 3_600)
    assert (result.success, result.code, covered(found)) == (True, "", [HOURS])
    values = [(one.open, one.volume, one.quote_volume, one.sell_volume, one.trades) for one in rows(found)]
    assert values == [(50 + n, "2", "110", "1.5", 5) for n in range(2, 6)]
    assert {one.archive for one in found if one.rows} == {"archive:binance"}

    # The API has no period of three hours. The one with a hole stays missing, like the time after the last bar.
    result, found = fetch_bars(lake, ticker, Range(START, START + DAY), 3 * 3_600)
    assert (result.success, result.code, "does not prove the candles" in result.message) == (True, "NO_DATA", True)
    assert [(one.open, one.volume) for one in rows(found)] == [(50, "6"), (53, "6"), (59, "6")]
    assert covered(found) == [Range(START, START + DAY // 4), Range(START + 9 * 3_600 * S, START + DAY // 2)]

    result, found = fetch_bars(lake, ticker, HOURS, 3_600, limit=2)
    assert (result.code, result.rows) == ("", 2)
    result, _ = fetch_bars(lake, ticker.replace("GONE", "GNOE"), HOURS, 3_600)
    assert (result.success, result.code) == (False, "UNKNOWN_SYMBOL")


def test_without_candles_in_the_archive_the_bars_are_made_of_its_trades_and_stored(lake):
    ticker = "GONE/USDT:USDT.BYBIT"
    lines = (f"{ms},GONEUSDT,{'Buy' if n % 3 else 'Sell'},2,{50 + n},a-{n}" for n, ms in enumerate(TIMES_MS))
    lake.publish("GONEUSDT2025-07-04.csv.gz", "timestamp,symbol,side,size,price,trdMatchID", *lines)
    request = history_request(ticker, Range(START, START + 2 * DAY), period_seconds=3_600)
    result = asyncio.run(lake._run(ticker, request))
    assert (result.rows, "has no file GONEUSDT2025-07-05.csv.gz" in result.message) == (15, True)
    DrivenJob(lambda: STREAMING_JOBS["history"](lake.context())).turn()
    names = ["open", "close", "volume", "sell_volume", "trades", "first_trade_id"]
    bars = lake.tables.read_bars(ticker, 3_600, within=HOURS).select(names).to_pylist()
    assert [tuple(one.values()) for one in bars] == [(50 + n, 109 + n, 120, 40, 60, None) for n in range(120, 360, 60)]
    assert lake.tables.coverage(ticker, 3_600, within=Range(START, START + 2 * DAY)) == [Range(START, START + DAY)]
