"""A deletion and maintenance free a full disk at once, and the jobs keep their offsets."""

import threading
from contextlib import closing

import pytest

from relay.disk.room import ensure_reserve_file
from relay.observability import Counters
from relay.tables.offsets import SourceOffsets
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.upkeep.runner import MaintenanceRunner, MaintenanceWork
from tests.integration.spark_jobs.upkeep.test_deletion import Server, between, traded
from tests.support.disks import memory_disk
from tests.support.stored.lake import add_ticks, ticks

EARLIER_LOG = SourceOffsets("ticks", "earlier cluster", "topic")


@pytest.fixture
def disk(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    with memory_disk(tmp_path / "disk", 64) as small:
        yield small


@pytest.fixture
def lake(disk):
    """Trades of two logs. The last commit of each keeps its offsets, and names its files."""
    server = Server(disk.folder)
    server.writer.append_ticks(ticks(range(1_000)), reached=EARLIER_LOG.advanced({0: 7}), batch_id=0, known=EARLIER_LOG)
    add_ticks(server.writer, range(1_000, 2_000))
    add_ticks(server.writer, range(2_000, 3_000))
    ensure_reserve_file(disk.folder)
    return server


def _data_files(lake):
    return {path for path in lake.files() if path.suffix == ".parquet"}


def _check_what_is_left(lake, files_before):
    assert not files_before & _data_files(lake)
    assert lake.ticks("trade_number") == list(range(2_500, 3_000))
    for cluster_id, end in (("earlier cluster", 7), ("cluster", 3_000)):
        stored = lake.writer.offsets("ticks", job="ticks", cluster_id=cluster_id, topic_id="topic")
        assert stored.end_offsets == {0: end}
    add_ticks(lake.writer, range(3_000, 3_010))
    assert lake.ticks("trade_number") == list(range(2_500, 3_010))


def test_a_deletion_on_a_full_disk_uses_the_reserve_and_frees_the_files(disk, lake):
    before = _data_files(lake)
    disk.fill()
    assert "their disk space is free" in lake.delete(*between(traded(0, 2_499)), "--yes")
    _check_what_is_left(lake, before)


def test_maintenance_frees_the_files_of_an_earlier_deletion_only_once_the_disk_is_full(disk, lake):
    before = _data_files(lake)
    assert "when the table snapshots expire" in lake.delete(*between(traded(0, 2_499)), "--yes")
    with closing(MaintenanceRunner(JobSettings(**lake.job), Counters())) as runner:
        assert runner.run(MaintenanceWork(), stopping=threading.Event())
        assert before <= _data_files(lake)
        disk.fill(leave=5 * 2**20)
        assert runner.run(MaintenanceWork(), stopping=threading.Event())
        files = lake.files()
        assert runner.run(MaintenanceWork(), stopping=threading.Event())
        assert lake.files() == files
    _check_what_is_left(lake, before)
