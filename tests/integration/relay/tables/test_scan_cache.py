"""Cached reads return what is stored, whatever has happened to the table since the last read."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from pyiceberg.expressions import AlwaysTrue, EqualTo, GreaterThan, In
from pyiceberg.manifest import DataFile, DataFileContent, ManifestContent, ManifestWriterV2
from pyiceberg.types import StringType

from relay.errors import RetryableError
from relay.tables.backup.relocation import relocate_tables
from relay.tables.catalog import open_catalog
from relay.tables.commits import scan_cache
from relay.tables.commits.scan_cache import read_cached
from relay.tables.iceberg.files import plain_path
from relay.tables.iceberg.recovery import local_tables, roll_back
from relay.tables.read.scans import read_scan
from relay.tables.upkeep.expiry import expire_snapshots
from tests.support.stored.lake import lake_in

NAME = "market.numbers"
COLUMNS = pa.schema([("number", pa.int64()), ("text", pa.string())])
POSITIVE = GreaterThan("number", 0)


@pytest.fixture
def catalog(tmp_path, request):
    (tmp_path / "lake").mkdir()
    with open_catalog(lake_in(tmp_path / "lake")) as catalog:
        catalog.create_namespace_if_not_exists("market")
        catalog.create_table(NAME, COLUMNS, properties={"format-version": getattr(request, "param", "2")})
        yield catalog


def append(catalog, *numbers, text="string"):
    table = catalog.load_table(NAME)
    table.append(pa.table({"number": numbers, "text": pa.array(map(str, numbers), text)}))
    return table


def read(catalog, matching=POSITIVE, column="number"):
    table = catalog.load_table(NAME)
    cached = read_cached(table, matching, COLUMNS).sort_by("number")
    assert cached == read_scan(table.scan(row_filter=matching), COLUMNS, order_by="number").sort_by("number")
    return cached[column].to_pylist()


def test_a_commit_changes_no_earlier_version_and_is_remembered_as_it_was_written(catalog, tmp_path):
    versions = [append(catalog, 1).metadata]
    texts = [versions[0].model_dump_json()]
    for change in (
        lambda table: table.append(pa.table({"number": [2], "text": ["2"]})),
        lambda table: table.delete(EqualTo("number", 1)),
        lambda table: table.transaction().set_properties(key="value").commit_transaction(),
        lambda table: table.update_schema().add_column("more", StringType()).commit(),
        lambda _: expire_snapshots(catalog, "numbers", older_than=datetime.now(UTC), count_max=1),
    ):
        change(catalog.load_table(NAME))
        versions.append(catalog.load_table(NAME).metadata)
        texts.append(versions[-1].model_dump_json())
        with open_catalog(lake_in(tmp_path / "lake")) as other:
            assert other.load_table(NAME).metadata.model_dump_json() == texts[-1]
    assert [version.model_dump_json() for version in versions] == texts
    assert len(set(texts)) == len(texts)


def test_a_table_that_is_dropped_and_created_again_in_a_transaction_can_be_read(catalog):
    append(catalog, 1)
    catalog.drop_table(NAME)
    catalog.create_table_transaction(NAME, COLUMNS).commit_transaction()
    assert read(catalog) == []
    append(catalog, 2)
    assert read(catalog) == [2]


@pytest.mark.parametrize("catalog", ["1", "2"], indirect=True)
def test_appends_deletes_rewrites_and_expiry_by_another_writer_are_seen(catalog, tmp_path):
    with open_catalog(lake_in(tmp_path / "lake")) as other:
        assert read(catalog) == []
        append(other, 0, 1, 2)
        assert read(catalog) == [1, 2]
        table = append(other, 3, text="large_string")
        assert (read(catalog, AlwaysTrue()), read(catalog, In("number", set()))) == ([0, 1, 2, 3], [])
        table.delete(EqualTo("number", 2))
        assert read(catalog) == [1, 3]
        table.overwrite(table.scan().to_arrow())
        assert expire_snapshots(other, "numbers", older_than=datetime.now(UTC), count_max=1)
        assert read(catalog) == [1, 3]
        other.load_table(NAME).delete()
        assert read(catalog) == []
        other.drop_table(NAME)
        other.create_table(NAME, COLUMNS)
        append(other, 4)
        assert read(catalog) == [4]


def test_a_commit_leaves_other_loaded_tables_at_their_version(catalog):
    loaded = catalog.load_table(NAME)
    append(catalog, 1)
    assert loaded.current_snapshot() is None


def test_a_rollback_and_a_move_are_seen(catalog, tmp_path):
    append(catalog, 1)
    table = append(catalog, 2)
    assert read(catalog) == [1, 2]
    Path(plain_path(table.metadata_location)).write_bytes(b"")
    roll_back(catalog, *local_tables(catalog))
    assert read(catalog) == [1]
    append(catalog, 3)
    assert read(catalog) == [1, 3]
    catalog.close()
    settings = lake_in((tmp_path / "lake").rename(tmp_path / "moved"))
    relocate_tables(settings)
    with open_catalog(settings) as moved:
        assert read(moved) == [1, 3]


def test_a_new_column_does_not_inherit_the_values_of_its_namesake(catalog):
    table = append(catalog, 1)
    assert read(catalog, column="text") == ["1"]
    table.update_schema().rename_column("text", "other").commit()
    assert read(catalog, column="text") == [None]
    table.update_schema().add_column("text", StringType()).commit()
    append(catalog, 2)
    assert read(catalog, column="text") == [None, "2"]


@pytest.mark.parametrize("damaged", ["snap-*.avro", "*-m0.avro"])
def test_a_truncated_file_is_an_error_until_it_is_restored(catalog, tmp_path, damaged):
    append(catalog, 1)
    [path] = tmp_path.rglob(damaged)
    whole = path.read_bytes()
    header = whole.index(whole[-16:]) + 16
    for size in (header, header + 20, 100, 0):
        path.write_bytes(whole[:size])
        with pytest.raises(RetryableError, match="damaged"):
            read(catalog)
    path.write_bytes(whole)
    assert read(catalog) == [1]


@pytest.mark.parametrize(("entries_max", "bytes_max"), [(1, 1), (5, 40_000)])
def test_threads_read_small_and_large_files_that_exceed_the_caches(catalog, monkeypatch, entries_max, bytes_max):
    for function, size in ((scan_cache._live_entries, entries_max), (scan_cache._file_rows, bytes_max)):
        function.cache_clear()
        monkeypatch.setattr(function.cache, "_Cache__maxsize", size)
    append(catalog, *range(-10_000, 2))
    for number in range(2, 6):
        append(catalog, number)
    with ThreadPoolExecutor(4) as pool:
        found = pool.map(lambda low: read(catalog, GreaterThan("number", low)), range(-3, 5))
    assert list(found) == [list(range(low + 1, 6)) for low in range(-3, 5)]
    assert scan_cache._file_rows.cache.currsize <= bytes_max


def test_a_delete_file_applies_to_a_cached_data_file(catalog, tmp_path, monkeypatch):
    table = append(catalog, 1, 2, 3)
    assert read(catalog) == [1, 2, 3]
    [task] = table.scan().plan_files()
    pq.write_table(pa.table({"file_path": [task.file.file_path], "pos": [1]}), path := tmp_path / "deletes.parquet")
    deletes = DataFile.from_args(
        content=DataFileContent.POSITION_DELETES,
        file_path=f"file://{path}",
        file_format=task.file.file_format,
        partition=task.file.partition,
        record_count=1,
        file_size_in_bytes=path.stat().st_size,
    )
    deletes.spec_id = task.file.spec_id
    # PyIceberg has no writer of delete manifests.
    monkeypatch.setattr(ManifestWriterV2, "content", lambda _: ManifestContent.DELETES)
    with table.transaction() as change, change.update_snapshot().fast_append() as snapshot:
        snapshot.append_data_file(deletes)
    assert read(catalog) == [1, 3]
