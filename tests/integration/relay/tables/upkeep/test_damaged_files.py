"""A damaged or lost data file gives an error that names it, spreads nowhere, and costs only its own rows."""

import json
import pickle
import random
import shutil
import threading
from collections import Counter
from contextlib import closing, nullcontext, suppress
from datetime import UTC, datetime
from functools import partial

import pyarrow.parquet as pq
import pytest

from benchmarks.trades import invented
from relay.errors import RelayError, RetryableError, SettingsError, StorageError
from relay.model.books.journal import BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.books.validity import MUTE
from relay.model.evidence import UNORDERED_NUMBER, Span, SpanSource
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.ranges import Range, subtract
from relay.observability import Counters
from relay.supervisor.folder.backup import back_up
from relay.tables import catalog
from relay.tables.backup.upload import upload_tables
from relay.tables.catalog import existing_table, open_catalog
from relay.tables.commits.manifests import FILE_SUMMARIES
from relay.tables.errors import DamagedFileError
from relay.tables.iceberg.checked_reads import ChecksumProtection, check_file
from relay.tables.iceberg.files import SyncedFileIO
from relay.tables.iceberg.row_groups import row_groups
from relay.tables.port import FeedRange
from relay.tables.reader import open_tables
from relay.tables.rows.spans import span_row, spans_table, unordered_row
from relay.tables.store.bulk import BulkWriter
from relay.tables.upkeep import set_aside as setting_aside
from relay.tables.upkeep.maintenance import TableMaintenance
from relay.tables.upkeep.set_aside import DamagedFiles
from relay.tables.verify.days import verify_days
from relay.tables.verify.plan import MarketDay
from relay.tables.writer import open_writable_tables
from spark_jobs.imports.cli import command as importing
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.upkeep.deletion.cli import set_aside
from spark_jobs.upkeep.runner import MaintenanceRunner, MaintenanceWork
from tests.integration.spark_jobs.imports.test_import import BTC, EVERYTHING, bar_file, span, without_ids
from tests.integration.spark_jobs.imports.test_import_kinds import capture
from tests.integration.spark_jobs.upkeep.test_deletion import Server
from tests.support.client_world import ready_world
from tests.support.feeds.books import table_of
from tests.support.servers.reader import remote_tables, running_reader
from tests.support.stored.feed_rows import feed_rows, feed_spans, gap_rows
from tests.support.stored.lake import DAY_NS, FIRST_DAY_NS, TICKS, add_ticks, lake_in
from tests.support.stored.stored_files import compact_all, flip, stored_paths, without_checksums

ETH = "ETH/USDT.BINANCE"
DAY = Range(FIRST_DAY_NS, FIRST_DAY_NS + DAY_NS)
as_spark = partial(without_checksums, has_page_checksums=True)
HARMS = {
    "flipped": flip,
    "cut": lambda path: path.write_bytes(path.read_bytes()[:-100]),
    "lost": lambda path: path.unlink(),
}


@pytest.fixture
def lake(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    (tmp_path / "data" / "lake").mkdir(parents=True)
    return Server(tmp_path / "data" / "lake")


def three_files(lake):
    """Store the trades 0 to 29, and return the file with 10 to 19."""
    for first in (0, 10, 20):
        add_ticks(lake.writer, range(first, first + 10))
    return stored_paths(lake.settings, "ticks")[1]


def at(number):
    return FIRST_DAY_NS + number * 10**6


def many_trades(settings, count):
    rows = invented(BTC, count, first=1, start_ns=FIRST_DAY_NS, span_ns=10**12)
    open_writable_tables(settings).append_ticks(rows, reached=TICKS, batch_id=0)
    return rows


def outcomes(path, places, read):
    """Count what a read gives after the flip of a bit at each place."""
    truth = read()
    seen = Counter()
    for place in places:
        flip(path, place, place % 8)
        row_groups.cache_clear()
        try:
            seen["same" if read().equals(truth) else "wrong"] += 1
        except DamagedFileError as error:
            seen["named" if path.name in str(error) else "unnamed"] += 1
        flip(path, place, place % 8)
    return seen


@pytest.mark.release
def test_a_flipped_bit_in_real_quotes_never_gives_wrong_rows_case_storage_01(lake, recorded_data):
    lake.run(importing, str(recorded_data / "books" / "binance-spot-btcusdt-2024.gz"))
    path = max(stored_paths(lake.settings, "quotes"), key=lambda one: one.stat().st_size)
    places = random.Random(1).sample(range(path.stat().st_size), 100)
    seen = outcomes(path, places, partial(lake.reader.snapshot(QUOTE).read, BTC, EVERYTHING))
    assert seen.keys() <= {"named", "same"}
    assert seen["named"] >= 95


@pytest.mark.parametrize("route", ["row groups", "PyIceberg"])
def test_no_flipped_bit_in_pages_their_headers_or_the_footer_gives_wrong_rows(lake, route):
    many_trades(lake.settings, 9_000)
    [path] = stored_paths(lake.settings, "ticks")
    group = pq.read_metadata(path).row_group(0)
    heads = [group.column(place).data_page_offset + 9 for place in range(group.num_columns)]
    size = path.stat().st_size
    read = {
        "row groups": partial(lake.reader.snapshot(TICK).read, BTC, DAY),
        "PyIceberg": existing_table(open_catalog(lake.settings), "ticks").scan().to_arrow,
    }[route]
    seen = outcomes(path, [*heads, *range(0, size, size // 30), *range(size - 2_500, size, 50)], read)
    assert size > 2**16, "so that it has several extents"
    assert seen.keys() <= {"named", "same"}
    assert seen["named"] > 80


def test_a_check_finds_a_flip_of_any_byte_but_those_of_the_mark(lake):
    path = three_files(lake)
    file = SyncedFileIO().new_input(str(path))
    sound = path.read_bytes()
    unnoticed = {}
    for place in range(len(sound)):
        flip(path, place, place % 8)
        with suppress(DamagedFileError):
            unnoticed[place] = check_file(file)
        flip(path, place, place % 8)
    mark = sound.rindex(b"MRC1")
    assert unnoticed == dict.fromkeys(range(mark, mark + 4), ChecksumProtection.PAGES)


def test_the_page_checksums_of_another_engine_are_checked(lake):
    with as_spark():
        many_trades(lake.settings, 3_000)
    [path] = stored_paths(lake.settings, "ticks")
    group = pq.read_metadata(path).row_group(0)
    chunks = {group.column(place).path_in_schema: group.column(place) for place in range(group.num_columns)}
    places = [chunks[name].data_page_offset + chunks[name].total_compressed_size - 9 for name in ("price", "time_ns")]
    assert outcomes(path, places, partial(lake.reader.snapshot(TICK).read, BTC, DAY)) == {"named": 2}
    table = existing_table(open_catalog(lake.settings), "ticks")
    assert outcomes(path, places, table.scan().to_arrow) == {"named": 2}


@pytest.mark.parametrize("harm", ["flipped", "cut", "lost"])
def test_every_reader_names_the_file_and_reads_the_others(lake, harm):
    lake.load(bar_file(range(5)))
    add_ticks(lake.writer, range(10))
    add_ticks(lake.writer, range(10, 20), day=40)
    trades = stored_paths(lake.settings, "ticks")[0]
    [bars] = stored_paths(lake.settings, "ohlc")
    # A file that the newest commit lacks would make the next writer roll its table back.
    lake.fetch(range(9, 10), ticker=ETH)
    HARMS[harm](trades)
    HARMS[harm](bars)
    reads = [
        (trades, lambda: lake.reader.read_ticks(BTC, within=DAY)),
        (trades, lambda: lake.reader.read_numbers(TICK, BTC, within=DAY)),
        (trades, lambda: BulkWriter(lake.settings).view("ticks", BTC).read(DAY)),
        (bars, lambda: lake.bars("close")),
        (bars, lambda: lake.reader.count_bars(BTC, 60, within=EVERYTHING)),
        (bars, lambda: lake.fetch(range(3), close=9)),
        (bars, lambda: lake.writer.check_bars(EVERYTHING)),
    ]
    for path, read in reads:
        with pytest.raises(RetryableError, match=f"{path.name}.*relay data set-aside") as raised:
            read()
        assert str(pickle.loads(pickle.dumps(raised.value))) == str(raised.value)
    assert len(lake.reader.read_ticks(BTC, within=Range(DAY.end_ns, EVERYTHING.end_ns))) == 10


@pytest.mark.parametrize("harm", ["cut", "lost"])
def test_a_file_without_checksums_is_named_too_when_it_cannot_be_read(lake, harm):
    with without_checksums():
        path = three_files(lake)
    HARMS[harm](path)
    with pytest.raises(RetryableError, match=path.name):
        lake.ticks("price")


def test_sql_and_a_readers_client_get_the_name(lake):
    path = three_files(lake)
    flip(path)
    with ready_world(lake.folder) as world, world.client() as client, pytest.raises(RelayError, match=path.name):
        client.sql("SELECT count(DISTINCT ticker), sum(price) FROM ticks")
    with (
        running_reader(lake.settings) as endpoint,
        remote_tables(endpoint) as remote,
        pytest.raises(RelayError, match=path.name) as raised,
    ):
        remote.read_ticks(BTC, within=DAY)
    assert raised.value.code == "STORAGE"


def test_a_large_file_that_was_found_sound_is_checked_again_after_a_change(lake):
    many_trades(lake.settings, 160_000)
    [path] = stored_paths(lake.settings, "ticks")
    snapshot = lake.reader.snapshot(TICK)
    assert path.stat().st_size > 2**20
    assert snapshot.plain_files([(BTC, DAY)]) == [str(path)]
    assert len(snapshot.read(BTC, DAY)) == 160_000
    flip(path, 500_000)
    with pytest.raises(DamagedFileError, match=path.name):
        snapshot.plain_files([(BTC, DAY)])


def test_compaction_leaves_out_a_damaged_file_and_warns_until_it_is_restored(lake):
    path = three_files(lake)
    sound = path.read_bytes()
    flip(path)
    work = MaintenanceWork(is_removing_orphans=False, is_rewriting_old_days=True)
    with closing(MaintenanceRunner(JobSettings(**lake.job, maintenance_small_files_min=2), Counters())) as runner:
        for _ in range(2):
            assert runner.run(work, stopping=threading.Event())
            [left, merged] = stored_paths(lake.settings, "ticks")
            assert (left, pq.read_table(merged)["trade_number"].to_pylist()) == (path, [*range(10), *range(20, 30)])
            assert [path.name in line for line in runner.warnings] == [True]
        path.write_bytes(sound)
        for _ in range(2):
            assert runner.run(work, stopping=threading.Event())
        assert runner.warnings == []
    assert len(stored_paths(lake.settings, "ticks")) == 1
    assert lake.ticks("trade_number") == list(range(30))


def test_a_deletion_does_not_copy_damage(lake):
    path = three_files(lake)
    flip(path)
    with pytest.raises(DamagedFileError, match=path.name):
        lake.delete("--start", "2023-11-14T00:00:00.015Z", "--yes")
    assert path in stored_paths(lake.settings, "ticks")


def test_a_checksum_from_a_rewrite_is_never_taken_for_one_from_the_start(lake):
    def protections():
        return [one.protection for one in lake.reader.check_files("tick", BTC, within=EVERYTHING)]

    for day, writing in enumerate((without_checksums, as_spark, nullcontext)):
        with writing():
            add_ticks(lake.writer, range(100 * day, 100 * day + 10), day=day)
    assert protections() == [ChecksumProtection.NONE, ChecksumProtection.PAGES, ChecksumProtection.FULL]
    rewritten = [ChecksumProtection.SINCE_REWRITE, ChecksumProtection.SINCE_REWRITE, ChecksumProtection.FULL]
    compact_all(lake.settings)
    assert protections() == rewritten
    add_ticks(lake.writer, range(10, 20))
    compact_all(lake.settings)
    lake.delete("--end", "2023-11-14T00:00:00.005Z", "--yes")
    assert protections() == rewritten


def test_a_check_of_a_range_gives_each_of_its_files_a_verdict(lake):
    path = three_files(lake)
    add_ticks(lake.writer, range(30), ticker=ETH)
    lake.load(bar_file(range(5)))
    flip(path)
    found = lake.reader.check_files("tick", BTC, within=Range(at(9), at(20)))
    assert [(one.rows, one.span, bool(one.problem)) for one in found] == [
        (10, Range(at(0), at(9) + 1), False),
        (10, Range(at(10), at(19) + 1), True),
    ]
    assert len(lake.reader.check_files("tick", None, within=EVERYTHING)) == 4
    assert [one.protection for one in lake.reader.check_files("ohlc", BTC, within=span(0, 1))] == [
        ChecksumProtection.FULL
    ]
    assert lake.reader.check_files("book", BTC, within=EVERYTHING) == []


def test_a_backup_takes_no_damaged_file_and_a_restore_gives_none(lake, tmp_path):
    path = three_files(lake)
    back_up(tmp_path / "data", tmp_path / "copy")
    [copy] = (tmp_path / "copy").rglob(path.name)
    sound = path.read_bytes()
    flip(path)
    back_up(tmp_path / "data", tmp_path / "copy")
    assert copy.read_bytes() == sound
    with pytest.raises(StorageError, match=f"{path} is damaged"):
        back_up(tmp_path / "data", tmp_path / "new")
    flip(copy)
    with pytest.raises(StorageError, match=f"{copy} is damaged"):
        upload_tables(tmp_path / "copy" / "lake", lake_in(tmp_path), replace=False)


def test_a_days_digest_survives_a_backup_and_its_restore(lake, tmp_path):
    three_files(lake)
    back_up(tmp_path / "data", tmp_path / "copy")
    (tmp_path / "restored").mkdir()
    restored = lake_in(tmp_path / "restored")
    upload_tables(tmp_path / "copy" / "lake", restored, replace=False)
    day = MarketDay(BTC, Range(FIRST_DAY_NS, FIRST_DAY_NS + DAY_NS), frozenset({"tick"}))
    [before], [after] = (verify_days(open_tables(one), [day]) for one in (lake.settings, restored))
    assert (after.rows, after.digest) == (30, before.digest)


def test_a_sound_file_in_the_place_of_another_differs_from_what_the_table_has_noted(lake):
    path = three_files(lake)
    first = stored_paths(lake.settings, "ticks")[0]
    shutil.copy(first, path)
    [said] = lake.reader.check_data_files(TICK, [BTC], within=EVERYTHING)
    assert [(one.time_ns, one.stored.endswith(path.name)) for one in said.differences] == [(at(10), True)]


def test_quiet_time_that_a_loss_has_withdrawn_stays_unknown_when_the_loss_is_set_aside(lake):
    bodies = []
    journal = BookJournal(BTC, store=bodies.append)
    levels = PriceLevels(0, 0)
    levels.apply_json(b'[["1","1"]]', b'[["2","1"]]', 0)
    journal.snapshot(levels, at(0), at(0), 1, (None, None))
    journal.quiet(at(30_000))
    journal.invalidate(MUTE, at(40_000))
    rows = table_of(bodies)
    writer = BulkWriter(lake.settings)
    view = writer.view("books", BTC)
    for part in (rows[:-1], rows[-1:]):
        writer.commit(view, view.write(part))
    within = Range(at(0), at(60_000))
    unknown = lake.reader.missing(BOOK, BTC, within=within)
    assert unknown == [within]
    flip(stored_paths(lake.settings, "books")[1])
    lake.run(set_aside, "--yes")
    assert lake.reader.missing(BOOK, BTC, within=within) == unknown


def test_a_restore_replaces_a_damaged_file_of_the_same_size(lake, tmp_path):
    path = three_files(lake)
    back_up(tmp_path / "data", tmp_path / "copy")
    flip(path)
    assert upload_tables(tmp_path / "copy" / "lake", lake.settings, replace=True) == path.stat().st_size
    assert lake.ticks("trade_number") == list(range(30))


def test_a_backup_keeps_its_sound_copy_while_the_original_is_set_aside(lake, tmp_path):
    path = three_files(lake)
    sound = path.read_bytes()
    back_up(tmp_path / "data", tmp_path / "copy")
    path.unlink()
    lake.run(set_aside, "--yes")
    for _ in range(2):
        back_up(tmp_path / "data", tmp_path / "copy")
        [copy] = (tmp_path / "copy").rglob(path.name)
        assert (copy.parent.name, copy.read_bytes()) == ("set-aside", sound)
    lake.run(importing, str(copy), "--ticker", BTC, "--fill")
    assert lake.ticks("trade_number") == list(range(30))
    shutil.rmtree(lake.folder / "warehouse/market/ticks/set-aside")
    back_up(tmp_path / "data", tmp_path / "copy")
    assert not copy.exists()


def test_a_dry_run_rolls_no_commit_back(lake, monkeypatch):
    three_files(lake)
    monkeypatch.setattr(catalog, "roll_back", lambda *_: pytest.fail("a dry run has changed a table"))
    assert "found no damaged" in lake.run(set_aside, "--dry-run")


@pytest.mark.parametrize("harm", ["flipped", "lost"])
def test_a_file_is_set_aside_and_kept_and_a_backup_fills_its_time(lake, tmp_path, harm):
    path = three_files(lake)
    back_up(tmp_path / "data", tmp_path / "copy")
    HARMS[harm](path)
    damaged = path.read_bytes() if path.exists() else b""
    shown = lake.run(set_aside, str(path), "--dry-run")
    assert f"{BTC} tick: 10 rows from 2023-11-14T00:00:00.01" in shown
    with pytest.raises(SettingsError, match="nothing was set aside"):
        lake.run(set_aside, str(path), answer="n\n")
    assert path in stored_paths(lake.settings, "ticks")

    lake.run(set_aside, path.name, answer="y\n")
    assert lake.ticks("trade_number") == [*range(10), *range(20, 30)]
    assert lake.reader.missing(TICK, BTC, within=Range(at(1), at(29))) == [Range(at(9), at(20) + 1)]
    [proved] = lake.reader.proved_of([FeedRange(BTC, "tick", DAY)])
    assert subtract(Range(at(1), at(29)), proved) == [Range(at(9), at(20) + 1)], "which is what recordings ask"
    assert lake.reader.offsets("ticks", job="ticks", cluster_id="cluster", topic_id="topic").end_offsets == {0: 30}
    assert (lake.folder / "warehouse/market/ticks/set-aside" / path.name).read_bytes() == damaged
    assert path.name in "".join(one.read_text() for one in (lake.folder / "audit").rglob("*") if one.is_file())

    [report] = json.loads(lake.run(importing, "--fill", "--json", str(tmp_path / "copy")).splitlines()[-1])["series"]
    assert report["ticker"] == BTC
    assert lake.ticks("trade_number") == list(range(30))
    assert lake.reader.missing(TICK, BTC, within=Range(at(1), at(29))) == []


def test_the_messages_of_a_capture_fill_every_kind_again(lake):
    def stored():
        return [(one.ticker, one.kind, one.rows, one.covered) for one in lake.reader.inventory("*")]

    messages = lake.folder / "HYPERLIQUID.ws.1.0"
    messages.write_text(capture())
    lake.run(importing, str(messages))
    before = stored()
    for name in ("ticks", "books"):
        flip(stored_paths(lake.settings, name)[0])
    lake.run(set_aside, "--yes")
    assert len(stored()) == len(before) - 2
    lake.run(importing, str(messages))
    assert stored() == before


def test_a_running_sink_stores_the_trades_of_such_a_file_again(lake):
    flip(three_files(lake))
    lake.run(set_aside, "--yes")
    add_ticks(lake.writer, range(5, 35))
    assert lake.ticks("trade_number") == list(range(35))


def test_a_lost_file_of_the_newest_import_costs_only_its_own_rows(lake):
    lake.load(without_ids(range(0, 3 * 86_400, 43_200)), complete=True)
    days = Range(at(1), at(1) + 2 * DAY_NS)
    first, lost, last = sorted(stored_paths(lake.settings, "ticks"))
    lost.unlink()
    assert lost.name in lake.run(set_aside, "--dry-run")
    lake.run(set_aside, "--yes")
    assert sorted(stored_paths(lake.settings, "ticks")) == [first, last]
    assert lake.reader.missing(TICK, BTC, within=days) == [Range(DAY.end_ns, DAY.end_ns + DAY_NS // 2 + 1)]


def test_files_of_a_disk_that_was_away_are_taken_only_by_name_and_never_removed(lake):
    path = three_files(lake)
    add_ticks(lake.writer, range(30, 40), day=1)
    away = path.parent.rename(lake.folder / "away")
    with pytest.raises(SettingsError, match="is its disk mounted"):
        lake.run(set_aside, "--yes")
    lake.run(set_aside, path.name, "--yes")
    away.rename(path.parent)
    replaced = stored_paths(lake.settings, "ticks")[0]
    compact_all(lake.settings)
    with closing(TableMaintenance(lake.settings)) as tables:
        tables.reclaim_disk_space("ticks")
        tables.remove_orphans("ticks", older_than=datetime.max.replace(tzinfo=UTC))
    assert (path.exists(), replaced.exists()) == (True, False)


def test_a_file_that_is_back_before_the_answer_stays(lake):
    path = three_files(lake)
    away = path.rename(lake.folder / "away")
    with closing(DamagedFiles(lake.settings)) as files:
        found = files.find()
        away.rename(path)
        with pytest.raises(RetryableError, match="is intact by now"):
            files.set_aside(found)
    assert lake.ticks("trade_number") == list(range(30))


def test_a_sound_file_stays_and_an_unknown_one_is_refused(lake):
    path = three_files(lake)
    for names in ([str(path)], []):
        assert "found no damaged or lost file" in lake.run(set_aside, *names, "--yes")
    with pytest.raises(SettingsError, match=r"none is named other\.parquet"):
        lake.run(set_aside, str(path), "other.parquet", "--yes")
    assert len(lake.ticks("price")) == 30


@pytest.mark.parametrize("has_summaries", [True, False])
def test_no_span_or_coverage_goes_on_vouching_for_what_was_set_aside(lake, monkeypatch, has_summaries):
    if not has_summaries:
        monkeypatch.setattr(setting_aside, "summaries_in", lambda *_: FILE_SUMMARIES.empty_table())
    lake.load(bar_file(range(5)))
    [bars] = stored_paths(lake.settings, "ohlc")
    lake.load(bar_file(range(5, 9)))
    writer = BulkWriter(lake.settings)
    for ticker in (BTC, ETH):
        whole_day = span_row(ticker, Span(DAY.start_ns, DAY.end_ns), source=SpanSource.IMPORT, origin="a", kind="quote")
        stored = {"quotes": feed_rows("quote", [ticker], [at(10), at(19)], 1), "spans": spans_table([whole_day])}
        for name, rows in stored.items():
            view = writer.view(name, ticker)
            writer.commit(view, view.write(rows))
    assert lake.reader.missing(QUOTE, BTC, within=DAY) == []
    flip(bars)
    flip(stored_paths(lake.settings, "quotes")[0])
    lake.run(set_aside, "--yes")
    assert lake.covered() == [span(5, 9)]
    assert lake.reader.missing(QUOTE, BTC, within=DAY) == [Range(at(10), at(19) + 1)]
    assert lake.reader.missing(QUOTE, ETH, within=DAY) == []


def test_damaged_evidence_is_set_aside_together_with_damaged_rows(lake):
    lake.load(bar_file(range(5)))
    for name in ("ohlc", "coverage"):
        flip(stored_paths(lake.settings, name)[0])
    lake.run(set_aside, "--yes")
    assert (lake.bars("close"), lake.covered()) == ([], [])


def test_without_its_gaps_a_feed_no_longer_vouches_for_quiet_time(lake):
    add_ticks(lake.writer, range(10))
    lake.writer.merge_spans(feed_spans("tick", [BTC], 9, at(9)))
    after = Range(at(10), at(20))
    assert lake.reader.missing(TICK, BTC, within=after) == []
    lake.writer.append("gaps", gap_rows(BTC), reached=TICKS, batch_id=0)
    flip(stored_paths(lake.settings, "gaps")[0])
    lake.run(set_aside, "--yes")
    assert lake.reader.missing(TICK, BTC, within=after) == [after]


def test_a_mark_of_the_order_stays_when_a_file_of_gaps_is_set_aside(lake):
    add_ticks(lake.writer, range(10))
    lake.writer.merge_spans(spans_table([unordered_row(BTC, at(5), source=SpanSource.FEED)]))
    lake.writer.append("gaps", gap_rows(BTC), reached=TICKS, batch_id=0)
    flip(stored_paths(lake.settings, "gaps")[0])
    lake.run(set_aside, "--yes")
    spans = lake.reader.read_spans(TICK, BTC, within=DAY).to_pylist()
    assert [span["start_ns"] for span in spans if span["last_number"] == UNORDERED_NUMBER] == [at(5)]


def test_in_an_object_store_damage_is_named_and_set_aside(team_tables):
    settings = team_tables.settings
    rows = many_trades(settings, 80_000)
    table = existing_table(open_catalog(settings), "ticks")
    [task] = table.scan().plan_files()
    location = task.file.file_path
    assert task.file.file_size_in_bytes > 2**19, "so that it is read by ranges"
    tables = open_tables(settings)
    assert tables.read_ticks(BTC, within=DAY) == rows
    assert table.scan().to_arrow().cast(rows.schema) == rows
    with table.io.new_input(location).unchecked.open() as source:
        data = bytearray(source.read())
    data[100_000] ^= 1
    table.io.delete(location)
    with table.io.new_output(location).create(overwrite=True) as output:
        output.write(data)
    for read in (partial(tables.read_ticks, BTC, within=DAY), table.scan().to_arrow):
        with pytest.raises(DamagedFileError, match=location.rpartition("/")[2]):
            read()
    with closing(DamagedFiles(settings)) as files:
        [kept] = files.set_aside(files.find())
    with table.io.new_input(kept).unchecked.open() as source:
        assert source.read() == data
    assert len(tables.read_ticks(BTC, within=DAY)) == 0
