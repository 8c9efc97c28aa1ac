"""Every transport leads to the same records, and obeys the same users."""

from base64 import b64decode, b64encode
from contextlib import closing, contextmanager

import confluent_kafka
import pytest

from tests.support.accelerator import accelerator
from tests.support.keys import ROOT_PASSWORD
from tests.support.processes import wait_until

accelerator()
from relay.logserver.transports.certificates import write_self_signed  # noqa: E402
from relay_accel import AccelError, AccessError  # noqa: E402
from relay_accel.log import Publisher, Subscriber  # noqa: E402
from relay_accel.wire.nanomq import TcpType  # noqa: E402
from tests.support.servers.log_transports import FrameClient, RefusalError  # noqa: E402

pytestmark = pytest.mark.timeout(900)
every_transport = pytest.mark.parametrize("transport", ["tcp", "tls", "quic", "wss", "http", "pubsub"])


@contextmanager
def client(server, transport, user, token):
    """Yield two functions: send a value and return its offset; read the last value, given its offset."""

    def call(method, topic, **arguments):
        response = http.request(method, f"/topics/{topic}/messages", **arguments)
        if response.is_error:
            raise RefusalError(**response.json())
        return response.json()

    def send(topic, value):
        if transport == "http":
            body = {"encoding": "base64", "messages": [{"value": b64encode(value).decode()}]}
            return call("POST", topic, json=body)["stored"][0]["offset"]
        if transport == "pubsub":
            return frames.publish(topic, value) - 1
        return Publisher(log, topic).publish_batch([value])[0].offsets.start

    def read(topic, offset):
        if transport == "http":
            return b64decode(
                call("GET", topic, params={"offset": offset, "encoding": "base64"})["messages"][0]["value"]
            )
        if transport == "pubsub":
            frames.subscribe(topic, start=offset + 1)
            message = frames.receive(TcpType.DATA)
            frames.unsubscribe(topic)
            return message.payload
        subscriber = Subscriber(log, topic)
        subscriber.seek(offset)
        return subscriber.poll(0).value

    if transport == "http":
        opened = http = server.http(token)
    elif transport == "pubsub":
        opened = frames = FrameClient(server, token)
    else:
        opened = log = server.connect(transport, user=token and user, token=token)
    with closing(opened):
        yield send, read


def refusal(call, *arguments):
    try:
        call(*arguments)
    except (AccelError, RefusalError) as error:
        return error.code
    return None


@pytest.fixture
def admin(secure, topic):
    with secure.connect() as log:
        log.create_topic(topic, settings={"max.message.bytes": 2000})
        yield log


@every_transport
def test_it_shares_the_records_with_the_kafka_port(secure, admin, transport, topic):
    with client(secure, transport, "root", secure.token) as (send, read):
        assert refusal(send, "unknown", b"") == refusal(read, "unknown", 0) == "NOT_FOUND"
        assert refusal(send, topic, bytes(3000)) == "TOO_LARGE"
        assert refusal(read, topic, 9) == "OFFSET_OUT_OF_RANGE"
        assert [send(topic, value) for value in (bytes(range(256)), b"")] == [0, 1]
        assert Subscriber(admin, topic).poll_batch().values() == [bytes(range(256)), b""]
        Publisher(admin, topic, compression="zstd").publish_batch([b"\xff" * 5000])
        assert read(topic, 2) == b"\xff" * 5000


@every_transport
@pytest.mark.parametrize("token", [None, "wrong"])
def test_it_demands_a_login(secure, admin, transport, topic, token):
    def attempt():
        with client(secure, transport, "root", token) as (send, _):
            send(topic, b"x")

    assert refusal(attempt) == "LOGIN_FAILED"
    assert admin.topic(topic).partitions[0].end == 0


@every_transport
def test_permissions_and_revocation_apply_to_open_connections(secure, admin, transport, topic):
    user = topic
    admin.create_topic(other := f"{topic}2")
    secure.keys.add_user(user, None, permissions={"topics": {topic: ["send_messages"], other: ["poll_messages"]}})
    token = secure.keys.add_token(user, "one")
    wait_until(lambda: not refusal(lambda: secure.connect("tls", user=user, token=token).close()), what="the new user")
    with client(secure, transport, user, token) as (send, read):
        assert send(topic, b"x") == 0
        assert refusal(read, topic, 0) == refusal(send, other, b"x") == "ACCESS_DENIED"
        secure.keys.revoke(f"{user}/one")
        assert wait_until(lambda: refusal(send, topic, b"x"), what="the revocation") == "LOGIN_FAILED"


def test_passwords_work_too(secure):
    secure.connect("tls", token=None, password=ROOT_PASSWORD).close()
    with pytest.raises(AccessError, match="wrong user, password"):
        secure.connect("tls", token=None, password="wrong")
    with secure.http() as http:
        assert [http.get("/groups/g/offsets", auth=("root", p)).status_code for p in (ROOT_PASSWORD, "no")] == [
            200,
            401,
        ]
        assert any(http.get("/groups/g/offsets", auth=("root", ROOT_PASSWORD)).status_code == 429 for _ in range(500))


@pytest.mark.parametrize("scheme", ["tls", "quic", "wss"])
def test_a_client_refuses_a_certificate_that_it_does_not_trust(secure, scheme, tmp_path):
    write_self_signed(tmp_path / "other.pem", tmp_path / "other.key", ("127.0.0.1",))
    with pytest.raises(ConnectionError, match="certificate"):
        secure.connect(scheme, ca_file=tmp_path / "other.pem")


def test_librdkafka_stays_on_tls_and_shares_a_group_with_a_subscriber(secure, admin, topic):
    options = {
        "bootstrap.servers": f"127.0.0.1:{secure.ports['tls']}",
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(secure.certificate),
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "root",
        "sasl.password": ROOT_PASSWORD,
    }
    group = {"group.id": topic, "partition.assignment.strategy": "cooperative-sticky", "auto.offset.reset": "earliest"}
    admin.update_topic(topic, partitions=2)
    producer = confluent_kafka.Producer(options)
    assert [broker.port for broker in producer.list_topics(topic, 60).brokers.values()] == [secure.ports["tls"]]
    producer.produce(topic, b"secret", partition=1)
    assert producer.flush(60) == 0
    with (
        Subscriber(admin, topic, group=topic) as ours,
        closing(confluent_kafka.Consumer(options | group | {"heartbeat.interval.ms": 100})) as theirs,
    ):
        assert ours.poll(60).value == b"secret"
        theirs.subscribe([topic])
        assert wait_until(lambda: ours.poll(0) or theirs.poll(0), what="the handover").value() == b"secret"
        assert list(ours.positions()) == [(topic, 0)]
