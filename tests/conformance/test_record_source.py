"""Every adapter of the RecordSource port behaves the same."""

from __future__ import annotations

import time
from contextlib import ExitStack, closing
from dataclasses import dataclass
from typing import Any

import pytest
import zmq

from relay.transport import BroadcastReader, ClientBroadcast, Poller
from relay.transport.broadcast import record_of, split_record
from relay.transport.forwarder import open_forwarder
from relay.transport.source import RecordSource, SocketReader, SourceState
from relay.transport.udp import UdpPublisher, UdpReader
from tests.support.accelerator import accelerator
from tests.support.processes import free_port, wait_until

TOPIC, HOST = b"BTC/USDT.BINANCE|tick", "127.0.0.1"
BROADCASTS = ["shm", "multicast", "unicast"]


@dataclass
class Link:
    source: RecordSource
    publish: Any
    sender: Any

    def take(self, count):
        found = []
        while len(found) < count:
            assert self.source.spin(60)
            found += self.source.take_batch()
            assert not self.source.is_lapped
        return found


def over_tcp(opened, native=None):
    context, address = zmq.Context(), f"tcp://{HOST}:{free_port()}"
    opened.callback(context.destroy, 0)
    publisher, subscriber = context.socket(zmq.XPUB), context.socket(zmq.SUB)
    publisher.sndhwm = 0
    publisher.bind(address)
    subscriber.connect(address)
    subscriber.subscribe(TOPIC)
    publisher.recv()
    return Link(
        SocketReader(subscriber, native), lambda record: publisher.send_multipart(split_record(record)), publisher
    )


def over_broadcast(opened, kind, folder):
    accelerator()
    broadcast = opened.enter_context(closing(ClientBroadcast(7, folder=folder, length=0, body_bytes_max=1 << 20)))
    if kind == "shm":
        reader = BroadcastReader(broadcast.name, relay_epoch=7, host_id="", folder=folder, is_spinning=False)
        return Link(reader, broadcast.transmitter.offer, broadcast)
    group = f"239.255.77.1:{free_port()}" if kind == "multicast" else ""
    reader = UdpReader(group, relay_epoch=7, relay_host=HOST)
    assert reader.state() is SourceState.JOINING
    udp = opened.enter_context(closing(UdpPublisher(broadcast, 7, group=group, interface=HOST, clients_max=1)))
    assert group or udp.serve(HOST, reader.port, [TOPIC])
    return Link(reader, broadcast.transmitter.offer, udp)


@pytest.fixture(params=["tcp", "native tcp", *BROADCASTS])
def link(request, tmp_path):
    with ExitStack() as opened:
        native = open_forwarder() if request.param == "native tcp" else None
        made = (
            over_tcp(opened, native) if "tcp" in request.param else over_broadcast(opened, request.param, str(tmp_path))
        )
        opened.callback(made.source.close)
        wait_until(lambda: made.source.state() is SourceState.LIVE, what="the source to be live")
        yield made


def test_records_arrive_whole_and_in_order(link):
    records = [record_of(TOPIC, b"%d" % number) for number in range(3000)] + [record_of(TOPIC, bytes(500_000))]
    for record in records:
        link.publish(record)
    assert link.take(len(records)) == records
    assert (list(link.source.take_batch()), link.source.spin(0)) == ([], False)


def test_a_socket_is_read_in_python_if_the_accelerator_is_too_old():
    with ExitStack() as opened:
        link = over_tcp(opened, native=object())
        opened.callback(link.source.close)
        link.publish(record_of(TOPIC, b"tick"))
        assert link.take(1) == [record_of(TOPIC, b"tick")]


def test_a_record_wakes_a_poller(link):
    assert link.source.arm(60_000) > 0
    link.publish(record_of(TOPIC, b""))
    assert Poller([link.source.descriptor]).wait(60_000)
    assert link.take(1) == [record_of(TOPIC, b"")]


@pytest.mark.parametrize("link", BROADCASTS, indirect=True)
def test_a_reader_that_is_overtaken_is_told_and_continues(link):
    for _ in range(400):
        link.publish(record_of(TOPIC, bytes(100_000)))
    if isinstance(link.sender, UdpPublisher):
        wait_until(
            lambda: link.publish(record_of(TOPIC, bytes(500_000))) or link.sender.poll(0)["bytes_sent"] > 20 << 20,
            what="more than the reader can hold",
        )
    wait_until(lambda: link.source.take_batch() is not None and link.source.is_lapped, what="the notice")
    last = record_of(TOPIC, b"last")
    wait_until(lambda: link.publish(last) or last in link.source.take_batch(), what="the stream to continue")


@pytest.mark.parametrize("link", BROADCASTS, indirect=True)
def test_a_closed_sender_is_gone(link):
    link.sender.close()
    wait_until(lambda: link.source.state() is SourceState.GONE, what="the end")


@pytest.mark.parametrize("link", ["unicast"], indirect=True)
def test_a_unicast_stream_is_filtered_and_its_place_is_freed(link):
    for topic in (b"ETH/USDT.BINANCE|tick", TOPIC + b"s", TOPIC):
        link.publish(record_of(topic, b""))
    assert link.take(1) == [record_of(TOPIC, b"")]
    with closing(UdpReader("", relay_epoch=7, relay_host=HOST)) as second:
        assert not link.sender.serve(HOST, second.port, [])
        link.source.close()
        wait_until(lambda: not link.sender.poll(time.monotonic_ns())["receivers"], what="the client to leave")
        link.sender.poll(time.monotonic_ns() + 11 * 10**9)
        assert link.sender.serve(HOST, second.port, [])
