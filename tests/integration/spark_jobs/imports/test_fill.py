"""`relay import --fill`: two installations with different outages merge into one, and stored rows never change."""

import json
import random
import shutil
import time
from decimal import Decimal
from itertools import pairwise
from pathlib import Path

import click
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest
import tomlkit
from click.testing import CliRunner

from relay.errors import RetryableError, SettingsError
from relay.model.books.journal import BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.books.stored import missing_of
from relay.model.id_series import SERIES_STEP
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.ranges import Range, intersect, subtract_all
from relay.model.times import format_ns
from relay.supervisor.folder.backup import back_up
from relay.tables.backup import dropped_losses
from relay.tables.backup.rebuild import rebuild_catalog
from relay.tables.catalog import ensure_tables, open_catalog, open_table
from relay.tables.commits import manifests
from relay.tables.iceberg.files import plain_path
from relay.tables.read import inventory
from relay.tables.reader import open_tables
from relay.tables.rows.loss_marks import loss_row
from relay.tables.rows.spans import spans_table
from relay.tables.schema import SPANS_TABLE
from relay.tables.store.bulk import BulkWriter
from relay.tables.store.rules import copy_books, copy_rows
from relay.tables.verify.marks import Finding, store_findings
from relay_client.cli.data import command as data
from relay_client.stored.tick_flows import read_completeness_and_rows
from spark_jobs.imports.cli import command
from spark_jobs.upkeep.deletion.cli import set_aside
from tests.integration.spark_jobs.imports.test_import import BTC, EVERYTHING, Lake, bar_file, span, trade_file
from tests.integration.spark_jobs.imports.test_import_kinds import capture
from tests.support.feeds.books import pager, stored_books, table_of
from tests.support.stored.lake import DAY_NS, FIRST_DAY_NS
from tests.support.stored.stored_files import flip, stored_paths

BYBIT = "BTC/USDT.BYBIT"
STEP_NS = 500_000_000
START_NS = FIRST_DAY_NS + DAY_NS - 150 * STEP_NS
OURS = (range(40), range(90, 170), range(200, 300))
THEIRS = (range(20, 100), range(120, 260))
"""The steps that each installation has seen. One outage lies across midnight."""


class Installation(Lake):
    def __init__(self, folder):
        (folder / "lake").mkdir(parents=True)
        super().__init__(folder / "lake")
        self.data = folder
        job = {"catalog_uri": self.settings.catalog_uri, "warehouse": self.settings.warehouse}
        (folder / "job.toml").write_text(tomlkit.dumps({"job": job | {"checkpoint_folder": str(folder / "jobs")}}))

    def store(self, kind, table):
        writer = BulkWriter(self.settings)
        view = writer.view(kind.storage.table, BTC)
        writer.commit(view, view.write(table))

    def run(self, what, *arguments):
        given = [*map(str, arguments), "--config", str(self.data / "job.toml")]
        return CliRunner().invoke(what, given, catch_exceptions=False, standalone_mode=False).stdout

    def fill(self, *arguments):
        """Return the reports by ticker and kind."""
        series = json.loads(self.run(command, "--fill", "--json", *arguments))["series"]
        return {(one["ticker"], one["kind"]): one for one in series}

    def rows(self, kind, ticker):
        return self.reader.read_records(kind, [ticker], within=EVERYTHING).to_pylist()

    def missing(self):
        return {(one.ticker, one.kind): one.missing for one in self.reader.inventory("*") if one.missing}


@pytest.fixture
def ours(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return Installation(tmp_path / "ours")


@pytest.fixture
def theirs(tmp_path):
    return Installation(tmp_path / "theirs")


def at(step):
    return START_NS + step * STEP_NS


def table(kind, ticker, values):
    fixed = {"ticker": ticker, "log_partition": 0, "log_offset": 0}
    listed = [fixed | {"time": one["time_ns"] // 1_000, "received_ns": one["time_ns"] + 7} | one for one in values]
    return pa.Table.from_pylist(listed, kind.storage.columns)


def trade(serial, **more):
    """Two alike trades share each step."""
    values = {"price": Decimal(100 + serial // 2), "amount": Decimal(1), "taker_buy": True, "backfill": False}
    return values | {"time_ns": at(serial // 2), "trade_number": 1_000 + serial} | more


def trades(runs, first=1_000):
    serials = [serial for run in runs for serial in range(2 * run.start, 2 * run.stop)]
    return table(TICK, BTC, [trade(serial, trade_number=first + serial) for serial in serials])


def local_trades(runs, *, has_ids=True):
    """As a feed numbers them: from the time of its first trade."""
    found = []
    for run in runs:
        for number, serial in enumerate(range(2 * run.start, 2 * run.stop), at(run.start) // 1_000):
            found.append(trade(serial, trade_number=number, exchange_trade_id=f"id-{serial}" if has_ids else None))
    return table(TICK, BYBIT, found)


def quotes(runs):
    found = []
    for run in runs:
        for number, step in enumerate(run, at(run.start) // 1_000):
            best = {"bid_price": Decimal(99), "bid_amount": Decimal(step + 1)}
            found.append({"time_ns": at(step), "number": number, "sequence": step} | best)
    return table(QUOTE, BYBIT, found)


def book_rows(runs, *, ask="101"):
    """Each step adds a bid, so a book is right only with all of its updates."""
    bodies = []
    journal = BookJournal(BYBIT, store=bodies.append)
    for run in runs:
        journal.invalidate("the connection ended", at(run.start))
        levels = PriceLevels(2, 0)
        levels.apply_json(bids(range(run.start + 1)), json.dumps([[ask, "1"]]).encode(), 0)
        journal.snapshot(levels, at(run.start), at(run.start), run.start, (None, None))
        for step in run[1:]:
            journal.advance(at(step))
            journal.levels.apply_json(bids([step]), b"[]", 0)
            journal.delta(journal.levels, at(step), at(step), step)
    return table_of(bodies)


def bids(steps):
    return json.dumps([[f"{50 + step / 100:.2f}", "1"] for step in steps]).encode()


def record(installation, runs):
    installation.store(TICK, pa.concat_tables([trades(runs), local_trades(runs)]))
    installation.store(QUOTE, quotes(runs))
    installation.store(BOOK, book_rows(runs))
    installation.load(bar_file([step for run in runs for step in run]), accept_doubts=True)


def values(found, *names):
    return sorted(tuple(row[name] for name in names) for row in found)


def contents(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def test_two_installations_with_different_outages_merge_into_one_without_a_hole(ours, theirs, tmp_path, monkeypatch):
    monkeypatch.setattr(copy_rows, "_PAGE_ROWS", 1)
    monkeypatch.setattr(copy_books, "_PART_NS", 30 * STEP_NS)
    record(ours, OURS)
    record(theirs, THEIRS)
    back_up(theirs.data, tmp_path / "made")
    backup = shutil.move(tmp_path / "made", tmp_path / "second site")
    shutil.rmtree(theirs.data)
    untouched = contents(backup)
    series = (TICK, BTC), (TICK, BYBIT), (QUOTE, BYBIT), (BOOK, BYBIT)
    before = [ours.rows(*one) for one in series]
    holes = ours.missing()
    assert len(holes) == 5

    planned = ours.fill(backup, "--dry-run")
    assert ours.missing() == holes
    reports = ours.fill(backup)
    assert reports == planned
    assert [(one["disagreements"], one["missing"], one["refusal"]) for one in reports.values()] == [(0, [], None)] * 5
    assert (ours.missing(), ours.covered(), contents(backup)) == ({}, [span(0, 300)], untouched)
    after = [ours.rows(*one) for one in series]
    assert all(row in new for old, new in zip(before, after, strict=True) for row in old)
    whole = [range(300)]
    for found, true, names in (
        (after[0], trades(whole), ("trade_number", "time_ns", "price")),
        (after[1], local_trades(whole), ("exchange_trade_id", "time_ns", "price")),
        (after[2], quotes(whole), ("sequence", "time_ns", "bid_amount")),
    ):
        assert values(found, *names) == values(true.to_pylist(), *names)
    for kind, ticker in series:
        report, _ = read_completeness_and_rows(ours.reader, kind, ticker, Range(at(1), at(298)), now_ns=time.time_ns())
        assert report.is_complete
    read = pager(pa.Table.from_pylist(after[3], BOOK.storage.columns))
    assert missing_of(read, Range(at(0), at(299))) == []
    times = [at(step) + offset for step in range(299) for offset in (0, 1)]
    assert [len(book.bids) for book in stored_books(read, times)] == [1 + index // 2 for index in range(len(times))]
    assert {source.name for one in ours.reader.inventory(BYBIT) for source in one.sources} == {
        "feed",
        "file:second site",
    }

    files = ours.files()
    assert {one["added"] for one in ours.fill(backup).values()} == {0}
    assert ours.files() == files
    ours.run(command, "--undo", backup, "--yes")
    assert [ours.rows(*one) for one in series] == before
    assert ours.missing() == holes


def test_what_both_lack_stays_missing_and_alike_trades_without_ids_are_each_stored_once(ours, theirs):
    first = local_trades([range(40)], has_ids=False)
    # The first of two alike trades came just before the outage.
    ours.store(TICK, pa.concat_tables([first[:-1], local_trades([range(90, 120)], has_ids=False)]))
    theirs.store(TICK, local_trades([range(50), range(60, 100)], has_ids=False))
    [report] = ours.fill(theirs.data).values()
    assert ours.missing() == {(BYBIT, "tick"): [Range(at(49), at(60) + 1)]}
    assert report["missing"] == [{"start": format_ns(at(49)), "end": format_ns(at(60) + 1)}]
    found = ours.rows(TICK, BYBIT)
    assert values(found, "time_ns") == values(local_trades([range(50), range(60, 120)]).to_pylist(), "time_ns")
    assert len(set(values(found, "trade_number"))) == len(found)


def test_disagreements_are_reported_and_change_no_row(ours, theirs):
    ours.store(TICK, trades([range(100)]))
    ours.store(TICK, local_trades([range(100)]))
    ours.store(BOOK, book_rows([range(100)]))
    ours.load(bar_file(range(5)))
    theirs.store(TICK, table(TICK, BTC, [trade(n, amount=Decimal(1 + (n == 50))) for n in range(200)]))
    other = local_trades([range(100)]).to_pylist()
    other[70]["exchange_trade_id"] = "another"
    theirs.store(TICK, table(TICK, BYBIT, other))
    theirs.store(BOOK, book_rows([range(100)], ask="102"))
    theirs.load(bar_file(range(3), price=3))
    files = ours.files()
    reports = ours.fill(theirs.data)
    assert {key: one["examples"] for key, one in reports.items()} == {
        (BTC, "ohlc"): [f"3 bars with other values, first at {format_ns(span(0, 1).start_ns)}"],
        (BTC, "tick"): [f"1 rows with other values, first at {format_ns(at(25))}"],
        (BYBIT, "book"): [f"1 sampled books with other best levels, first at {format_ns(at(99) - 99 * STEP_NS // 2)}"],
        (BYBIT, "tick"): [
            f"1 rows that only the source has, first at {format_ns(at(35))}",
            f"1 rows that only the tables have, first at {format_ns(at(35))}",
        ],
    }
    assert {path for path in ours.files() - files if "spans" not in path.parts} == set()
    assert "1 disagreements; the stored rows were kept" in ours.run(command, "--fill", theirs.data, "--kind", "book")


@pytest.mark.parametrize("first", [5, 10**6], ids=["lower", "higher"])
def test_trades_with_another_kind_of_id_are_not_taken(ours, theirs, first):
    ours.store(TICK, trades([range(40), range(90, 100)]))
    theirs.store(TICK, trades([range(20, 200)], first))
    before = ours.rows(TICK, BTC)
    [report] = ours.fill(theirs.data).values()
    assert "aggregated trades" in report["refusal"]
    assert (ours.rows(TICK, BTC), list(ours.missing())) == (before, [(BTC, "tick")])


def test_ids_get_the_series_that_this_installation_has_counted(ours, theirs):
    ours.store(TICK, trades(OURS, SERIES_STEP + 1_000))
    theirs.store(TICK, trades(THEIRS))
    ours.fill(theirs.data)
    assert values(ours.rows(TICK, BTC), "trade_number") == [(SERIES_STEP + 1_000 + n,) for n in range(600)]


def test_local_numbers_do_not_hide_the_series_of_the_ids_around_them(ours, theirs):
    ours.store(TICK, trades([range(50), range(550, 600)], SERIES_STEP + 1_000))
    ours.store(TICK, trades([range(60, 100), range(500, 540)], START_NS // 1_000))
    theirs.store(TICK, trades([range(200, 300)]))
    ours.fill(theirs.data)
    filled = [row for row in ours.rows(TICK, BTC) if at(200) <= row["time_ns"] < at(300)]
    assert values(filled, "trade_number") == [(SERIES_STEP + 1_000 + n,) for n in range(400, 600)]


def test_deleted_time_and_time_whose_rows_may_still_arrive_are_not_filled(ours, theirs):
    ours.store(TICK, trades([range(100)]))
    ours.run(data, "delete", BTC, "--start", format_ns(at(40)), "--end", format_ns(at(60)), "--yes")
    theirs.store(TICK, trades([range(120)]))
    recent = (time.time_ns() - START_NS) // STEP_NS
    theirs.store(QUOTE, quotes([range(recent - 10, recent)]))
    assert [one["added"] for one in ours.fill(theirs.data).values()] == [40, 0]
    assert list(ours.missing()) == [(BTC, "tick")]


def test_a_file_fills_only_the_holes_and_can_be_undone(ours, tmp_path):
    ours.load(trade_file([*range(10), *range(30, 40)]))
    path = tmp_path / "other.csv"
    path.write_text(trade_file(range(5, 50)))
    [report] = ours.fill(path, "--ticker", BTC).values()
    assert (report["source"], report["added"], ours.missing()) == ("other.csv", 30, {})
    assert ours.ticks("trade_number") == list(range(50))
    ours.run(command, "--undo", path, "--yes")
    assert (len(ours.ticks("price")), list(ours.missing())) == (20, [(BTC, "tick")])


def test_an_export_of_books_is_joined_at_whole_books(ours, tmp_path):
    ours.store(BOOK, book_rows(OURS))
    exported = book_rows(THEIRS).drop_columns(["log_partition", "log_offset", "imported_from", "fetched_from"])
    pq.write_table(exported, tmp_path / "books.parquet")
    with pytest.raises(SettingsError, match="--fill"):
        ours.run(command, tmp_path / "books.parquet", "--ticker", BYBIT)
    ours.fill(tmp_path / "books.parquet", "--ticker", BYBIT)
    assert ours.missing() == {}
    found = ours.reader.read_records(BOOK, [BYBIT], within=EVERYTHING)
    assert found.filter(pc.field("imported_from").is_valid())["kind"][0].as_py() == "SNAPSHOT"
    assert [len(book.bids) for book in stored_books(pager(found), [at(step) for step in range(300)])] == [
        *range(1, 301)
    ]


def journal_with_shared_timestamp(steps):
    """Return a journal and its rows. Steps 10 to 12 share a timestamp."""
    bodies = []
    journal = BookJournal(BYBIT, store=bodies.append)
    times = {step: at(10 if 10 <= step <= 12 else step) for step in steps}
    levels = PriceLevels(2, 0)
    levels.apply_json(bids(range(steps.start + 1)), b'[["101", "1"]]', 0)
    journal.snapshot(levels, times[steps.start], times[steps.start], steps.start, (None, None))
    for step in steps[1:]:
        journal.advance(times[step])
        journal.levels.apply_json(bids([step]), b"[]", 0)
        journal.delta(journal.levels, times[step], times[step], step)
    return journal, bodies


def assert_filled_around_shared_timestamp(ours, theirs, steps_and_bids):
    theirs.store(BOOK, table_of(journal_with_shared_timestamp(range(5, 55))[1]))
    ours.fill(theirs.data)
    assert ours.missing() == {}
    found = ours.reader.read_records(BOOK, [BYBIT], within=EVERYTHING)
    books = stored_books(pager(found), list(map(at, steps_and_bids)))
    assert [len(book.bids) for book in books] == list(steps_and_bids.values())
    deltas = found.filter((pc.field("kind") == "DELTA") & (pc.list_value_length(pc.field("bid_prices")) > 0))
    assert len(deltas["sequence"].unique()) == len(deltas)
    ours.fill(theirs.data)
    assert len(ours.reader.read_records(BOOK, [BYBIT], within=EVERYTHING)) == len(found)


@pytest.mark.parametrize("quiet_steps", [0, 20])
def test_a_fill_mends_the_timestamp_at_which_a_book_lost_updates_and_doubles_no_row(ours, theirs, quiet_steps):
    journal, bodies = journal_with_shared_timestamp(range(11))
    journal.quiet(at(10 + quiet_steps))
    journal.invalidate("updates are missing between sequence 10 and 40", at(40))
    ours.store(BOOK, table_of(bodies + journal_with_shared_timestamp(range(50, 60))[1]))
    assert ours.missing() == {(BYBIT, "book"): [Range(at(10), at(50))]}
    assert_filled_around_shared_timestamp(ours, theirs, {9: 10, 10: 13, 13: 14})


@pytest.mark.parametrize("steps", [range(11), range(12), range(13), range(10, 12)])
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_fill_mends_the_timestamp_within_which_a_connection_ended(ours, theirs, steps, is_killed):
    journal, bodies = journal_with_shared_timestamp(steps)
    if not is_killed:
        journal.invalidate("the connection ended", at(11))
    ours.store(BOOK, table_of(bodies + journal_with_shared_timestamp(range(50, 60))[1]))
    assert_filled_around_shared_timestamp(ours, theirs, {10: 13, 12: 13, 13: 14, 49: 50})


def recorded_quotes(steps, *, is_dated):
    """One run, whatever it lacks."""
    found = []
    for number, step in enumerate(steps, at(0) // 1_000):
        best = {"bid_price": Decimal(99), "bid_amount": Decimal(step + 1), "received_ns": at(step) + 7 * is_dated}
        found.append({"time_ns": at(step), "number": number, "sequence": step} | best)
    return table(QUOTE, BYBIT, found)


@pytest.mark.parametrize("is_dated", [True, False])
@pytest.mark.parametrize("has_lost_quote", [True, False])
def test_time_that_a_check_has_refuted_is_filled_only_by_a_source_that_has_more(ours, theirs, is_dated, has_lost_quote):
    steps = [*range(20), *range(21, 40)]
    lost = Range(at(19) + 1, at(21))
    ours.store(QUOTE, recorded_quotes(steps, is_dated=is_dated))
    theirs.store(QUOTE, recorded_quotes(range(40) if has_lost_quote else steps, is_dated=is_dated))
    store_findings(open_catalog(ours.settings), [Finding(BYBIT, "quote", lost=[lost])])
    ours.fill(theirs.data)
    assert ours.missing() == ({} if has_lost_quote else {(BYBIT, "quote"): [lost]})


@pytest.mark.parametrize("kind", [QUOTE, TICK])
def test_a_source_with_the_same_rows_does_not_fill_time_that_the_feed_has_marked_as_lost(ours, theirs, kind):
    lost = Range(at(10), at(20))
    for one in (ours, theirs):
        one.store(kind, local_trades([range(40)]) if kind is TICK else recorded_quotes(range(40), is_dated=False))
    mark_as_lost(ours, kind, lost, "pong")
    assert ours.missing() == {(BYBIT, kind.name): [lost]}
    ours.fill(theirs.data)
    assert ours.missing() == {(BYBIT, kind.name): [lost]}


MS = 1_000_000


def received_quotes(runs, delay_ns, *, has_sequences=True, amount_of=lambda serial: serial + 1, is_dated=False):
    """Return a site's quotes, which the exchange sends 10 ms apart."""
    found = []
    for run in runs:
        for number, serial in enumerate(run, (START_NS + run[0] * 10 * MS + delay_ns) // 1_000):
            sent_ns = START_NS + serial * 10 * MS
            times = {"time_ns": sent_ns + (0 if is_dated else delay_ns), "received_ns": sent_ns + delay_ns}
            best = {"bid_price": Decimal(99), "bid_amount": Decimal(amount_of(serial))}
            found.append(times | best | {"number": number, "sequence": serial + 1 if has_sequences else None})
    return table(QUOTE, BYBIT, found)


def stored_amounts(installation):
    return [int(row["bid_amount"]) for row in installation.rows(QUOTE, BYBIT)]


@pytest.mark.parametrize("has_sequences", [True, False])
@pytest.mark.parametrize(("our_ms", "their_ms"), [(45, 20), (20, 45), (20, 20), (10, 1_910), (1_910, 10)])
@pytest.mark.parametrize("runs", [(range(300), range(700, 900)), (range(300), range(301, 400), range(700, 900))])
def test_quotes_without_an_exchange_time_are_joined_by_their_content(
    ours, theirs, runs, our_ms, their_ms, has_sequences
):
    amounts = random.Random(1).choices(range(1, 5), k=900)
    options = {"has_sequences": has_sequences, "amount_of": amounts.__getitem__}
    ours.store(QUOTE, received_quotes(runs, our_ms * MS, **options))
    theirs.store(QUOTE, received_quotes([range(900)], their_ms * MS, **options))

    ours.fill(theirs.data)

    assert stored_amounts(ours) == amounts
    assert ours.missing() == {}
    assert ours.fill(theirs.data)[BYBIT, "quote"]["added"] == 0


@pytest.mark.parametrize(("our_ms", "their_ms"), [(320, 20), (20, 320)])
def test_a_connection_with_a_single_quote_is_joined_on_both_sides(ours, theirs, our_ms, their_ms):
    ours.store(QUOTE, received_quotes([range(300), [350], range(400, 900)], our_ms * MS))
    theirs.store(QUOTE, received_quotes([range(900)], their_ms * MS))
    ours.fill(theirs.data)
    assert stored_amounts(ours) == list(range(1, 901))
    assert ours.missing() == {}


def test_an_edge_stays_missing_if_several_quotes_of_the_source_could_be_the_stored_one(ours, theirs):
    options = {"has_sequences": False, "amount_of": lambda serial: 1 + serial % 2 if serial < 400 else serial}
    ours.store(QUOTE, received_quotes([range(300), range(700, 900)], 20 * MS, **options))
    theirs.store(QUOTE, received_quotes([range(900)], 45 * MS, **options))
    ours.fill(theirs.data)
    [edge] = ours.missing()[BYBIT, "quote"]
    assert edge.start_ns == START_NS + 3_010 * MS
    assert edge.end_ns < START_NS + 4_100 * MS

    amounts = stored_amounts(ours)
    assert amounts[300:] == list(range(400, 900))
    ours.fill(theirs.data)
    assert stored_amounts(ours) == amounts
    assert ours.missing() == {(BYBIT, "quote"): [edge]}


@pytest.mark.parametrize(("our_ms", "their_ms"), [(320, 20), (20, 320)])
@pytest.mark.parametrize("lost", [range(310, 320), range(380, 390), range(300, 400), range(297, 300), range(400, 403)])
def test_a_sources_own_hole_near_an_edge_hides_no_loss_and_repeats_no_quote(ours, theirs, lost, our_ms, their_ms):
    ours.store(QUOTE, received_quotes([range(300), range(400, 900)], our_ms * MS))
    theirs.store(QUOTE, received_quotes([range(lost.start), range(lost.stop, 900)], their_ms * MS))

    ours.fill(theirs.data)

    amounts = stored_amounts(ours)
    assert amounts == sorted(set(amounts))
    rows = ours.rows(QUOTE, BYBIT)
    for before, after in pairwise(rows):
        if after["sequence"] != before["sequence"] + 1:
            assert intersect(Range(before["time_ns"], after["time_ns"] + 1), ours.missing()[BYBIT, "quote"])


@pytest.mark.parametrize(("our_ms", "their_ms"), [(920, 20), (20, 920)])
def test_deleted_quotes_stay_out_although_the_source_has_received_them_at_other_times(ours, theirs, our_ms, their_ms):
    ours.store(QUOTE, received_quotes([range(300), range(400, 900)], our_ms * MS))
    theirs.store(QUOTE, received_quotes([range(900)], their_ms * MS))
    start, end = (format_ns(START_NS + (serial * 10 + our_ms) * MS) for serial in (450, 550))
    ours.run(data, "delete", BYBIT, "--start", start, "--end", end, "--yes")
    ours.fill(theirs.data)
    assert stored_amounts(ours) == [*range(1, 451), *range(551, 901)]


def test_a_quote_that_only_looks_like_the_stored_one_joins_nothing(ours, theirs):
    options = {"has_sequences": False, "amount_of": lambda serial: 299 if serial == 400 else serial}
    ours.store(QUOTE, received_quotes([range(1, 300), range(700, 900)], 20 * MS, **options))
    theirs.store(QUOTE, received_quotes([range(350, 900)], 45 * MS, **options))
    ours.fill(theirs.data)
    assert stored_amounts(ours) == [*range(1, 300), *range(401, 900)]
    assert ours.missing() == {(BYBIT, "quote"): [Range(START_NS + 3_010 * MS, START_NS + 4_045 * MS + 1)]}


@pytest.mark.parametrize(("their_run", "their_ms"), [(range(295), 620), (range(705, 900), 20)])
def test_a_source_that_lacks_the_stored_quote_at_an_edge_repeats_none_of_its_neighbors(
    ours, theirs, their_run, their_ms
):
    ours.store(QUOTE, received_quotes([range(300), range(700, 900)], 320 * MS, has_sequences=False))
    theirs.store(QUOTE, received_quotes([their_run], their_ms * MS, has_sequences=False))
    ours.fill(theirs.data)
    assert stored_amounts(ours) == [*range(1, 301), *range(701, 901)]
    assert Range(START_NS + 3_310 * MS, START_NS + 7_320 * MS + 1) in ours.missing()[BYBIT, "quote"]


def test_a_faster_source_that_begins_with_the_stored_quote_proves_no_time_before_it(ours, theirs):
    ours.store(QUOTE, received_quotes([range(300), range(700, 900)], 320 * MS))
    theirs.store(QUOTE, received_quotes([range(700, 900)], 20 * MS))
    missing = ours.missing()
    ours.fill(theirs.data)
    assert ours.missing() == missing


def test_a_quote_that_was_lost_between_two_of_one_instant_stays_missing(ours, theirs):
    before = received_quotes([range(300)], 30 * MS)
    ours.store(QUOTE, pa.concat_tables([before, received_quotes([range(301, 600)], 10 * MS)]))
    theirs.store(QUOTE, received_quotes([range(600)], 45 * MS))
    ours.fill(theirs.data)
    assert ours.missing() == {(BYBIT, "quote"): [Range(START_NS + 3_020 * MS, START_NS + 3_020 * MS + 1)]}


def test_the_stored_quotes_of_a_connections_last_second_are_not_filled_again(ours, theirs):
    ours.store(QUOTE, received_quotes([range(300), range(700, 900)], 20 * MS))
    theirs.store(QUOTE, received_quotes([range(900)], 45 * MS))
    mark_as_lost(ours, QUOTE, Range(START_NS + 2_200 * MS, START_NS + 3_020 * MS), "pong")
    ours.fill(theirs.data)
    assert stored_amounts(ours) == list(range(1, 901))


def test_a_state_that_a_new_subscription_repeats_is_filled_at_the_time_when_it_began(ours, theirs):
    repeated = received_quotes([range(700, 900)], 20 * MS, has_sequences=False, amount_of=lambda one: max(one, 700))
    ours.store(QUOTE, pa.concat_tables([received_quotes([range(300)], 20 * MS, has_sequences=False), repeated]))
    sent = [*range(400), 450, *range(701, 900)]
    amount_of = (dict(enumerate(range(1, 401))) | {450: 700} | {one: one for one in range(701, 900)}).__getitem__
    theirs.store(QUOTE, received_quotes([sent], 45 * MS, has_sequences=False, amount_of=amount_of))
    ours.fill(theirs.data)
    assert stored_amounts(ours) == [*range(1, 401), 700, *range(700, 900)]


def test_no_fill_makes_late_quotes_complete(ours, theirs):
    held = Range(at(15), at(25))
    ours.store(QUOTE, recorded_quotes([*range(20), *range(21, 40)], is_dated=False))
    theirs.store(QUOTE, recorded_quotes(range(40), is_dated=False))
    store_findings(open_catalog(ours.settings), [Finding(BYBIT, "quote", lost=[held])])
    assert ours.fill(theirs.data)[BYBIT, "quote"]["added"] == 1
    assert ours.missing() == {(BYBIT, "quote"): [held]}


def test_a_backup_from_before_a_check_does_not_fill_trades_that_their_candle_has_refuted(ours, theirs):
    lost = Range(at(10), at(20))
    for one in (ours, theirs):
        one.store(TICK, local_trades([range(40)]))
    store_findings(open_catalog(ours.settings), [Finding(BYBIT, "tick", lost=[lost])])
    ours.fill(theirs.data)
    assert ours.missing() == {(BYBIT, "tick"): [lost]}


RECEIVED_STEPS = [*range(15), *range(25, 40)]
LOST = Range(at(14) + 1, at(25))


def one_run(kind, steps):
    """Return the rows of a feed that has not noticed a loss."""
    if kind is QUOTE:
        return recorded_quotes(steps, is_dated=True)
    kept = local_trades([range(40)]).filter(pc.field("time_ns").isin([at(step) for step in steps]))
    numbers = pa.array(range(at(0) // 1_000, at(0) // 1_000 + len(kept)))
    return kept.set_column(kept.schema.get_field_index("trade_number"), kept.field("trade_number"), numbers)


def mark_as_lost(installation, kind, lost, witness):
    if witness == "check":
        store_findings(open_catalog(installation.settings), [Finding(BYBIT, kind.name, lost=[lost])])
        return
    writer = BulkWriter(installation.settings)
    view = writer.view(SPANS_TABLE, BYBIT)
    writer.commit(view, view.write(spans_table([loss_row(BYBIT, kind.name, lost, witness)])))


@pytest.mark.parametrize("removal", ["undo", "damage"])
@pytest.mark.parametrize("witness", ["check", "book"])
@pytest.mark.parametrize("kind", [QUOTE, TICK])
def test_lost_time_is_missing_again_when_the_rows_that_filled_it_are_removed(ours, theirs, kind, witness, removal):
    ours.store(kind, one_run(kind, RECEIVED_STEPS))
    theirs.store(kind, one_run(kind, range(40)))
    mark_as_lost(ours, kind, LOST, witness)
    recorded = set(stored_paths(ours.settings, kind.storage.table))
    ours.fill(theirs.data)
    assert ours.missing() == {}

    if removal == "undo":
        ours.run(command, "--undo", theirs.data, "--yes")
    else:
        [filled] = set(stored_paths(ours.settings, kind.storage.table)) - recorded
        flip(filled)
        ours.run(set_aside, "--yes")

    assert len(ours.rows(kind, BYBIT)) == len(one_run(kind, RECEIVED_STEPS))
    assert subtract_all([Range(at(15), at(24) + 1)], ours.missing()[BYBIT, kind.name]) == []


@pytest.mark.parametrize("witness", ["check", "book"])
@pytest.mark.parametrize("kind", [QUOTE, TICK])
def test_a_loss_of_the_source_stays_missing_until_another_source_has_its_rows(ours, theirs, tmp_path, kind, witness):
    theirs.store(kind, one_run(kind, RECEIVED_STEPS))
    mark_as_lost(theirs, kind, LOST, witness)
    ours.fill(theirs.data)
    assert len(ours.rows(kind, BYBIT)) == len(one_run(kind, RECEIVED_STEPS))
    assert ours.missing() == {(BYBIT, kind.name): [LOST]}

    third = Installation(tmp_path / "third")
    third.store(kind, one_run(kind, range(40)))
    ours.fill(third.data)
    assert ours.missing() == {}


@pytest.mark.parametrize("kind", [QUOTE, TICK])
def test_a_backup_from_before_a_check_brings_damaged_rows_back_with_their_loss(ours, theirs, kind):
    lost = Range(at(10), at(30))
    for one in (ours, theirs):
        one.store(kind, one_run(kind, RECEIVED_STEPS))
    mark_as_lost(ours, kind, lost, "check")
    flip(*stored_paths(ours.settings, kind.storage.table))
    ours.run(set_aside, "--yes")

    ours.fill(theirs.data)

    assert len(ours.rows(kind, BYBIT)) == len(one_run(kind, RECEIVED_STEPS))
    assert ours.missing() == {(BYBIT, kind.name): [lost]}


@pytest.mark.parametrize("witness", ["check", "book"])
@pytest.mark.parametrize("kind", [QUOTE, TICK])
def test_a_loss_stays_missing_when_the_file_with_its_mark_is_set_aside(ours, kind, witness):
    for one in (QUOTE, TICK):
        ours.store(one, one_run(one, RECEIVED_STEPS))
    mark_as_lost(ours, kind, LOST, witness)
    flip(*stored_paths(ours.settings, SPANS_TABLE))

    shown = ours.run(set_aside, "--yes")

    assert f"{BYBIT} {kind.name}: the file may have marked a loss" in shown
    assert ours.missing() == {(BYBIT, kind.name): [LOST]}


@pytest.mark.parametrize("kind", [QUOTE, TICK])
def test_a_loss_stays_missing_when_the_file_of_the_newest_commit_is_gone(ours, kind):
    ours.store(kind, one_run(kind, RECEIVED_STEPS))
    mark_as_lost(ours, kind, LOST, "check")
    [marks] = stored_paths(ours.settings, SPANS_TABLE)
    Path(marks).unlink()

    shown = ours.run(set_aside, "--yes")

    assert f"{BYBIT} {kind.name}: the file may have marked a loss" in shown
    assert ours.missing() == {(BYBIT, kind.name): [LOST]}


def newest_of_spans(installation, pattern):
    folder = Path(plain_path(open_table(open_catalog(installation.settings), SPANS_TABLE).location()))
    return max(folder.glob(pattern), key=lambda path: path.stat().st_mtime_ns)


@pytest.mark.parametrize("damaged", ["*.metadata.json", "snap-*.avro"])
@pytest.mark.parametrize("kind", [QUOTE, TICK])
def test_a_loss_stays_missing_when_the_commit_of_its_mark_is_given_up(ours, kind, damaged):
    ours.store(kind, one_run(kind, RECEIVED_STEPS))
    mark_as_lost(ours, kind, LOST, "check")
    newest_of_spans(ours, f"metadata/{damaged}").write_bytes(b"")

    ensure_tables(open_catalog(ours.settings))
    [repair] = rebuild_catalog(ours.settings, wait=lambda _: None)

    assert (repair.table, bool(repair.given_up)) == (SPANS_TABLE, True)
    assert ours.missing() == {(BYBIT, kind.name): [LOST]}


@pytest.mark.parametrize("removed", ["data/**/*.parquet", "metadata/*.metadata.json"])
def test_a_loss_stays_missing_when_the_catalog_and_a_file_of_its_commit_are_gone(ours, removed):
    ours.store(QUOTE, one_run(QUOTE, RECEIVED_STEPS))
    mark_as_lost(ours, QUOTE, LOST, "check")
    newest_of_spans(ours, removed).unlink()
    for path in ours.folder.glob("catalog.db*"):
        path.unlink()

    rebuild_catalog(ours.settings)

    assert open_tables(ours.settings).missing(QUOTE, BYBIT, within=Range(at(1), at(39))) == [LOST]


def test_a_rebuild_that_fails_before_it_has_marked_a_loss_again_is_finished_by_the_next(ours, monkeypatch):
    ours.store(QUOTE, one_run(QUOTE, RECEIVED_STEPS))
    mark_as_lost(ours, QUOTE, LOST, "check")
    newest_of_spans(ours, "metadata/*.metadata.json").write_bytes(b"")

    def refuse(*_):
        raise RetryableError("the catalog does not answer")

    with monkeypatch.context() as patch:
        patch.setattr(dropped_losses, "store_findings", refuse)
        with pytest.raises(RetryableError):
            rebuild_catalog(ours.settings, wait=lambda _: None)
    # A running platform commits other spans meanwhile.
    store_findings(open_catalog(ours.settings), [Finding(BTC, TICK.name, agreeing=[Range(at(0), at(1))])])
    rebuild_catalog(ours.settings, wait=lambda _: None)

    assert ours.missing() == {(BYBIT, QUOTE.name): [LOST]}


def test_a_rebuild_does_not_bring_back_a_mark_that_was_withdrawn(ours):
    ours.store(TICK, one_run(TICK, range(40)))
    mark_as_lost(ours, TICK, LOST, "check")
    store_findings(open_catalog(ours.settings), [Finding(BYBIT, "tick", agreeing=[LOST])])
    store_findings(open_catalog(ours.settings), [Finding(BYBIT, "tick", agreeing=[Range(at(1), at(5))])])
    newest_of_spans(ours, "metadata/*.metadata.json").write_bytes(b"")

    [repair] = rebuild_catalog(ours.settings, wait=lambda _: None)

    assert repair.given_up
    assert ours.missing() == {}


def test_the_spans_go_back_by_themselves_if_the_lost_commit_has_marked_no_new_loss(ours):
    ours.store(QUOTE, one_run(QUOTE, RECEIVED_STEPS))
    mark_as_lost(ours, QUOTE, LOST, "check")
    store_findings(open_catalog(ours.settings), [Finding(BYBIT, "quote", agreeing=[Range(at(1), at(5))])])
    newest_of_spans(ours, "metadata/*.metadata.json").write_bytes(b"")

    ensure_tables(open_catalog(ours.settings))

    assert ours.missing() == {(BYBIT, "quote"): [LOST]}


def test_a_damaged_file_of_checked_time_makes_nothing_missing(ours):
    ours.store(QUOTE, one_run(QUOTE, range(40)))
    store_findings(open_catalog(ours.settings), [Finding(BYBIT, "quote", agreeing=[Range(at(1), at(39))])])
    flip(*stored_paths(ours.settings, SPANS_TABLE))
    ours.run(set_aside, "--yes")
    assert stored_paths(ours.settings, SPANS_TABLE) == []
    assert ours.missing() == {}


def test_the_books_of_an_older_release_fill_holes_although_they_are_unchecked(ours, theirs, monkeypatch):
    ours.store(BOOK, book_rows(OURS))
    with monkeypatch.context() as older:
        older.setattr(manifests, "_UNCERTAIN_RANGES_KEY", "unknown")
        theirs.store(BOOK, book_rows(THEIRS))
    monkeypatch.setattr(inventory, "_UNCHECKED_ROWS_MAX", -1)
    ours.fill(theirs.data)
    assert ours.missing() == {}


def test_a_capture_adds_each_of_its_rows_once(ours, tmp_path):
    path = tmp_path / "HYPERLIQUID.ws.1.0"
    path.write_text(capture())
    added = [{key: one["added"] for key, one in ours.fill(path).items() if key[1] == "tick"} for _ in range(2)]
    assert [list(one.values()) for one in added] == [[1, 1], [0, 0]]


def test_wrong_sources_and_options_are_refused(ours, theirs, tmp_path):
    theirs.store(TICK, trades(THEIRS))
    for arguments, error in (
        ((theirs.data,), "pass --fill"),
        (("--fill", "--replace", theirs.data), "leave --replace"),
        (("--fill", tmp_path), "expected a backup with lake/catalog.db"),
        (("--fill", theirs.data, "--complete"), "options that apply to a backup"),
        (("--fill", theirs.data, "--ticker", "ETH/*"), "expected rows of ETH/"),
    ):
        with pytest.raises((SettingsError, click.UsageError), match=error):
            ours.run(command, *arguments)
    (theirs.data / "source").write_text("simulated\n")
    with pytest.raises(SettingsError, match="holds simulated data"):
        ours.fill(theirs.data)
    assert ours.reader.inventory("*") == []
