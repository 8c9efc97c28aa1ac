"""Exchanges go on publishing flat candles and funding after a contract's end."""

import json
import shlex

import pyarrow.parquet as pq
import pytest

from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.model.times import format_ns
from relay.protocol.v1.market_pb2 import Market
from relay_client import Gap
from relay_client.common.flow import run
from relay_client.stored.inventory import read_series
from spark_jobs.imports.job import ImportRequest, run_import
from tests.integration.relay.tables.test_symbol_changes import Job
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world
from tests.support.servers.reader import running_reader
from tests.support.stored.lake import FIRST_DAY_NS
from tests.support.web import web_server

ENDED, GONE, REUSED, QUIET = (f"{coin}/USDT:USDT.BINANCE" for coin in ("ENDED", "GONE", "REUSED", "QUIET"))
PUT_OFF, BACK = (f"{coin}/USDT:USDT.BINANCE" for coin in ("PUTOFF", "BACK"))
RESUMED, HOLED, LATE = (f"{coin}/USDT:USDT.BINANCE" for coin in ("RESUMED", "HOLED", "LATE"))


def at(hours):
    return FIRST_DAY_NS + round(hours * 3_600) * 10**9


def span(first, end):
    return {"start": at(first), "end": at(end), "unit": "ns", "fetch": False}


def store(folder, tables, ticker, traded, hours=range(96)):
    bars = [f"{at(hour)},2,2,2,2,{int(hour in traded)}" for hour in hours]
    rates = [f"{at(hour)},8,{-0.0003 if hour in traded else 0.0001}" for hour in hours[::8]]
    files = {
        folder / "a.csv": ["time,open,high,low,close,volume", *bars],
        folder / "b.csv": ["time,interval_hours,funding_rate", *rates],
        folder / "c.csv": ["time,price,amount", f"{at(30 if 30 in hours else 5)},2,1"],
    }
    for path, lines in files.items():
        path.write_text("\n".join(lines))
    run_import(ImportRequest(list(files), parse_ticker(ticker)), tables)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    folder = tmp_path_factory.mktemp("lives")
    with ready_world(folder) as world, running_reader(world.tables) as world.reader:
        job = Job(world.tables)
        delisted = ENDED, REUSED, PUT_OFF, BACK, RESUMED, HOLED, LATE
        job.list_markets("", at(20), *delisted, status=Market.DELISTED, listed_at=at(0), delisted_at=at(9.5))
        job.list_markets("", at(90), REUSED, listed_at=at(80))
        job.list_markets("", at(90), QUIET, listed_at=at(2))
        job.list_markets("", at(50), BACK, listed_at=at(0), delisted_at=at(9.5))
        job.process()
        store(folder, world.tables, PUT_OFF, range(40))
        store(folder, world.tables, BACK, range(10))
        for ticker in (ENDED, GONE, QUIET):
            store(folder, world.tables, ticker, range(10))
        store(folder, world.tables, REUSED, [*range(10), *range(80, 96)])
        store(folder, world.tables, RESUMED, [*range(10), *range(80, 96)])
        for ticker, traded in ((HOLED, []), (LATE, [90])):
            store(folder, world.tables, ticker, range(10), range(10))
            store(tmp_path_factory.mktemp("later"), world.tables, ticker, traded, range(48, 96))
        yield world


@pytest.fixture(scope="module")
def client(world):
    with world.client(reader_endpoint=world.reader) as opened:
        yield opened


@pytest.mark.parametrize(("kind", "living", "stored"), [("ohlc:1h", 10, 96), ("funding", 2, 12)])
def test_batches_and_exports_end_with_the_market_too(world, client, tmp_path, kind, living, stored):
    path = tmp_path / "rows.csv"
    topic = f"{ENDED}|{kind}"
    found = client.batches(topic, start=at(0), end=at(200), unit="ns")
    assert (sum(map(len, found)), found.missing, found.ended_at_ns) == (living, (), at(9.5))
    for options, count in (([], living), (["--after-end"], stored)):
        result = relay(world, "export", topic, "--output", str(path), "--strict", *options)
        assert (result.returncode, len(path.read_text().splitlines()) - 1) == (0, count), result.stderr
        assert "ended at 2023-11-14T09:30:00Z" in result.stderr


def test_rows_after_a_stated_end_are_left_out_and_not_missing(client):
    for found, count in (
        (client.history(ENDED, period="1h", **span(0, 200)), 10),
        (client.history(ENDED, period="4h", **span(0, 200)), 3),
        (client.funding(ENDED, **span(0, 200)), 2),
        (client.records(ENDED, kind="funding", **span(0, 200)), 2),
    ):
        assert (len(found), found.status, found.missing, found.ended_at_ns) == (count, "OK", (), at(9.5))
        assert "ended at 2023-11-14T09:30:00Z" in found.warning


def test_they_are_returned_on_request_and_trades_always(client):
    assert len(client.history(ENDED, period="1h", after_end=True, **span(0, 96))) == 96
    assert len(client.funding(ENDED, after_end=True, **span(0, 96))) == 12
    trades = client.ticks([ENDED], **span(0, 96))[ENDED]
    assert len(trades) == 1
    assert "ended at" in trades.warning


def test_a_range_long_after_the_end_is_empty_and_one_within_the_life_has_no_warning(client):
    for found in (client.history(ENDED, period="1h", **span(200, 300)), client.funding(ENDED, **span(200, 300))):
        assert (len(found), found.missing) == (0, ())
    assert not client.history(ENDED, period="1h", **span(0, 9)).warning
    assert not client.funding(ENDED, **span(0, 9)).warning


def test_an_end_does_not_count_while_candles_show_trades_or_once_the_market_is_active_again(client):
    assert len(client.funding(PUT_OFF, **span(0, 96))) == 5
    assert len(client.funding(PUT_OFF, **span(0, 30))) == 4
    assert client.history(BACK, period="1h", **span(0, 200)).missing == (Range(at(96), at(200)),)


def test_an_inferred_end_only_warns(client):
    bars = client.history(GONE, period="1h", **span(0, 200))
    assert (len(bars), bars.ended_at_ns, bars.missing) == (96, None, (Range(at(96), at(200)),))
    assert "86 candles from 2023-11-14T10:00:00Z" in bars.warning
    rates = client.funding(GONE, **span(0, 96))
    assert len(rates) == 12
    assert "may have ended" in rates.warning


def test_an_active_market_has_no_end_but_a_beginning(client):
    assert not client.history(QUIET, period="1h", **span(2, 200)).warning
    early = client.history(QUIET, period="1h", **span(0, 5))
    assert len(early) == 5
    assert "was listed at 2023-11-14T02:00:00Z" in early.warning


def test_the_time_between_two_lives_is_left_out_and_uses_up_no_limit(client):
    bars = client.history(REUSED, period="1h", **span(0, 96))
    assert len(bars) == 26
    assert "listed again at" in bars.warning
    assert list(client.history(REUSED, period="1h", limit=12, **span(0, 96))) == bars[:12]
    assert [one.time_ns for one in client.funding(REUSED, limit=3, **span(0, 96))] == [at(0), at(8), at(80)]


@pytest.mark.parametrize("limit", [11, 26, 27])
def test_a_limit_reaches_trading_that_resumes_without_a_new_listing(client, limit):
    found = client.history(RESUMED, period="1h", limit=limit, **span(0, 200))
    assert list(found) == client.history(RESUMED, period="1h", **span(0, 200))[:limit]
    assert (len(found), found.missing) == (min(limit, 26), ())


def test_time_after_the_last_bar_of_a_limit_is_not_missing(client):
    assert client.history(REUSED, period="1h", limit=26, **span(0, 200)).missing == ()


def test_a_range_shorter_than_a_candle_keeps_the_funding_of_a_market_that_still_trades(client):
    assert len(client.funding(PUT_OFF, **span(32, 32.5))) == 1


@pytest.mark.parametrize("is_direct", [True, False])
@pytest.mark.parametrize("single_reads_max", [0, 100])
def test_sql_has_the_rows_of_the_calls(world, monkeypatch, is_direct, single_reads_max):
    monkeypatch.setattr("relay_client.stored.lives._SINGLE_READS_MAX", single_reads_max)
    with world.client(reader_endpoint="off" if is_direct else world.reader) as client:
        bars, rates = (client.sql(f"SELECT ticker FROM {name}")[0].to_pylist() for name in ("ohlc", "funding"))
        for ticker in (ENDED, GONE, REUSED, PUT_OFF, BACK, RESUMED):
            assert bars.count(ticker) == len(client.history(ticker, period="1h", **span(0, 96)))
            assert rates.count(ticker) == len(client.funding(ticker, **span(0, 96)))
        assert len(client.sql("SELECT rate * rate * rate FROM funding", tickers=ENDED)) == 2


@pytest.mark.parametrize(("options", "counts"), [([], [10, 2, 1]), (["--after-end"], [96, 12, 1])])
def test_sql_returns_rows_after_the_end_on_request_and_trades_always(world, options, counts):
    query = "SELECT (SELECT count(*) FROM ohlc), (SELECT count(*) FROM funding), (SELECT count(*) FROM ticks)"
    [row] = json.loads(relay(world, "sql", query, "--ticker", ENDED, "--json", *options).stdout)
    assert list(row.values()) == counts


@pytest.mark.parametrize("clock", [{}, {"clock": "receipt", "latency": "1ms"}])
@pytest.mark.parametrize(("kind", "end", "living", "stored"), [("ohlc:1h", 96, 10, 96), ("funding", 200, 2, 12)])
def test_a_replay_ends_with_the_market_without_a_gap(client, clock, kind, end, living, stored):
    for after_end, count in ((False, living), (True, stored)):
        player = client.replay(f"{ENDED}|{kind}", start=at(0), end=at(end), unit="ns", after_end=after_end, **clock)
        assert [isinstance(one, Gap) for one in player.items()] == [False] * count


@pytest.mark.parametrize("table", ["ohlc", "funding"])
def test_sql_names_the_end_at_which_it_leaves_rows_out(client, caplog, table):
    client.sql(f"SELECT count(*) FROM {table}", tickers=ENDED)
    assert caplog.messages == [f"OUTSIDE_LIFE: {ENDED} ended at 2023-11-14T09:30:00Z"]


def test_a_replay_names_the_end_once_and_has_no_gap_after_it(client, caplog):
    topics = [f"{HOLED}|{kind}" for kind in ("tick", "quote", "book", "funding")]
    assert list(client.replay(topics, start=at(10), end=at(200), unit="ns").items()) == []
    assert caplog.messages.count(f"OUTSIDE_LIFE: {HOLED} ended at 2023-11-14T09:30:00Z") == 1


def test_completeness_is_that_of_the_funding(client):
    asked = {"kind": "funding", "start": at(0), "end": at(200), "unit": "ns"}
    assert client.completeness(ENDED, **asked).is_complete
    for ticker, report in client.completeness([ENDED, GONE, HOLED, PUT_OFF], **asked).items():
        assert report == client.funding(ticker, **span(0, 200)).completeness


def test_no_trades_quotes_or_books_are_missing_after_a_stated_end(client):
    asked = {"start": at(9), "end": at(200), "unit": "ns"}
    before = (Range(at(9), at(9.5)),)
    assert client.ticks(HOLED, **asked).missing == before
    assert client.book_updates(HOLED, **asked).missing == before
    assert client.trade_bars(HOLED, by="count", size=1, **asked).missing == before
    assert client.quotes(HOLED, clock="exchange", **asked).missing[-1].end_ns < at(10)
    for kind in ("tick", "quote", "book", "liquidation"):
        assert client.records(HOLED, kind=kind, **asked).missing == before
        assert client.completeness([HOLED], kind=kind, **asked)[HOLED].missing_ranges == before
        assert client.batches(f"{HOLED}|{kind}", **asked).missing == before
    after = client.ticks(HOLED, **span(10, 200))
    assert (after.status, after.ended_at_ns, after.completeness.grade) == ("OK", at(9.5), "received")
    assert client.completeness(HOLED, kind="mark", **asked).missing_ranges == (Range(at(9), at(200)),)


@pytest.mark.parametrize("ticker", [ENDED, LATE, GONE, BACK], ids=["trade", "candle", "unstated", "listed again"])
def test_they_stay_missing_if_the_end_is_refuted_or_unstated(client, ticker):
    assert client.ticks(ticker, **span(100, 200)).missing == (Range(at(100), at(200)),)


def test_a_hole_after_the_end_is_missing_in_no_inventory(world, client):
    stored = run(read_series(client._context, HOLED, timeout_s=None))
    assert {one.kind for one in stored if one.missing} == {"ohlc", "funding"}
    assert [one.missing for one in client.inventory(HOLED)] == [[], [], []]
    listed = json.loads(relay(world, "data", "list", HOLED, "--json").stdout)
    assert [one["completeness"] for one in listed] == [1, 1, 1]
    assert not len(client.sql("FROM missing", tickers=HOLED))


@pytest.mark.parametrize(("ticker", "missing"), [(HOLED, ()), (LATE, (Range(at(10), at(48)),))])
def test_a_hole_after_the_end_is_missing_only_before_candles_with_trades(client, ticker, missing):
    assert client.history(ticker, period="1h", **span(0, 96)).missing == missing
    assert client.batches(f"{ticker}|ohlc:1h", start=at(0), end=at(96), unit="ns").missing == missing
    assert client.inventory(ticker, kind="ohlc")[0].missing == list(missing)


def test_the_page_and_its_python_sql_and_command_give_the_same_rows(world, client, tmp_path):
    asked = {"ticker": REUSED, "start": format_ns(at(0)), "end": format_ns(at(96))}
    path = tmp_path / "rows.parquet"
    with web_server(world.ports, tmp_path) as http:
        for series, count in (({"period": "1h"}, 26), ({"period": "4h"}, 7), ({"kind": "funding"}, 4)):
            code = http.get("/api/code", params=asked | series).json()
            names = {"Client": world.client}
            exec(code["python"].removeprefix("from relay_client import Client"), names)
            relay(world, *shlex.split(code["command"].replace("\\\n", ""))[1:-1], str(path))
            queried = client.sql(code["sql"])
            assert len(queried) == count
            for rows in (names["bars" if "period" in series else "rows"].to_arrow(), pq.read_table(path)):
                columns = ["start", "open", "close", "volume"] if "period" in series else ["time_ns", "rate"]
                assert rows.select(columns).to_pylist() == queried.select(columns).to_pylist()
            path.unlink()
        for after_end, count in ((False, 4), (True, 12)):
            options = {"kind": "funding", "format": "csv", "after_end": after_end}
            assert len(http.get("/api/records", params=asked | options).text.splitlines()) == 1 + count
