"""A proxy in front of an S3 server that counts requests, and delays them as a distant store does."""

from __future__ import annotations

import http.client
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

_HOP_HEADERS = ("connection", "expect", "transfer-encoding")
_SLOW_DOWN = b"<Error><Code>SlowDown</Code><Message>Reduce your request rate.</Message></Error>"


@dataclass(frozen=True)
class Request:
    """One request, from its arrival until its answer was ready, on the monotonic clock."""

    method: str
    target: str
    start_s: float
    end_s: float

    @property
    def is_billed_as_put(self) -> bool:
        """S3 bills PUT, POST and LIST alike; GET and HEAD cost less, and DELETE nothing."""
        return self.method in ("PUT", "POST") or "list-type=" in self.target


def round_trips(requests: Iterable[Request]) -> int:
    """Return the length of the longest sequence of requests in which each began after the one before had ended."""
    count = 0
    free_from_s = float("-inf")
    for request in sorted(requests, key=lambda one: one.end_s):
        if request.start_s >= free_from_s:
            count += 1
            free_from_s = request.end_s
    return count


class S3Proxy(ThreadingHTTPServer):
    """Set ``delay_s``, or ``is_refusing`` for SlowDown answers, at any time."""

    request_queue_size = 256

    def __init__(self, store_port: int) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.store_port = store_port
        self.delay_s = 0.0
        self.is_refusing = False
        self.requests: list[Request] = []
        self._closed = threading.Event()
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    @property
    def endpoint(self) -> str:
        return f"http://127.0.0.1:{self.server_port}"

    @contextmanager
    def counting(self) -> Iterator[list[Request]]:
        """Yield a list that holds the block's requests once the block has ended."""
        first = len(self.requests)
        counted: list[Request] = []
        yield counted
        counted.extend(self.requests[first:])

    def delay(self) -> None:
        self._closed.wait(self.delay_s)

    def close(self) -> None:
        self._closed.set()
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: S3Proxy

    def handle(self) -> None:
        self._store = http.client.HTTPConnection("127.0.0.1", self.server.store_port)
        with suppress(OSError):
            super().handle()
        self._store.close()

    def _forward(self) -> None:
        start_s = time.monotonic()
        body = self._read_body()
        self.server.delay()
        if self.server.is_refusing:
            status, headers, answer = 503, [("Content-Length", str(len(_SLOW_DOWN)))], _SLOW_DOWN
        else:
            status, headers, answer = self._ask_store(body)
        self.server.requests.append(Request(self.command, self.path, start_s, time.monotonic()))
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in _HOP_HEADERS:
                self.send_header(name, value)
        if not any(name.lower() == "content-length" for name, _ in headers):
            self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(answer)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _forward  # noqa: N815

    def _read_body(self) -> bytes:
        """Chunks are passed on with their framing, and so are the headers: the signature covers both."""
        if self.headers.get("Transfer-Encoding") != "chunked":
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = bytearray()
        while True:
            line = self.rfile.readline()
            size = int(line.split(b";")[0], 16)
            body += line + self.rfile.read(size + 2)
            if not size:
                return bytes(body)

    def _ask_store(self, body: bytes) -> tuple[int, list[tuple[str, str]], bytes]:
        self._store.putrequest(self.command, self.path, skip_host=True, skip_accept_encoding=True)
        for name, value in self.headers.items():
            self._store.putheader(name, value)
        self._store.endheaders(body)
        response = self._store.getresponse()
        return response.status, response.getheaders(), response.read()

    def log_message(self, *_arguments: object) -> None:
        pass
