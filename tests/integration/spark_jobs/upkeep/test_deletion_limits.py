"""Only what was meant is destroyed, and only what was stored is kept out."""

import json
import time
from contextlib import closing, contextmanager
from dataclasses import replace

import pyarrow as pa
import pytest

from relay.errors import SettingsError, StorageError
from relay.manager.store_sqlite import SqliteJobStore
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.protocol.v1.recording_pb2 import Recording
from relay.tables.port import FeedRange, SeriesRange
from relay.tables.rows.deleted import Deletion
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from relay.tables.upkeep.deletion import TableDeleter
from relay.tables.upkeep.rewrites import TableRewriter
from relay_client.cli.data import command as data
from spark_jobs.imports.cli import command as importing
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.upkeep.deletion.cleanup import clean_up_deletions
from spark_jobs.upkeep.deletion.refetches import fetch_recordings, would_be_refetched
from spark_jobs.upkeep.deletion.retention import expire_rows
from tests.integration.spark_jobs.imports.test_import import BTC, EVERYTHING, bar_file, span, trade_file
from tests.integration.spark_jobs.upkeep.test_deletion import ETH, Server, traded
from tests.support.servers.manager import ManagerThread
from tests.support.stored.lake import DAY_NS, FIRST_DAY_NS, TICKS, add_ticks, ticks
from tests.support.stored.tables import MemoryTables


@pytest.fixture
def lake(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return Server(tmp_path)


@pytest.fixture
def tables(lake):
    with closing(TableDeleter(lake.settings)) as opened:
        yield opened


@contextmanager
def killed(is_last):
    """End a deletion before the first commit for which `is_last(table, arguments)` holds."""
    commit = TableRewriter._commit

    def dying(self, name, **named):
        if is_last(name, named):
            raise SystemExit(137)
        return commit(self, name, **named)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(TableRewriter, "_commit", dying)
        yield


def before_the_rows(name, named):
    return name in ("ticks", "ohlc") and named.get("old")


def fill(lake, numbers, *, ahead_ns=0):
    """Store old trades that a feed has received just now."""
    rows = ticks(numbers)
    at = rows.schema.get_field_index("received_ns")
    rows = rows.set_column(at, rows.schema.field(at), pa.array([time.time_ns() + ahead_ns] * len(rows)))
    lake.writer.append_ticks(rows, reached=TICKS, batch_id=1)


def blocked_ranges(lake, period=0):
    asked = SeriesRange(BTC, period, EVERYTHING) if period else FeedRange(BTC, "tick", EVERYTHING)
    return lake.reader.deleted_of([asked])[0]


def test_an_import_after_an_interrupted_deletion_stays_also_where_it_repeats_deleted_rows(lake, tables):
    lake.load(trade_file(range(100)))
    with killed(before_the_rows):
        lake.delete("--yes")
    assert len(lake.ticks("price")) == 100
    (lake.folder / "right.csv").write_text(trade_file(range(50, 150)))
    assert "finished the earlier deletion" in lake.run(importing, str(lake.folder / "right.csv"), "--ticker", BTC)
    clean_up_deletions(tables, list, now_ns=time.time_ns() + DAY_NS)
    assert lake.ticks("trade_number") == list(range(50, 150))


def test_a_deletion_that_another_process_has_finished_takes_nothing_more(lake, tables):
    lake.load(trade_file(range(10)))
    with killed(before_the_rows):
        lake.delete("--yes")
    [(name, slow)] = tables.records().items()
    tables.finish()
    lake.load(trade_file(range(10)))
    tables.delete(name, slow)
    assert len(lake.ticks("price")) == 10


def test_bars_that_were_fetched_after_the_order_stay(lake, tables):
    lake.fetch(range(5))
    with killed(before_the_rows):
        lake.delete("--yes")
    lake.fetch(range(3, 7), fetched_at_ns=time.time_ns(), close=9)
    tables.finish()
    assert lake.bars("close") == [9] * 4


def test_a_hole_that_was_filled_after_the_order_stays_and_a_fast_clock_saves_no_row(lake, tables):
    fill(lake, range(10), ahead_ns=DAY_NS)
    with killed(before_the_rows):
        lake.delete("--yes")
    fill(lake, range(10, 15))
    tables.finish()
    assert lake.ticks("trade_number") == list(range(10, 15))


def test_the_same_command_ends_a_deletion_whose_rows_have_gone(lake, tables):
    add_ticks(lake.writer, range(5))
    with killed(lambda _, named: '"is_done":true' in str(named.get("properties"))):
        lake.delete("--kind", "tick", "--yes")
    assert "not finished" in lake.run(data, "deletions")
    assert "finished the earlier deletion" in lake.delete("--kind", "tick", "--yes")
    assert [one.is_done for one in tables.records().values()] == [True]


def test_only_stored_time_is_kept_empty_and_a_feed_still_fills_a_hole(lake):
    add_ticks(lake.writer, range(10, 20))
    add_ticks(lake.writer, range(30, 40))
    lake.load(bar_file([2, 3, 7]))
    lake.delete("--yes")
    assert blocked_ranges(lake) == [traded(10, 19), traded(30, 39)]
    assert blocked_ranges(lake, 60) == [span(2, 4), span(7, 8)]
    assert blocked_ranges(lake, 300) == []

    fill(lake, range(15, 35))
    assert lake.ticks("trade_number") == list(range(20, 30))
    lake.delete("--yes")
    assert blocked_ranges(lake) == [traded(10, 19), traded(20, 29), traded(30, 39)]


def test_a_record_stays_small_however_many_holes_there_were(lake):
    lake.load(bar_file([0, *range(1, 600, 2), 5_000]))
    lake.delete("--yes")
    found = blocked_ranges(lake, 60)
    assert (len(found), found[0].start_ns, found[-1]) == (100, span(0, 1).start_ns, span(5_000, 5_001))


def test_records_are_listed_and_dropped_also_those_of_format_4(lake, tables):
    assert "no deletion" in lake.run(data, "deletions")
    old = Deletion(ETH, "tick", 0, 0, FIRST_DAY_NS, 1)
    tables.delete("old", old)
    assert lake.reader.deleted_of([FeedRange(ETH, "tick", EVERYTHING)]) == [[Range(0, FIRST_DAY_NS)]]
    add_ticks(lake.writer, range(5))
    lake.delete("--yes")
    listed = json.loads(lake.run(data, "deletions", "--json"))
    assert [one["ticker"] for one in listed] == [ETH, BTC]
    with pytest.raises(SettingsError, match="typo"):
        lake.run(data, "deletions", "--drop", "typo")
    for one in listed:
        lake.run(data, "deletions", "--drop", one["id"])
    assert (tables.records(), blocked_ranges(lake)) == ({}, [])
    add_ticks(lake.writer, range(5))
    assert len(lake.ticks("price")) == 5
    assert next((lake.folder / "audit").iterdir()).read_text().count("deletion_dropped") == 2


def test_a_record_lasts_while_a_recording_promises_its_time(lake, tables):
    add_ticks(lake.writer, range(5))
    lake.delete("--yes")
    later_ns = time.time_ns() + 3 * DAY_NS
    promise = Recording(name="*/USDT.BINANCE", kinds=["tick"], since=FIRST_DAY_NS)
    clean_up_deletions(tables, list, now_ns=time.time_ns())
    clean_up_deletions(tables, lambda: None, now_ns=later_ns)
    clean_up_deletions(tables, lambda: [promise], now_ns=later_ns)
    assert blocked_ranges(lake) == [traded(0, 4)]
    others = [
        Recording(name=ETH, kinds=["tick"], since=FIRST_DAY_NS),
        Recording(name=BTC, kinds=["quote"], periods=[60], since=FIRST_DAY_NS),
        Recording(name=BTC, kinds=["tick"], added_at=FIRST_DAY_NS + DAY_NS),
    ]
    [record] = tables.records().values()
    assert would_be_refetched(replace(record, stored=None), others)
    clean_up_deletions(tables, lambda: others, now_ns=later_ns)
    assert tables.records() == {}


def test_maintenance_learns_the_recordings_from_the_manager_that_it_was_told_of(tmp_path):
    path = tmp_path / "jobs.sqlite"
    manager = ManagerThread(lambda: SqliteJobStore(path), MemoryTables(), path, recordings=[{"ticker": BTC}])
    try:
        found = fetch_recordings(JobSettings(manager_request_endpoint=manager.endpoints.requests))
    finally:
        manager.stop()
    assert [one.name for one in found] == [BTC]
    assert fetch_recordings(JobSettings()) is None


def test_a_deletion_names_its_tables_and_leaves_the_others_alone(lake):
    add_ticks(lake.writer, range(5))
    before = {path for path in lake.files() if "books" in path.parts}
    first, *_ = lake.delete("--kind", "tick", "--yes").splitlines()
    assert first.endswith(f"{lake.settings.warehouse}: market.coverage, market.spans, market.ticks, market.gaps")
    assert {path for path in lake.files() if "books" in path.parts} == before


def test_a_batch_that_meets_a_deletion_or_an_import_is_stored_without_their_rows(lake):
    add_ticks(lake.writer, range(5))
    batch = pa.concat_tables([ticks(range(5, 10)), ticks(range(3), ticker=ETH), ticks(range(20, 30), day=1)])
    written = store(FeedBatch(lake.writer.version("ticks"), batch), Policy.APPEND)
    lake.delete("--end", format_ns(FIRST_DAY_NS + DAY_NS), "--yes")
    lake.load(trade_file(range(86_400_020, 86_400_025), id_offset=-86_400_000))
    assert lake.writer.commit_series("ticks", [written], reached=TICKS, batch_id=1, known=None) == 8
    add_ticks(lake.writer, range(25, 32), day=1)
    assert lake.ticks("trade_number") == list(range(20, 32))
    assert len(lake.reader.read_ticks(ETH, within=EVERYTHING)) == 3


def test_the_audit_log_is_created_and_without_it_nothing_is_deleted(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    lake = Server(tmp_path, checkpoint_folder=str(tmp_path / "new" / "checkpoints"))
    add_ticks(lake.writer, range(5))
    (tmp_path / "new").write_text("a file where the folder should be")
    with pytest.raises(StorageError, match="nothing was changed"):
        lake.delete("--yes")
    assert len(lake.ticks("price")) == 5
    (tmp_path / "new").unlink()
    lake.delete("--yes")
    assert "data_deleted" in next((tmp_path / "new" / "audit").iterdir()).read_text()


def add_days(lake, days):
    for day in days:
        add_ticks(lake.writer, range(day, day + 1), day=day)


def expire(tables, days, *, today):
    return expire_rows(tables, {"tick": days}, now_ns=FIRST_DAY_NS + today * DAY_NS + 10**12)


def test_a_fast_clock_expires_nothing_that_the_newest_row_keeps(lake, tables):
    add_days(lake, [0, 5, 9])
    assert expire(tables, 5, today=400) == []
    assert (lake.ticks("trade_number"), blocked_ranges(lake)) == ([5, 9], [Range(0, FIRST_DAY_NS + 4 * DAY_NS)])


def test_a_jump_waits_for_the_operator_although_rows_carry_the_same_clock(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    lake = Server(tmp_path, keep_days={"tick": 5})
    add_days(lake, [5, 9])
    with closing(TableDeleter(lake.settings)) as tables:
        expire(tables, 5, today=9)
        add_days(lake, [400])
        [warning] = expire(tables, 5, today=400)
        assert "391 days of tick" in warning
        assert "relay data expire" in warning
        # With the right clock again, the ordinary steps go on.
        assert expire(tables, 5, today=11) == []
    assert lake.ticks("trade_number") == [9, 400]
    assert "dry run" in lake.run(data, "expire", "--dry-run")
    lake.run(data, "expire", "--yes")
    assert lake.ticks("trade_number") == [400]
    assert "nothing is due" in lake.run(data, "expire")


def test_only_a_new_setting_moves_the_cut_off_back_or_far_ahead(lake, tables):
    add_days(lake, [0, 20, 29, 30])
    expire(tables, 30, today=30)
    assert expire(tables, 30, today=-300) == expire(tables, 30, today=30) == expire(tables, 5, today=30) == []
    assert lake.ticks("trade_number") == [29, 30]
    expire(tables, 20, today=30)
    assert blocked_ranges(lake) == [Range(0, FIRST_DAY_NS + 10 * DAY_NS)]
