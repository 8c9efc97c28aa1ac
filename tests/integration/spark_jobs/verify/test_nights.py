"""Nights with witnesses that are late, cut or broken. The exchange shares no code with the simulation."""

import gzip
import hashlib
import io
import json
import re
import shutil
import threading
import time
import zipfile
from contextlib import closing
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, HTTPServer
from math import inf
from unittest.mock import Mock

import pyarrow as pa
import pytest

from ingestors.captures.streams import RawStream
from ingestors.engine.values import Listing
from ingestors.fetch.archived_trades import ArchivedTrades
from ingestors.settings import IngestorSettings
from relay.errors import PeerError
from relay.files.raw.blocks import file_name, packed
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.tables.pinned import pin_tables
from relay.tables.reader import open_tables
from relay.tables.store.bulk import BulkWriter
from relay.tables.verify import reads
from relay.tables.verify.stored import VerdictWriter
from relay.tables.verify.verdicts import VerifiedDay
from spark_jobs.verify import daily_files, raw_messages, row_witnesses
from spark_jobs.verify.finished_days import verify_finished_days
from spark_jobs.verify.row_witnesses import RowWitnesses
from spark_jobs.verify.shards import VerifyJob, plan_verify_shards
from tests.support.stored.lake import lake_in

S = 10**9
DAY = Range(1_741_132_800 * S, 1_741_219_200 * S)
BINANCE = "ABC/USDT.BINANCE"
BYBIT = "ABC/USDT.BYBIT"
TRADES = [
    {
        "trade_number": 1 + at,
        "time_ns": DAY.start_ns + at * S,
        "price": 90 + at % 7,
        "amount": 2,
        "taker_buy": at % 3 == 0,
    }
    for at in range(600)
]
WRONG_NS = TRADES[100]["time_ns"]
ALTERED = [one | {"amount": 3} if one["time_ns"] == WRONG_NS else one for one in TRADES]


class Host(BaseHTTPRequestHandler):
    def do_GET(self):
        name = self.path.partition("?")[0].rpartition("/")[2]
        self.server.asked.append(name)
        body = self.server.files.get(name, b"")
        if body is not None:
            self.send_response(200 if body else 404)
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *_):
        pass


def api_answers():
    now_ns = DAY.end_ns + 7_200 * S
    binance = {"symbol": "ABCUSDT", "baseAsset": "ABC", "quoteAsset": "USDT", "status": "TRADING"}
    bybit = {"symbol": "ABCUSDT", "baseCoin": "ABC", "quoteCoin": "USDT", "status": "Trading"}
    bybit |= {"priceFilter": {"tickSize": "1"}, "lotSizeFilter": {"basePrecision": "1"}}
    answer = {"serverTime": now_ns // 10**6, "symbols": [binance], "retCode": 0, "time": now_ns // 10**6}
    answer["result"] = {"list": [bybit], "timeNano": str(now_ns), "timeSecond": str(now_ns // S)}
    return dict.fromkeys(("time", "exchangeInfo", "instruments-info"), json.dumps(answer).encode())


def binance_files(trades):
    name = "ABCUSDT-trades-2025-03-05"
    lines = (
        f"{number},{price},{amount},{price * amount},{time_ns // 1_000 + 789},{not is_buy},True\n"
        for number, time_ns, price, amount, is_buy in map(dict.values, trades)
    )
    body = io.BytesIO()
    with zipfile.ZipFile(body, "w") as file:
        file.writestr(f"{name}.csv", "".join(lines))
    return {
        f"{name}.zip": body.getvalue(),
        f"{name}.zip.CHECKSUM": hashlib.sha256(body.getvalue()).hexdigest().encode(),
    }


def bybit_files(trades):
    lines = (
        f"{number},{time_ns // 10**6},{price},{amount},{'buy' if is_buy else 'sell'}\n"
        for number, time_ns, price, amount, is_buy in map(dict.values, trades)
    )
    return {"ABCUSDT_2025-03-05.csv.gz": gzip.compress(f"id,timestamp,price,volume,side\n{''.join(lines)}".encode())}


def received_ns(row):
    """A quote of Binance spot is dated by its receipt."""
    return row["time_ns"] + (9 if "trade_number" in row else 0)


def trade_message(number, time_ns, price, amount, is_buy):
    data = {"e": "trade", "s": "ABCUSDT", "t": number, "p": str(price), "q": str(amount), "m": not is_buy}
    return {"stream": "abcusdt@trade", "data": data | dict.fromkeys("ET", time_ns // 10**6)}


def quote_message(row):
    columns = {"b": "bid_price", "B": "bid_amount", "a": "ask_price", "A": "ask_amount"}
    data = {"u": row["sequence"], "s": "ABCUSDT"} | {key: str(row[name]) for key, name in columns.items()}
    return {"stream": "abcusdt@bookTicker", "data": data}


class Site:
    def __init__(self, folder, host):
        self.host = host
        self.tables = lake_in(folder)
        self.raw = folder / "raw"
        url = f"http://127.0.0.1:{host.server_port}"
        archives = {name: {"archive_url": url} for name in ("binance", "bybit")}
        self.settings = IngestorSettings(simulation_url=url, exchange=archives, spill_path=folder / "spill")

    def store(self, trades, ticker=BINANCE, replaced=(), kind=TICK):
        fed = {"ticker": ticker, "backfill": False, "log_partition": 0, "log_offset": 0}
        rows = [one | fed | {"time": one["time_ns"] // 1_000, "received_ns": received_ns(one)} for one in trades]
        writer = BulkWriter(self.tables)
        view = writer.view(kind.storage.table, ticker)
        table = pa.Table.from_pylist(rows, kind.storage.columns)
        files = [file for at in range(0, len(rows), 150) for file in view.write(table[at : at + 150])]
        writer.commit(view, files, replaced=replaced)

    def keep_raw(self, rows, writer="0", kind="tick"):
        times = rows[0]["time_ns"], rows[-1]["time_ns"]
        source = {"exchange": "BINANCE", "segment": "", "kind": kind, "settings": {"stream": "trade"}}
        source |= {"is_sequenced": False, "is_simulated": True}
        stream = RawStream(
            f"BINANCE|{kind}|0", "ws://127.0.0.1", source, wall_ns=lambda: times[0], on_full=lambda: None
        )
        steps = {"price_increment": Decimal(1), "amount_increment": Decimal(1)}
        stream.add(Listing(parse_ticker(BINANCE), "ABCUSDT", socket_symbol="ABCUSDT", **steps))
        connection = stream.opened(1, "/stream")
        for row in rows:
            message = trade_message(*row.values()) if kind == "tick" else quote_message(row)
            connection.received([json.dumps(message).encode()], received_ns(row))
        block = stream.take()
        markets = packed(b"".join(block.markets), block.stream, 0, *times, has_markets=True)
        messages = packed(b"".join(block.parts), block.stream, block.number, *times)
        self.raw.mkdir(exist_ok=True)
        (self.raw / file_name(times[0], writer, 0)).write_bytes(markets + messages)

    def night(self):
        with closing(ArchivedTrades(self.settings)) as archives:
            rows = RowWitnesses(self.tables, archives, self.raw)
            verify_finished_days(self.tables, DAY, tell=lambda _: None, rows=rows)
        with closing(open_tables(self.tables)) as lake:
            [row] = lake.read_verdicts("*", within=DAY).to_pylist()
        return VerifiedDay.of_row(row)


@pytest.fixture
def site(tmp_path):
    with HTTPServer(("127.0.0.1", 0), Host) as host:
        host.files = api_answers()
        host.asked = []
        threading.Thread(target=host.serve_forever, args=[0.01], daemon=True).start()
        yield Site(tmp_path, host)
        host.shutdown()


@pytest.fixture
def compared(monkeypatch):
    """The numbers of stored rows that were compared at once."""
    sizes = []
    compare = daily_files.rows_without_equal

    def watched(kind, offered, stored):
        sizes.append(len(stored))
        return compare(kind, offered, stored)

    monkeypatch.setattr(reads, "PAGE_ROWS", 100)
    for module in (daily_files, raw_messages):
        monkeypatch.setattr(module, "rows_without_equal", watched)
    return sizes


def result_of(day, witness):
    return next(one for one in day.results if one.witness == witness)


def times(day):
    return [one.time_ns for one in day.differences]


def test_a_late_file_of_binance_spot_is_waited_for(site):
    site.store(ALTERED)
    assert "has no file" in result_of(site.night(), "archive").skip_reason
    site.host.files |= {name: body[:-9] for name, body in binance_files(TRADES).items()}
    assert "damaged file" in result_of(site.night(), "archive").skip_reason
    site.host.files |= binance_files(TRADES)
    assert times(site.night()) == [WRONG_NS]


def test_a_short_daily_file_differs_until_it_is_mended_and_is_compared_by_pages(site, compared):
    site.store(TRADES, BYBIT)
    site.host.files |= bybit_files(TRADES[:100])
    day = site.night()
    assert times(day)[:1] == [WRONG_NS], result_of(day, "archive")
    site.host.files |= bybit_files(TRADES)
    assert (site.night().verdict, max(compared) <= 300) == ("agrees", True)


def test_raw_messages_check_no_time_in_which_they_are_lost(site, compared):
    site.store(TRADES)
    site.keep_raw(TRADES[:40])
    site.keep_raw(TRADES[20:51], "1")
    site.keep_raw(TRADES[549:], "2")
    day = site.night()
    assert (times(day), round(result_of(day, "raw").checked_ns / S), max(compared) <= 300) == ([], 100, True)


def test_a_night_that_is_too_short_samples_other_hours_of_raw_messages_and_states_their_share(site, monkeypatch):
    trades = [one | {"time_ns": DAY.start_ns + at * 18 * S} for at, one in enumerate(TRADES)]
    site.store(trades)
    for hour in range(3):
        site.keep_raw(trades[200 * hour : 200 * (hour + 1)], str(hour))
    clock = Mock(wraps=time)

    def slowly(*given):
        found = raw_messages.check_against_raw_messages(*given)
        clock.monotonic.return_value = inf if found.checked else 0
        return found

    monkeypatch.setattr(row_witnesses, "time", clock)
    monkeypatch.setattr(row_witnesses, "check_against_raw_messages", slowly)
    notes = []
    for _ in range(3):
        clock.monotonic.return_value = 0
        verify_finished_days(site.tables, DAY, tell=notes.append, rows=RowWitnesses(site.tables, None, site.raw))
    assert [re.search(r"raw messages in (\d+)", one.summary)[1] for one in notes] == ["33", "66", "99"]


def test_a_difference_in_raw_messages_counts_although_they_prove_no_time(site, monkeypatch):
    def without_time(*given):
        return raw_messages.check_against_raw_messages(*given).with_checked((), raw_messages.NOT_KEPT)

    monkeypatch.setattr(row_witnesses, "check_against_raw_messages", without_time)
    levels = {"bid_price": 90, "ask_price": 91, "ask_amount": 1, "bid_amount": 1}
    quotes = [levels | {"number": at, "sequence": at, "time_ns": DAY.start_ns + at * S} for at in range(1, 6)]
    site.keep_raw(quotes, "0", "quote")
    quotes[2]["bid_amount"] = 2
    site.store(quotes, kind=QUOTE)
    assert [one.time_ns for one in result_of(site.night(), "raw").differences] == [quotes[2]["time_ns"]]


@pytest.mark.parametrize(("kept", "checked_s"), [(51, 100), (2, 2)])
def test_raw_quotes_check_no_time_in_which_they_are_lost(site, kept, checked_s):
    levels = {"bid_price": 90, "ask_price": 91, "ask_amount": 1}
    quotes = [
        levels | {"number": at, "sequence": at, "bid_amount": at, "time_ns": DAY.start_ns + at * S}
        for at in range(1, 601)
    ]
    site.store(quotes, kind=QUOTE)
    site.keep_raw(quotes[:kept], "0", "quote")
    site.keep_raw(quotes[-kept:], "1", "quote")
    raw = result_of(site.night(), "raw")
    assert (raw.differences, round(raw.checked_ns / S)) == ((), checked_s)


def test_a_job_stores_no_verdict_on_rows_that_were_replaced_while_it_ran(site):
    site.store(TRADES)
    site.store(TRADES, BYBIT)
    job = VerifyJob(pin_tables(site.tables))
    verdicts = [one for shard in plan_verify_shards(site.tables, ["*"], DAY) for one in job.run(shard)]
    site.store(ALTERED, replaced=[DAY])

    assert job.store(verdicts, site.tables) == (1, 1)

    with closing(open_tables(site.tables)) as lake:
        stored = lake.read_verdicts("*", within=DAY).to_pylist()
    assert {row["ticker"]: row["rows"] for row in stored} == {BINANCE: None, BYBIT: len(TRADES)}


@pytest.mark.parametrize(("price", "count"), [(150, 0), (15, 1)])
def test_books_of_another_scale_and_connection_are_compared_by_their_values(price, count):
    row = dict.fromkeys(("time", "time_ns", "number", "log_partition", "log_offset", "part", "amount_decimals"), 0)
    row |= {"ticker": BINANCE, "received_ns": 9, "kind": "DELTA", "more": False}
    row |= {"bid_amounts": [1], "ask_prices": [], "ask_amounts": []}
    parsed, stored = (
        pa.Table.from_pylist([row | own], BOOK.storage.columns)
        for own in (
            {"bid_prices": [15], "price_decimals": 1, "sequence": 246},
            {"bid_prices": [price], "price_decimals": 2, "sequence": 16},
        )
    )
    assert list(map(len, raw_messages._unequaled(BOOK, parsed, [stored], []))) == [count, count]


def test_a_difference_outlives_its_raw_messages_until_its_own_rows_change(site):
    site.store(ALTERED[:500])
    site.keep_raw(TRADES)
    assert times(site.night()) == [WRONG_NS]
    shutil.rmtree(site.raw)
    site.store(TRADES[500:])
    assert times(site.night()) == [WRONG_NS]
    for trades, left in ((TRADES[400:], [WRONG_NS]), (TRADES[99:102], [])):
        span = Range(trades[0]["time_ns"], trades[-1]["time_ns"] + 1)
        with closing(VerdictWriter(site.tables)) as verdicts:
            verdicts.withdraw(BINANCE, "tick", [span])
        site.store(trades, replaced=[span])
        assert times(site.night()) == left


def test_an_unreadable_raw_file_skips_only_its_witness(site):
    site.store(ALTERED)
    site.host.files |= binance_files(TRADES)
    (site.raw / file_name(DAY.start_ns, "0", 0)).mkdir(parents=True)
    day = site.night()
    assert times(day) == [WRONG_NS]
    assert "capture.zst" in result_of(day, "raw").skip_reason


def test_a_parser_that_fails_skips_only_its_witness(site, monkeypatch):
    site.store(TRADES)
    site.keep_raw(TRADES)
    site.host.files |= binance_files(TRADES)
    monkeypatch.setattr(raw_messages, "parsed_again", lambda *_: 1 / 0)
    day = site.night()
    assert (day.verdict, "ZeroDivisionError" in result_of(day, "raw").skip_reason) == ("agrees", True)


def test_nothing_is_downloaded_to_a_disk_that_is_nearly_full(site, monkeypatch):
    monkeypatch.setattr(row_witnesses, "_FREE_BYTES_MIN", 2**62)
    site.store(TRADES)
    assert ("make room" in result_of(site.night(), "archive").skip_reason, site.host.asked) == (True, [])


def test_an_unreachable_archive_is_tried_once_a_night(site):
    site.host.files |= dict.fromkeys(binance_files(TRADES))
    with closing(ArchivedTrades(site.settings)) as archives:
        for _ in range(2):
            site.host.asked.clear()
            with pytest.raises(PeerError):
                archives.read(BINANCE, DAY, print)
    assert site.host.asked == []


def test_downloads_lie_in_the_scratch_folder_which_the_next_run_empties(site, tmp_path, monkeypatch):
    scratch = tmp_path / "scratch"
    scratch.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(scratch))
    site.host.files |= binance_files(TRADES)
    seen = []
    with closing(ArchivedTrades(site.settings)) as archives:
        archives.read(BINANCE, DAY, lambda _: seen.extend(scratch.rglob("*.zip")))
    assert seen
    assert not list(scratch.iterdir())
