"""A subscriber whose receive queue stays full is disconnected, and carries on. A failure aborts the process."""

from __future__ import annotations

import subprocess
import sys

import zmq

from relay.transport import SocketKind, SocketLimits, new_context, open_socket
from relay.transport.sockets import bound_port
from relay_client import ClientSettings
from relay_client.connection.sockets import open_sockets


def stall_and_resume():
    context, anywhere = new_context(), ["tcp://127.0.0.1:*"]
    requests = open_socket(context, SocketKind.ROUTER, bind=anywhere)
    gateway = open_socket(context, SocketKind.XPUB, bind=anywhere, limits=SocketLimits(heartbeat_ms=1_500))
    ports = {"request_port": bound_port(requests), "subscribe_port": bound_port(gateway)}
    _dealer, reader = open_sockets(context, ClientSettings(receive_queue_max=1_000, **ports))
    subscriber = reader.descriptor
    subscriber.subscribe(b"")
    assert gateway.recv() == b"\x01"
    handshakes = gateway.get_monitor_socket(zmq.EVENT_HANDSHAKE_SUCCEEDED)
    for _ in range(20):
        for _ in range(100):
            gateway.send(b"old")
        gateway.poll(10)
    assert gateway.recv() == b"\x00"
    # The abort needs a new connection while the queue is still full, so there is time for one.
    handshakes.poll(1_000)
    while not (subscriber.poll(10) and subscriber.recv() == b"new"):
        gateway.send(b"new")
    context.destroy(0)


def test_a_subscriber_survives_a_queue_that_is_full_for_longer_than_the_heartbeat_timeout():
    subprocess.run([sys.executable, "-P", __file__], check=True, timeout=120)


if __name__ == "__main__":
    stall_and_resume()
