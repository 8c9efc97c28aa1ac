"""Fetches from files that are named and filled as the real archives' are: holes, placeholders, chains, old markets."""

import gzip
import hashlib
import io
import json
import tarfile

import httpx
import pytest

from ingestors.exchanges.past.contract_rows import open_interest, read_page
from ingestors.exchanges.past.files.downloads import Downloads
from ingestors.simulation.archive_files import zipped
from ingestors.simulation.server import SimulatedExchange
from relay.protocol.ranges import Range
from relay.protocol.tickers import parse_ticker
from relay.protocol.times import parse_iso_ns
from relay.protocol.v1.work_pb2 import DataRequest
from spark_jobs.imports.job import ImportRequest, run_import
from tests.support.archives import DAY, NOW, SWITCHES, ArchiveLake, S
from tests.support.ingestors import bench
from tests.support.simulated import GENEROUS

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
