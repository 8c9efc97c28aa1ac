"""A manifest or a list of manifests with a changed bit is refused before it is decoded."""

import random
from pathlib import Path

import pytest

from relay.tables.catalog import existing_table, open_catalog
from relay.tables.errors import DamagedTableError
from relay.tables.iceberg.avro_files import is_readable_avro, rewritten_avro
from relay.tables.iceberg.checked_scans import checked_entries, checked_manifests, read_complete_avro
from relay.tables.writer import open_writable_tables
from tests.support.stored.lake import add_ticks, lake_in


@pytest.fixture
def table(tmp_path):
    settings = lake_in(tmp_path)
    add_ticks(open_writable_tables(settings), range(10))
    return existing_table(open_catalog(settings), "ticks")


def path_of(table, which):
    [manifest] = checked_manifests(table.current_snapshot(), table.io)
    location = manifest.manifest_path if which == "manifest" else table.current_snapshot().manifest_list
    return Path(location.removeprefix("file://"))


@pytest.mark.parametrize("which", ["manifest", "list"])
def test_every_changed_bit_is_noticed(table, which):
    path = path_of(table, which)
    sound = path.read_bytes()
    chance = random.Random(1)
    for place in [*chance.sample(range(len(sound)), 300), *range(len(sound) - 40, len(sound))]:
        damaged = bytearray(sound)
        damaged[place] ^= 1 << chance.randrange(8)
        path.write_bytes(damaged)
        with pytest.raises(DamagedTableError, match="copy that file back from a backup"):
            read_complete_avro(table.io, str(path))
        assert not is_readable_avro(bytes(damaged))


def test_a_manifest_of_another_writer_is_read_and_a_rewritten_one_gets_a_checksum(table):
    [manifest] = checked_manifests(table.current_snapshot(), table.io)
    path = path_of(table, "manifest")
    ours = path.read_bytes()
    theirs = ours.replace(ours[-16:], random.Random(1).randbytes(16))
    path.write_bytes(theirs)
    assert [entry.data_file.record_count for entry in checked_entries(manifest, table.io)] == [10]
    assert rewritten_avro(theirs, lambda *_: None)[-16:-8] == ours[-16:-8]
