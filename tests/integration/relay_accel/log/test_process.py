"""``relay eventlog`` as a process: kills, a full disk, logins and permissions."""

import itertools
import json
import random
import subprocess
import urllib.request
from contextlib import closing, suppress
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from tests.support.accelerator import accelerator
from tests.support.keys import ROOT_PASSWORD, Keys
from tests.support.processes import wait_until
from tests.support.servers.log_server import RunningLogServer

accelerator()
from relay_accel import ArgumentError  # noqa: E402
from relay_accel.log import Log, ServerOptions, Subscriber, verify  # noqa: E402

QUICK = {"reconnect.backoff.ms": 10, "reconnect.backoff.max.ms": 50, "retry.backoff.max.ms": 100, "log_level": 0}


@pytest.mark.parametrize("kills", [2, pytest.param(15, marks=pytest.mark.release)])
@pytest.mark.parametrize(("backend", "sync"), [("syscalls", "ack"), ("io_uring", "ack"), ("syscalls", "interval")])
def test_every_acknowledged_record_survives_sigkill_once_and_in_order(log, tmp_path, backend, sync, kills):
    try:
        log.serve(ServerOptions(port=0, io_backend=backend))
    except ArgumentError as error:
        pytest.skip(str(error))
    log.update_topic("t", partitions=3, settings={"segment.bytes": 30_000})
    log.close()
    outcomes, numbers, chance = [], itertools.count(), random.Random(1)

    def note(error, message):
        outcomes.append(error or (message.offset(), message.partition(), int(message.value())))

    with closing(RunningLogServer(tmp_path, f"--io-backend={backend}", f"--sync={sync}")) as server:
        producer = Producer(
            {
                "bootstrap.servers": server.bootstrap_servers,
                "enable.idempotence": True,
                "batch.num.messages": 7,
                "on_delivery": note,
            }
            | QUICK
        )
        for _ in range(kills):
            goal = len(outcomes) + chance.randrange(500, 3000)
            while len(outcomes) < goal:
                producer.poll(0.001)
                for n in itertools.islice(numbers, max(0, 3000 - len(producer))):
                    producer.produce("t", b"%d" % n, partition=n % 3)
            server.process.kill()
            server.restart()
        assert producer.flush(120) == 0
        server.process.kill()
    expected = [(*divmod(n, 3), n) for n in range(next(numbers))]
    assert sorted(outcomes) == expected
    assert verify(server.data).damage == []
    with Log(server.data) as reopened, Subscriber(reopened, "t") as subscriber:
        assert sorted((m.offset, m.partition, int(m.value)) for m in iter(lambda: subscriber.poll(0), None)) == expected


def test_a_full_disk_refuses_writes_keeps_serving_and_recovers(tmp_path):
    (tmp_path / "log").mkdir()
    wrapper = ["unshare", "-rm", "sh", "-c", 'mount -t tmpfs -o size=4m none "$0" && exec "$@"', str(tmp_path / "log")]
    if subprocess.run([*wrapper, "true"], check=False).returncode:
        pytest.skip("cannot mount a small file system in a namespace")
    with closing(RunningLogServer(tmp_path, wrapper=wrapper)) as server:
        settings = {"bootstrap.servers": server.bootstrap_servers} | QUICK
        ballast = Path(f"/proc/{server.process.pid}/root{server.data}/ballast")
        producer, values = (
            Producer(settings | {"enable.idempotence": True, "batch.num.messages": 1}),
            [b"%9000d" % n for n in range(20)],
        )
        producer.produce("t", values[0])
        assert producer.flush(60) == 0
        with pytest.raises(OSError, match="No space"):
            ballast.write_bytes(bytes(4 << 20))
        for value in values[1:]:
            producer.produce("t", value)
        wait_until(lambda: server.counter("batches.refused"), what="a refusal")
        with closing(Consumer(settings | {"group.id": "g"})) as consumer:
            consumer.assign([TopicPartition("t", 0, 0)])
            assert consumer.poll(60).value() == values[0]
            assert consumer.commit(asynchronous=False)[0].error is None
            ballast.unlink()
            assert [message.value() for message in consumer.consume(19, 60)] == values[1:]
        with urllib.request.urlopen(f"{server.status_url}/metrics") as metrics:
            assert b"eventlog_disk_errors" in metrics.read()

        def warnings():
            with urllib.request.urlopen(f"{server.status_url}/status") as status:
                return json.load(status)["warnings"]

        wait_until(warnings, what="a warning")
        assert ["has refused writes" in line and "No space left" in line for line in warnings()] == [True]
    assert "No space left" in server.process.log.read_text()


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    folder = tmp_path_factory.mktemp("guarded")
    keys = Keys(folder / "keys")
    for name in ("alice", "bob"):
        keys.add_user(
            name,
            "a long password",
            permissions={"streams": {"own": ["poll_messages"]}, "topics": {"*.in*": ["send_messages"]}},
        )
    token = keys.add_token("alice", "test")
    with Log(folder / "log") as log:
        for topic in ("own.inbox", "own.other", "secret"):
            log.create_topic(topic)
        log.commit("foreign", {("secret", 0): 0})
    with closing(RunningLogServer(folder, environment={"RELAY_KEYS": str(keys.path)})) as server:

        def login(user, secret="a long password", mechanism="SCRAM-SHA-512"):
            return QUICK | {
                "bootstrap.servers": server.bootstrap_servers,
                "security.protocol": "SASL_PLAINTEXT",
                "sasl.mechanism": mechanism,
                "sasl.username": user,
                "sasl.password": secret,
            }

        yield keys, login, token


def send(producer, topic):
    errors = []
    producer.produce(topic, b"x", on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0
    return errors[0] and errors[0].name()


def test_wrong_logins_are_refused(guarded):
    keys, login, token = guarded
    for settings in (
        login("alice", "wrong"),
        login("nobody"),
        login("bob", token, "PLAIN"),
        login("alice", mechanism="SCRAM-SHA-256"),
    ):
        errors = []
        producer = Producer(settings | {"error_cb": errors.append})
        wait_until(
            lambda p=producer, seen=errors: p.poll(0.05) and KafkaError._AUTHENTICATION in seen, what="a refusal"
        )
    anonymous = AdminClient(login("alice") | {"security.protocol": "PLAINTEXT"})
    with pytest.raises(KafkaException):
        anonymous.list_topics(timeout=0.5)
    wait_until(
        lambda: any("login_required" in path.read_text() for path in keys.path.glob("audit/*")), what="the audit line"
    )


def test_each_request_needs_its_permission(guarded):
    _, login, token = guarded
    producer, admin, root = (
        Producer(login("alice", token, "PLAIN")),
        AdminClient(login("alice")),
        AdminClient(login("root", ROOT_PASSWORD)),
    )
    assert [send(producer, topic) for topic in ("own.inbox", "own.other")] == [None, "TOPIC_AUTHORIZATION_FAILED"]
    assert set(admin.list_topics(timeout=60).topics) == {"own.inbox", "own.other"}
    for futures in (
        admin.create_topics([NewTopic("own.new")]),
        admin.delete_topics(["own.inbox"]),
        admin.delete_records([TopicPartition("own.inbox", 0, 1)]),
        admin.delete_consumer_groups(["foreign"]),
    ):
        with pytest.raises(KafkaException, match="AUTHORIZATION_FAILED"):
            next(iter(futures.values())).result()
    root.create_topics([NewTopic("by-root")])["by-root"].result()
    with closing(Consumer(login("alice") | {"group.id": "g", "auto.offset.reset": "earliest"})) as consumer:
        consumer.subscribe(["own.inbox"])
        assert consumer.poll(60).value() == b"x"


def test_a_change_of_permissions_or_password_reaches_open_connections(guarded):
    (keys, login, _), errors = guarded, []
    producer = Producer(login("bob") | {"error_cb": errors.append})
    assert send(producer, "own.inbox") is None
    keys.update("bob", permissions={"server": ["read_topics"]})
    wait_until(lambda: send(producer, "own.inbox") == "TOPIC_AUTHORIZATION_FAILED", what="the permission to end")
    with closing(Consumer(login("bob") | {"group.id": "g", "enable.auto.commit": False})) as consumer:
        consumer.assign([TopicPartition("own.inbox", 0, 0)])
        assert KafkaError.TOPIC_AUTHORIZATION_FAILED in (consumer.poll(60).error().code() for _ in range(3))
    keys.set_password("bob", "another password")

    def is_refused():
        with suppress(KafkaException):
            producer.list_topics(timeout=0.2)
        producer.poll(0)
        return KafkaError._AUTHENTICATION in errors

    wait_until(is_refused, what="the login to end")
