"""Backups: whole, incremental, harmless when they fail, and restored without a hole."""

import errno
import os
import random
import shutil
import signal
import subprocess
import sys
from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace

import pytest

from relay.errors import SettingsError, StorageError
from relay.eventlog import TICK_TOPIC
from relay.protocol.envelope import encode_record
from relay.protocol.v1.market_pb2 import Tick
from relay.supervisor.folder.backup import back_up
from relay.tables.backup.relocation import relocate_tables
from relay.tables.reader import open_tables
from relay.tables.writer import open_writable_tables
from spark_jobs.run import STREAMING_JOBS
from tests.integration.spark_jobs.imports.test_import import BTC, bar_file
from tests.integration.spark_jobs.upkeep.test_deletion import Server
from tests.support.feeds.sharded_feeds import FeedLog
from tests.support.stored.lake import FIRST_DAY_NS, add_ticks, lake_in
from tests.support.stored.stream_jobs import DrivenJob

KILLED_WHILE_COPYING = """
import os, pathlib, shutil, signal, sys
from relay.supervisor.folder.backup import back_up
copy = shutil.copyfile
def dying(source, target, **named):
    copy(source, target, **named)
    if str(source).endswith(".parquet"):
        os.kill(os.getpid(), signal.SIGKILL)
shutil.copyfile = dying
back_up(*map(pathlib.Path, sys.argv[1:]))
"""


@pytest.fixture
def data(tmp_path):
    (tmp_path / "data" / "lake").mkdir(parents=True)
    return tmp_path / "data"


@pytest.fixture
def lake(data, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(data.parent))
    lake = Server(data / "lake")
    lake.load(bar_file(range(5)))
    add_ticks(lake.writer, range(30))
    return lake


def rows_in(backup):
    """Restore a copy of a backup, and count its rows."""
    restored = backup.with_name("restored")
    shutil.rmtree(restored, ignore_errors=True)
    shutil.copytree(backup, restored)
    settings = lake_in(restored / "lake")
    relocate_tables(settings)
    with closing(open_tables(settings)) as tables:
        return {one.kind: one.rows for one in tables.inventory(BTC)}


def files_in(folder, pattern="*"):
    return {path: path.stat().st_ino for path in folder.rglob(pattern) if path.is_file()}


def test_the_reserve_is_not_copied(data, lake, tmp_path):
    (data / "reserve").write_bytes(bytes(2**20))
    back_up(data, tmp_path / "copy")
    assert not (tmp_path / "copy" / "reserve").exists()


def test_a_later_backup_copies_only_what_is_new_and_drops_what_is_gone(data, lake, tmp_path):
    copy = tmp_path / "copy"
    (data / "keys").mkdir(mode=0o700)
    (data / "keys" / "old.key").write_text("old")
    whole_bytes = back_up(data, copy)
    before = files_in(copy, "*.parquet")
    add_ticks(lake.writer, range(30, 40))
    (data / "keys" / "old.key").rename(data / "keys" / "new.key")
    assert back_up(data, copy) < whole_bytes
    assert len(files_in(copy, "*.parquet").items() - before.items()) == 1
    assert rows_in(copy) == {"ohlc": 5, "tick": 40}
    assert ([path.name for path in (copy / "keys").iterdir()], (copy / "keys").stat().st_mode & 0o77) == (
        ["new.key"],
        0,
    )

    lake.delete("--kind", "tick", "--yes")
    back_up(data, copy)
    assert (rows_in(copy), files_in(copy / "lake" / "warehouse" / "market" / "ticks", "*.parquet")) == ({"ohlc": 5}, {})


def test_a_full_disk_leaves_the_earlier_backup_as_it_was_and_no_new_one(data, lake, tmp_path, monkeypatch):
    back_up(data, tmp_path / "copy")
    before = files_in(tmp_path / "copy")
    add_ticks(lake.writer, range(30, 40))
    copy = shutil.copyfile

    def filling(source, target):
        copy(source, target)
        if source.suffix == ".parquet":
            raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(shutil, "copyfile", filling)
    for name in ("copy", "new"):
        with pytest.raises(StorageError, match="No space"):
            back_up(data, tmp_path / name)
    assert files_in(tmp_path / "copy") == before
    assert sorted(path.name for path in tmp_path.iterdir()) == ["copy", "data"]


def test_a_killed_backup_pins_no_file_and_leaves_the_earlier_one_usable(data, lake, tmp_path):
    copy = tmp_path / "copy"
    back_up(data, copy)
    add_ticks(lake.writer, range(30, 40))
    killed = subprocess.run([sys.executable, "-c", KILLED_WHILE_COPYING, data, copy], check=False)
    assert killed.returncode == -signal.SIGKILL
    assert {path.stat().st_nlink for path in files_in(data)} == {1}
    assert rows_in(copy) == {"ohlc": 5, "tick": 30}

    left_by_0_3_0 = data / "lake" / "backup-abc"
    left_by_0_3_0.mkdir()
    (left_by_0_3_0 / "catalog.db").touch()
    back_up(data, copy)
    assert (rows_in(copy)["tick"], files_in(copy, "*.part"), left_by_0_3_0.exists()) == (40, {}, False)


def test_every_file_is_synced_before_the_backup_has_its_name(data, lake, tmp_path, monkeypatch):
    synced = set()
    sync = os.fsync

    def noting(descriptor):
        if not (tmp_path / "copy").exists():
            synced.add(os.fstat(descriptor).st_ino)
        sync(descriptor)

    monkeypatch.setattr(os, "fsync", noting)
    back_up(data, tmp_path / "copy")
    assert {path.stat().st_ino for path in (tmp_path / "copy").rglob("*")} <= synced


def test_a_backup_is_of_one_moment_although_files_come_and_go(data, lake, tmp_path, monkeypatch):
    copy = shutil.copyfile

    def racing(source, target):
        if source.suffix == ".parquet" and "ticks" in source.parts:
            monkeypatch.setattr(shutil, "copyfile", copy)
            lake.delete("--kind", "tick", "--yes")
            lake.load(bar_file(range(5, 9)))
            source.unlink()
        return copy(source, target)

    monkeypatch.setattr(shutil, "copyfile", racing)
    back_up(data, tmp_path / "copy")
    assert rows_in(tmp_path / "copy") == {"ohlc": 9}


def test_a_backup_of_a_backup_needs_no_original(data, lake, tmp_path):
    back_up(data, tmp_path / "first")
    shutil.rmtree(data)
    back_up(tmp_path / "first", tmp_path / "second")
    assert rows_in(tmp_path / "second") == {"ohlc": 5, "tick": 30}


def test_no_folder_with_other_rows_is_overwritten(data, lake, tmp_path):
    (tmp_path / "other" / "lake").mkdir(parents=True)
    open_writable_tables(lake_in(tmp_path / "other" / "lake"))
    back_up(tmp_path / "other", tmp_path / "of-other")
    back_up(data, tmp_path / "started")
    (tmp_path / "started" / "run").mkdir()
    refusals = {"other": "new or empty", "of-other": "other tables", "started": "has run", "data/inside": "outside"}
    for name, reason in refusals.items():
        with pytest.raises(SettingsError, match=reason):
            back_up(data, tmp_path / name)
    with pytest.raises(SettingsError, match="no tables"):
        back_up(tmp_path / "typo", tmp_path / "new")


def test_a_damaged_original_does_not_replace_a_good_backup(data, lake, tmp_path):
    back_up(data, tmp_path / "copy")
    next((data / "lake" / "warehouse" / "market" / "ticks").rglob("*.parquet")).write_bytes(b"")
    with pytest.raises(StorageError, match="damaged"):
        back_up(data, tmp_path / "copy")
    assert rows_in(tmp_path / "copy")["tick"] == 30


@pytest.mark.parametrize("pattern", ["*.parquet", "*-m*.avro", "snap-*.avro", "*.metadata.json"])
def test_a_damaged_copy_is_replaced_by_the_next_backup(data, lake, tmp_path, pattern):
    back_up(data, tmp_path / "copy")
    copy = next((tmp_path / "copy" / "lake" / "warehouse" / "market" / "ticks").rglob(pattern))
    intact = copy.read_bytes()
    copy.write_bytes(intact[:100] + bytes([intact[100] ^ 1]) + intact[101:])
    back_up(data, tmp_path / "copy")
    assert (copy.read_bytes(), rows_in(tmp_path / "copy")["tick"]) == (intact, 30)


def test_an_unreadable_manifest_does_not_replace_its_good_copy(data, lake, tmp_path):
    back_up(data, tmp_path / "copy")
    original = next((data / "lake" / "warehouse" / "market" / "ticks").rglob("*-m*.avro"))
    content = original.read_bytes()
    original.write_bytes(content[:-60] + bytes(60))
    with pytest.raises(StorageError, match=f"{original.name} cannot be read"):
        back_up(data, tmp_path / "copy")
    assert rows_in(tmp_path / "copy")["tick"] == 30


def at(number):
    return FIRST_DAY_NS + number * 10**6


def test_with_a_new_log_the_archive_asks_for_what_lies_between_old_trades_and_the_first_new_one(tmp_path):
    feeds = FeedLog(tmp_path, random.Random(1))
    add_ticks(open_writable_tables(feeds.settings.tables()), range(30))
    asked = []
    context = replace(feeds.context(), notifier=SimpleNamespace(send=lambda _, gap: asked.append(gap)))
    archive = DrivenJob(lambda: STREAMING_JOBS["ticks"](context))
    tick = Tick(ticker=BTC, trade_id="100", timestamp=at(100), price=1, amount=1)
    feeds.log.append(TICK_TOPIC, key=BTC.encode(), value=encode_record(tick))
    archive.turn()
    archive.close()
    assert [(gap.from_trade_id, gap.to_trade_id) for gap in asked] == [("30", "99")]
