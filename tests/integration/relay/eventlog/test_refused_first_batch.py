"""A broker refuses a producer's first batch, as one does that has just become a partition's leader."""

from __future__ import annotations

import socket
import socketserver
import threading
from contextlib import closing, suppress

import pytest

from relay.eventlog.kafka import KafkaEventLog
from tests.support.accelerator import accelerator
from tests.support.processes import free_port

accelerator()
from relay_accel.log import Log, ServerOptions, Subscriber  # noqa: E402

TOPIC, OTHER = "the-topic", "not-there"
PRODUCE, UNKNOWN_TOPIC, NOT_LEADER = b"\0\0", 3, 6


def read_frame(source):
    size = source.recv(4, socket.MSG_WAITALL)
    return size and size + source.recv(int.from_bytes(size), socket.MSG_WAITALL)


def result(topic, code):
    """The start of a Produce response for partition 0, in the flexible encoding."""
    return topic.encode() + b"\2" + bytes(4) + code.to_bytes(2)


class Proxy(socketserver.ThreadingTCPServer):
    """Holds the first Produce request until it is released, sends it astray, and answers NOT_LEADER_OR_FOLLOWER."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", free_port()), socketserver.BaseRequestHandler)
        self.target, self.held, self.released = free_port(), threading.Event(), threading.Event()
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def finish_request(self, request, _address) -> None:
        def answer() -> None:
            with suppress(OSError):
                while frame := read_frame(broker):
                    request.sendall(frame.replace(result(OTHER, UNKNOWN_TOPIC), result(TOPIC, NOT_LEADER)))

        with suppress(OSError), socket.create_connection(("127.0.0.1", self.target)) as broker:
            threading.Thread(target=answer, daemon=True).start()
            while frame := read_frame(request):
                if frame[4:6] == PRODUCE and not self.held.is_set():
                    self.held.set()
                    self.released.wait()
                    frame = frame.replace(TOPIC.encode(), OTHER.encode())
                broker.sendall(frame)


@pytest.fixture
def proxy():
    with Proxy() as running:
        yield running
        running.released.set()
        running.shutdown()


def test_a_later_batch_does_not_acknowledge_a_first_one_that_was_refused(tmp_path, proxy):
    port = proxy.server_address[1]
    with Log(tmp_path) as broker, closing(KafkaEventLog(f"127.0.0.1:{port}", client_id="test")) as log:
        broker.create_topic(TOPIC)
        broker.serve(ServerOptions(port=proxy.target, advertised_port=port, auto_create_topics=False))
        sent = [log.append(TOPIC, key=b"k", value=b"0")]
        assert proxy.held.wait(120)
        sent += [log.append(TOPIC, key=b"k", value=value) for value in (b"1", b"2")]
        # Lets the client send whatever it is willing to.
        assert log.flush(0.2) == 3
        proxy.released.set()
        assert [future.result(120).offset for future in sent] == [0, 1, 2]
        reader = Subscriber(broker, TOPIC)
        assert [message.value for message in iter(lambda: reader.poll(0), None)] == [b"0", b"1", b"2"]
