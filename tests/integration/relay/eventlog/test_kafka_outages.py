"""The event log on a broker that creates topics on demand, loses its tail, or removes records during a read."""

from __future__ import annotations

import shutil
import uuid
from contextlib import closing

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from relay.errors import RetryableError
from relay.eventlog import TopicSpec, access
from relay.eventlog.cursor import end_cursor, surviving_offsets
from relay.eventlog.kafka import KafkaEventLog
from relay.supervisor import kafka_server
from tests.support.servers.kafka import RunningKafka

pytestmark = pytest.mark.kafka


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    """A broker with Kafka's own defaults for topic creation and timestamps."""
    defaults = "auto.create.topics.enable=true\nlog.message.timestamp.type=CreateTime\n"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(kafka_server, "_PROPERTIES", kafka_server._PROPERTIES + defaults)
        running = RunningKafka(tmp_path_factory.mktemp("kafka"))
        yield running
        running.process.kill()


@pytest.fixture
def log(broker):
    with closing(KafkaEventLog(broker.bootstrap_servers, client_id="test")) as opened:
        yield opened


@pytest.fixture
def topic(log):
    name = uuid.uuid4().hex
    log.ensure_topics([TopicSpec(name, 1, -1)])
    return name


def append(log, topic, numbers):
    return [log.append(topic, key=b"k", value=b"%d" % number) for number in numbers]


def test_asking_for_a_topic_does_not_create_it(log):
    with pytest.raises(RetryableError):
        log.prepare("asked-for")
    log.ensure_topics([TopicSpec("asked-for", 6, -1)])
    assert log.identity("asked-for").partitions == 6


def test_a_record_has_the_time_at_which_the_broker_appended_it(broker, log, topic):
    append(log, topic, [0])[0].result(60)
    late = Producer({"bootstrap.servers": broker.bootstrap_servers})
    late.produce(topic, b"1", timestamp=1_000)
    assert late.flush(60) == 0
    first, second = log.read(topic, partition=0)
    assert second.timestamp_ns >= first.timestamp_ns


def test_records_removed_during_a_read_are_an_error(broker, log, topic, monkeypatch):
    monkeypatch.setattr(access, "_READ_RECORDS", 2)
    append(log, topic, range(10))[-1].result(60)
    records = access.read_range(log, topic, starts={}, ends={0: 10})
    next(records)
    admin = AdminClient({"bootstrap.servers": broker.bootstrap_servers})
    for deleted in admin.delete_records([TopicPartition(topic, 0, 10)]).values():
        deleted.result(60)
    with pytest.raises(RetryableError, match="retention removed"):
        list(records)


def test_after_a_lost_tail_the_writer_continues_and_a_reader_finds_the_cut(broker, log, topic, tmp_path, caplog):
    partition = broker.server.folder / "data" / f"{topic}-0"
    append(log, topic, range(70))[-1].result(60)
    shutil.copytree(partition, tmp_path / "backup")
    append(log, topic, range(70, 100))[-1].result(60)
    cursor = end_cursor(log, topic)
    assert surviving_offsets(log, topic, cursor) == {0: 100}
    broker.process.kill()
    shutil.rmtree(partition)
    shutil.copytree(tmp_path / "backup", partition)
    waiting = append(log, topic, range(100, 140))
    broker.restart()
    assert log.flush(120) == 0
    assert [future.result(60).offset for future in waiting] == list(range(70, 110))
    assert "producer_replaced" in caplog.text
    append(log, topic, [140])[0].result(60)
    assert [int(record.value) for record in log.read(topic, partition=0)] == [*range(70), *range(100, 141)]
    assert surviving_offsets(log, topic, cursor) == {0: 70}
