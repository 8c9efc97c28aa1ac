"""A manifest or manifest list that has lost its end is an error. It never reads as a table with fewer files."""

from datetime import UTC, datetime, timedelta

import pytest

from relay.errors import StorageError
from relay.tables.backup.relocation import relocate_tables
from relay.tables.catalog import existing_table, open_catalog
from relay.tables.errors import DamagedTableError
from relay.tables.schema import OHLC_TABLE
from relay.tables.upkeep.orphans import find_orphans
from tests.integration.relay.tables.test_compaction import HISTORY
from tests.support.empty_tables import copied_tables
from tests.support.lake import bars, lake_in


def cut_after_header(data):
    return data[: data.index(data[-16:]) + 16]


def cut_within_block(data):
    return data[:-40]


def zeroed_after_header(data):
    return cut_after_header(data).ljust(len(data), b"\0")


@pytest.fixture(params=[cut_after_header, cut_within_block, zeroed_after_header])
def harm(request):
    return request.param


@pytest.fixture(params=["list", "manifest"])
def damaged(request, harm, tmp_path):
    folder = tmp_path / "lake"
    folder.mkdir()
    copied_tables(lake_in(folder)).merge_bars(bars(range(3)), reached=HISTORY, batch_id=0)
    is_list = request.param == "list"
    [path] = [one for one in folder.rglob("*.avro") if one.name.startswith("snap-") == is_list]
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
