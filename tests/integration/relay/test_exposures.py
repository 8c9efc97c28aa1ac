"""Limits that protect a gateway without keys."""

import http.client

import pytest
import zmq

from relay.errors import SettingsError
from relay.observability import Counters, StatusServer
from relay.transport import new_context


def test_a_libzmq_with_known_remote_faults_is_refused(monkeypatch):
    monkeypatch.setattr(zmq, "zmq_version_info", lambda: (4, 3, 2))
    with pytest.raises(SettingsError, match=r"at least 4\.3\.3"):
        new_context()


def test_an_oversized_subscription_disconnects_only_its_sender(gateway):
    sender, other = (gateway.socket(zmq.SUB, connect="subscribe") for _ in range(2))
    disconnects = sender.get_monitor_socket(zmq.EVENT_DISCONNECTED)
    sender.subscribe(b"x" * 500)
    gateway.barrier(sender)
    assert not disconnects.poll(0)
    sender.subscribe(b"x" * 513)
    assert disconnects.poll(60_000)
    sender.disable_monitor()
    gateway.barrier(other)


def statuses(address, hosts):
    server = StatusServer(
        address=address, port=0, counters=Counters(), status=lambda: {"ready": True}, hosts=["metrics.example:80"]
    )
    found = set()
    try:
        for host in hosts:
            for path in ("/status", "/metrics", "/health"):
                connection = http.client.HTTPConnection("127.0.0.1", server.port)
                connection.request("GET", path, headers={"Host": host})
                found.add(connection.getresponse().status)
                connection.close()
    finally:
        server.close()
    return found


def test_a_status_page_on_loopback_answers_only_to_loopback_and_configured_hosts():
    assert statuses("127.0.0.1", ["127.0.0.1:9101", "LOCALHOST", "[::1]:1", "Metrics.example:9"]) == {200}
    assert statuses("localhost", ["other.example", "127.0.0.1.example", "a@localhost", "localhost/a", "[", ""]) == {403}


def test_a_status_page_in_a_container_answers_to_its_service_name():
    assert statuses("0.0.0.0", ["gateway:9101"]) == {200}
