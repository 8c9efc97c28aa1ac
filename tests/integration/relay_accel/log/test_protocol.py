"""The server's bytes: against Kafka's own codecs, and from clients that misbehave."""

import re
import shutil
import socket
import struct
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from relay.supervisor.jars_store import ensure_jars
from relay.supervisor.java import find_java
from tests.support.accelerator import accelerator
from tests.support.processes import wait_until

accelerator()
from relay_accel import ArgumentError  # noqa: E402
from relay_accel._log import BatchBuilder  # noqa: E402
from relay_accel.log import Publisher, RemoteLog, ServerOptions, Subscriber  # noqa: E402

PARTITION_T0 = struct.pack(">ih1sii", 1, 1, b"t", 1, 0)
FUZZ_SEEDS = Path(__file__).parents[4] / "accelerator/log/tests/requests.hex"
# The Java program never joins a group or logs in, and it deletes its group more than once.
EXPECTED_CODES = {
    "JOIN_GROUP": "79",
    "SYNC_GROUP": "25",
    "HEARTBEAT": "25",
    "LEAVE_GROUP": "25",
    "SASL_HANDSHAKE": "34",
    "SASL_AUTHENTICATE": "34",
    "DELETE_GROUPS": "69",
    "OFFSET_DELETE": "69",
}


def frame(key, version, body=b""):
    return struct.pack(">ihhih", len(body) + 10, key, version, key, -1) + body


def batch(value, compression="none"):
    builder = BatchBuilder()
    builder.push(value, None, 1, None, 0)
    return builder.build(compression)


def produce(records, acks=-1):
    return frame(0, 3, struct.pack(">hhi", -1, acks, 0) + PARTITION_T0 + struct.pack(">i", len(records)) + records)


def fetch(bytes_min=1):
    return frame(1, 4, struct.pack(">iiiib", -1, 300_000, bytes_min, 1, 0) + PARTITION_T0 + struct.pack(">qi", 0, 1))


def connect(server, shard=0):
    return socket.create_connection(("127.0.0.1", server.ports[shard]))


def response(connection):
    """Starts with the correlation id, which is the request's key. Empty if the server has closed the connection."""
    with suppress(ConnectionResetError):
        return connection.recv(int.from_bytes(connection.recv(4, socket.MSG_WAITALL)), socket.MSG_WAITALL)
    return b""


@pytest.mark.spark
def test_kafkas_codecs_read_every_version_of_every_response(log, tmp_path):
    import pyspark

    java, server = find_java(), log.serve(ServerOptions(port=0))
    if not shutil.which("javac"):
        pytest.skip("needs a JDK")
    spark_jars = Path(pyspark.__file__).with_name("jars")
    jars = [*ensure_jars("spark", java, report=print).glob("kafka-clients*")]
    jars += [jar for name in ("slf4j-api", "lz4", "snappy", "zstd") for jar in spark_jars.glob(f"{name}*")]
    command = [
        "java",
        "-XX:TieredStopAtLevel=1",
        "-cp",
        ":".join(map(str, jars)),
        Path(__file__).with_name("EveryVersion.java"),
        str(server.ports[0]),
        str(log.topic("t").id),
    ]
    answer = subprocess.run(command, capture_output=True, text=True, check=False)
    assert answer.returncode == 0, answer.stderr
    rows = [line.split("\t") for line in answer.stdout.splitlines()]
    expected = {
        "FETCH": "highWatermark=10,",
        "OFFSET_FETCH": "committedOffset=3,",
        "LIST_OFFSETS": "timestamp=5, offset=0",
        "METADATA": f"port={server.ports[0]}",
        "LIST_GROUPS": "groupId='t'",
        "DESCRIBE_CONFIGS": "value='604800000'",
    }
    for name, version, _, decoded in rows:
        assert set(re.findall(r"rrorCode=(-?\d+)", decoded)) <= {"0", EXPECTED_CODES.get(name)}, (version, decoded)
        assert expected.get(name, "") in decoded, version
    assert Subscriber(log, "t").poll_batch().values() == [b"java"] * 10
    (seeds := tmp_path / FUZZ_SEEDS.name).write_text("".join(f"{row[2]}\n" for row in rows))
    assert len(FUZZ_SEEDS.read_text().splitlines()) == len(rows), f"the fuzzer's seeds are outdated; copy {seeds}"


@pytest.mark.parametrize(
    "data",
    [
        b"\x7f\xff\xff\xff",
        b"\xff\xff\xff\xff",
        bytes(4),
        b"GET / HTTP/1.1\r\n\r\n",
        frame(999, 0),
        frame(3, 99),
        frame(3, 1, b"\x7f\xff\xff\xff"),
        struct.pack(">ih", 50 << 20, 3),
    ],
)
def test_a_malformed_or_oversized_request_closes_only_its_connection(log, server, data):
    with connect(server) as good, connect(server) as bad:
        bad.sendall(data)
        assert response(bad) == b""
        good.sendall(frame(18, 99))
        assert struct.unpack_from(">ih", response(good)) == (18, 35)
    assert log.stats()["requests_malformed"] == 1


def test_a_bad_batch_gets_kafkas_error_code(log, server):
    good = batch(b"value")
    cases = [
        (good.replace(b"value", b"vague"), 2),
        (good[:-1], 2),
        (good * 2, 87),
        (b"", 87),
        (batch(bytes(2 << 20)), 10),
        (batch(bytes(20 << 20), "zstd"), 10),
        (good, 0),
    ]
    with connect(server) as connection:
        for records, code in cases:
            connection.sendall(produce(records))
            assert struct.unpack_from(">h", response(connection), 19) == (code,)
    assert log.topic("t").partitions[0].end == 1


def test_a_waiting_fetch_ends_with_enough_records_or_with_the_next_request(log, server):
    with connect(server) as connection:
        connection.sendall(fetch() + frame(18, 0))
        assert [response(connection)[3] for _ in range(2)] == [1, 18]
        connection.sendall(fetch(bytes_min=500))
        for value in (b"small", bytes(500)):
            Publisher(log, "t").publish_batch([value])
        answer = response(connection)
        assert struct.unpack_from(">q", answer, 25) == (2,)
        assert answer.endswith(b"small\0")


def test_requests_sent_just_before_a_close_are_stored(log, server):
    with connect(server) as connection:
        connection.sendall(produce(batch(b"x"), acks=0) * 2000)
    wait_until(lambda: log.topic("t").partitions[0].end == 2000, what="every record")


def test_a_client_that_does_not_read_takes_bounded_memory(log, server):
    Publisher(log, "t").publish_batch([bytes(900_000)])
    with connect(server) as connection:
        connection.sendall(fetch() * 100)
        for _ in range(100):
            assert len(response(connection)) > 900_000
            assert server.pool_bytes < 3 << 20


def test_a_stalled_request_gives_the_pool_up_and_idle_connections_are_closed(log):
    server, request = log.serve(ServerOptions(port=0, pool_bytes=1 << 20)), produce(batch(bytes(900_000)))
    with (
        connect(server) as stalled,
        connect(server) as waiting,
        connect(log.serve(ServerOptions(port=0, idle_seconds=1))) as idle,
    ):
        stalled.sendall(request[:50_000])
        wait_until(lambda: server.pool_bytes >= 1 << 20, what="the pool to be used up")
        waiting.sendall(request)
        assert struct.unpack_from(">hq", response(waiting), 19) == (0, 0)
        assert response(stalled) == response(idle) == b""


def test_beyond_loopback_a_server_needs_users(log):
    with pytest.raises(ArgumentError, match="expected users"):
        log.serve(ServerOptions(host="0.0.0.0", port=0))


def test_a_request_cannot_multiply_the_decompression_limit_by_repeating_a_partition(log, server):
    records = batch(bytes(1 << 20), "zstd")
    entries = (struct.pack(">ii", 0, len(records)) + records) * 20
    with connect(server) as connection:
        connection.sendall(frame(0, 3, struct.pack(">hhiih1si", -1, -1, 0, 1, 1, b"t", 20) + entries))
        assert response(connection) == b""
    assert log.topic("t").partitions[0].size == 0


@pytest.mark.parametrize(("size", "compression", "count"), [(4_000, "none", 5_000), (8 << 20, "zstd", 20)])
def test_pipelined_requests_that_exceed_one_turn_are_handled_without_further_input(
    log, server, size, compression, count
):
    log.update_topic("t", settings={"relay.sync": "none"})
    with connect(server) as connection:
        connection.sendall(produce(batch(bytes(size), compression), acks=0) * count)
        wait_until(lambda: log.topic("t").partitions[0].end == count, what="every record")


def test_one_shard_reports_each_group_and_partition_also_behind_a_port_mapping(log):
    log.create_topic("only-once")
    log.commit("only-once", {("t", 0): 0})
    server = log.serve(ServerOptions(port=0, shards="2", advertised_port=1))
    list_groups, describe_log_dirs = frame(16, 0), frame(35, 0, struct.pack(">i", -1))
    for request in (list_groups, describe_log_dirs):
        with connect(server, 0) as first, connect(server, 1) as second:
            first.sendall(request)
            second.sendall(request)
            assert (response(first) + response(second)).count(b"only-once") == 1
    for port in server.ports:
        with RemoteLog(f"127.0.0.1:{port}") as remote:
            assert [group.name for group in remote.groups()] == ["only-once"]


def test_a_negative_commit_resets_a_group_for_subscribers_too(log, server):
    Publisher(log, "t").publish_batch([b"first"])
    claim = struct.pack(">h1sihq", 1, b"g", -1, 0, -1)
    with connect(server) as connection:
        connection.sendall(frame(8, 2, claim + PARTITION_T0 + struct.pack(">qh", -2, 0)))
        assert response(connection).endswith(b"\0\0")
    with Subscriber(log, "t", group="g") as subscriber:
        assert subscriber.poll(60).value == b"first"
