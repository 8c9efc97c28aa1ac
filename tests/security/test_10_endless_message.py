"""libzmq bounds messages, not their frames, so the bytes of a connection are limited."""

import socket

import zmq

from relay.access.rates import TokenBucket
from relay.transport.connections import AcceptedConnection
from tests.support.processes import wait_until


def test_a_million_frames_in_one_message(relay):
    check_stream = relay.stream()
    dealer, monitor = relay.monitored(zmq.DEALER, "request", relay.user(), zmq.EVENT_DISCONNECTED)
    send, frame, more = zmq.backend.Socket.send, bytes(30), int(zmq.SNDMORE)
    for _ in range(1_000_000):
        send(dealer, frame, more)
    dealer.send(b"")
    monitor.recv_multipart()
    check_stream()
    wait_until(
        lambda: any("8388608 bytes" in one.get("detail", "") for one in relay.keys.folder.audit.entries()),
        what="the audit entry",
    )


def test_a_message_that_grows_below_the_rate_limit_is_noticed_too():
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as peer,
        listener.accept()[0] as accepted,
    ):
        connection, verdicts = AcceptedConnection(accepted, "", 0, TokenBucket(20_000, 30_000)), []
        for second in range(4):
            peer.sendall(bytes(10_000))
            accepted.recv(10_000, socket.MSG_WAITALL)
            verdicts.append(connection.is_flooding(second * 10**9))
    assert verdicts == [False, False, False, True]
