"""What is particular to HTTP, WebSocket and the five-frame protocol, and the server's settings."""

import asyncio
import random
import struct
from contextlib import closing

import psutil
import pytest
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import connect

from relay.errors import SettingsError
from relay.logserver.settings import EventLogSettings
from tests.support.accelerator import accelerator
from tests.support.processes import free_port, is_alive, wait_until

accelerator()
from relay.logserver.process import _open_keys  # noqa: E402
from relay.logserver.transports.listener import STALL_S, Listener  # noqa: E402
from relay_accel import ArgumentError  # noqa: E402
from relay_accel.log.remote.protocol import Api  # noqa: E402
from relay_accel.log.tunnel import Tunnel  # noqa: E402
from relay_accel.wire.nanomq import Message, TcpType  # noqa: E402
from tests.support.servers.log_transports import ORIGIN, FrameClient, RefusalError, name  # noqa: E402

pytestmark = pytest.mark.timeout(900)


@pytest.fixture
def http(plain, topic):
    with plain.http() as client:
        assert client.post("/topics", json={"name": topic, "partitions": 2}).json()["name"] == topic
        yield client


@pytest.fixture
def frames(plain, http):
    with closing(FrameClient(plain)) as client:
        yield client


def test_http_sends_polls_and_commits(http, topic):
    path, offsets = f"/topics/{topic}/messages", f"/groups/{topic}/offsets"
    messages = [{"value": f"é{n}", "headers": {"n": n}, "timestamp_ns": n * 10**6} for n in range(5)]
    sent = http.post(path, json={"messages": messages, "partition": 0})
    assert sent.json() == {"stored": [{"partition": 0, "offset": 0, "count": 5}]}
    assert http.put(offsets, json={"topic": topic, "offset": 3}).status_code == 204
    assert http.get(offsets).json() == [{"topic": topic, "partition": 0, "offset": 3}]
    for query, n in (({}, 0), ({"offset": 1}, 1), ({"timestamp_ms": 2}, 2), ({"group": topic}, 3)):
        answer = http.get(path, params=query | {"limit": 1}).json()
        assert answer["next_offset"] == n + 1
        assert answer["messages"] == [messages[n] | {"partition": 0, "offset": n, "key": None, "encoding": "utf8"}]
    assert http.get(path, params={"timestamp_ms": 99, "wait": 0.01}).json() == {"messages": [], "next_offset": 5}
    assert topic in [one["name"] for one in http.get("/topics").json()]
    assert [http.delete(f"/topics/{topic}").status_code for _ in range(2)] == [204, 404]


def test_http_refuses_bad_requests_and_stores_nothing(http, topic):
    path, good, as_json = f"/topics/{topic}/messages", {"value": "eA=="}, {"Content-Type": "application/json"}
    for status, request in (
        (403, {"json": {"messages": [good]}, "headers": {"Host": "other.example"}}),
        (403, {"json": {"messages": [good]}, "headers": {"Origin": "https://other.example"}}),
        (400, {"content": '{"messages": [{"value": ""}]}'}),
        (400, {"content": "[" * 100_000, "headers": as_json}),
        (413, {"content": bytes(3 << 20), "headers": as_json}),
        (400, {"json": {"messages": [good] * 10_001}}),
        (400, {"json": {"messages": [good, {"value": "!"}], "encoding": "base64"}}),
        (400, {"json": {"messages": [good, good | {"id": -1}]}}),
        (400, {"json": {"messages": [good], "partition": 2**40}}),
        (404, {"json": {"messages": [good], "partition": 2}}),
    ):
        response = http.post(path, **request)
        assert (response.status_code, sorted(response.json())) == (status, ["code", "message"])
    for query in ("wait=nan", "limit=0", "ofset=1", "offset=0&group=g"):
        assert http.get(f"{path}?{query}").status_code == 400
    assert http.get(f"/topics/{topic}").json()["partitions"] == [{"start": 0, "end": 0}] * 2
    assert http.options(path, headers={"Origin": ORIGIN}).headers["Access-Control-Allow-Origin"] == ORIGIN


def test_websocket_checks_the_origin_and_answers_one_frame_in_a_message(plain):
    url = f"ws://127.0.0.1:{plain.ports['ws']}/kafka"
    with pytest.raises(InvalidStatus, match="403"), connect(url, origin="https://other.example", proxy=None):
        pass
    for wrong in ("text", b"\x7f\xff\xff\xff\0\0"):
        with connect(url, origin=ORIGIN, proxy=None) as websocket:
            websocket.send(Api.API_VERSIONS.request([]) * 2)
            assert [Api.API_VERSIONS.response(websocket.recv(60)[4:]) for _ in range(2)] == [[0], [0]]
            websocket.send(wrong)
            with pytest.raises(ConnectionClosed):
                websocket.recv(60)


def test_a_group_gets_again_what_it_did_not_acknowledge(frames, topic):
    assert [frames.publish(topic, b"m", timestamp_ns=n, partition=1, flags=9) for n in (1, 2, 3)] == [1, 2, 3]
    frames.subscribe(topic, group=topic)
    assert [frames.receive(TcpType.DATA) for _ in range(3)] == [Message(n, n, 1, 9, b"m") for n in (1, 2, 3)]
    for last in (2, 4):
        frames.send(TcpType.ACK, topic, struct.pack("<IQ", 1, last))
    with pytest.raises(RefusalError, match="delivered"):
        frames.receive(TcpType.ACK)
    frames.unsubscribe(topic)
    frames.subscribe(topic, group=topic)
    assert frames.receive(TcpType.DATA).id == 3


def test_mutated_frames_are_refused_and_an_oversized_one_ends_the_connection(frames, topic):
    rng, seeds = random.Random(7), [Message(1, 1, 0, 0, b"abc").to_bytes(), name("g") + bytes(8), bytes(12)]
    for _ in range(600):
        data = bytearray(rng.choice(seeds))
        data[rng.randrange(len(data))] = rng.randrange(256)
        frames.send(rng.choice([1, 1, 1, 2, 2, 3, 4, 5, 6]), "unknown", data[: rng.randrange(2 * len(data))])
        with pytest.raises(RefusalError):
            frames.receive(TcpType.ACK)
    assert frames.publish(topic, b"") == 1
    frames.socket.sendall(struct.pack("<II", 1, 1 << 23))
    with pytest.raises(RefusalError, match="TOO_LARGE"):
        frames.receive(TcpType.ACK)
    assert frames.file.read() == b""


def test_a_listener_turns_surplus_connections_away_and_cuts_silent_ones_off():
    now, port = [0.0], free_port()

    async def scenario(listener):
        serving = asyncio.create_task(listener.serve(asyncio.Protocol))
        silent, surplus = [await asyncio.open_connection("127.0.0.1", port) for _ in range(2)]
        assert (await surplus[0].read(), silent[0].at_eof()) == (b"", False)
        now[0] += STALL_S
        assert await silent[0].read() == b""
        serving.cancel()

    with closing(Listener("127.0.0.1", port, None, 1, lambda: now[0])) as listener:
        asyncio.run(scenario(listener))
    assert (listener.accepted, listener.refused) == (1, 1)


def test_ports_are_on_loopback_and_a_killed_server_leaves_no_tunnel(secure, topic):
    server = psutil.Process(secure.process.pid)
    tunnels = server.children()
    assert len(tunnels) == 2
    assert {one.laddr.ip for process in (server, *tunnels) for one in process.net_connections()} == {"127.0.0.1"}

    logs = [secure.connect(scheme) for scheme in ("tcp", "tls", "quic", "wss")]
    logs[0].create_topic(topic)
    secure.process.kill()
    wait_until(lambda: not any(is_alive(one.pid) for one in tunnels), what="the tunnels to end")
    secure.restart()
    for log in logs:
        with log:
            assert log.partition_count(topic) == 1


def test_transports_are_off_by_default_and_unsafe_settings_are_refused():
    assert EventLogSettings().transport_ports == {}
    files = {"tls_certificate": "a", "tls_key": "b"}
    for wrong, advice in (
        ({"tls_port": 1}, "tls_certificate"),
        ({"http_port": 1, "transport_host": "log.example"}, "beyond loopback"),
        (files, "set tls_port"),
        (files | {"tls_port": 1, "transport_host": "::"}, "transport_names"),
    ):
        with pytest.raises(ValueError, match=advice):
            EventLogSettings(**wrong)


def test_a_certificate_alone_does_not_open_the_log_to_other_machines():
    with pytest.raises(SettingsError, match="relay keys init"):
        _open_keys(EventLogSettings(http_port=1, transport_host="log.example", tls_certificate="a", tls_key="b"))


def test_a_missing_tunnel_says_how_to_get_it(monkeypatch):
    monkeypatch.setattr("shutil.which", lambda *_, **__: None)
    with pytest.raises(ArgumentError, match="make tunnel"):
        Tunnel()
