"""Tables survive a move, a copy, a power cut and two simultaneous first starts."""

from __future__ import annotations

import os
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from sqlalchemy import event

from relay.errors import StorageError
from relay.supervisor.folder.moved_tables import adopt_moved_tables
from relay.tables.backup import relocation
from relay.tables.catalog import DamagedTableError, open_catalog, open_table
from relay.tables.upkeep.orphans import find_orphans, remove_orphans
from relay.tables.writer import TableWriter, open_writable_tables
from tests.support.stored.lake import TICKS, add_ticks, bars, contents, files_on_disk, lake_in


@pytest.fixture
def old(tmp_path: Path) -> Path:
    (tmp_path / "old").mkdir()
    tables = open_writable_tables(lake_in(tmp_path / "old"))
    add_ticks(tables, range(10))
    for close in (1, 2):
        tables.merge_bars(bars(range(3), close=close, fetched_at_ns=close), reached=TICKS, batch_id=0)
    return tmp_path / "old"


def trades(folder: Path) -> list[int]:
    return contents(lake_in(folder), "ticks", key=("trade_number",))["trade_number"].to_pylist()


def offsets(tables: TableWriter) -> dict[int, int]:
    return dict(tables.offsets("ticks", job="ticks", cluster_id="cluster", topic_id="topic").end_offsets)


def everything(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def clean_up(folder: Path) -> int:
    catalog, tomorrow = open_catalog(lake_in(folder)), datetime.now(UTC) + timedelta(days=1)
    return remove_orphans(catalog, "ticks", find_orphans(catalog, "ticks", older_than=tomorrow))


def test_a_copy_is_written_and_cleaned_up_without_touching_the_original(old: Path):
    before, new = everything(old), shutil.copytree(old, old.with_name("neue Börse"))
    adopt_moved_tables(lake_in(new), report=print)
    tables = open_writable_tables(lake_in(new))
    assert offsets(tables) == {0: 10}
    # More commits than the table keeps metadata files for.
    for number in range(10, 32):
        add_ticks(tables, range(number, number + 1))
    assert clean_up(new) > 0
    assert everything(old) == before
    shutil.rmtree(old)
    assert trades(new) == list(range(32))
    first = open_table(open_catalog(lake_in(new)), "ohlc").snapshots()[0].snapshot_id
    assert contents(lake_in(new), "ohlc", key=("start",), snapshot_id=first)["close"].to_pylist() == [1] * 3


def test_an_interrupted_relocation_is_finished_even_after_another_move(old: Path, monkeypatch):
    middle, point_to = old.rename(old.with_name("middle")), relocation.point_to

    def interrupted(catalog, row, metadata):
        if row.table_name == "ticks":
            raise KeyboardInterrupt
        return point_to(catalog, row, f"file://{metadata}")

    with monkeypatch.context() as patch:
        patch.setattr(relocation, "point_to", interrupted)
        with pytest.raises(KeyboardInterrupt):
            adopt_moved_tables(lake_in(middle), report=print)
    new = middle.rename(old.with_name("new"))
    adopt_moved_tables(lake_in(new), report=print)
    assert trades(new) == list(range(10))
    assert contents(lake_in(new), "ohlc", key=("start",))["close"].to_pylist() == [2] * 3
    adopt_moved_tables(lake_in(new), report=pytest.fail)
    assert list(new.parent.iterdir()) == [new]


def test_a_copy_without_its_data_files_is_refused_by_name(old: Path):
    new = shutil.copytree(old, old.with_name("new"))
    shutil.rmtree(new / "warehouse" / "market" / "ticks" / "data")
    with pytest.raises(StorageError, match=r"market\.ticks is incomplete .* copy the whole data folder"):
        adopt_moved_tables(lake_in(new), report=print)


def test_files_and_folders_are_synced_before_the_catalog_names_them(old: Path, monkeypatch):
    catalog, before, synced, at_commit = open_catalog(lake_in(old)), files_on_disk(old, "ticks"), set(), []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.add(os.fstat(descriptor).st_ino))
    event.listen(catalog.engine, "commit", lambda _: at_commit.append(set(synced)))
    add_ticks(TableWriter(catalog), range(10, 20), day=1)
    written = files_on_disk(old, "ticks") - before
    [data] = [path for path in written if path.suffix == ".parquet"]
    needed = {*written, *(path.parent for path in written), *data.parents[:3]}
    assert {path.stat().st_ino for path in needed} <= at_commit[0]


@pytest.mark.parametrize("kept", [0, 0.5])
@pytest.mark.parametrize("pattern", ["*.metadata.json", "snap-*.avro", "*-m0.avro", "*.parquet"])
def test_a_commit_that_did_not_reach_the_disk_is_rolled_back_with_its_offsets(old: Path, pattern: str, kept: float):
    before = files_on_disk(old, "ticks")
    add_ticks(open_writable_tables(lake_in(old)), range(10, 20))
    [path] = [path for path in files_on_disk(old, "ticks") - before if path.match(pattern)]
    os.truncate(path, int(path.stat().st_size * kept))
    tables = open_writable_tables(lake_in(old))
    assert offsets(tables) == {0: 10}
    add_ticks(tables, range(10, 20))
    assert trades(old) == list(range(20))


def test_a_table_beyond_repair_is_named_and_the_others_work(old: Path):
    for path in (old / "warehouse" / "market" / "ohlc" / "metadata").glob("*.json"):
        path.write_bytes(b"")
    tables = open_writable_tables(lake_in(old))
    add_ticks(tables, range(10, 20))
    assert trades(old) == list(range(20))
    with pytest.raises(DamagedTableError, match=r"market\.ohlc cannot be opened.*restore"):
        tables.merge_bars(bars(range(3)), reached=TICKS, batch_id=0)


def test_simultaneous_first_starts_all_succeed(tmp_path: Path):
    together = threading.Barrier(4)

    def start(_: int) -> TableWriter:
        together.wait()
        return open_writable_tables(lake_in(tmp_path))

    with ThreadPoolExecutor(4) as pool:
        for number, tables in enumerate(list(pool.map(start, range(4)))):
            add_ticks(tables, range(number, number + 1))
    assert trades(tmp_path) == [0, 1, 2, 3]


def test_the_metadata_of_a_start_that_lost_does_not_stop_orphan_removal(old: Path):
    folder = old / "warehouse" / "market" / "ticks"
    (folder / "metadata" / "00000-loser.metadata.json").write_text('{"table-uuid": "another"}')
    (folder / "data" / "orphan.parquet").touch()
    assert clean_up(old) == 1
    assert not (folder / "data" / "orphan.parquet").exists()
