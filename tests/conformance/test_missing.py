"""Every call, route, export, job and summary gives the same answer to what the same tables lack."""

import json
import threading
import time
from dataclasses import dataclass
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from relay.model.books import rule
from relay.model.books.journal import BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.ranges import Range, describe, intersect, subtract
from relay.model.times import format_ns
from relay.protocol.v1 import recording_pb2
from relay.tables import TableSettings
from relay.tables.catalog import open_catalog
from relay.tables.commits import manifests
from relay.tables.port import FeedRange
from relay.tables.read import inventory, summary_reads
from relay.tables.read.quote_joins import QuoteJoin
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.reader import open_tables
from relay.tables.rows.deleted import Deletion
from relay.tables.store.bulk import BulkWriter
from relay.tables.store.hole_fills import book_holes
from relay.tables.upkeep.deletion import TableDeleter
from relay.tables.upkeep.tidying import tidy_manifests
from relay_client import Gap
from relay_client.common.times import parse_time_ns
from spark_jobs.batch.books import BookJob
from spark_jobs.batch.research import JoinJob, TradeBarsJob, bar_shards, plan_join_shards
from spark_jobs.batch.shards import OutputFolder
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world
from tests.support.feeds.books import table_of
from tests.support.servers.reader import running_reader
from tests.support.stored.lake import lake_in
from tests.support.web import web_server

S = 10**9
START = 1_750_000_020 * S
WITHIN = Range(START + S, START + 59 * S)
SPAN = {"start": WITHIN.start_ns, "end": WITHIN.end_ns, "unit": "ns"}
TEXTS = {"start": format_ns(WITHIN.start_ns), "end": format_ns(WITHIN.end_ns)}


def at(second):
    return START + second * S


def book_run(ticker, first, last, *, crossed=(), quiet=(), end=""):
    """One ingestor's rows: a snapshot, an update in each second, and a checkpoint at second 40."""
    bodies = []
    journal = BookJournal(ticker, store=bodies.append)
    levels = PriceLevels(0, 0)
    levels.apply_json(b"[[100, 1]]", b"[[101, 1]]", 0)
    journal.snapshot(levels, at(first), at(first), None)
    journal.may_cross = True
    for second in range(first + 1, last + 1):
        if second in quiet:
            journal.quiet(at(second))
            continue
        journal.advance(at(second))
        journal.levels.apply_json(json.dumps([[100, second + 1], [102, int(second in crossed)]]).encode(), b"[]", 0)
        journal.delta(journal.levels, at(second), at(second), None)
        if second == 40:
            journal.checkpoint()
    if end:
        journal.invalidate(end, at(last))
    return bodies


def numbered(ticker, kind):
    """A row in each second, but for those from 10 to 14."""
    one = Decimal(1)
    own = dict.fromkeys(("price", "amount", "bid_price", "bid_amount", "ask_price", "ask_amount"), one)
    own |= {"ticker": ticker, "backfill": False, "log_partition": 0, "log_offset": 0}
    rows = [
        own | {kind.storage.number: n + 1, "time": at(n) // 1_000, "time_ns": at(n), "received_ns": at(n) + 5}
        for n in (*range(10), *range(15, 61))
    ]
    return pa.Table.from_pylist(rows, kind.storage.columns)


@dataclass
class Case:
    ticker: str
    kind: Kind
    rows: pa.Table
    missing: list[Range]
    has_deletion: bool = False

    @property
    def topic(self):
        return f"{self.ticker}|{self.kind.name}"


def book_case(name, runs, holes, **more):
    ticker = f"{name}/USD.KRAKEN"
    rows = table_of([body for first, last, faults in runs for body in book_run(ticker, first, last, **faults)])
    # Lost updates may have had the timestamp of the last good one.
    after_losses = [
        max(set(range(first, last + 1)).difference(faults.get("quiet", ())))
        for first, last, faults in runs
        if faults.get("end") == LOSS["end"]
    ]
    missing = [Range(at(last) + (last not in after_losses), at(first)) for last, first in holes]
    return Case(ticker, BOOK, rows, missing, **more)


LOSS = {"quiet": range(11, 21), "end": "updates are missing"}
SCENARIOS = [
    ("TAKEOVER", [(0, 20, {}), (12, 60, {})], []),
    ("OUTAGE", [(0, 20, {"end": "the connection ended"}), (30, 60, {})], [(20, 30)]),
    ("CROSSED", [(0, 60, {"crossed": range(20, 30)})], [(24, 40)]),
    ("HALTED", [(0, 60, {"crossed": range(5, 35), "quiet": range(6, 35)})], [(5, 40)]),
    ("BRIEF", [(0, 60, {"crossed": range(20, 23)})], []),
    ("LOST", [(0, 20, LOSS), (25, 60, {})], [(10, 25)]),
    ("COVERED", [(0, 20, LOSS), (15, 60, {})], [(10, 15)]),
]
BOOKS = [book_case(*scenario) for scenario in SCENARIOS]
BOOKS.append(book_case("DELETED", [(0, 60, {})], [(19, 30)], has_deletion=True))
HOLES = [Range(at(9), at(15) + 1), Range(at(19), at(30) + 1)]
TRADES, QUOTES = (Case("A/USD.KRAKEN", one, numbered("A/USD.KRAKEN", one), HOLES, True) for one in (TICK, QUOTE))
CASES = [*BOOKS, TRADES, QUOTES]
each_case = pytest.mark.parametrize("case", CASES, ids=lambda case: case.topic)


def store(tables, kind, cases):
    """In small files, as the sink writes them: most begin in the middle of a run."""
    writer = BulkWriter(tables)
    view = writer.view(kind.storage.table, "")
    parts = [case.rows.slice(start, 17) for case in cases for start in range(0, len(case.rows), 17)]
    writer.commit(view, [file for rows in parts for file in view.write(rows)])


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    folder = tmp_path_factory.mktemp("missing")
    with ready_world(folder) as running:
        running.manager.recordings = lambda _: recording_pb2.RecordingReply()
        for kind in (BOOK, TICK, QUOTE):
            store(running.tables, kind, [case for case in CASES if case.kind is kind])
        for case in CASES:
            if case.has_deletion:
                deletion = Deletion(case.ticker, case.kind.name, 0, at(20), at(30), time.time_ns())
                TableDeleter(running.tables).order(case.kind.name, deletion)
        running.lake = open_tables(running.tables)
        with running_reader(running.tables) as running.reader, web_server(running.ports, folder) as running.http:
            yield running


def check(case, answers):
    found = {name: intersect(WITHIN, ranges) for name, ranges in answers.items()}
    assert found == dict.fromkeys(answers, case.missing)


def ranges(parts):
    return [Range(*(parse_time_ns(part[edge]) for edge in ("start", "end"))) for part in parts]


def check_seconds(case, is_known):
    """For answers that only tell the whole seconds."""
    holes = case.missing
    assert is_known == [not any(one.start_ns <= at(n) < one.end_ns for one in holes) for n in range(1, 59)]


@each_case
@pytest.mark.parametrize("way", ["direct", "reader"])
def test_the_calls(world, case, way):
    kind = case.kind.name
    with world.client(reader_endpoint=world.reader if way == "reader" else "off") as client:
        batches = client.batches(case.topic, **SPAN)
        events = [item for item in client.replay(case.topic, **SPAN).items() if isinstance(item, Gap)]
        rows = client.sql("SELECT start_ns, end_ns FROM missing WHERE kind = ?", [kind], tickers=case.ticker)
        answers = {
            "completeness": client.completeness(case.ticker, kind=kind, **SPAN).missing_ranges,
            "records": client.records(case.ticker, kind=kind, **SPAN).missing,
            "the first record": client.records(case.ticker, kind=kind, limit=1, **SPAN).missing,
            "batches": batches.missing,
            "their report": batches.completeness.missing_ranges,
            "replay": [Range(gap.from_ns, gap.to_ns) for gap in events],
            "inventory": client.inventory(case.ticker, kind=kind)[0].missing,
            "sql": [Range(**row) for row in rows.to_pylist()],
        }
        if case.kind is BOOK:
            answers["book_updates"] = client.book_updates(case.ticker, **SPAN).missing
            check_seconds(case, client.book_samples(case.ticker, **SPAN).to_arrow()["is_valid"].to_pylist())
        if case.kind is TICK:
            answers["trade_bars"] = client.trade_bars(case.ticker, by="count", size=5, **SPAN).missing
    check(case, answers)


@each_case
def test_the_routes(world, case):
    def get(route, **query):
        return (
            world.http.get(f"/api/{route}", params={"ticker": case.ticker, **TEXTS, **query}).raise_for_status().json()
        )

    kind = case.kind.name
    routes = {"book": ["book-updates"], "quote": ["quotes"], "tick": []}[kind]
    answers = {route: ranges(get(route)["missing"]) for route in routes}
    check(case, answers | {"records": ranges(get("records", kind=kind)["missing"])})
    holes = ranges(one for one in get("spans", kind=kind)["spans"] if one["state"] != "stored")
    assert holes == [Range(one.start_ns // 1_000 * 1_000, one.end_ns // 1_000 * 1_000) for one in case.missing]


@each_case
def test_an_export(world, case, tmp_path):
    output = str(tmp_path / "rows.csv")
    done = relay(world, "export", case.topic, "--start", TEXTS["start"], "--end", TEXTS["end"], "--output", output)
    assert done.returncode == 0, done.stderr
    assert done.stderr.partition("; missing ")[2].strip() == describe(case.missing)


@each_case
def test_what_imports_and_fills_ask(world, case):
    answers = {"missing": world.lake.missing(case.kind, case.ticker, within=WITHIN)}
    if case.kind is BOOK:
        answers["holes"] = book_holes(world.lake.snapshot(BOOK), case.ticker, [WITHIN])
    check(case, answers)


@each_case
def test_summaries_of_any_size(world, case, monkeypatch):
    monkeypatch.setattr(inventory, "_UNCHECKED_ROWS_MAX", -1)
    check(case, summaries(world.lake, case))


def summaries(lake, case):
    """The manager's answer decides which holes a recording has."""
    [proved] = lake.proved_of([FeedRange(case.ticker, case.kind.name, WITHIN)])
    [series] = lake.inventory(case.ticker, kind=case.kind.name)
    return {"manager": subtract(WITHIN, proved), "inventory": series.missing}


def test_the_command_that_lists_what_is_stored(world):
    done = relay(world, "data", "list", "--json")
    assert done.returncode == 0, done.stderr
    listed = {f"{one['ticker']}|{one['kind']}": one for one in json.loads(done.stdout)}
    for case in CASES:
        check(case, {"data list": ranges(listed[case.topic]["missing"])})


def test_files_of_an_older_release_give_the_same_answer_before_and_after_maintenance(tmp_path, monkeypatch):
    """Its journal has not marked the crossing, which lies in files without a whole book."""
    monkeypatch.setattr(BookJournal, "_checkpoint_long_crossing", lambda *_: None)
    cases = [book_case(*scenario) for scenario in SCENARIOS]
    tables = TableSettings(f"sqlite:///{tmp_path}/catalog.db", f"file://{tmp_path}/warehouse")
    with monkeypatch.context() as older:
        older.setattr(manifests, "_UNCERTAIN_RANGES_KEY", "unknown")
        store(tables, BOOK, cases)
    lake = open_tables(tables)

    def check_all():
        for case in cases:
            check(case, summaries(lake, case) | {"calls": lake.missing(BOOK, case.ticker, within=WITHIN)})

    check_all()
    with monkeypatch.context() as many:
        many.setattr(inventory, "_UNCHECKED_ROWS_MAX", -1)
        assert [series.covered for series in lake.inventory("*")] == [()] * len(cases)
    assert tidy_manifests(open_catalog(tables), "books", closed_before_ns=0, stopping=threading.Event()) == 1
    monkeypatch.setattr(inventory, "_UNCHECKED_ROWS_MAX", -1)
    assert not lake.snapshot(BOOK).uncertain_ranges(BOOK, WITHIN).unchecked
    check_all()

    # Another commit writes the manifest again, and must carry what was found.
    TableDeleter(tables).order("book", Deletion(cases.pop(0).ticker, "book", 0, at(20), at(30), time.time_ns()))
    check_all()


@pytest.mark.parametrize("is_maintained", [False, True])
def test_a_row_that_fits_no_book_is_missing_time_and_hides_no_other_books_crossing(
    tmp_path, monkeypatch, is_maintained
):
    crossed = book_case(*SCENARIOS[2])
    broken = book_case("BROKEN", [(0, 60, {})], [])
    amounts = broken.rows["bid_amounts"].to_pylist()
    amounts[30] = []
    field = broken.rows.schema.field("bid_amounts")
    rows = broken.rows.set_column(broken.rows.column_names.index(field.name), field, pa.array(amounts, field.type))
    tables = TableSettings(f"sqlite:///{tmp_path}/catalog.db", f"file://{tmp_path}/warehouse")
    writer = BulkWriter(tables)
    view = writer.view(BOOK.storage.table, "")
    writer.commit(view, view.write(pa.concat_tables([rows, crossed.rows])))
    lake = open_tables(tables)
    if is_maintained:
        tidy_manifests(open_catalog(tables), "books", closed_before_ns=0, stopping=threading.Event())
        monkeypatch.setattr(inventory, "_UNCHECKED_ROWS_MAX", -1)
    assert bool(lake.snapshot(BOOK).uncertain_ranges(BOOK, WITHIN).unchecked) != is_maintained
    check(crossed, summaries(lake, crossed))
    for holes in summaries(lake, broken).values():
        assert not subtract(Range(at(30), at(40)), holes)


@pytest.mark.parametrize("way", ["direct", "reader"])
def test_a_book_without_a_doubt_is_not_rebuilt(world, monkeypatch, way):
    monkeypatch.setattr(rule, "missing_of", None)
    with world.client(reader_endpoint=world.reader if way == "reader" else "off") as client:
        report = client.completeness("OUTAGE/USD.KRAKEN", kind="book", start=at(0), end=at(60), unit="ns")
        assert list(report.missing_ranges) == client.inventory("OUTAGE/USD.KRAKEN")[0].missing == BOOKS[1].missing


def test_summaries_read_no_row_for_ordinary_holes_and_others_only_once(tmp_path, monkeypatch):
    runs = [(0, 20, LOSS), (25, 30, {"end": LOSS["end"]}), (35, 45, {"end": "the connection ended"}), (50, 60, {})]
    ordinary = book_case("ORDINARY", runs, [(10, 25), (30, 35), (45, 50)])
    # A run is numbered by the host's clock if its snapshot has no time.
    numbers = pa.array(ordinary.rows["number"].to_numpy() + 3_000_000)
    rows = ordinary.rows.set_column(ordinary.rows.column_names.index("number"), ordinary.rows.field("number"), numbers)
    crossed = book_case(*SCENARIOS[2])
    tables = lake_in(tmp_path)
    writer = BulkWriter(tables)
    view = writer.view(BOOK.storage.table, "")
    writer.commit(view, view.write(pa.concat_tables([rows, crossed.rows])))
    lake = open_tables(tables)
    check(ordinary, {"calls": lake.missing(BOOK, ordinary.ticker, within=WITHIN)})
    check(crossed, summaries(lake, crossed))
    monkeypatch.setattr(SeriesSnapshot, "page", None)
    for case in (ordinary, crossed):
        check(case, summaries(lake, case))
    monkeypatch.setattr(summary_reads, "_RUNS_AT_ONCE", 1)
    assert [one.missing for one in lake.inventory("*")] == [crossed.missing, ordinary.missing]


def test_a_long_range_of_a_book_is_read_again_only_from_where_it_has_changed(tmp_path, monkeypatch):
    ticker = "OLD/USD.KRAKEN"
    day_s = 86_400
    tables = lake_in(tmp_path)
    writer = BulkWriter(tables)
    lake = open_tables(tables)
    opened = []
    totals_in = summary_reads.totals_in
    monkeypatch.setattr(summary_reads, "totals_in", lambda one, io: opened.append(one) or totals_in(one, io))
    monkeypatch.setattr(summary_reads, "_BATCH_RUNS", 1)

    def store(*days):
        view = writer.view(BOOK.storage.table, "")
        bodies = [body for day in days for body in book_run(ticker, day * day_s, day * day_s + 5)]
        writer.commit(view, view.write(table_of(bodies)))

    def ranges_and_reads(until_day):
        wanted = [FeedRange(ticker, "book", Range(START, at(until_day * day_s)))]
        [expected] = lake.proved_of(wanted)
        opened.clear()
        assert list(lake.cached_complete_parts(wanted)[0]) == expected
        return len(expected), len(opened)

    store(0, 100, 200)
    assert ranges_and_reads(290) == (3, 3)
    assert ranges_and_reads(295) == (3, 0)
    store(300)
    assert ranges_and_reads(301) == (4, 1)
    store(150)
    assert ranges_and_reads(302) == (5, 4)
    assert ranges_and_reads(120) == (2, 0)
    open_catalog(tables).load_table("market.books").delete()
    assert ranges_and_reads(303)[0] == 0


def view_of(world, kind):
    return BulkWriter(world.tables).view(kind.storage.table, "")


@pytest.mark.parametrize("case", BOOKS, ids=lambda case: case.topic)
def test_the_job_that_samples_books(world, case, tmp_path):
    job = BookJob(view_of(world, BOOK), every_ns=S, depth=1)
    for shard in job.shards([case.ticker], WITHIN):
        OutputFolder(f"file://{tmp_path}", {}).write_shard(job, shard)
    check_seconds(case, pq.read_table(tmp_path)["is_valid"].to_pylist())


def test_the_jobs_on_trades(world, tmp_path):
    ticker = TRADES.ticker
    trades = view_of(world, TICK)
    [shard] = bar_shards(world.lake, [ticker], WITHIN)
    OutputFolder(f"file://{tmp_path}/bars", {}).write_shard(TradeBarsJob(trades, "count", Decimal(100)), shard)
    bars = pq.read_table(tmp_path / "bars").to_pylist()
    assert [(bar["first_trade_id"] - 1, bar["last_trade_id"] - 1) for bar in bars] == [(1, 9), (15, 19), (30, 58)]

    join = QuoteJoin(with_quote=False, markouts={"later": S // 2})
    [shard] = plan_join_shards(world.lake, {ticker: WITHIN}, join)
    OutputFolder(f"file://{tmp_path}/joined", {}).write_shard(JoinJob(trades, view_of(world, QUOTE), join), shard)
    rows = pq.read_table(tmp_path / "joined").to_pylist()
    assert [row["time_ns"] for row in rows if row["later"] is None] == [hole.start_ns for hole in QUOTES.missing]
