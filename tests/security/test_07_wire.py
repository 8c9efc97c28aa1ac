"""Recorded traffic reveals neither topics nor data."""

import select
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import zmq

from tests.support.servers.keyed_relay import BTC, tick


def test_what_passes_a_recording_proxy_is_encrypted(relay):
    recorded, sent = bytearray(), tick(trade_id="67000.10" * 200)

    def record(listener):
        with (
            listener.accept()[0] as near,
            socket.create_connection(("127.0.0.1", relay.ports["subscribe"])) as far,
            suppress(ConnectionError),
        ):
            while data := (source := select.select([near, far], [], [])[0][0]).recv(65_536):
                recorded.extend(data)
                (far if source is near else near).sendall(data)

    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        ThreadPoolExecutor() as pool,
        relay.socket(zmq.SUB, "subscribe", relay.user(), connect=False) as sub,
    ):
        pool.submit(record, listener)
        sub.connect(f"tcp://127.0.0.1:{listener.getsockname()[1]}")
        sub.subscribe(sent[0])
        relay.barrier(sub)
        relay.publisher(BTC).send_multipart(sent)
        assert sub.recv_multipart() == sent
    assert len(recorded) > len(sent[2])
    assert not [text for text in (b"BINANCE", b"67000", b"PROBE") if text in recorded]
