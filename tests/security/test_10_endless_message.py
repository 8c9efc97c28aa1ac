"""libzmq bounds messages, not their frames, so the bytes of a connection are limited."""

import zmq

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
