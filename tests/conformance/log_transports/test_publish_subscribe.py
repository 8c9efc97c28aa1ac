"""Publishers and subscribers behave alike in process and over every transport of Kafka's frames."""

import random
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pytest

from tests.support.accelerator import accelerator
from tests.support.processes import wait_until

accelerator()
from relay_accel import AccelError, BusyError  # noqa: E402
from relay_accel.archive import Recording  # noqa: E402
from relay_accel.log import Log, Publisher, Subscriber  # noqa: E402

pytestmark = pytest.mark.timeout(900)
VALUES = [b"%04d" % n for n in range(40)]


@pytest.fixture(scope="module", params=["in process", "tcp", "tls", "quic", "ws", "wss"])
def log(request, tmp_path_factory):
    if request.param == "in process":
        opened = Log(tmp_path_factory.mktemp("log"))
    else:
        opened = request.getfixturevalue("plain" if request.param == "ws" else "secure").connect(request.param)
    with opened:
        yield opened


def drain(subscriber):
    return list(iter(lambda: subscriber.poll(0), None))


def code(call, *arguments, **options):
    with pytest.raises(AccelError) as raised:
        call(*arguments, **options)
    return raised.value.code


def test_messages_and_arrow_batches_come_back_unchanged(log, topic):
    log.create_topic(topic, settings={"max.message.bytes": 2 << 20})
    values = [None, b"", random.Random(1).randbytes(1_100_000), b"x" * 9000]
    with Publisher(log, topic, compression="lz4", linger=3600) as publisher:
        publisher.publish(b"v", key=b"k", headers={"n": -5}, message_id=2**100, timestamp_ns=123_456_789)
        assert log.topic(topic).partitions[0].end == 0
        assert [n for receipt in publisher.publish_batch(pa.array(values)) for n in receipt.offsets] == [1, 2, 3, 4]
    subscriber = Subscriber(log, topic)
    message = subscriber.poll(0)
    assert (*message[:6], message.id, message.headers) == (topic, 0, 0, 123_456_789, b"k", b"v", 2**100, {"n": -5})
    table = pa.Table.from_batches([subscriber.poll_batch(timeout=0).to_arrow() for _ in values])
    assert table["value"].to_pylist() == values


@pytest.mark.parametrize("options", [{}, {"group": "again", "auto_commit": "after"}])
def test_a_topic_that_was_created_again_is_read_from_its_beginning(log, topic, options, monkeypatch):
    monkeypatch.setattr("relay_accel.log.subscriber._REFRESH_S", 0)
    log.create_topic(topic)
    Publisher(log, topic).publish_batch(VALUES[:5])
    with Subscriber(log, topic, **options) as subscriber:
        assert len(subscriber.poll_batch(timeout=600)) == 5
        log.delete_topic(topic)
        log.create_topic(topic)
        Publisher(log, topic).publish_batch(VALUES[10:])
        assert [message.value for message in subscriber.poll_batch(timeout=600)] == VALUES[10:]


def test_an_offset_is_committed_again_for_a_topic_that_was_created_again(log, topic, monkeypatch):
    monkeypatch.setattr("relay_accel.log.subscriber._REFRESH_S", 0)
    log.create_topic(topic)
    with Subscriber(log, topic, group=topic, auto_commit="after") as subscriber:
        for _ in range(2):
            Publisher(log, topic).publish_batch(VALUES[:5])
            assert len(subscriber.poll_batch(timeout=600)) == 5
            assert subscriber.poll(0) is None
            assert log.committed(topic) == {(topic, 0): 5}
            log.delete_topic(topic)
            log.create_topic(topic)


def test_seeking_by_offset_and_time(log, topic):
    log.create_topic(topic)
    with Publisher(log, topic, batch_bytes=400) as publisher:
        for n, value in enumerate(VALUES):
            publisher.publish(value, timestamp_ns=n * 300_000)
    subscriber = Subscriber(log, topic, start="end")
    assert subscriber.poll(0) is None
    for target, offset in ((22, 22), (-3, 37), ("first", 0)):
        subscriber.seek(target)
        assert subscriber.poll(0).offset == offset
    for n in (0, 21, 22, 50):
        subscriber.seek_to_timestamp(n * 300_000)
        assert subscriber.stats()["lag"] == max(0, 40 - n)


def test_threads_publish_while_a_subscriber_waits(log, topic):
    log.create_topic(topic)
    subscriber = Subscriber(log, topic)
    with ThreadPoolExecutor(2) as pool:
        for n in range(2):
            pool.submit(list, map(Publisher(log, topic, linger=0).publish, VALUES[n::2]))
        received = [subscriber.poll(60).value for _ in VALUES]
    assert sorted(received, key=lambda value: int(value) % 2) == VALUES[::2] + VALUES[1::2]


def test_a_group_hands_one_partition_over_and_keeps_reading_the_other(log, topic):
    log.create_topic(topic, partitions=2)
    for partition in (0, 1):
        Publisher(log, topic).publish_batch(VALUES, partition=partition)
    with Subscriber(log, topic, group=topic) as first:
        messages = sorted(drain(first))
        first.commit(messages[49])
        with Subscriber(log, topic, group=topic) as second:
            assert wait_until(lambda: first.poll(0) or second.poll(0), what="the handover")[1:3] == (1, 10)
            assert first.positions() == {(topic, 0): 40}
            with pytest.raises(BusyError, match="another member"):
                first.commit(messages[-1])
            [group] = [group for group in log.groups() if group.name == topic]
            assert sorted(member.assignment[topic] for member in group.members) == [[0], [1]]
            assert code(log.delete_group, topic) == "GROUP_IN_USE"
            second.commit()
        assert first.poll(60)[1:3] == (1, 11)
    log.commit(topic, {(topic, 0): 7, (topic, 1): None})
    assert log.committed(topic) == {(topic, 0): 7}
    log.delete_group(topic)
    assert log.committed(topic) == {}


def test_administration_and_its_errors(log, topic):
    assert code(Publisher, log, topic) == code(Subscriber, log, topic, group="g") == "NOT_FOUND"
    for wrong in ({"name": "../x"}, {"name": "x" * 40_000}, {"partitions": 0}, {"settings": {"retention": 1}}):
        assert code(log.create_topic, **{"name": topic} | wrong) == "INVALID_ARGUMENT"
    log.create_topic(topic)
    log.create_topic(topic, exist_ok=True)
    assert code(log.create_topic, topic) == "ALREADY_EXISTS"
    late = Subscriber(log, topic)
    Publisher(log, topic).publish_batch(VALUES)
    log.delete_records(topic, before=5)
    assert code(late.poll, 0) == "OFFSET_OUT_OF_RANGE"
    log.update_topic(topic, partitions=2, settings={"max.message.bytes": 2000})
    assert code(Publisher(log, topic).publish, bytes(3000)) == "TOO_LARGE"
    [described] = log.topics(stream=topic[:-2])
    assert [partition[:2] for partition in described.partitions] == [(5, 40), (0, 0)]
    log.delete_topic(topic)
    assert topic[:-2] not in log.streams()


def test_a_recording_is_replayed_and_followed(log, topic):
    recording = Recording.create(log, topic)
    recording.append(b"old", timestamp_ns=5)
    replay = recording.replay(follow=True, limit=2)
    recording.append(b"live", timestamp_ns=9)
    assert [entry.payload for entry in replay] == [b"old", b"live"]
    assert recording.catalog() == [(0, 2, 5, 9, 1, 2, 7, False)]
