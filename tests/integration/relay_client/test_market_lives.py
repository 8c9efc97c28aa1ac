"""Exchanges go on publishing flat candles and funding after a contract's end."""

import pytest

from relay.protocol.ranges import Range
from relay.protocol.tickers import parse_ticker
from relay.protocol.v1.market_pb2 import Market
from spark_jobs.imports.job import ImportRequest, run_import
from tests.integration.relay.tables.test_symbol_changes import Job
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world
from tests.support.lake import FIRST_DAY_NS
from tests.support.reader import running_reader

ENDED, GONE, REUSED, QUIET = (f"{coin}/USDT:USDT.BINANCE" for coin in ("ENDED", "GONE", "REUSED", "QUIET"))
PUT_OFF, BACK = (f"{coin}/USDT:USDT.BINANCE" for coin in ("PUTOFF", "BACK"))


def at(hours):
    return FIRST_DAY_NS + round(hours * 3_600) * 10**9


def span(first, end):
    return {"start": at(first), "end": at(end), "unit": "ns", "fetch": False}


def store(folder, tables, ticker, traded):
    bars = [f"{at(hour)},2,2,2,2,{int(hour in traded)}" for hour in range(96)]
    rates = [f"{at(hour)},8,{-0.0003 if hour in traded else 0.0001}" for hour in range(0, 96, 8)]
    files = {
        folder / "a.csv": ["time,open,high,low,close,volume", *bars],
        folder / "b.csv": ["time,interval_hours,funding_rate", *rates],
        folder / "c.csv": ["time,price,amount", f"{at(30)},2,1"],
    }
    for path, lines in files.items():
        path.write_text("\n".join(lines))
    run_import(ImportRequest(list(files), parse_ticker(ticker)), tables)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    folder = tmp_path_factory.mktemp("lives")
    with ready_world(folder) as world, running_reader(world.tables) as world.reader:
        job = Job(world.tables)
        job.list_markets(
            "", at(20), ENDED, REUSED, PUT_OFF, BACK, status=Market.DELISTED, listed_at=at(0), delisted_at=at(9.5)
        )
        job.list_markets("", at(90), REUSED, listed_at=at(80))
        job.list_markets("", at(90), QUIET, listed_at=at(2))
        job.list_markets("", at(50), BACK, listed_at=at(0), delisted_at=at(9.5))
        job.process()
        store(folder, world.tables, PUT_OFF, range(40))
        store(folder, world.tables, BACK, range(10))
        for ticker in (ENDED, GONE, QUIET):
            store(folder, world.tables, ticker, range(10))
        store(folder, world.tables, REUSED, [*range(10), *range(80, 96)])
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
