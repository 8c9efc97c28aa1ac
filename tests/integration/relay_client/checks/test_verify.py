"""``relay verify`` on a made-up market that is stored once soundly, and once with each fault."""

import asyncio
import json
import random
import re
from contextlib import closing
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from relay.errors import PeerError, SettingsError
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.model.times import format_ns
from relay.observability import Counters
from relay.observability.verdict_note import VerdictNote, read_note, write_note
from relay.protocol.v1.request_pb2 import HistoryReadyNotification
from relay.reader import process, scans
from relay.reader.reads import check_read
from relay.tables import check_results
from relay.tables.reader import open_tables
from relay.tables.rows.deleted import Deletion
from relay.tables.upkeep.deletion import TableDeleter
from relay.tables.upkeep.set_aside import DamagedFiles
from relay.tables.verify import reads
from relay.tables.verify.market_check import verify_market
from relay.tables.verify.stored import VerdictWriter
from relay.tables.verify.verdicts import VerifiedDay
from relay_client import AsyncClient, DataDiffersWarning
from relay_client.checks.api import parse_verification_range
from spark_jobs.imports.job import ImportRequest, run_import
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.verify import finished_days
from spark_jobs.verify.daily import DailyVerification
from spark_jobs.verify.finished_days import verify_finished_days
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world
from tests.support.processes import wait_until
from tests.support.servers.reader import running_reader
from tests.support.stored.lake import FIRST_DAY_NS, lake_in
from tests.support.stored.research import MS, Market, store
from tests.support.stored.stored_files import compact_all, flip, stored_paths

MINUTE = 60_000 * MS
DAY = 1_440 * MINUTE
START_NS = FIRST_DAY_NS + DAY - 3 * MINUTE
SPAN = {"start": START_NS, "end": START_NS + 6 * MINUTE, "unit": "ns"}
SOUND = "SOUND/USDT.BINANCE"


def same(row):
    return row


def market(name, *, trade=same, quote=same):
    """A quote and then a trade at one of its sides, in each second of six minutes around midnight."""
    chance = random.Random(1)
    ticker = f"{name}/USDT.BINANCE"
    quotes, trades = [], []
    for number in range(360):
        time_ns = START_NS + number * 1_000 * MS
        bid = Decimal(chance.randrange(9_000, 11_000)) / 100
        is_buy = chance.random() < 0.5
        row = {"ticker": ticker, "log_partition": 0, "log_offset": 0, "received_ns": time_ns + 9 * MS}
        sides = {"bid_price": bid, "bid_amount": 1, "ask_price": bid + 1, "ask_amount": 2}
        quotes.append(quote(row | sides | {"number": number + 1, "time_ns": time_ns}))
        values = {"price": bid + is_buy, "amount": 1 + number % 7, "taker_buy": is_buy, "backfill": False}
        trades.append(trade(row | values | {"trade_number": number + 1, "time_ns": time_ns + MS}))
    return Market(ticker, quotes, trades, quotes, trades)


FAULTS = {
    "SIDES": ("sides", {"trade": lambda row: row | {"taker_buy": not row["taker_buy"]}}),
    "SCALE": ("prices", {"trade": lambda row: row | {"price": row["price"] * 10}}),
    "ZONE": ("clock", {"trade": lambda row: row | {"received_ns": row["received_ns"] + 60 * MINUTE}}),
    "UNIT": ("clock", {"trade": lambda row: row | {"time_ns": row["time_ns"] // 1_000}}),
    "SPREAD": ("spread", {"quote": lambda row: row | {"bid_price": row["ask_price"], "ask_price": row["bid_price"]}}),
}
MARKETS = [market("SOUND"), *(market(name, **change) for name, (_, change) in FAULTS.items())]


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("verify")) as running:
        store(running.tables, MARKETS)
        with running_reader(running.tables) as running.reader:
            yield running


@pytest.fixture(params=["direct", "reader"])
def client(request, world, monkeypatch):
    monkeypatch.setattr(reads, "PAGE_ROWS", 50)
    with world.client(reader_endpoint=world.reader if request.param == "reader" else "off") as opened:
        yield opened


def differing(days):
    return {result.witness for day in days for result in day.results if result.differences}


def test_each_day_and_kind_has_a_verdict_and_the_digest_of_its_rows(client):
    days = client.checks.verify(SOUND, **SPAN)
    midnight_ns = FIRST_DAY_NS + DAY
    spans = Range(START_NS, midnight_ns), Range(midnight_ns, SPAN["end"])
    # Trades without candles and quotes without a book have no witness of values.
    verdicts = [(span, kind, "unchecked") for span in spans for kind in ("tick", "quote")]
    assert [(day.span, day.kind, day.verdict) for day in days] == verdicts
    for day in days:
        rows = client.records(SOUND, kind=day.kind, start=day.span.start_ns, end=day.span.end_ns, unit="ns")
        assert (day.rows, day.digest) == (180, rows.digest)
    # The time after the last trade is not stored, and so is not checked.
    assert days.to_pandas()["confirmed_share"].round(3).tolist() == [1, 0, 0.994, 0]


def test_each_fault_of_an_adapter_is_found_by_its_witness(client):
    days = client.checks.verify("*/USDT.BINANCE", **SPAN)
    found = {name: differing(day for day in days if day.ticker.startswith(name)) for name in ("SOUND", *FAULTS)}
    expected = {name: {witness} for name, (witness, _) in FAULTS.items()}
    assert found == expected | {"SOUND": set(), "SPREAD": {"spread", "sides"}}


def test_a_range_without_rows_is_unchecked_and_bad_arguments_are_refused(client):
    [day] = client.checks.verify(SOUND, start="2001-01-01", end="2001-02-01")
    assert (day.verdict, day.rows) == ("unchecked", 0)
    with pytest.raises(PeerError, match=r"TYPO/\* to match a stored ticker"):
        client.checks.verify([SOUND, "TYPO/*"], **SPAN)
    for tickers in ([], "BTC/USDT"):
        with pytest.raises(SettingsError):
            client.checks.verify(tickers)
    assert parse_verification_range(start=None, end=None, last=None, unit=None, now_ns=5 * DAY + 1) == Range(
        4 * DAY, 5 * DAY
    )


def test_the_async_client_and_the_command_say_the_same(world):
    async def verify():
        async with AsyncClient(settings=world.settings()) as client:
            return await client.checks.verify("SIDES/USDT.BINANCE", **SPAN)

    days = asyncio.run(verify())
    done = relay(world, "verify", "SIDES/USDT.BINANCE", "--start=2020-01-01", "--json")
    assert done.returncode == 5
    assert [(one["verdict"], one["digest"]) for one in json.loads(done.stdout)] == [(d.verdict, d.digest) for d in days]
    done = relay(world, "verify", SOUND, "--start=2020-01-01")
    assert done.returncode == 0
    assert f"unchecked, 180 rows, digest {days[1].digest}" in done.stdout
    assert "candles   not checked: no settled candles of a minute are stored" in done.stdout


def import_candles(world, path, trades, ticker):
    """Each opens at the last close, as Bybit's do."""
    lines = ["time,open,high,low,close,volume"]
    opened = trades[0]["price"]
    for start in range(0, len(trades), 60):
        own = trades[start : start + 60]
        prices = [opened, *(one["price"] for one in own)]
        values = opened, max(prices), min(prices), prices[-1], sum(one["amount"] for one in own)
        lines.append(",".join(map(str, (own[0]["time_ns"] // MINUTE * 60_000, *values))))
        opened = prices[-1]
    path.write_text("\n".join(lines))
    run_import(ImportRequest([path], parse_ticker(ticker)), world.tables)


def test_candles_name_the_minute_and_both_values_and_digests_survive_compaction_and_export(tmp_path):
    wrong = market("SOUND", trade=lambda row: row | {"amount": row["amount"] + (row["trade_number"] == 70)})
    with ready_world(tmp_path) as world, world.client(reader_endpoint="off") as client:
        store(world.tables, [wrong])
        import_candles(world, tmp_path / "candles-1m.csv", MARKETS[0].trades, SOUND)
        days = client.checks.verify(SOUND, **SPAN)
        volume = sum(one["amount"] for one in MARKETS[0].trades[60:120])
        found = [(one.time_ns, one.what, one.stored, one.witnessed) for day in days for one in day.differences]
        assert found == [(START_NS + MINUTE, "volume", str(volume + 1), str(volume))]
        # Nothing proves the minutes of the first and the last trade.
        assert [result.checked_ns for day in days for result in day.results if result.witness == "candles"] == [
            2 * MINUTE
        ] * 2

        bars = client.history(SOUND, **SPAN, fetch=False)
        assert bars.digest != client.history(SOUND, **SPAN, fetch=False, limit=5).digest
        compact_all(world.tables)
        assert [day.digest for day in client.checks.verify(SOUND, **SPAN)] == [day.digest for day in days]
        assert client.history(SOUND, **SPAN, fetch=False).digest == bars.digest
        for kind in ("tick", "quote"):
            rows = client.records(SOUND, kind=kind, **SPAN)
            table = rows.to_arrow()
            copied = "COPY/USDT.BINANCE"
            table = table.set_column(0, "ticker", pa.repeat(copied, len(table)))
            pq.write_table(table, tmp_path / f"{kind}.parquet")
            run_import(ImportRequest([tmp_path / f"{kind}.parquet"], parse_ticker(copied)), world.tables)
            assert client.records(copied, kind=kind, **SPAN).digest == rows.digest


@pytest.mark.parametrize("damage", [flip, lambda path: path.unlink()])
def test_a_damaged_file_is_named_and_only_skips_the_checks_that_need_it(tmp_path, damage):
    with ready_world(tmp_path) as world:
        store(world.tables, MARKETS[:1], files=1)
        path = min(stored_paths(world.tables, "quotes"))
        damage(path)
        with world.client(reader_endpoint="off") as client:
            trades, quotes, *next_day = client.checks.verify(SOUND, **SPAN)
        assert (quotes.verdict, quotes.digest) == ("differs", None)
        assert [(one.time_ns, one.stored.endswith(path.name)) for one in quotes.differences] == [(START_NS, True)]
        assert (trades.verdict, trades.rows) == ("unchecked", 180)
        assert not differing(next_day)
        with running_reader(world.tables) as reader, world.client(reader_endpoint=reader) as client:
            assert client.checks.verify(SOUND, **SPAN | {"end": FIRST_DAY_NS + DAY}) == [trades, quotes]


def test_an_older_reader_leaves_the_files_unchecked_and_has_no_verdicts(world, monkeypatch):
    def older(request):
        if request.kind in (request.FILES, request.VERDICTS):
            request.kind = 99
        check_read(request)

    monkeypatch.setattr(process, "check_read", older)
    with world.client(reader_endpoint=world.reader) as client:
        day = client.checks.verify(SOUND, **SPAN)[0]
        assert (day.verdict, day.results[0].skip_reason) == ("unchecked", "the reader is too old; upgrade it")
        assert client.checks.verdicts() == []


def test_the_report_tells_what_differs_without_prices_or_paths(world, tmp_path):
    done = relay(world, "verify", "S*/USDT.BINANCE", "--start=2020-01-01", f"--report={tmp_path / 'report.txt'}")
    assert (done.returncode, "BINANCE: agrees 0, differs 8, unchecked 8; values checked in 0.0 %" in done.stdout) == (
        5,
        True,
    )
    opening = done.stdout.partition("\n\n")[0].splitlines()
    assert [line.partition("/")[0] for line in opening] == ["SCALE", "SIDES", "SPREAD", "SOUND"]
    report = (tmp_path / "report.txt").read_text()
    assert "differs:       tick prices, tick sides, quote spread" in report
    assert not {str(one["price"]) for one in MARKETS[0].trades}.intersection(re.findall(r"\d+\.\d+(?! %)", report))
    assert "file:" not in report


def test_fetch_asks_for_the_candles_of_the_traded_time_and_goes_on_without_them(world, monkeypatch):
    monkeypatch.setattr(world.manager, "script", lambda _: (HistoryReadyNotification.ERROR, "EXCHANGE_ERROR", []))
    done = relay(world, "verify", SOUND, "--start=2020-01-01", "--fetch")
    assert "most of it needs candles, which settle" in done.stdout
    asked = {(one.ticker, one.period_seconds, one.start_time) for one in world.manager.submits}
    assert asked == {(SOUND, 60, START_NS + MINUTE)}
    assert (done.returncode, "EXCHANGE_ERROR" in done.stderr, "differs 0" in done.stdout) == (0, True, True)


def test_fetch_needs_no_candles_for_trades_within_one_minute(world):
    done = relay(world, "verify", SOUND, "--start=2020-01-01", f"--end={format_ns(START_NS + MINUTE // 2)}", "--fetch")
    assert (done.returncode, "witnesses of" in done.stderr, "differs 0" in done.stdout) == (0, False, True)


@pytest.mark.timeout(900)
def test_maintenance_verifies_once_a_day_in_a_process_of_its_own_and_leaves_a_note(tmp_path):
    tables = lake_in(tmp_path)
    store(tables, MARKETS[:1])
    settings = JobSettings(catalog_uri=tables.catalog_uri, warehouse=tables.warehouse, checkpoint_folder=str(tmp_path))
    counters = Counters()
    now_s = (FIRST_DAY_NS + DAY) // 10**9 + 3 * 3_600
    with closing(DailyVerification(settings, counters, now_s=0)) as daily:
        wait_until(lambda: daily.poll(now_s) or counters.snapshot(), what="the verification to end", deadline_s=800)
    assert counters.snapshot() == {"maintenance.verifications": 1}
    assert "agrees 0, differs 0, unchecked 2" in read_note(tmp_path).summary


def test_finished_days_get_a_stored_verdict_that_is_listed_and_warns_until_they_are_mended(tmp_path, monkeypatch):
    monkeypatch.setattr(scans, "_VERDICTS_A_PAGE", 1)
    wrong = market("SOUND", **FAULTS["SIDES"][1])
    days = Range(FIRST_DAY_NS, FIRST_DAY_NS + 2 * DAY)
    with ready_world(tmp_path) as world:
        store(world.tables, [wrong])

        def full_disk(_note):
            raise OSError("no space left")

        # What could not be told is still news to the next run.
        with pytest.raises(OSError, match="no space"):
            verify_finished_days(world.tables, days, tell=full_disk)
        notes = []
        verify_finished_days(world.tables, days, tell=notes.append)
        note = notes[-1]
        assert [line.split(":")[0] for line in note.differences] == [f"{SOUND} tick"] * 2
        assert "360 rows in 2 series; 0 s missing in 0 of them; agrees 0, differs 1, unchecked 1;" in note.summary

        with running_reader(world.tables) as reader, world.client(reader_endpoint=reader) as client:
            fresh = client.checks.verify(SOUND, start=days.start_ns, end=days.end_ns, unit="ns")
            stored = client.checks.verdicts("SOUND/*")
            assert sorted(json.dumps(one.as_json()) for one in stored) == sorted(
                json.dumps(one.as_json()) for one in fresh
            )
            with pytest.warns(DataDiffersWarning, match="tick differs from a witness"):
                assert "differs" in client.ticks(SOUND, **SPAN).warning
            assert not client.records(SOUND, kind="quote", **SPAN).warning
        assert "differs 2" in " ".join(relay(world, "data", "list", "--kind=tick").stdout.split())

        notes = []
        verify_finished_days(world.tables, days, tell=notes.append)
        assert [one.differences for one in notes] == [()]
        with closing(TableDeleter(world.tables)) as tables:
            tables.order("mend", Deletion(SOUND, "tick", 0, days.start_ns, days.start_ns + DAY, 2**62))
        verify_finished_days(world.tables, Range(days.end_ns, days.end_ns + DAY), tell=notes.append)
        with world.client() as client:
            left = [one.span.start_ns for one in client.checks.verdicts() if one.verdict == "differs"]
        assert left == [days.start_ns + DAY]


def after_a_night(tables, days_later=0):
    """Return the lines for the notifier."""
    notes = []
    start_ns = FIRST_DAY_NS + days_later * DAY
    verify_finished_days(tables, Range(start_ns, start_ns + 2 * DAY), tell=notes.append)
    return notes[-1].differences


def on_trades(tables):
    with closing(open_tables(tables)) as lake:
        rows = lake.read_verdicts(SOUND, within=Range(0, 2**62)).to_pylist()
    return [row["verdict"] for row in rows if row["kind"] == "tick"]


@pytest.fixture
def agreed(tmp_path):
    with ready_world(tmp_path) as world:
        store(world.tables, MARKETS[:1], files=1)
        import_candles(world, tmp_path / "candles-1m.csv", MARKETS[0].trades, SOUND)
        after_a_night(world.tables)
        assert on_trades(world.tables) == ["agrees", "agrees"]
        yield world


@pytest.mark.parametrize("table", ["ticks", "ohlc"])
def test_later_damage_to_an_old_day_is_named_at_its_turn_and_until_the_file_is_back(agreed, table):
    path = min(stored_paths(agreed.tables, table))
    sound = path.read_bytes()
    flip(path)
    assert after_a_night(agreed.tables, 27) == ()
    assert path.name in after_a_night(agreed.tables, 28)[0]
    assert on_trades(agreed.tables)[0] == "differs"
    path.write_bytes(sound)
    after_a_night(agreed.tables, 29)
    assert on_trades(agreed.tables) == ["agrees", "agrees"]


def test_a_replacement_a_set_aside_and_a_deletion_withdraw_the_verdict_at_once(agreed, tmp_path):
    with agreed.client() as client:
        rows = client.records(SOUND, kind="tick", **SPAN).to_arrow()[60:120]
    changed = [row | {"amount": row["amount"] + 1} for row in rows.to_pylist()]
    pq.write_table(pa.Table.from_pylist(changed, rows.schema), tmp_path / "tick.parquet")
    run_import(ImportRequest([tmp_path / "tick.parquet"], parse_ticker(SOUND), replace=True), agreed.tables)
    assert on_trades(agreed.tables) == ["unchecked", "agrees"]
    after_a_night(agreed.tables, 20)
    assert on_trades(agreed.tables) == ["differs", "agrees"]
    with closing(TableDeleter(agreed.tables)) as tables:
        tables.order("old", Deletion(SOUND, "tick", 0, 0, FIRST_DAY_NS + DAY, 2**62))
    assert on_trades(agreed.tables) == ["agrees"]
    flip(max(stored_paths(agreed.tables, "ticks")))
    with closing(DamagedFiles(agreed.tables)) as files:
        files.set_aside(files.find())
    assert on_trades(agreed.tables) == ["unchecked"]
    after_a_night(agreed.tables, 21)
    assert on_trades(agreed.tables) == []


@pytest.mark.parametrize(("tries", "verdict"), [(3, "differs"), (1, "unchecked")])
def test_rows_that_are_replaced_while_they_are_verified_do_not_agree(agreed, tmp_path, monkeypatch, tries, verdict):
    with agreed.client() as client:
        rows = client.records(SOUND, kind="tick", **SPAN).to_arrow()[60:120]
    changed = [row | {"amount": row["amount"] + 1} for row in rows.to_pylist()]
    pq.write_table(pa.Table.from_pylist(changed, rows.schema), tmp_path / "tick.parquet")
    imports = [ImportRequest([tmp_path / "tick.parquet"], parse_ticker(SOUND), replace=True)]

    def verify_and_replace(*arguments):
        yield from verify_market(*arguments)
        if imports:
            run_import(imports.pop(), agreed.tables)

    with closing(VerdictWriter(agreed.tables)) as writer:
        writer.withdraw(SOUND, "tick", [Range(FIRST_DAY_NS, FIRST_DAY_NS + DAY)])
    monkeypatch.setattr("relay.tables.verify.days.verify_market", verify_and_replace)
    monkeypatch.setattr(finished_days, "_TRIES_MAX", tries)
    after_a_night(agreed.tables, 20)
    assert on_trades(agreed.tables) == [verdict, "agrees"]


def test_damaged_verdicts_warn_reads_and_are_made_again(agreed):
    # Only a file that has a difference is read for a warning.
    with closing(VerdictWriter(agreed.tables)) as writer:
        result = check_results.CheckResult("sides", differences=(check_results.Difference(START_NS, "side", "a", "b"),))
        writer.store([VerifiedDay(SOUND, "tick", Range(FIRST_DAY_NS, FIRST_DAY_NS + DAY), 180, None, (result,))])
    for path in stored_paths(agreed.tables, "verdicts"):
        flip(path)
    with agreed.client() as client, pytest.warns(DataDiffersWarning, match="verdicts cannot be read"):
        assert len(client.ticks(SOUND, **SPAN)) == 360
    assert "are made again" in after_a_night(agreed.tables, 20)[0]
    assert on_trades(agreed.tables) == ["agrees", "agrees"]


def test_a_failed_night_is_a_warning_until_one_succeeds(tmp_path, monkeypatch):
    write_note(tmp_path, VerdictNote(summary="1970-01-01: earlier"))
    tables = lake_in(tmp_path)
    settings = JobSettings(catalog_uri=tables.catalog_uri, warehouse=tables.warehouse, checkpoint_folder=str(tmp_path))
    with closing(DailyVerification(settings, Counters(), now_s=0)) as daily:
        monkeypatch.setattr("sys.executable", "false")
        [warning] = wait_until(lambda: daily.poll(10**9) or daily.warnings, what="the failure")
        assert "daily verification failed" in warning
        monkeypatch.setattr("sys.executable", "true")
        wait_until(lambda: daily.poll(10**9 + 7_200) or not daily.warnings, what="the success")
