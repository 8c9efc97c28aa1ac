"""Three etcd processes, and a minimal gRPC client that leaves the processors to them."""

from __future__ import annotations

import json
import socket
import statistics
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from benchmarks.processes import endpoint, running, wait_for

__all__ = ["etcd_cluster"]

_DATA, _HEADERS, _RESET, _SETTINGS, _PING, _GOAWAY, _WINDOW = 0, 1, 3, 4, 6, 7, 8
_FIELDS = {
    b":method": b"POST",
    b":scheme": b"http",
    b":path": b"/etcdserverpb.KV/Put",
    b":authority": b"localhost",
    b"content-type": b"application/grpc",
}
_HEAD = b"".join(bytes((0, len(name))) + name + bytes((len(value),)) + value for name, value in _FIELDS.items())
_PUT = b"\x0a\x01k\x12\x80\x02" + bytes(256)
_BODY = len(_PUT).to_bytes(5) + _PUT


@contextmanager
def etcd_cluster(program: str, folder: Path) -> Iterator[Callable[[int, int], tuple[float, float]]]:
    """Yield a function of (in flight, count) that returns puts a second and the median in microseconds."""
    clients, peers = ([endpoint().replace("tcp", "http") for _ in range(3)] for _ in range(2))
    members = ",".join(f"n{n}={url}" for n, url in enumerate(peers))
    with ExitStack() as stack:
        for n in range(3):
            command = [program, f"--name=n{n}", f"--data-dir={folder}/etcd-{n}", f"--initial-cluster={members}"]
            command += [f"--{kind}-client-urls={clients[n]}" for kind in ("listen", "advertise")]
            command += [f"--{kind}-peer-urls={peers[n]}" for kind in ("listen", "initial-advertise")]
            stack.callback(stack.enter_context(running(command, log=folder / "etcd.log")).kill)
        wait_for(lambda: any(map(_leads, clients)), what="etcd's leader")
        yield partial(_measure, int(next(filter(_leads, clients)).rpartition(":")[2]))


def _leads(url: str) -> bool:
    try:
        with urllib.request.urlopen(f"{url}/v3/maintenance/status", b"{}", timeout=2) as answer:
            status = json.load(answer)
    except OSError:
        return False
    return bool(status.get("leader") == status["header"]["member_id"])


def _frame(kind: int, flags: int, stream: int, body: bytes = b"") -> bytes:
    return len(body).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + body


def _measure(port: int, in_flight: int, count: int) -> tuple[float, float]:
    sent: list[float] = []
    latencies: list[float] = []
    out = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + _frame(_SETTINGS, 0, 0) + _frame(_WINDOW, 0, 0, (2**30).to_bytes(4))
    received = bytearray()
    with socket.create_connection(("127.0.0.1", port), timeout=20) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while len(latencies) < count:
            for n in range(len(sent), min(count, len(latencies) + in_flight)):
                out += _frame(_HEADERS, 4, 2 * n + 1, _HEAD) + _frame(_DATA, 1, 2 * n + 1, _BODY)
                sent.append(time.perf_counter())
            connection.sendall(out)
            out, chunk = b"", connection.recv(65536)
            received += chunk or _frame(_GOAWAY, 0, 0)
            while len(received) >= (end := 9 + int.from_bytes(received[:3])):
                kind, flags, body = received[3], received[4], bytes(received[9:end])
                if kind in (_RESET, _GOAWAY):
                    raise ConnectionError(f"etcd ended the call: {body!r}")
                # Only a put that succeeded has a response message.
                if kind == _DATA and body:
                    latencies.append(time.perf_counter() - sent[int.from_bytes(received[5:9]) // 2])
                elif kind in (_SETTINGS, _PING) and not flags:
                    out += _frame(kind, 1, 0, body if kind == _PING else b"")
                del received[:end]
    return count / (time.perf_counter() - sent[0]), statistics.median(latencies) * 1e6
