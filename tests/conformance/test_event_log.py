"""One behaviour over every event log: in memory, on the embedded log and on a real Kafka broker."""

from __future__ import annotations

import itertools
import threading
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import closing, suppress
from functools import partial
from unittest.mock import Mock

import pytest
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient, ConfigResource

from relay.errors import RetryableError, SettingsError, StorageError
from relay.eventlog.kafka import KafkaEventLog
from relay.eventlog.port import HELD_MS, RECORD_BYTES_MAX, EventLog, TopicSpec
from tests.support.feeds.sharded_feeds import append_bundled
from tests.support.memory_log import MemoryEventLog
from tests.support.processes import wait_until

HOUR_MS = 3_600_000


@pytest.fixture(params=["memory", "embedded", pytest.param("kafka", marks=pytest.mark.kafka)])
def log(request: pytest.FixtureRequest) -> Iterator[EventLog]:
    if request.param == "memory":
        yield MemoryEventLog()
        return
    broker = request.getfixturevalue(request.param)
    kafka_log = KafkaEventLog(broker.bootstrap_servers, client_id="conformance")
    yield kafka_log
    kafka_log.close()


@pytest.fixture
def topic(log: EventLog) -> str:
    name = f"t-{uuid.uuid4()}"
    log.ensure_topics([TopicSpec(name, 3, HOUR_MS)])
    return name


def test_records_of_one_key_lie_in_one_partition_in_the_order_they_were_appended(log, topic):
    futures = [log.append(topic, key=b"BTC", value=b"%d" % n) for n in range(50)]
    assert log.flush(30) == 0
    positions = [f.result(30) for f in futures]
    assert len({p.partition for p in positions}) == 1
    assert [p.offset for p in positions] == list(range(50))
    assert [r.value for r in log.read(topic, key=b"BTC")] == [b"%d" % n for n in range(50)]


def test_records_appended_in_bulk_are_acknowledged_one_by_one_in_their_order(log, topic):
    told = []
    for n in range(50):
        log.append_then(topic, key=b"BTC", value=b"%d" % n, done=lambda error, n=n: told.append((n, error)))
    assert log.flush(30) == 0
    wait_until(lambda: len(told) == 50, what="every acknowledgement")
    assert told == [(n, None) for n in range(50)]
    assert [r.value for r in log.read(topic, key=b"BTC")] == [b"%d" % n for n in range(50)]


def test_a_record_over_the_bound_is_refused_and_the_next_is_taken(log, topic):
    for append in (log.append, lambda *args, **kept: log.append_then(*args, **kept, done=lambda _: None)):
        with pytest.raises(StorageError, match="cannot take a record of 1000001 bytes"):
            append(topic, key=b"BTC", value=bytes(RECORD_BYTES_MAX + 1))
    log.append(topic, key=b"BTC", value=b"next")
    assert log.flush(30) == 0
    assert [r.value for r in log.read(topic, key=b"BTC")] == [b"next"]


@pytest.mark.parametrize("log", ["embedded"], indirect=True)
def test_a_consumer_that_fails_to_read_offsets_is_replaced(log, topic):
    log._bounds_consumer = Mock(offsets_for_times=Mock(side_effect=KafkaException(KafkaError(KafkaError._STATE))))
    with pytest.raises(RetryableError):
        log.end_offsets(topic)
    assert list(log.end_offsets(topic)) == [0, 0, 0]


def test_a_topic_is_known_once_it_is_prepared(log, topic):
    log.prepare(topic)
    with pytest.raises(RetryableError):
        log.prepare(f"missing-{uuid.uuid4()}")


def test_offsets_begin_at_zero_and_ends_are_the_next_offset(log, topic):
    assert list(log.end_offsets(topic)) == [0, 0, 0]
    position = log.append(topic, key=b"k", value=b"v").result(30)
    assert position.offset == 0
    assert sorted(log.end_offsets(topic)) == [0, 0, 1]
    assert list(log.start_offsets(topic)) == [0, 0, 0]


def test_a_read_begins_at_an_offset_stops_at_the_limit_and_leaves_other_keys_out(log, topic):
    keys = [b"a", b"b", b"c", b"d"]
    for n in range(40):
        log.append(topic, key=keys[n % 4], value=b"%d" % n)
    assert log.flush(30) == 0
    mine = log.read(topic, key=b"a")
    assert [r.value for r in mine] == [b"%d" % n for n in range(0, 40, 4)]
    later = log.read(topic, key=b"a", from_offset=mine[4].position.offset, limit=3)
    assert [r.value for r in later] == [r.value for r in mine[4:7]]


def test_a_read_by_time_begins_at_the_first_record_at_or_after_it(log, topic):
    log.append(topic, key=b"k", value=b"first").result(30)
    first = log.read(topic, key=b"k")[0]
    assert [r.value for r in log.read(topic, key=b"k", from_time_ns=first.timestamp_ns)] == [b"first"]
    assert log.read(topic, key=b"k", from_time_ns=first.timestamp_ns + HOUR_MS * 10**6) == []


def test_a_read_at_the_end_is_empty_and_returns(log, topic):
    assert log.read(topic, key=b"k") == []
    assert log.read(topic, partition=2, from_offset=0) == []


def test_an_empty_value_and_a_large_value_pass_unchanged(log, topic):
    large = bytes(range(256)) * 3_500
    log.append(topic, key=b"k", value=b"")
    log.append(topic, key=b"k", value=large)
    assert log.flush(30) == 0
    assert [r.value for r in log.read(topic, key=b"k")] == [b"", large]


def test_a_topic_with_fewer_partitions_is_refused_with_both_numbers(log, topic):
    log.ensure_topics([TopicSpec(topic, 3, HOUR_MS)])
    log.ensure_topics([TopicSpec(topic, 2, HOUR_MS)])
    with pytest.raises(SettingsError, match="3 partitions, settings say 4"):
        log.ensure_topics([TopicSpec(topic, 4, HOUR_MS)])


def test_stretches_that_are_followed_hold_each_record_once_and_end_where_they_are_said_to(log, topic):
    other = f"t-{uuid.uuid4()}"
    log.ensure_topics([TopicSpec(other, 2, HOUR_MS)])

    def ends() -> dict[str, dict[int, int]]:
        return {name: dict(enumerate(log.end_offsets(name))) for name in (topic, other)}

    said = [ends()]
    follower = log.follow(said[0])
    for turn in range(4):
        for n in range(300):
            log.append(topic, key=b"k%d" % (n % 7), value=b"%d/%d" % (turn, n))
            log.append(other, key=b"k%d" % (n % 5), value=b"")
        assert log.flush(30) == 0
        said.append(ends())
    # All is in the log when the first stretch is asked for: what lies behind its end comes with the next ones.
    for before, after in itertools.pairwise(said):
        found = follower.take(after)
        places = list(zip(found.topics, found.partitions, found.offsets, strict=True))
        assert len(places) == 600
        for name, partition in [(n, p) for n in after for p in after[n]]:
            first, end = before[name][partition], after[name][partition]
            assert [o for t, p, o in places if (t, p) == (name, partition)] == list(range(first, end))
            rows = zip(places, found.times_ms, found.keys, found.values, strict=True)
            same = [row for row in rows if row[0][:2] == (name, partition)]
            records = log.read(name, partition=partition, from_offset=first, limit=end - first)
            assert [r[1:] for r in same] == [(r.timestamp_ns // 10**6, r.key, r.value) for r in records]
    assert len(follower.take(said[-1])) == 0
    follower.close()


@pytest.mark.parametrize("is_patient", [False, True])
def test_a_follower_has_news_until_the_record_is_taken(log, topic, is_patient):
    follower = log.follow({topic: dict.fromkeys(range(3), 0)}, is_patient=is_patient)
    assert not follower.has_prefetched(0)
    log.append(topic, key=b"k", value=b"v").result(30)
    wait_until(lambda: follower.has_prefetched(0.1), what="news of the record")
    assert follower.has_prefetched(0)
    assert follower.take({topic: dict(enumerate(log.end_offsets(topic)))}).values == [b"v"]
    assert not follower.has_prefetched(0)
    follower.close()


def test_following_beyond_the_end_of_the_log_is_an_error_and_no_endless_wait(log, topic):
    log.append(topic, key=b"k", value=b"v").result(30)
    follower = log.follow({topic: dict.fromkeys(range(3), 0)})
    with pytest.raises(RetryableError):
        follower.take({topic: dict.fromkeys(range(3), 5)})
    follower.close()


def test_a_partition_that_does_not_answer_is_no_endless_wait_while_others_are_written_to(log, topic):
    partition = log.append(topic, key=b"k", value=b"v").result(30).partition
    follower = log.follow({topic: dict.fromkeys(range(3), 0)})
    stopping = threading.Event()

    def write() -> None:
        while not stopping.wait(0.02):
            log.append(topic, key=b"k", value=b"v")

    writer = threading.Thread(target=write)
    writer.start()
    taken: Future[object] = Future()

    def take() -> None:
        try:
            taken.set_result(follower.take({topic: {p: 1 if p == partition else 5 for p in range(3)}}))
        except RetryableError as error:
            taken.set_exception(error)

    try:
        # A thread of its own: the wait would be as long as there are writers.
        threading.Thread(target=take, daemon=True).start()
        with pytest.raises(RetryableError):
            taken.result(30)
    finally:
        stopping.set()
        writer.join()
    follower.close()


def test_an_unknown_topic_is_an_error_and_no_new_topic(log):
    with pytest.raises((SettingsError, RetryableError), match="does not exist"):
        log.append(f"t-{uuid.uuid4()}", key=b"k", value=b"v")


def test_the_identity_tells_two_topics_apart(log, topic):
    other = f"t-{uuid.uuid4()}"
    log.ensure_topics([TopicSpec(other, 1, HOUR_MS)])
    assert log.identity(topic).cluster_id == log.identity(other).cluster_id
    assert log.identity(topic).topic_id != log.identity(other).topic_id
    assert log.identity(other).partitions == 1


def test_a_read_needs_a_key_or_a_partition(log, topic):
    with pytest.raises(SettingsError, match="key or a partition"):
        log.read(topic)


@pytest.mark.parametrize("name", ["embedded", pytest.param("kafka", marks=pytest.mark.kafka)])
def test_only_a_stated_retention_changes_an_existing_topic(name, request):
    servers, topic = request.getfixturevalue(name).bootstrap_servers, f"t-{uuid.uuid4()}"
    log, admin = KafkaEventLog(servers, client_id="retention"), AdminClient({"bootstrap.servers": servers})

    def retention_ms():
        [described] = admin.describe_configs([ConfigResource("topic", topic)]).values()
        return int(described.result()["retention.ms"].value)

    log.ensure_topics([TopicSpec(topic, 1, HOUR_MS)])
    log.ensure_topics([TopicSpec(topic, 1, 2 * HOUR_MS)])
    assert retention_ms() == HOUR_MS
    log.ensure_topics([TopicSpec(topic, 1, 3 * HOUR_MS, updates_retention=True)])
    log.close()
    wait_until(lambda: retention_ms() == 3 * HOUR_MS, what="the new retention")


@pytest.fixture(params=["embedded", pytest.param("kafka", marks=pytest.mark.kafka)])
def servers(request):
    return request.getfixturevalue(request.param).bootstrap_servers


def _retention_ms(servers, topic):
    admin = AdminClient({"bootstrap.servers": servers})
    [described] = admin.describe_configs([ConfigResource("topic", topic)]).values()
    return int(described.result()["retention.ms"].value)


def test_a_held_topic_loses_only_records_that_are_both_stored_and_old(servers):
    topic = f"t-{uuid.uuid4()}"
    other = KafkaEventLog(servers, client_id="another job")
    sink = KafkaEventLog(servers, client_id="sink", held_topics=[topic])
    with closing(other), closing(sink):
        other.ensure_topics([TopicSpec(topic, 1, 5 * HOUR_MS)])
        sink.ensure_topics([TopicSpec(topic, 1, 9 * HOUR_MS)])
        wait_until(lambda: _retention_ms(servers, topic) == HELD_MS + 5 * HOUR_MS, what="the topic to be held")
        other.ensure_topics([TopicSpec(topic, 1, HOUR_MS, updates_retention=True)])
        wait_until(lambda: _retention_ms(servers, topic) == HELD_MS + HOUR_MS, what="the lower retention")
        for number in range(10):
            sink.append(topic, key=b"k", value=b"%d" % number).result(30)
        later_ns = time.time_ns() + 2 * HOUR_MS * 10**6
        assert sink.trim(topic, lambda: {0: 10}, now_ns=time.time_ns()) == 0
        assert sink.trim(topic, dict, now_ns=later_ns) == 0
        assert sink.trim(topic, lambda: {0: 4}, now_ns=later_ns) == 4
        assert [int(record.value) for record in sink.read(topic, partition=0)] == list(range(4, 10))


def test_a_topic_that_its_operator_keeps_forever_is_never_trimmed(servers):
    topic = f"t-{uuid.uuid4()}"
    with closing(KafkaEventLog(servers, client_id="sink", held_topics=[topic])) as sink:
        sink.ensure_topics([TopicSpec(topic, 1, -1)])
        sink.ensure_topics([TopicSpec(topic, 1, HOUR_MS)])
        sink.append(topic, key=b"k", value=b"1").result(30)
        assert sink.trim(topic, lambda: {0: 1}, now_ns=2 * time.time_ns()) == 0
        assert _retention_ms(servers, topic) == -1


def test_records_wait_in_order_while_the_log_lacks_their_topic(servers, monkeypatch):
    replaced = threading.Event()
    monkeypatch.setattr("relay.eventlog.kafka_producer._LOG.error", lambda *_: replaced.set())
    spec = TopicSpec(f"t-{uuid.uuid4()}", 1, HOUR_MS)
    admin = AdminClient({"bootstrap.servers": servers, "log_level": 0})
    # librdkafka would fail the records only after half a minute.
    options = {"topic.metadata.propagation.max.ms": "500"}
    with closing(KafkaEventLog(servers, client_id="ingestor", options=options)) as log:
        log.ensure_topics([spec])
        log.append(spec.name, key=b"k", value=b"old").result(30)
        admin.delete_topics([spec.name])[spec.name].result()
        wait_until(lambda: spec.name not in admin.list_topics(timeout=30).topics, what="the topic to go")
        answers = []

        def appended(value):
            with suppress(RetryableError):
                log.append_then(spec.name, key=b"k", value=value, done=answers.append)
                return True
            return False

        for number in range(5):
            wait_until(partial(appended, b"%d" % number), what="the producer to take a record")
        wait_until(lambda: replaced.is_set() or answers, what="the producer to notice")
        with closing(KafkaEventLog(servers, client_id="jobs")) as jobs:
            jobs.ensure_topics([spec])
            wait_until(lambda: len(answers) == 5, what="the answers")
            assert answers == [None] * 5
            assert [int(record.value) for record in jobs.read(spec.name, partition=0)] == list(range(5))


def test_a_read_by_key_finds_its_members_in_bundles_at_ascending_offsets(log, topic):
    append_bundled(log, topic, [(b"%d" % (n % 30), b"%d" % n) for n in range(90)])
    assert sum(log.end_offsets(topic)) == 9
    found = [(one.key, one.position.offset, one.value) for one in log.read(topic, key=b"29")]
    assert found == [(b"29", 0, b"29"), (b"29", 1, b"59"), (b"29", 2, b"89")]
