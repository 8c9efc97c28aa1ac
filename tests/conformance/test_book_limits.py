"""Every route agrees on a book whose price leaves its snapshot, and on one that two ingestors have stored."""

import json
import threading
from decimal import Decimal
from functools import partial

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from relay.model.books.confirmation import StoredQuotes
from relay.model.books.journal import BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.kinds.registry import BOOK, QUOTE
from relay.model.ranges import Range
from relay.tables.catalog import open_catalog
from relay.tables.commits import manifests
from relay.tables.iceberg import data_files
from relay.tables.port import FeedRange
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.reader import open_tables
from relay.tables.store.bulk import BulkWriter
from relay.tables.store.hole_fills import book_holes
from relay.tables.upkeep.tidying import tidy_manifests
from relay_client import Book
from spark_jobs.batch.books import BookJob, BookShard
from spark_jobs.batch.shards import OutputFolder
from tests.conformance.test_missing import (
    LOSS,
    SPAN,
    TEXTS,
    WITHIN,
    Case,
    S,
    at,
    book_case,
    check,
    check_seconds,
    ranges,
    store,
    view_of,
)
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world
from tests.support.feeds.books import pager, table_of
from tests.support.servers.reader import running_reader
from tests.support.stored.lake import lake_in
from tests.support.web import web_server


def leaving(name, holes, *, since=10, renewed=None):
    """The bids are known down to 100. Until second 30, only some at 99 and 98 are left."""
    ticker = f"{name}/USD.KRAKEN"
    bodies = []
    journal = BookJournal(ticker, store=bodies.append)
    levels = PriceLevels(0, 0)
    levels.apply_json(b"[[100, 1]]", b"[[101, 1]]", 0)
    journal.snapshot(levels, at(0), at(0), 0, (100, 101))
    for second in range(1, 61):
        journal.advance(at(second))
        levels.apply_json(json.dumps([[100, int(not since <= second < 30)], [99, second], [98, 5]]).encode(), b"[]", 0)
        journal.delta(levels, at(second), at(second), 10 * second)
        if second == renewed:
            journal.snapshot(levels, at(second), at(second), None, (98, 101))
    return Case(ticker, BOOK, table_of(bodies), [Range(at(start), at(end)) for start, end in holes])


def quotes_of(ticker):
    """On a host's clock that is behind. That of second 15 shows an unseen bid, and that of second 21 is lost."""
    rows = []
    for second in (*range(21), *range(22, 40)):
        time_ns = at(second - 2)
        row = {"ticker": ticker, "number": second + 1, "sequence": 10 * second - 1, "log_partition": 0, "log_offset": 0}
        row |= {"time": time_ns // 1_000, "time_ns": time_ns, "received_ns": time_ns}
        rows.append(row | {"bid_price": Decimal("99.5" if second == 15 else 99), "bid_amount": Decimal(second)})
    return Case(ticker, QUOTE, pa.Table.from_pylist(rows, QUOTE.storage.columns), [])


LEFT = leaving("LEFT", [(10, 30)])
QUOTED = leaving("QUOTED", [(15, 16), (20, 22)])
CASES = [LEFT, QUOTED, leaving("RENEWED", [(20, 25)], since=20, renewed=25)]
OVERLAPS = [
    book_case("TAKEOVER", [(0, 20, {}), (12, 60, {})], []),
    book_case("NESTED", [(0, 60, {}), (12, 20, {})], []),
    book_case("MUTE", [(0, 18, {}), (5, 20, LOSS), (18, 60, {})], []),
]
each_case = pytest.mark.parametrize("case", CASES, ids=lambda case: case.ticker)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    folder = tmp_path_factory.mktemp("limits")
    with ready_world(folder) as running:
        store(running.tables, BOOK, [*CASES, *OVERLAPS])
        store(running.tables, QUOTE, [quotes_of(QUOTED.ticker)])
        with running_reader(running.tables) as running.reader, web_server(running.ports, folder) as running.http:
            yield running


@pytest.fixture(params=["direct", "reader"])
def client(world, request):
    with world.client(reader_endpoint=world.reader if request.param == "reader" else "off") as opened:
        yield opened


@each_case
def test_the_calls_report_time_without_a_best_level(client, case):
    report = client.completeness(case.ticker, kind="book", **SPAN)
    rows = client.sql("SELECT start_ns, end_ns FROM missing WHERE kind = 'book'", tickers=case.ticker)
    answers = {
        "completeness": report.missing_ranges,
        "its cause": report.incomplete_ranges,
        "records": client.records(case.ticker, kind="book", **SPAN).missing,
        "inventory": client.inventory(case.ticker, kind="book")[0].missing,
        "its cause there": client.inventory(case.ticker, kind="book")[0].incomplete,
        "sql": [Range(**row) for row in rows.to_pylist()],
        "updates": client.book_updates(case.ticker, **SPAN).missing,
        "samples": client.book_samples(case.ticker, **SPAN).missing,
    }
    check(case, answers)
    played = list(client.replay(case.topic, books=True, **SPAN).items())
    assert all(isinstance(item, Book) for item in played)
    check_seconds(case, list({book.time_ns: book.is_complete for book in played}.values()))


@each_case
def test_the_routes_and_the_job_report_it(world, case, tmp_path):
    query = {"ticker": case.ticker, **TEXTS}
    for route in ("book-updates", "book-samples"):
        check(case, {route: ranges(world.http.get(f"/api/{route}", params=query).json()["missing"])})
    job = BookJob(view_of(world, BOOK), 0, S, 1, view_of(world, QUOTE))
    OutputFolder(f"file://{tmp_path}", {}).write_shard(job, BookShard(case.ticker, WITHIN))
    check_seconds(case, pq.read_table(tmp_path)["is_valid"].to_pylist())


def test_a_strict_export_fails_and_has_every_row(world, tmp_path):
    done = relay(world, "export", LEFT.topic, "--strict", f"--output={tmp_path / 'book.parquet'}")
    assert done.returncode == 5, done.stderr
    assert "the price has left the snapshot's range" in done.stderr
    assert len(pq.read_table(tmp_path / "book.parquet")) == len(LEFT.rows)


def test_the_list_says_why_that_time_is_missing(world):
    assert (
        f"{LEFT.ticker}, the book has its rows but no known best level" in relay(world, "data", "list", "LEFT*").stdout
    )
    [listed] = json.loads(relay(world, "data", "list", LEFT.ticker, "--json").stdout)
    assert listed["incomplete"] == listed["missing"] != []


def test_it_is_no_hole_to_fill_or_fetch(world, client):
    lake = open_tables(world.tables)
    assert book_holes(lake.snapshot(BOOK), LEFT.ticker, [WITHIN]) == []
    assert lake.proved_of([FeedRange(LEFT.ticker, "book", WITHIN)]) == [[WITHIN]]
    updates = client.book_updates(LEFT.ticker, start=at(12), end=at(14), unit="ns", fetch=True)
    assert (updates.status, updates.warning) == ("PARTIAL", "")


@pytest.mark.parametrize(("case", "known"), [(LEFT, 0), (QUOTED, 1)])
def test_levels_beyond_the_range_come_on_request_and_fill_no_order(client, case, known):
    received = [(99, 12), (98, 5)]
    asked = {"at": [at(12)], "unit": "ns", "cost_amount": 13}
    samples = client.book_samples(case.ticker, beyond_range=True, **asked)
    for book in (client.book(case.ticker, at=at(12), unit="ns"), samples[0]):
        assert (book.bids, book.bids_beyond, book.asks_beyond) == (received[:known], received[known:], [])
        assert book.bids_beyond[-1] == received[-1]
        assert book.cost("sell", amount=13) is None
    [row] = samples.to_arrow().to_pylist()
    assert (row["bids[1].price"], row["complete_from"], row["sell_price"]) == (98, 100 - known, None)
    assert row["is_valid"] == (row["mid"] is not None) == bool(known)
    assert client.book_batches(case.ticker, beyond_range=True, **asked).to_reader().read_all().to_pylist() == [row]
    assert client.book_samples(case.ticker, **asked).to_arrow()["bids[1].price"].to_pylist() == [None]


@pytest.mark.parametrize(("delay_ns", "high"), [(5, 102), (0, 101)])
def test_without_sequences_only_a_quote_with_an_exchange_time_confirms(delay_ns, high):
    row = {"number": 1, "time_ns": at(1), "received_ns": at(1) + delay_ns, "ask_price": 102, "ask_amount": 3}
    quotes = StoredQuotes(pager(pa.Table.from_pylist([row], QUOTE.storage.columns)))
    levels = PriceLevels(0, 0)
    levels.apply_json(b"[[100, 1]]", b"[[102, 3]]", 0)
    assert quotes.confirmed(levels, (100, 101), at(1), None) == (100, high)


def test_a_list_reads_rows_only_for_quotes_and_then_once(tmp_path, monkeypatch):
    case = leaving("QUOTED", [(10, 30)], renewed=40)
    tables = lake_in(tmp_path)
    writer = BulkWriter(tables)
    view = writer.view(BOOK.storage.table, "")
    writer.commit(view, view.write(case.rows))
    lake = open_tables(tables)
    with monkeypatch.context() as unread:
        unread.setattr(SeriesSnapshot, "page", None)
        assert lake.inventory("*")[0].missing == case.missing
    store(tables, QUOTE, [quotes_of(case.ticker)])
    assert lake.inventory("*")[0].missing == QUOTED.missing
    monkeypatch.setattr(SeriesSnapshot, "page", None)
    assert lake.inventory("*")[0].missing == QUOTED.missing


def test_maintenance_finds_that_time_once_in_files_whose_writer_did_not_note_it(tmp_path, monkeypatch):
    tables = lake_in(tmp_path)
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(data_files, "file_uncertain_ranges", lambda _: {})
        store(tables, BOOK, [LEFT])
    lake = open_tables(tables)
    assert lake.inventory("*")[0].missing == []
    tidy = partial(tidy_manifests, open_catalog(tables), "books", closed_before_ns=0, stopping=threading.Event())
    assert tidy()
    assert lake.inventory("*")[0].missing == LEFT.missing
    assert not tidy()


def test_unchecked_files_give_the_same_answer_before_and_after_maintenance(tmp_path, monkeypatch):
    tables = lake_in(tmp_path)
    with monkeypatch.context() as older:
        older.setattr(manifests, "_UNCERTAIN_RANGES_KEY", "unknown")
        store(tables, BOOK, [LEFT])
    lake = open_tables(tables)
    assert lake.inventory("*")[0].missing == LEFT.missing
    assert tidy_manifests(open_catalog(tables), "books", closed_before_ns=0, stopping=threading.Event()) == 1
    assert lake.inventory("*")[0].missing == LEFT.missing


@pytest.mark.parametrize("case", OVERLAPS, ids=lambda case: case.ticker)
def test_overlapping_runs_give_each_update_once(client, case):
    span = {"start": at(0), "end": at(61), "unit": "ns"}
    records = client.records(case.ticker, kind="book", **span).to_arrow()
    tables = [
        records,
        client.records(case.ticker, kind="book", limit=1_000, **span).to_arrow(),
        client.batches(case.topic, **span).to_reader().read_all(),
        client.sql("SELECT kind, time_ns, bid_prices FROM books WHERE ticker = ?", [case.ticker]),
    ]
    for rows in tables:
        times = [row["time_ns"] for row in rows.to_pylist() if row["kind"] == "DELTA" and row["bid_prices"]]
        assert sorted(times) == [at(second) for second in range(1, 61)]
    counts = client.sql("SELECT ticker, count(*) AS n FROM books GROUP BY ticker").to_pylist()
    assert {"ticker": case.ticker, "n": len(records)} in counts
