"""Connections that say nothing are dropped, and do not keep clients out."""

import socket
from contextlib import suppress

import pytest

from relay.access.owners import new_id
from relay.config.descriptors import allow_descriptors
from relay.protocol.v1 import request_pb2


def test_5000_silent_connections_while_a_client_works(relay):
    if allow_descriptors(6_000) < 6_000:
        pytest.skip("needs 6,000 file descriptors")
    key, check_stream, silent = relay.user(), relay.stream(), []
    for _ in range(100):
        for _ in range(50):
            peer = socket.create_connection(("127.0.0.1", relay.ports["request"]), 60, ("127.0.0.2", 0))
            silent.append(relay.opened.enter_context(peer))
        assert relay.ask(key, request_pb2.Probe(nonce=new_id(""))).relay_epoch
    check_stream()
    assert "connections_per_address" in relay.audited("disconnected", address="127.0.0.2")["detail"]
    for peer in silent:
        with suppress(ConnectionError):
            while peer.recv(100):
                pass
