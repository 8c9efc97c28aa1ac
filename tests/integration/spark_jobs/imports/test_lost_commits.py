"""Time whose imported rows are gone, by damage or by a replacement, never counts as complete."""

import os
import re
import shutil
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

import pytest
from click.testing import CliRunner
from sqlalchemy import Engine, event

from relay.errors import SettingsError, StorageError
from relay.model.ranges import Range, subtract_all
from relay.supervisor.folder.backup import back_up
from relay.tables.backup import rebuild as rebuilding
from relay.tables.catalog import existing_table, open_catalog
from relay.tables.errors import DamagedTableError
from relay.tables.iceberg.files import plain_path
from relay.tables.iceberg.recovery import catalog_rows, point_to
from relay.tables.port import FeedRange
from relay.tables.reader import open_tables
from relay.tables.settings import folder_table_settings
from relay.tables.writer import open_writable_tables
from spark_jobs.imports.cli import command
from spark_jobs.upkeep.storage_commands import rebuild
from tests.integration.spark_jobs.imports.test_fill import Installation
from tests.integration.spark_jobs.imports.test_import import BTC, EVERYTHING, T0, bar_file, span, without_ids

SECOND_NS = 10**9
FIRST = range(60)
SECOND = range(600, 660)


@pytest.fixture
def ours(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setattr(rebuilding, "catalog_timeout_s", lambda _: 0)
    return Installation(tmp_path / "ours")


def seconds(start, end):
    return Range((T0 + start) * SECOND_NS, (T0 + end) * SECOND_NS)


def is_complete(ours, within, kind="tick"):
    [proved] = open_tables(ours.settings).proved_of([FeedRange(BTC, kind, within)])
    return not subtract_all([within], proved)


def trade_count(ours):
    return len(open_tables(ours.settings).read_ticks(BTC, within=EVERYTHING))


def head_file(ours, name, which):
    table = existing_table(open_catalog(ours.settings), name)
    return Path(plain_path(table.metadata_location if which == "metadata" else table.current_snapshot().manifest_list))


def truncate(path):
    os.truncate(path, path.stat().st_size - 40)


def lose_catalog(ours):
    for path in ours.folder.glob("catalog.db*"):
        path.unlink()


class KilledError(BaseException):
    pass


@contextmanager
def killed_at(statement, *, after=0):
    """End the block at a statement to the catalog, once some of its kind have run."""
    seen = count()

    def die(_connection, _cursor, text, *_):
        if text.startswith(statement) and next(seen) == after:
            raise KilledError

    event.listen(Engine, "before_cursor_execute", die)
    try:
        with pytest.raises(KilledError):
            yield
    finally:
        event.remove(Engine, "before_cursor_execute", die)


def rebuilt(ours):
    return CliRunner().invoke(rebuild, ["--data", str(ours.data)], catch_exceptions=False).output


def load_trades(ours, name, times, options=("--complete",)):
    path = ours.data / name
    path.write_text(without_ids(times))
    ours.run(command, path, "--ticker", BTC, *options)


def load_quotes(ours, name, times, *options):
    header = "exchange,symbol,timestamp,local_timestamp,ask_amount,ask_price,bid_price,bid_amount\n"
    micros = [(T0 + second) * 10**6 + 1_000 for second in times]
    rows = (f"binance,BTCUSDT,{one},{one + 900},1,101,100,{one // 10**6 % 997 + 1}\n" for one in micros)
    (ours.data / name).write_text(header + "".join(rows))
    ours.run(command, ours.data / name, "--ticker", BTC, *options)


def restore_alone(ours, backup, name):
    place = Path("lake", "warehouse", "market", name)
    shutil.rmtree(ours.data / place)
    shutil.copytree(backup / place, ours.data / place)


def data_files(folder):
    return {path.name for path in folder.rglob("ticks/data/**/*.parquet")}


@pytest.mark.parametrize("is_catalog_lost", [False, True])
@pytest.mark.parametrize("which", ["metadata", "list"])
def test_a_damaged_import_fails_until_it_is_given_up_and_then_its_time_is_missing(
    ours, tmp_path, which, is_catalog_lost
):
    load_trades(ours, "first.csv", FIRST)
    load_trades(ours, "second.csv", SECOND)
    back_up(ours.data, tmp_path / "backup")
    truncate(head_file(ours, "ticks", which))

    open_writable_tables(ours.settings)
    with pytest.raises(DamagedTableError, match="copy that file back from a backup"):
        existing_table(open_catalog(ours.settings), "ticks").scan().to_arrow()
    with pytest.raises(StorageError):
        back_up(ours.data, tmp_path / "backup")
    assert len(data_files(tmp_path / "backup")) == 2

    if is_catalog_lost:
        lose_catalog(ours)
    assert f"{BTC}: no longer known to be complete" in rebuilt(ours)
    assert trade_count(ours) == len(FIRST)
    assert not is_complete(ours, seconds(620, 621))
    assert rebuilt(ours) == "the catalog is current\n"

    ours.fill(tmp_path / "backup")
    assert trade_count(ours) == len(FIRST) + len(SECOND)
    assert is_complete(ours, seconds(1, 59))
    assert is_complete(ours, seconds(601, 659))


@pytest.mark.parametrize("is_catalog_lost", [False, True])
@pytest.mark.parametrize("name", ["ticks", "ohlc"])
def test_a_table_that_alone_is_restored_loses_the_evidence_of_later_imports(ours, tmp_path, name, is_catalog_lost):
    load_trades(ours, "first.csv", FIRST)
    ours.load(bar_file([0, 1], price=1))
    back_up(ours.data, tmp_path / "backup")
    load_trades(ours, "second.csv", SECOND)
    ours.load(bar_file([5, 6], price=1))
    restore_alone(ours, tmp_path / "backup", name)
    if is_catalog_lost:
        lose_catalog(ours)

    assert f"warning: {name} has lost its commits" in rebuilt(ours)
    covered = open_tables(ours.settings).coverage(BTC, 60, within=EVERYTHING)
    assert (span(5, 7) in covered) == (name != "ohlc")
    assert is_complete(ours, seconds(620, 621)) == (name != "ticks")

    load_trades(ours, "second.csv", SECOND)
    assert trade_count(ours) == len(FIRST) + len(SECOND)
    assert is_complete(ours, seconds(601, 659))
    lose_catalog(ours)
    assert "warning" not in rebuilt(ours)


def test_a_restored_table_is_noticed_without_a_catalog_although_it_has_some_rows_of_the_lost_import(ours, tmp_path):
    load_trades(ours, "first.csv", FIRST)
    back_up(ours.data, tmp_path / "backup")
    load_trades(ours, "longer.csv", range(120))
    restore_alone(ours, tmp_path / "backup", "ticks")
    lose_catalog(ours)
    assert "warning: ticks has lost its commits" in rebuilt(ours)
    assert not is_complete(ours, seconds(90, 91))


@pytest.mark.parametrize("is_catalog_lost", [False, True])
def test_spans_that_alone_are_restored_claim_no_rows_that_were_removed_long_ago(ours, tmp_path, is_catalog_lost):
    load_trades(ours, "first.csv", FIRST)
    load_trades(ours, "second.csv", SECOND)
    back_up(ours.data, tmp_path / "before")
    ours.run(command, "--undo", "second.csv", "--yes")
    load_trades(ours, "third.csv", range(900, 960))
    # A backup has no earlier snapshots, like a table whose snapshots have expired.
    back_up(ours.data, tmp_path / "after")
    restore_alone(ours, tmp_path / "after", "ticks")
    restore_alone(ours, tmp_path / "before", "spans")
    if is_catalog_lost:
        lose_catalog(ours)

    assert "warning: spans has lost its commits" in rebuilt(ours)
    assert not is_complete(ours, seconds(620, 621))
    lose_catalog(ours)
    assert "warning" not in rebuilt(ours)


def test_a_table_that_is_restored_with_the_catalog_loses_the_evidence_of_later_imports(ours, tmp_path):
    load_trades(ours, "first.csv", FIRST)
    back_up(ours.data, tmp_path / "backup")
    load_trades(ours, "second.csv", SECOND)
    restore_alone(ours, tmp_path / "backup", "ticks")
    lose_catalog(ours)
    shutil.copy(tmp_path / "backup" / "lake" / "catalog.db", ours.folder)
    assert "warning: ticks has lost its commits" in rebuilt(ours)
    assert not is_complete(ours, seconds(620, 621))


def test_a_lost_catalog_does_not_get_the_version_of_an_import_that_was_killed(ours):
    load_trades(ours, "first.csv", FIRST)
    with killed_at("UPDATE iceberg_tables"):
        load_trades(ours, "killed.csv", range(900, 910))
    load_trades(ours, "second.csv", SECOND)
    lose_catalog(ours)
    assert "has lost" not in rebuilt(ours)
    assert trade_count(ours) == len(FIRST) + len(SECOND)
    assert is_complete(ours, seconds(601, 659))


def test_a_repeated_import_relies_on_the_rows_of_its_killed_first_run(ours, tmp_path):
    load_trades(ours, "first.csv", FIRST)
    back_up(ours.data, tmp_path / "backup")
    with killed_at("UPDATE iceberg_tables", after=1):
        load_trades(ours, "second.csv", SECOND)
    assert trade_count(ours) == len(FIRST) + len(SECOND)
    load_trades(ours, "second.csv", SECOND)
    restore_alone(ours, tmp_path / "backup", "ticks")
    lose_catalog(ours)
    assert "warning: ticks has lost its commits" in rebuilt(ours)
    assert not is_complete(ours, seconds(620, 621))


def test_a_new_table_for_a_removed_folder_is_unreadable_until_its_evidence_is_withdrawn(ours):
    load_trades(ours, "first.csv", FIRST)
    shutil.rmtree(ours.folder / "warehouse" / "market" / "ticks")
    lose_catalog(ours)
    with killed_at("UPDATE iceberg_tables", after=1):
        rebuilding.rebuild_catalog(ours.settings)
    with pytest.raises(DamagedTableError):
        trade_count(ours)
    rebuilt(ours)
    assert trade_count(ours) == 0
    assert not is_complete(ours, seconds(20, 21))


def test_a_table_without_metadata_is_refused_until_its_folder_is_given_up(ours):
    load_trades(ours, "first.csv", FIRST)
    folder = ours.folder / "warehouse" / "market" / "ticks"
    shutil.rmtree(folder / "metadata")
    lose_catalog(ours)
    with pytest.raises(StorageError, match="move that folder away"):
        rebuilding.rebuild_catalog(ours.settings)
    shutil.rmtree(folder)
    assert "warning: ticks has lost its commits" in rebuilt(ours)
    assert not is_complete(ours, seconds(20, 21))
    assert rebuilt(ours) == "the catalog is current\n"


def test_a_damaged_copy_is_not_taken_back_in_the_folder_of_its_original(ours, tmp_path):
    load_trades(ours, "first.csv", FIRST)
    load_trades(ours, "second.csv", SECOND)
    copy = shutil.copytree(ours.folder, tmp_path / "copy")
    truncate(copy / head_file(ours, "ticks", "metadata").relative_to(ours.folder))
    before = set((ours.folder / "warehouse").rglob("*"))
    with pytest.raises(StorageError, match="only where it was written"):
        rebuilding.rebuild_catalog(folder_table_settings(copy))
    assert set((ours.folder / "warehouse").rglob("*")) == before


def test_a_rebuild_leaves_a_table_alone_that_commits_while_it_waits(ours):
    load_trades(ours, "first.csv", FIRST)
    with killed_at("UPDATE iceberg_tables"):
        load_trades(ours, "in_progress.csv", SECOND)
    [in_progress] = [one.version for one in rebuilding.rebuild_catalog(ours.settings, dry_run=True)]

    def commit_and_expire(_):
        load_trades(ours, "second.csv", SECOND)
        Path(plain_path(in_progress.location)).unlink()

    assert rebuilding.rebuild_catalog(ours.settings, wait=commit_and_expire) == []
    assert trade_count(ours) == len(FIRST) + len(SECOND)


def test_a_version_that_was_given_up_raises_no_second_alarm(ours):
    load_trades(ours, "first.csv", FIRST)
    load_trades(ours, "second.csv", SECOND)
    truncate(head_file(ours, "ticks", "metadata"))
    rebuilt(ours)
    lose_catalog(ours)
    assert "warning" not in rebuilt(ours)
    load_trades(ours, "second.csv", SECOND)
    lose_catalog(ours)
    assert "warning" not in rebuilt(ours)
    assert is_complete(ours, seconds(601, 659))


def test_an_import_without_evidence_is_not_rolled_back_unasked_and_stays_in_the_backup(ours, tmp_path):
    load_trades(ours, "first.csv", FIRST, options=())
    load_trades(ours, "second.csv", SECOND, options=())
    back_up(ours.data, tmp_path / "backup")
    damaged = head_file(ours, "ticks", "metadata")
    truncate(damaged)

    with pytest.raises(DamagedTableError, match=damaged.name):
        load_trades(ours, "third.csv", range(900, 960))
    with pytest.raises(StorageError, match=damaged.name):
        back_up(ours.data, tmp_path / "backup")
    assert len(data_files(tmp_path / "backup")) == 2


def test_a_table_that_the_catalog_has_lost_stays_in_the_backup(ours, tmp_path):
    load_trades(ours, "first.csv", FIRST)
    back_up(ours.data, tmp_path / "backup")
    open_catalog(ours.settings).drop_table(("market", "ticks"))
    with pytest.raises(SettingsError, match="rebuild-catalog"):
        back_up(ours.data, tmp_path / "backup")
    assert len(data_files(tmp_path / "backup")) == 1


def test_a_rebuild_that_fails_while_it_adds_tables_adds_none(ours):
    load_trades(ours, "first.csv", FIRST)
    lose_catalog(ours)
    with killed_at("INSERT INTO iceberg_tables", after=12):
        rebuilding.rebuild_catalog(ours.settings)
    assert catalog_rows(open_catalog(ours.settings)) == []


def test_damaged_spans_do_not_go_back_to_claim_the_rows_of_an_import_that_was_undone(ours):
    load_trades(ours, "first.csv", FIRST)
    load_trades(ours, "second.csv", SECOND)
    ours.run(command, "--undo", "second.csv", "--yes")
    damaged = head_file(ours, "spans", "list")
    truncate(damaged)

    open_writable_tables(ours.settings)
    assert head_file(ours, "spans", "list") == damaged
    assert "warning: spans has lost its commits" in rebuilt(ours)
    assert trade_count(ours) == len(FIRST)
    assert not is_complete(ours, seconds(620, 621))


def test_a_lost_catalog_alone_withdraws_nothing(ours):
    load_trades(ours, "first.csv", FIRST)
    ours.load(bar_file([0, 1, 9], price=1))
    ours.load(bar_file([0, 1, 9], price=1), complete=True)
    load_quotes(ours, "quotes.csv", range(180), "--fill", "--accept-doubts")
    load_trades(ours, "second.csv", SECOND)
    ours.run(command, "--undo", "second.csv", "--yes")
    lose_catalog(ours)
    assert "warning" not in rebuilt(ours)
    assert is_complete(ours, seconds(1, 59))
    assert is_complete(ours, seconds(1, 179), "quote")
    assert span(0, 10) in open_tables(ours.settings).coverage(BTC, 60, within=EVERYTHING)


@pytest.mark.parametrize("is_catalog_lost", [False, True])
@pytest.mark.parametrize("steps", range(3))
def test_a_rebuild_that_is_killed_claims_no_removed_rows_and_is_finished_by_the_next(
    ours, monkeypatch, steps, is_catalog_lost
):
    load_trades(ours, "first.csv", FIRST)
    load_trades(ours, "second.csv", SECOND)
    ours.run(command, "--undo", "second.csv", "--yes")
    truncate(head_file(ours, "spans", "list"))
    if is_catalog_lost:
        lose_catalog(ours)
    done = count()

    def point_and_die(*arguments):
        is_moved = point_to(*arguments)
        if next(done) == steps:
            raise KilledError
        return is_moved

    monkeypatch.setattr(rebuilding, "point_to", point_and_die)
    with pytest.raises(KilledError):
        rebuilding.rebuild_catalog(ours.settings)
    monkeypatch.setattr(rebuilding, "point_to", point_to)

    open_writable_tables(ours.settings)
    with suppress(DamagedTableError):
        assert not is_complete(ours, seconds(620, 621))
    rebuilt(ours)
    assert trade_count(ours) == len(FIRST)
    assert not is_complete(ours, seconds(620, 621))
    assert rebuilt(ours) == "the catalog is current\n"


def test_an_import_of_bars_with_a_torn_metadata_file_is_not_rolled_back_unasked(ours):
    ours.load(bar_file([0, 1], price=1))
    ours.load(bar_file([5, 6], price=1))
    truncate(head_file(ours, "ohlc", "metadata"))

    open_writable_tables(ours.settings)
    with pytest.raises(DamagedTableError, match="copy that file back from a backup"):
        existing_table(open_catalog(ours.settings), "ohlc")
    assert "warning: ohlc has lost its commits" in rebuilt(ours)
    assert span(5, 7) not in open_tables(ours.settings).coverage(BTC, 60, within=EVERYTHING)


@pytest.mark.parametrize("pattern", [rb'"current-snapshot-id":\d{6}', rb'"name":"amount', rb'"snapshots'])
def test_a_changed_bit_in_a_metadata_file_fails_reads_and_leaves_the_backup(ours, tmp_path, pattern):
    load_trades(ours, "first.csv", FIRST)
    back_up(ours.data, tmp_path / "backup")
    kept = data_files(tmp_path / "backup")
    path = head_file(ours, "ticks", "metadata")
    content = bytearray(path.read_bytes())
    content[re.search(pattern, content).end() - 1] ^= 1
    path.write_bytes(content)

    with pytest.raises(DamagedTableError, match="differs from its checksum"):
        trade_count(ours)
    with pytest.raises(StorageError, match="differs from its checksum"):
        back_up(ours.data, tmp_path / "backup")
    assert data_files(tmp_path / "backup") == kept

    shutil.copy(next((tmp_path / "backup").rglob(path.name)), path)
    assert trade_count(ours) == len(FIRST)


def test_a_metadata_file_of_another_writer_without_its_current_snapshot_is_no_empty_table(ours):
    load_trades(ours, "first.csv", FIRST)
    path = head_file(ours, "ticks", "metadata")
    theirs = re.sub(rb',"market-relay-crc32":"\w+"', b"", path.read_bytes())
    path.write_bytes(theirs)
    assert trade_count(ours) == len(FIRST)
    path.write_bytes(theirs.replace(b'"snapshots"', b'"snapshotr"'))
    with pytest.raises(DamagedTableError, match="lacks its current snapshot"):
        trade_count(ours)


@pytest.mark.parametrize("first_options", [[], ["--fill"]])
def test_a_gap_in_a_file_that_replaces_quotes_is_missing(ours, first_options):
    load_quotes(ours, "whole.csv", range(180), *first_options)
    assert is_complete(ours, seconds(1, 179), "quote")
    load_quotes(ours, "holed.csv", [*range(60), *range(120, 180)], "--replace")
    assert is_complete(ours, seconds(1, 59), "quote")
    assert not is_complete(ours, seconds(90, 91), "quote")
    assert is_complete(ours, seconds(121, 179), "quote")
