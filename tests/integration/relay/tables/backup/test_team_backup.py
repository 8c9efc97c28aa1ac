"""Backup, restore and the rebuilding of a catalog, with PostgreSQL and S3."""

import shutil
from contextlib import closing
from dataclasses import replace

import pytest
import tomlkit
from click.testing import CliRunner

from relay.errors import SettingsError, StorageError
from relay.manager.engine.commands import SaveRealtime
from relay.manager.engine.model import RealtimeJob
from relay.manager.store_sqlite import SqliteJobStore
from relay.model.evidence import LOSS_NUMBER
from relay.model.ranges import Range
from relay.supervisor.folder.moved_tables import adopt_moved_tables
from relay.tables.backup.rebuild import rebuild_catalog
from relay.tables.backup.relocation import relocate_tables
from relay.tables.catalog import open_catalog, open_table
from relay.tables.errors import DamagedTableError
from relay.tables.iceberg.files import file_system, plain_path
from relay.tables.iceberg.recovery import catalog_rows, set_tables
from relay.tables.iceberg.versions import stored_versions, table_location
from relay.tables.reader import open_tables
from relay.tables.verify.marks import Finding, store_findings
from relay.tables.writer import open_writable_tables
from spark_jobs.upkeep.storage_commands import backup, rebuild, restore
from tests.support.keys import Keys
from tests.support.stored.lake import FIRST_DAY_NS, add_ticks, lake_in

BTC = "BTC/USDT.BINANCE"


class Server:
    """Tables on PostgreSQL and S3, and a folder with the small files."""

    def __init__(self, folder, settings, *, is_simulated=False, has_keys=False):
        self.folder = folder
        self.settings = settings
        self.job_table = folder / "manager" / "jobs.sqlite"
        self.job_table.parent.mkdir(parents=True)
        job = {"catalog_uri": settings.catalog_uri, "warehouse": settings.warehouse}
        job["catalog_properties"] = dict(settings.properties)
        if has_keys:
            self.keys = Keys(folder / "keys")
            job["keys_folder"] = str(self.keys.path)
        (folder / "relay.toml").write_text(tomlkit.dumps({"job": job, "gateway": {"simulated": is_simulated}}))

    def run(self, command, *arguments):
        given = [*map(str, arguments), "--config", str(self.folder / "relay.toml"), "--data", str(self.folder)]
        return CliRunner().invoke(command, given, catch_exceptions=False).output

    def add(self, numbers):
        add_ticks(open_writable_tables(self.settings), numbers)


def stored(settings):
    """Return the trade numbers, as any Iceberg engine reads them."""
    with open_catalog(settings) as catalog:
        return sorted(open_table(catalog, "ticks").scan().to_arrow()["trade_number"].to_pylist())


def heads(settings):
    with open_catalog(settings) as catalog:
        return {row.table_name: row.metadata_location for row in catalog_rows(catalog)}


def set_heads(settings, locations):
    with open_catalog(settings) as catalog:
        set_tables(catalog, "market", locations)


def at_once(_seconds):
    pass


@pytest.fixture
def other_tables(team_storage):
    with team_storage.new_tables() as tables:
        yield tables


def test_a_running_server_is_backed_up_and_restored_on_a_new_one(team_tables, other_tables, tmp_path):
    old = Server(tmp_path / "old", team_tables.settings, has_keys=True)
    old.keys.add("alice")
    old.add(range(30))
    copy = tmp_path / "copy"
    with closing(SqliteJobStore(old.job_table)) as store:
        feed = RealtimeJob(BTC, BTC, "BINANCE", 1, resume_after="900", resume_after_ns=FIRST_DAY_NS + 900 * 10**6)
        store.commit([SaveRealtime(feed)])
        old.run(backup, copy)
        old.add(range(30, 40))
        with team_tables.proxy.counting() as requests:
            assert f"relay restore {copy}" in old.run(backup, copy)
        with pytest.raises(SettingsError, match="a manager is using"):
            old.run(restore, copy, "--replace")
    assert len({one.target for one in requests if "/ticks/" in one.target and ".parquet" in one.target}) == 1

    team_tables.store.delete_dir(plain_path(old.settings.warehouse))
    new = Server(tmp_path / "new", other_tables.settings, has_keys=True)
    assert "restored the keys" in new.run(restore, copy)
    new.add(range(40, 45))
    assert stored(new.settings) == list(range(45))
    with closing(open_tables(replace(new.settings, properties=other_tables.reader_properties))) as tables:
        assert [one.rows for one in tables.inventory(BTC)] == [45]
    with closing(SqliteJobStore(new.job_table)) as store:
        assert [job.resume_after for job in store.load().realtime] == ["900"]
    assert "alice" in new.keys.folder.table().users

    # The same backup is a data folder, which knows that its prices are real.
    relocate_tables(lake_in(copy / "lake"))
    assert stored(lake_in(copy / "lake")) == list(range(40))
    assert (copy / "source").read_text() == "live\n"


def test_a_restore_replaces_rows_only_when_told_and_keeps_revoked_keys_out(team_tables, tmp_path):
    server = Server(tmp_path / "server", team_tables.settings, has_keys=True)
    server.add(range(10))
    assert "no recordings and triggers" in server.run(backup, tmp_path / "copy")
    server.add(range(10, 20))
    server.keys.add("later")
    with pytest.raises(SettingsError, match=r"holds the tables .*ticks"):
        server.run(restore, tmp_path / "copy")
    assert stored(server.settings) == list(range(20))
    assert "kept the server's keys" in server.run(restore, tmp_path / "copy", "--replace")
    assert stored(server.settings) == list(range(10))
    assert "later" in server.keys.folder.table().users
    assert not rebuild_catalog(server.settings, wait=at_once), "the replaced versions must not look newer"


def test_a_damaged_backup_and_one_of_other_prices_change_nothing(team_tables, tmp_path):
    (tmp_path / "laptop" / "lake").mkdir(parents=True)
    add_ticks(open_writable_tables(lake_in(tmp_path / "laptop" / "lake")), range(5))
    (tmp_path / "laptop" / "source").write_text("simulated\n")
    server = Server(tmp_path / "server", team_tables.settings)
    with pytest.raises(SettingsError, match="invented prices"):
        server.run(restore, tmp_path / "laptop")
    (tmp_path / "laptop" / "source").write_text("live\n")
    shutil.copytree(tmp_path / "laptop", tmp_path / "damaged")
    next((tmp_path / "damaged").rglob("ticks/data/**/*.parquet")).write_bytes(b"PAR1")
    with pytest.raises(StorageError, match="use another backup"):
        server.run(restore, tmp_path / "damaged")
    assert not team_tables.proxy.requests
    server.run(restore, tmp_path / "laptop")
    assert stored(server.settings) == list(range(5))


def test_a_lost_catalog_stops_the_writer_until_it_is_rebuilt(team_storage, team_tables, tmp_path):
    add_ticks(open_writable_tables(team_tables.settings), range(10))
    server = Server(tmp_path / "server", replace(team_tables.settings, catalog_uri=team_storage.new_catalog()))
    with pytest.raises(SettingsError, match="relay data rebuild-catalog"):
        server.add(range(10, 20))
    assert "ticks: missing; would use" in server.run(rebuild, "--dry-run")
    assert "ticks" not in heads(server.settings)
    assert "ticks: missing; now at" in server.run(rebuild)
    assert heads(server.settings).items() >= {("ticks", heads(team_tables.settings)["ticks"])}
    server.add(range(10, 20))
    assert stored(server.settings) == list(range(20))
    assert server.run(rebuild) == "the catalog is current\n"


def test_a_loss_is_marked_again_when_the_commit_of_its_mark_is_given_up(team_tables):
    settings = team_tables.settings
    open_writable_tables(settings)
    lost = Range(10**18, 10**18 + 10**9)
    store_findings(open_catalog(settings), [Finding("BTC/USDT.BYBIT", "quote", lost=[lost])])
    files, path = file_system(heads(settings)["spans"], settings.properties)
    with files.open_output_stream(path) as damaged:
        damaged.write(b"{")

    [repair] = rebuild_catalog(settings, wait=at_once)

    assert repair.given_up
    [mark] = open_table(open_catalog(settings), "spans").scan().to_arrow().to_pylist()
    assert (Range(mark["start_ns"], mark["end_ns"]), mark["last_number"]) == (lost, LOSS_NUMBER)


def test_a_catalog_from_an_old_dump_is_brought_up_to_date(team_tables):
    settings = team_tables.settings
    writer = open_writable_tables(settings)
    add_ticks(writer, range(1))
    dump = heads(settings)
    for number in range(1, 8):
        add_ticks(writer, range(number, number + 1))
    set_heads(settings, dump)
    with pytest.raises(DamagedTableError, match="relay data rebuild-catalog"):
        stored(settings)
    assert "ticks" in [repair.table for repair in rebuild_catalog(settings, wait=at_once)]
    assert stored(settings) == list(range(8))


def test_a_commit_that_is_under_way_or_has_lost_its_files_is_not_adopted(tmp_path):
    settings = lake_in(tmp_path)
    writer = open_writable_tables(settings)
    add_ticks(writer, range(5))
    before = heads(settings)
    files = set(tmp_path.rglob("ticks/data/**/*.parquet"))
    add_ticks(writer, range(5, 10))
    after = heads(settings)

    set_heads(settings, before)
    assert not rebuild_catalog(settings, wait=lambda _: set_heads(settings, after))

    set_heads(settings, after | {"ticks": before["ticks"]})
    for file in set(tmp_path.rglob("ticks/data/**/*.parquet")) - files:
        file.unlink()
    assert not rebuild_catalog(settings, wait=at_once)
    set_heads(settings, {})
    rebuild_catalog(settings, wait=at_once)
    assert stored(settings) == list(range(5))


def test_of_two_commits_with_one_number_the_catalog_decides_or_the_user_is_warned(tmp_path):
    settings = lake_in(tmp_path)
    add_ticks(open_writable_tables(settings), range(5))
    before = heads(settings)
    add_ticks(open_writable_tables(settings), range(5, 10))
    set_heads(settings, before)
    add_ticks(open_writable_tables(settings), range(5, 7))
    first, second, *_ = stored_versions(table_location(settings.warehouse, "ticks"), {})
    assert first.number == second.number
    assert not rebuild_catalog(settings, wait=at_once)
    set_heads(settings, {})
    [repair] = [one for one in rebuild_catalog(settings, wait=at_once) if one.table == "ticks"]
    assert (repair.version, repair.competing_version) == (first, second)


def test_the_catalog_of_a_data_folder_is_rebuilt_also_at_another_path(tmp_path):
    (tmp_path / "data" / "lake").mkdir(parents=True)
    add_ticks(open_writable_tables(lake_in(tmp_path / "data" / "lake")), range(5))
    (tmp_path / "data").rename(tmp_path / "moved")
    (tmp_path / "moved" / "lake" / "catalog.db").unlink()
    output = CliRunner().invoke(rebuild, ["--data", str(tmp_path / "moved")], catch_exceptions=False).output
    assert "ticks: missing; now at" in output
    settings = lake_in(tmp_path / "moved" / "lake")
    assert not rebuild_catalog(settings, wait=at_once)
    adopt_moved_tables(settings, report=print)
    add_ticks(open_writable_tables(settings), range(5, 8))
    assert stored(settings) == list(range(8))
