"""Summaries say what the rows say, and merged evidence keeps the cost of a question apart from the archive's age."""

import threading
import time
from datetime import UTC, datetime

import pyarrow as pa
import pytest

from relay.model.books.journal import BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.evidence import find_consecutive_runs, joined, proved, unrefuted_spans
from relay.model.kinds.registry import GAP, TICK
from relay.model.ranges import Range, intersect
from relay.observability import Counters
from relay.tables.catalog import existing_table, open_catalog
from relay.tables.commits.scan_cache import head_manifests
from relay.tables.iceberg.files import SyncedFileIO
from relay.tables.port import FeedRange, SeriesRange
from relay.tables.reader import open_tables
from relay.tables.rows.deleted import Deletion
from relay.tables.schema import COVERAGE_COLUMNS, TICKS_COLUMNS
from relay.tables.store.batches import FeedBatch
from relay.tables.store.bulk import BulkWriter
from relay.tables.store.write import Policy, store
from relay.tables.upkeep.deletion import TableDeleter
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.upkeep.runner import MaintenanceRunner, MaintenanceWork
from tests.support.feeds.books import table_of
from tests.support.stored.coverage_rows import MINUTE_NS, coverage_of_fetch
from tests.support.stored.empty_tables import copied_tables
from tests.support.stored.feed_rows import archive, feed_rows, some_tickers
from tests.support.stored.lake import DAY_NS, FIRST_DAY_NS, lake_in

TICKERS = some_tickers(3)
HOUR_NS = 60 * MINUTE_NS
EVER = Range(0, FIRST_DAY_NS + 1_000 * DAY_NS)


@pytest.fixture
def lake(tmp_path):
    return lake_in(tmp_path)


@pytest.fixture
def opened(monkeypatch):
    """The data files of trades that are opened."""
    found = []
    new_input = SyncedFileIO.new_input

    def noting(io, location):
        if "/ticks/data/" in location:
            found.append(location)
        return new_input(io, location)

    monkeypatch.setattr(SyncedFileIO, "new_input", noting)
    return found


def hours(day):
    return range(FIRST_DAY_NS + day * DAY_NS, FIRST_DAY_NS + (day + 1) * DAY_NS, HOUR_NS)


def maintain(lake, *, day, tables=("ticks", "spans", "coverage")):
    settings = JobSettings(catalog_uri=lake.catalog_uri, warehouse=lake.warehouse, maintenance_tables=tables)
    now = datetime.fromtimestamp((FIRST_DAY_NS + day * DAY_NS) // 10**9, UTC)
    runner = MaintenanceRunner(settings, Counters(), now=lambda: now)
    assert runner.run(MaintenanceWork(is_removing_orphans=False), stopping=threading.Event())
    runner.close()


def by_rows(lake):
    """Return count and proved time of each ticker, from a plain scan."""
    rows = existing_table(open_catalog(lake), "ticks").scan().to_arrow()
    found = {}
    for ticker in set(rows["ticker"].to_pylist()):
        own = rows.filter(pa.compute.equal(rows["ticker"], ticker))
        spans = unrefuted_spans(
            open_tables(lake).read_spans(TICK, ticker, within=EVER), GAP.storage.columns.empty_table()
        )
        found[ticker] = len(own), tuple(proved(joined(find_consecutive_runs(own)), spans))
    return found


def by_summaries(lake):
    return {one.ticker: (one.rows, one.covered) for one in open_tables(lake).inventory("*", kind="tick")}


@pytest.mark.parametrize("kind", ["tick", "quote", "book"])
def test_a_feed_keeps_its_fingerprint_until_its_run_breaks_or_a_hole_shrinks(lake, kind):
    tables = copied_tables(lake)

    def fingerprint_after(number):
        archive(tables, kind, TICKERS, [hours(0)[number]], number)
        version = open_tables(lake).feed_versions(kind, since_ns=FIRST_DAY_NS)[TICKERS[0]]
        assert version.end_ns >= hours(0)[number]
        return version.fingerprint

    first, grown, broken, grown_again, *filled = map(fingerprint_after, (1, 2, 8, 9, 3, 7))
    assert (first, broken) == (grown, grown_again)
    assert len({first, broken, *filled}) == 4


def test_the_newest_rows_of_feeds_are_found_without_opening_a_file(lake, opened):
    archive(copied_tables(lake), "tick", TICKERS, hours(0), 0)
    opened.clear()
    stored = {FeedRange(ticker, "tick", Range(hours(0)[22], hours(1)[0])) for ticker in TICKERS}
    unstored = FeedRange(TICKERS[0], "tick", Range(hours(0)[23] + 1, hours(1)[0]))
    assert set(open_tables(lake).having_rows([*stored, unstored])) == stored
    assert not opened


def test_summaries_follow_commits_imports_an_undo_a_deletion_and_maintenance(lake, opened):
    def check():
        expected = by_rows(lake)
        opened.clear()
        assert by_summaries(lake) == expected
        within = Range(FIRST_DAY_NS + 5 * HOUR_NS, FIRST_DAY_NS + 3 * DAY_NS)
        [found] = open_tables(lake).proved_of([FeedRange(TICKERS[0], "tick", within)])
        assert found == intersect(within, expected[TICKERS[0]][1])
        assert not opened
        return expected

    tables = copied_tables(lake)
    for day in (0, 1, 3, 20, 21):
        archive(tables, "tick", TICKERS, hours(day), 24 * day)
    recorded = check()

    writer = BulkWriter(lake)
    view = writer.view("ticks", TICKERS[0])
    rows = feed_rows("tick", TICKERS[:1], hours(2), 48).to_pylist()
    imported = [row | {"imported_from": "a.csv", "log_partition": -1} for row in rows]
    writer.commit(view, view.write(pa.Table.from_pylist(imported, TICKS_COLUMNS)))
    assert len(check()[TICKERS[0]][1]) == len(recorded[TICKERS[0]][1]) - 1

    deleter = TableDeleter(lake)
    deleter.order("undo", Deletion(TICKERS[0], "", 0, 0, EVER.end_ns, time.time_ns(), imported_from="a.csv"))
    assert check()[TICKERS[0]][0] == recorded[TICKERS[0]][0]
    deleter.order("hour", Deletion(TICKERS[0], "tick", 0, hours(0)[9], hours(0)[11], time.time_ns()))
    deleted = check()
    assert deleted[TICKERS[0]][0] == recorded[TICKERS[0]][0] - 2

    spans = len(existing_table(open_catalog(lake), "spans").scan().to_arrow())
    maintain(lake, day=60)
    assert check() == deleted
    assert len(existing_table(open_catalog(lake), "spans").scan().to_arrow()) < spans
    assert len(head_manifests(existing_table(open_catalog(lake), "ticks"))) <= 3, "one for each 16 days"


def test_only_a_time_within_a_day_needs_rows_and_only_those_of_that_day(lake, opened):
    tables = copied_tables(lake)
    for day in range(3):
        archive(tables, "tick", TICKERS[:1], hours(day), 24 * day)
    opened.clear()
    assert [one.rows for one in open_tables(lake).inventory("*", since_ns=hours(1)[0])] == [48]
    assert not opened
    [found] = open_tables(lake).inventory("*", since_ns=hours(1)[20] - 1)
    assert (found.rows, found.span.start_ns, found.covered[0].start_ns) == (28, hours(1)[20], hours(1)[20] - 1)
    assert len(set(opened)) == 1


def test_files_of_an_older_format_or_another_engine_are_read_until_maintenance_has_summarized_them(lake, opened):
    archive(copied_tables(lake), "tick", TICKERS, hours(0), 0)
    older = pa.concat_tables(feed_rows("tick", TICKERS, hours(day), 24 * day) for day in (1, 40))
    existing_table(open_catalog(lake), "ticks").append(older)
    expected = by_rows(lake)
    assert by_summaries(lake) == expected
    maintain(lake, day=41)
    opened.clear()
    assert by_summaries(lake) == expected
    assert not opened


def test_a_file_whose_numbers_are_all_holes_does_not_swell_its_manifest(lake):
    rows = feed_rows("tick", TICKERS[:1], range(FIRST_DAY_NS, FIRST_DAY_NS + 5_000), 0)
    at = rows.schema.get_field_index("trade_number")
    rows = rows.set_column(at, rows.schema.field(at), pa.array(range(0, 10_000, 2)))
    tables = copied_tables(lake)
    tables.commit_series("ticks", [store(FeedBatch(tables.version("ticks"), rows), Policy.APPEND)])
    maintain(lake, day=2)
    table = existing_table(open_catalog(lake), "ticks")
    assert len(table.metadata.snapshots) == 1
    assert head_manifests(table)[0].manifest_length < 12_000
    assert by_summaries(lake) == {TICKERS[0]: (5_000, ())}


@pytest.mark.parametrize(("reason", "is_upheld"), [("updates are missing", False), ("the connection ended", True)])
def test_a_books_lost_update_withdraws_its_quiet_time_from_the_inventory(lake, reason, is_upheld):
    bodies = []
    journal = BookJournal(TICKERS[0], store=bodies.append)
    levels = PriceLevels(0, 0)
    levels.apply_json(b"[[1, 1]]", b"[]", 0)
    journal.snapshot(levels, FIRST_DAY_NS, FIRST_DAY_NS, None, (None, None))
    for second in range(5, 65, 5):
        journal.quiet(FIRST_DAY_NS + second * 10**9)
    journal.invalidate(reason, FIRST_DAY_NS + 70 * 10**9)
    tables = copied_tables(lake)
    rows = table_of(bodies)
    tables.commit_series("books", [store(FeedBatch(tables.version("books"), rows), Policy.APPEND)])
    [book] = open_tables(lake).inventory("*")
    assert book.covered == ((Range(FIRST_DAY_NS, FIRST_DAY_NS + 60 * 10**9 + 1),) if is_upheld else ())


def test_the_coverage_of_a_recording_stays_small_and_can_still_be_cut(lake):
    whole = Range(FIRST_DAY_NS, FIRST_DAY_NS + 30 * DAY_NS)
    quarters = [Range(at, at + 15 * MINUTE_NS) for at in range(whole.start_ns, whole.end_ns, 15 * MINUTE_NS)]
    rows = [coverage_of_fetch(ticker, span) for ticker in TICKERS for span in quarters]
    writer = BulkWriter(lake)
    view = writer.view("coverage", TICKERS[0], 60)
    writer.commit(view, view.write(pa.Table.from_pylist(rows, COVERAGE_COLUMNS)))
    maintain(lake, day=30)
    reader = open_tables(lake)
    wanted = [SeriesRange(ticker, 60, whole) for ticker in TICKERS]
    assert reader.coverage_of(wanted) == [[whole]] * 3
    assert len(existing_table(open_catalog(lake), "coverage").scan().to_arrow()) == 3 * (1 + 25), "and six hours"
    assert len(reader.job_coverage([rows[-1]["job_id"]])) == 1

    TableDeleter(lake).order("hour", Deletion(TICKERS[0], "ohlc", 60, hours(1)[0], hours(1)[1], time.time_ns()))
    maintain(lake, day=40)
    cut = [Range(whole.start_ns, hours(1)[0]), Range(hours(1)[1], whole.end_ns)]
    assert reader.coverage_of(wanted) == [cut, [whole], [whole]]
