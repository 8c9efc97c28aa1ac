"""The jobs' care of the log: retention behind the slowest reader, and a lasting warning about a replaced log."""

import os
import shutil
import time
import uuid
from contextlib import closing
from dataclasses import replace

import pytest
from click.testing import CliRunner
from confluent_kafka.admin import AdminClient

from relay.disk import room
from relay.disk.budget import Budget
from relay.disk.usage import occupied_bytes, write_budget
from relay.eventlog import TICK_TOPIC, TopicSpec, platform_topics
from relay.eventlog.cursor import LogCursor, end_cursor
from relay.eventlog.kafka import KafkaEventLog
from relay.logserver.commands import command
from relay.observability import Counters
from relay.tables.writer import open_writable_tables
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.runtime.state.snapshot import JobSnapshot
from spark_jobs.runtime.state.state_store import StateStore
from spark_jobs.sink.job import SINKS
from spark_jobs.upkeep.log_keeper import LogRetentionThread
from spark_jobs.upkeep.stored_offsets import StoredOffsets, stored_topics
from tests.support.memory_log import MemoryEventLog
from tests.support.servers.log_server import RunningLogServer
from tests.support.stored.lake import lake_in

MINUTE_NS = 60 * 10**9


@pytest.fixture(scope="module")
def log_folder(tmp_path_factory):
    return tmp_path_factory.mktemp("eventlog")


@pytest.fixture(scope="module")
def embedded(log_folder):
    """A log of its own, whose size no other module changes."""
    with closing(RunningLogServer(log_folder, environment={"RELAY_EVENTLOG_AUTO_CREATE_TOPICS": "false"})) as server:
        yield server


@pytest.fixture
def spec():
    return TopicSpec(f"t-{uuid.uuid4()}", 1, 3_600_000)


@pytest.fixture
def log(embedded, spec):
    with closing(KafkaEventLog(embedded.bootstrap_servers, client_id="jobs", held_topics=[spec.name])) as opened:
        opened.ensure_topics([spec])
        yield opened


def _keeper(log, spec, folder, stored=None):
    return LogRetentionThread(
        log,
        [spec.name],
        lambda _: stored or {},
        checkpoint_folder=str(folder / "checkpoints"),
        counters=Counters(),
        specs=[spec],
    )


def _turn_until_settled(keeper):
    for minute in (30, 31):
        keeper.run_once(time.time_ns() + minute * MINUTE_NS)


def test_a_lower_retention_stops_where_the_jobs_are(embedded, log, spec, tmp_path):
    for _ in range(10):
        log.append(spec.name, key=b"k", value=b"v").result(30)
    _alter(embedded, spec, "retention.ms=1000")
    keeper = _keeper(log, spec, tmp_path, {0: 6})
    _turn_until_settled(keeper)
    assert (log.start_offsets(spec.name), keeper.warnings()) == ([6], [])


@pytest.fixture
def _over_budget(embedded, log_folder, log, spec, tmp_path):
    """Log ten segments of one record, in a data folder whose budget lacks the room for three and a half."""
    _alter(embedded, spec, "segment.bytes=100000")
    for _ in range(10):
        log.append(spec.name, key=b"k", value=os.urandom(80_000)).result(30)
    [partition] = log_folder.rglob(f"{spec.name}-0")
    (tmp_path / "run").mkdir()
    (tmp_path / "eventlog").symlink_to(partition.parent)
    log_bytes_max = occupied_bytes(tmp_path / "eventlog") - 280_000
    write_budget(tmp_path, Budget(0, True, 0, 0, raw_bytes_max=0, log_bytes_max=log_bytes_max, yielding_bytes=0))


def _alter(embedded, spec, setting):
    line = ["alter", spec.name, "--set", setting, "--server", f"tcp://{embedded.bootstrap_servers}"]
    assert CliRunner().invoke(command, line, catch_exceptions=False).exit_code == 0


@pytest.mark.parametrize(("stored", "start"), [(10, 4), (2, 2), (0, 0)])
@pytest.mark.usefixtures("_over_budget")
def test_the_oldest_stored_segments_give_way_to_the_budget(embedded, log, spec, tmp_path, stored, start):
    keeper = _keeper(log, spec, tmp_path, {0: stored})
    for _ in range(2):
        _turn_until_settled(keeper)
        assert (log.start_offsets(spec.name), keeper.warnings()) == ([start], [])


@pytest.mark.parametrize("age_minutes", [30, 90], ids=["budget", "retention"])
@pytest.mark.usefixtures("_over_budget")
def test_old_records_stay_while_their_commit_may_be_rolled_back(log, spec, tmp_path, age_minutes):
    stored = {0: 0}
    keeper = _keeper(log, spec, tmp_path, stored)
    first_ns = time.time_ns() + age_minutes * MINUTE_NS
    starts = []
    for seconds, offset in [(0, 1), (59, 3), (60, 3), (120, 2)]:
        stored[0] = offset
        keeper.run_once(first_ns + seconds * 10**9)
        starts += log.start_offsets(spec.name)
    assert starts == [0, 0, 1, 2]


@pytest.mark.usefixtures("_over_budget")
def test_a_retention_in_the_settings_holds_against_the_budget(embedded, log, spec, tmp_path):
    _turn_until_settled(_keeper(log, replace(spec, updates_retention=True), tmp_path, {0: 10}))
    assert log.start_offsets(spec.name) == [0]


@pytest.mark.usefixtures("_over_budget")
def test_a_retention_on_the_broker_holds_against_the_budget(embedded, log, spec, tmp_path):
    _alter(embedded, spec, "retention.ms=7200000")
    _turn_until_settled(_keeper(log, spec, tmp_path, {0: 10}))
    assert log.start_offsets(spec.name) == [0]


def test_a_replaced_log_is_reported_across_restarts_until_it_is_acknowledged(embedded, log, spec, tmp_path):
    def warnings_of_a_new_process():
        keeper = _keeper(log, spec, tmp_path)
        keeper.run_once(time.time_ns())
        return keeper.warnings()

    assert warnings_of_a_new_process() == []
    admin = AdminClient({"bootstrap.servers": embedded.bootstrap_servers})
    admin.delete_topics([spec.name])[spec.name].result()
    log.ensure_topics([spec])
    [warning] = warnings_of_a_new_process()
    assert f"the event log was replaced ({spec.name};" in warning
    assert warnings_of_a_new_process() == [warning]
    assert spec.name in CliRunner().invoke(command, ["acknowledge", "--data", str(tmp_path)]).output
    assert warnings_of_a_new_process() == []


def test_the_jobs_are_where_the_slowest_table_or_snapshot_is(tmp_path):
    def commit(table, job, offset):
        known = tables.offsets(table, job=job, cluster_id=identity.cluster_id, topic_id=identity.topic_id)
        tables.move_offsets(table, known=known, reached=known.advanced({0: offset}))

    lake = lake_in(tmp_path)
    settings = JobSettings(catalog_uri=lake.catalog_uri, warehouse=lake.warehouse, checkpoint_folder=str(tmp_path))
    tables = open_writable_tables(lake)
    memory = MemoryEventLog()
    memory.ensure_topics(platform_topics(prefix="", partitions=1, retention_hours=1))
    identity = memory.identity(TICK_TOPIC)
    jobs = ["history", "ticks", "bars"]
    stored = StoredOffsets(settings, jobs, memory, lambda: True)
    assert [stored(topic) for topic in stored_topics(settings, jobs)] == [{0: 0}] * 6
    for kind in SINKS["ticks"]:
        commit(kind.storage.table, "ticks", 9 if kind.name == "tick" else 7)
    assert StoredOffsets(settings, ["ticks"], memory, lambda: True)(TICK_TOPIC) == {0: 7}
    assert stored(TICK_TOPIC) == {0: 0}
    snapshot = JobSnapshot(identity.cluster_id, identity.topic_id, {TICK_TOPIC: LogCursor({0: 5})}, [])
    StateStore(str(tmp_path), job="bars").save(snapshot)
    assert stored(TICK_TOPIC) == {0: 5}
    assert StoredOffsets(settings, jobs, memory, lambda: False)(TICK_TOPIC) == {}


class TwoDrivers:
    """A driver has stored all ten trades of the log. A job of another driver has read the first four."""

    def __init__(self, folder, log, prefix, job, *, down_hours):
        self.log = log
        self.topic = prefix + TICK_TOPIC
        log.ensure_topics([TopicSpec(self.topic, 1, 3_600_000)])
        for _ in range(10):
            log.append(self.topic, key=b"key", value=b"value").result()
        identity = log.identity(self.topic)
        lake = lake_in(folder)
        tables = open_writable_tables(lake)
        for kind in SINKS["ticks"]:
            table = kind.storage.table
            known = tables.offsets(table, job="ticks", cluster_id=identity.cluster_id, topic_id=identity.topic_id)
            tables.move_offsets(table, known=known, reached=known.advanced({0: 10}))
        cursor = end_cursor(log, self.topic, {0: 4})
        snapshot = JobSnapshot(identity.cluster_id, identity.topic_id, {TICK_TOPIC: cursor}, [])
        StateStore(str(folder), job=job).save(snapshot)
        settings = JobSettings(
            catalog_uri=lake.catalog_uri, warehouse=lake.warehouse, checkpoint_folder=str(folder), topic_prefix=prefix
        )
        self.now_ns = time.time_ns() + down_hours * 3_600 * 10**9
        self.stored = StoredOffsets(settings, ["ticks"], log, lambda: True, clock=lambda: self.now_ns)

    def first_kept(self):
        self.log.trim(self.topic, lambda: self.stored(self.topic), now_ns=self.now_ns)
        return self.log.start_offsets(self.topic)[0]


@pytest.fixture
def prefix():
    return f"{uuid.uuid4().hex}-"


@pytest.fixture
def held_log(embedded, prefix):
    held = [prefix + TICK_TOPIC]
    with closing(KafkaEventLog(embedded.bootstrap_servers, client_id="jobs", held_topics=held)) as opened:
        yield opened


@pytest.mark.parametrize("job", ["bars", "triggers"])
def test_the_log_waits_for_a_job_of_another_driver_until_its_state_is_deleted(tmp_path, held_log, prefix, job):
    drivers = TwoDrivers(tmp_path, held_log, prefix, job, down_hours=24)
    assert drivers.first_kept() == 4
    [warning] = drivers.stored.warnings()
    assert f"delete {job}-state" in warning
    shutil.rmtree(tmp_path / f"{job}-state")
    assert (drivers.first_kept(), drivers.stored.warnings()) == (10, [])


def test_the_log_does_not_wait_for_ever_for_a_job_of_another_driver(tmp_path, held_log, prefix):
    assert TwoDrivers(tmp_path, held_log, prefix, "bars", down_hours=31 * 24).first_kept() == 10


def test_the_log_does_not_wait_for_a_job_of_another_driver_that_has_lost_records(tmp_path, held_log, prefix):
    drivers = TwoDrivers(tmp_path, held_log, prefix, "bars", down_hours=24)
    held_log.delete_before(drivers.topic, {0: 5})
    assert drivers.first_kept() == 10


def test_a_job_of_another_driver_does_not_fill_the_disk(tmp_path, held_log, prefix, monkeypatch):
    drivers = TwoDrivers(tmp_path, held_log, prefix, "bars", down_hours=24)
    monkeypatch.setattr(room, "_free_and_total_bytes", lambda _: (2**29, 2**40))
    assert drivers.first_kept() == 10
