"""A manifest or manifest list that has lost its end is an error, and not a table with fewer files."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from relay.errors import StorageError
from relay.tables.backup.relocation import relocate_tables
from relay.tables.catalog import existing_table, open_catalog
from relay.tables.commits.file_changes import FileChange
from relay.tables.errors import DamagedTableError
from relay.tables.iceberg.checked_scans import checked_manifests
from relay.tables.iceberg.files import plain_path
from relay.tables.iceberg.internals import ListWriter
from relay.tables.schema import OHLC_TABLE
from relay.tables.upkeep.orphans import find_orphans
from tests.integration.relay.tables.upkeep.test_compaction import HISTORY
from tests.support.stored.empty_tables import copied_tables
from tests.support.stored.lake import bars, lake_in


def cut_after_header(data):
    return data[: data.index(data[-16:]) + 16]


def cut_within_block(data):
    return data[:-40]


def zeroed_after_header(data):
    return cut_after_header(data).ljust(len(data), b"\0")


@pytest.fixture(params=[cut_after_header, cut_within_block, zeroed_after_header])
def harm(request):
    return request.param


@pytest.fixture(params=["list", "list of a commit without files", "manifest"])
def damaged(request, harm, tmp_path):
    folder = tmp_path / "lake"
    folder.mkdir()
    copied_tables(lake_in(folder)).merge_bars(bars(range(3)), reached=HISTORY, batch_id=0)
    with open_catalog(lake_in(folder)) as catalog:
        table = existing_table(catalog, OHLC_TABLE)
        if request.param == "list of a commit without files":
            FileChange([], []).commit(table, {})
            assert len(table.snapshots()) == 2
    snapshot = table.current_snapshot()
    [manifest] = checked_manifests(snapshot, table.io)
    path = Path(plain_path(manifest.manifest_path if request.param == "manifest" else snapshot.manifest_list))
    path.write_bytes(harm(path.read_bytes()))
    return folder


def test_its_data_files_are_no_orphans(damaged):
    with open_catalog(lake_in(damaged)) as catalog, pytest.raises(DamagedTableError, match="truncated"):
        find_orphans(catalog, OHLC_TABLE, older_than=datetime.now(UTC) + timedelta(days=1))


def test_a_scan_is_not_empty(damaged):
    with open_catalog(lake_in(damaged)) as catalog, pytest.raises(DamagedTableError, match="truncated"):
        existing_table(catalog, OHLC_TABLE).scan().to_arrow()


def test_a_moved_folder_is_refused(damaged, tmp_path):
    moved = damaged.rename(tmp_path / "moved")
    with pytest.raises(StorageError, match="incomplete"):
        relocate_tables(lake_in(moved))


def test_no_file_is_an_orphan_while_a_list_lacks_some_of_its_manifests(tmp_path):
    tables = copied_tables(lake_in(tmp_path))
    for number in range(2):
        tables.merge_bars(bars([number]), reached=HISTORY, batch_id=number)
    with open_catalog(lake_in(tmp_path)) as catalog:
        table = existing_table(catalog, OHLC_TABLE)
        head = table.current_snapshot()
        first, _ = checked_manifests(head, table.io)
        output = table.io.new_output(head.manifest_list)
        with ListWriter(output, head.snapshot_id, head.parent_snapshot_id, head.sequence_number, "deflate") as writer:
            writer.add_manifests([first])
        with pytest.raises(DamagedTableError, match="truncated"):
            find_orphans(catalog, OHLC_TABLE, older_than=datetime.now(UTC) + timedelta(days=1))
