"""A UDP stream that stops while datagrams are missing."""

import importlib
import select
import socket
from contextlib import closing

from relay.transport.source import SourceState
from relay.transport.udp import UdpReader
from tests.support.accelerator import accelerator
from tests.support.processes import wait_until

accelerator()
net = importlib.import_module("relay_accel.net")

RECORD = b"x" * 1_000


class Link:
    """Passes datagrams between a publication and a reader, when it is asked to."""

    def __init__(self, reader):
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind(("127.0.0.1", 0))
        self.address = "{}:{}".format(*self.socket.getsockname())
        self.reader = ("127.0.0.1", reader.port)
        self.publisher = None
        self.records = 0

    def pass_all(self):
        for datagram, source in self._waiting():
            if source != self.reader:
                self.publisher = source
            self.socket.sendto(datagram, self.publisher if source == self.reader else self.reader)

    def pass_every_other_record(self):
        for datagram, _ in self._waiting():
            if RECORD in datagram:
                self.records += 1
                if self.records % 2 == 0:
                    self.socket.sendto(datagram, self.reader)

    def close(self):
        self.socket.close()

    def _waiting(self):
        while select.select([self.socket], [], [], 0)[0]:
            yield self.socket.recvfrom(65_536)


def test_the_holes_of_a_stream_that_has_stopped_are_one_loss():
    """Three losses would tell the client that it reads too slowly, and hide that the network has failed."""
    with (
        closing(UdpReader("", relay_epoch=0, relay_host="127.0.0.1")) as reader,
        closing(Link(reader)) as link,
        net.Publication(link.address, stream_id=1, linger=0) as publication,
    ):
        wait_until(lambda: link.pass_all() or reader.state() is SourceState.LIVE, what="the stream")
        for _ in range(12):
            publication.put(RECORD, timeout=60)
        wait_until(lambda: link.pass_every_other_record() or link.records >= 12, what="the records")
        records = []
        laps = []

        def has_ended():
            records.extend(reader.take_batch())
            laps.append(reader.is_lapped)
            return reader.state() is SourceState.GONE

        wait_until(has_ended, what="the end of the stream")
    assert (len(records), sum(laps)) == (6, 1)
