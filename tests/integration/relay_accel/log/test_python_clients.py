"""kafka-python and aiokafka against the log. They are installed on demand, since nothing else needs them."""

import asyncio
import importlib
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.processes import wait_until

pytestmark = [pytest.mark.release, pytest.mark.timeout(600), pytest.mark.filterwarnings("ignore::DeprecationWarning")]

PACKAGES = ("kafka-python==3.0.13", "aiokafka==0.15.0", "async-timeout==5.0.1")
VALUES = [b"%d" % number * 20 for number in range(200)]


@pytest.fixture(scope="module")
def clients(tmp_path_factory):
    folder, uv = tmp_path_factory.mktemp("clients"), Path(sys.executable).with_name("uv")
    install = [uv, "pip", "install", "-q", "--no-deps", f"--python={sys.executable}", f"--target={folder}"]
    subprocess.run([*install, *PACKAGES], check=True)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(folder)
        yield importlib.import_module("kafka"), importlib.import_module("aiokafka")


@pytest.fixture
def address(log, server):
    log.update_topic("t", partitions=4)
    return server.address


def record(number):
    return {"value": VALUES[number], "partition": number % 4, "timestamp_ms": 1000 + number, "headers": [("h", b"1")]}


def check(acknowledged, received):
    assert [(one.partition, one.offset) for one in acknowledged] == [(n % 4, n // 4) for n in range(len(VALUES))]
    assert [one.value for one in sorted(received, key=lambda one: (one.offset, one.partition))] == VALUES
    assert {tuple(one.headers) for one in received} == {(("h", b"1"),)}


@pytest.mark.parametrize("compression", [None, "gzip"])
def test_kafka_python_produces_consumes_and_resumes(clients, log, address, compression):
    kafka, _ = clients
    producer = kafka.KafkaProducer(bootstrap_servers=address, enable_idempotence=True, compression_type=compression)
    sent = [producer.send("t", **record(number)) for number in range(len(VALUES))]
    acknowledged, received = [one.get(60) for one in sent], []
    producer.close()
    for total in (70, len(VALUES)):
        consumer = kafka.KafkaConsumer(
            "t", bootstrap_servers=address, group_id="g", auto_offset_reset="earliest", enable_auto_commit=False
        )
        while len(received) < total:
            received += [one for rows in consumer.poll(1000, total - len(received)).values() for one in rows]
        consumer.commit()
        assert sum(log.committed("g").values()) == total
        place = kafka.TopicPartition("t", 0)
        assert consumer.offsets_for_times({place: 1040})[place].offset == 10
        consumer.close()
    check(acknowledged, received)


def test_kafka_python_members_share_and_take_over_partitions(clients, log, address):
    # A poll may block until every member has joined, so each has a thread.
    def member(name):
        consumer = clients[0].KafkaConsumer("t", bootstrap_servers=address, group_id="g", heartbeat_interval_ms=100)
        while name in running:
            consumer.poll(1000)
            shares[name] = len(consumer.assignment())
        consumer.close()

    running, shares = {"first", "second"}, {}
    with ThreadPoolExecutor(2) as pool:
        members = [pool.submit(member, name) for name in running]
        try:
            wait_until(lambda: shares == {"first": 2, "second": 2}, what="both members to have partitions")
            running.remove("second")
            wait_until(lambda: shares["first"] == 4, what="one member to take over")
        finally:
            running.clear()
    for one in members:
        one.result()
    assert not any(group.members for group in log.groups())


@pytest.mark.parametrize("compression", [None, "gzip"])
def test_aiokafka_produces_consumes_and_resumes(clients, log, address, compression):
    async def run(aiokafka):
        options = {"bootstrap_servers": address, "enable_idempotence": True, "compression_type": compression}
        async with aiokafka.AIOKafkaProducer(**options) as producer:
            sent = [await producer.send("t", **record(number)) for number in range(len(VALUES))]
            acknowledged, received = await asyncio.gather(*sent), []
        for total in (70, len(VALUES)):
            async with aiokafka.AIOKafkaConsumer(
                "t", bootstrap_servers=address, group_id="g", auto_offset_reset="earliest", enable_auto_commit=False
            ) as consumer:
                while len(received) < total:
                    received.append(await consumer.getone())
                await consumer.commit()
                assert sum(log.committed("g").values()) == total
                place = aiokafka.TopicPartition("t", 0)
                assert (await consumer.offsets_for_times({place: 1040}))[place].offset == 10
        check(acknowledged, received)

    asyncio.run(run(clients[1]))


def test_aiokafka_members_share_and_take_over_partitions(clients, log, address):
    async def until_each_has(count, *members):
        while any(len(member.assignment()) != count for member in members):
            await members[0].getmany(timeout_ms=100)

    async def run(consumer):
        options = {"bootstrap_servers": address, "group_id": "g", "heartbeat_interval_ms": 100}
        async with consumer("t", **options) as first:
            async with consumer("t", **options) as second:
                await until_each_has(2, first, second)
            await until_each_has(4, first)

    asyncio.run(run(clients[1].AIOKafkaConsumer))
    assert not any(group.members for group in log.groups())
