"""Maintenance reads the manifests of what is new, and holds a bounded part of a table at a time."""

import os
import threading
from contextlib import closing
from datetime import UTC, datetime

import numpy as np
import pyarrow as pa
import pytest

from relay.model.kinds.book.storage import LEVEL_COLUMNS
from relay.model.ranges import Range
from relay.observability import Counters
from relay.tables.catalog import existing_table, open_catalog
from relay.tables.commits import windows
from relay.tables.commits.file_changes import FileChange
from relay.tables.iceberg.data_files import write_files
from relay.tables.iceberg.files import SyncedFileIO, plain_path
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from relay.tables.upkeep.deletion import TableDeleter
from relay.tables.upkeep.maintenance import CompactionRules, TableMaintenance
from spark_jobs.upkeep.runner import MaintenanceRunner, MaintenanceWork
from tests.integration.relay.tables.upkeep.test_compaction import job_settings
from tests.support.stored.empty_tables import copied_tables
from tests.support.stored.feed_rows import feed_rows
from tests.support.stored.lake import DAY_NS, FIRST_DAY_NS, lake_in, ticks
from tests.support.stored.stored_files import stored_paths

DAYS = (0, 20, 40, 60)
NEVER = threading.Event()


def add(folder, *days):
    with open_catalog(lake_in(folder)) as catalog:
        table = existing_table(catalog, "ticks")
        rows = pa.concat_tables(ticks(range(day, day + 1), day=day) for day in days)
        FileChange(write_files(table.metadata, rows, table.io, is_compact=True)).commit(table, {})


def start_and_run(folder, **settings):
    counters = Counters()
    with closing(
        MaintenanceRunner(job_settings(folder, maintenance_tables=("ticks",), **settings), counters)
    ) as runner:
        assert runner.run(MaintenanceWork(is_rewriting_old_days=True), stopping=NEVER)
    return counters


@pytest.fixture
def folder(tmp_path):
    copied_tables(lake_in(tmp_path))
    add(tmp_path, *DAYS)
    return tmp_path


@pytest.fixture
def opened(folder, monkeypatch):
    """The days whose first manifests have been opened."""
    with open_catalog(lake_in(folder)) as catalog:
        listed = reversed(windows.windows_of(existing_table(catalog, "ticks")))
    days = {window.manifests[0].manifest_path: day for day, window in zip(DAYS, listed, strict=True)}
    found = set()

    def noting(io, location, new_input=SyncedFileIO.new_input):
        if location in days:
            found.add(days[location])
        return new_input(io, location)

    monkeypatch.setattr(SyncedFileIO, "new_input", noting)
    return found


def test_the_first_run_loads_one_window_at_a_time(folder, monkeypatch):
    def counting(table, manifests, files_in=windows.files_in):
        loaded.append(len(manifests))
        return files_in(table, manifests)

    loaded = []
    monkeypatch.setattr(windows, "files_in", counting)
    start_and_run(folder)
    assert set(loaded) == {1}


def test_after_a_restart_only_a_window_that_has_changed_is_read(folder, opened):
    start_and_run(folder)
    assert opened == set(DAYS)
    opened.clear()
    start_and_run(folder)
    assert not opened
    add(folder, 20)
    assert start_and_run(folder).get("maintenance.files.compacted") == 2
    assert opened == {20}


def test_other_rules_or_a_damaged_journal_make_every_window_due(folder, opened):
    start_and_run(folder, maintenance_small_file_mebibytes=1)
    opened.clear()
    start_and_run(folder)
    assert opened == set(DAYS)
    opened.clear()
    (folder / "checkpoints" / "settled.json").write_text("[1")
    start_and_run(folder)
    assert opened == set(DAYS)


def test_an_orphan_in_a_settled_window_goes_once_it_is_old(folder):
    start_and_run(folder)
    orphan = stored_paths(lake_in(folder), "ticks")[0].with_name("left.parquet")
    orphan.touch()
    start_and_run(folder)
    assert orphan.exists()
    os.utime(orphan, (1, 1))
    start_and_run(folder)
    assert not orphan.exists()


def test_a_named_file_in_the_folder_of_another_day_is_no_orphan(folder):
    with open_catalog(lake_in(folder)) as catalog:
        table = existing_table(catalog, "ticks")
        [file] = write_files(table.metadata, ticks(range(99, 100)), table.io)
        file.partition[0] += 40
        FileChange([file]).commit(table, {})
    os.utime(plain_path(file.file_path), (1, 1))
    with closing(TableMaintenance(lake_in(folder))) as tables:
        tables.remove_orphans("ticks", older_than=datetime.now(UTC))
    assert all(path.exists() for path in stored_paths(lake_in(folder), "ticks"))


def test_retention_reads_only_the_oldest_and_the_newest_window(folder, opened):
    with closing(TableDeleter(lake_in(folder))) as tables:
        opened.clear()
        assert tables.stored_times("tick") == Range(FIRST_DAY_NS, FIRST_DAY_NS + 60 * DAY_NS + 60 * 10**6)
    assert opened == {0, 60}


def test_the_levels_of_a_book_bound_what_is_merged_at_once(tmp_path):
    tables = copied_tables(lake_in(tmp_path))
    for number in range(4):
        rows = feed_rows("book", ["BTC/USDT.BINANCE"], [FIRST_DAY_NS + number], number)
        for field in map(rows.field, LEVEL_COLUMNS):
            rows = rows.set_column(rows.column_names.index(field.name), field, pa.array([np.arange(320)], field.type))
        tables.commit_series("books", [store(FeedBatch(tables.version("books"), rows), Policy.APPEND)])
    with closing(TableMaintenance(lake_in(tmp_path))) as maintenance:
        rules = CompactionRules(small_files_min=2, rows_max=100)
        done = maintenance.compact("books", rules, closed_before_ns=2**62, stopping=NEVER)
    assert (done.files_before, done.files_after) == (4, 2)
