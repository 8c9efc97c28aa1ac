"""A process's own HTTP endpoint on a thread: ``/metrics`` (Prometheus text), ``/status`` (JSON), ``/health``."""

from __future__ import annotations

import json
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from relay.access.folder import KeysFolder
from relay.access.redaction import redact
from relay.errors import SettingsError
from relay.observability.counters import Counters
from relay.observability.hosts import host_name, is_loopback

__all__ = ["BoundedServer", "StatusServer"]

_WRONG_HOST = b'{"error": "expected a loopback Host header; add other names to the setting status_hosts"}'
_NO_TOKEN = b'{"error": "expected a bearer token with read_servers; make one: relay keys token NAME --monitor"}'
_CONNECTIONS_MAX = 32
TickerGauges = Mapping[str, Callable[[], Mapping[str, int]]]
StatusSource = Callable[[], Mapping[str, object]]


class BoundedServer(ThreadingHTTPServer):
    """Drops the oldest connection to make room, so slow clients can neither pile up threads nor lock others out."""

    request_queue_size = 1024

    def server_activate(self) -> None:
        self._open: list[socket.socket] = []
        super().server_activate()

    def process_request(self, request: Any, client_address: Any) -> None:
        self._open = [*(one for one in self._open if one.fileno() >= 0), request]
        if len(self._open) > _CONNECTIONS_MAX:
            with suppress(OSError):
                self._open.pop(0).shutdown(socket.SHUT_RDWR)
        super().process_request(request, client_address)

    def handle_error(self, request: Any, client_address: Any) -> None:
        if not isinstance(sys.exception(), ConnectionError):
            super().handle_error(request, client_address)


def _is_permitted(keys: KeysFolder, authorization: str, address: str) -> bool:
    scheme, _, token = authorization.partition(" ")
    caller = keys.table().by_token(token.strip(), time.time_ns()) if scheme.lower() == "bearer" else None
    if caller is not None and caller.is_permitted("read_servers"):
        return True
    keys.audit.report("refused", who=str(caller or ""), address=address, port="status")
    keys.audit.flush()
    return False


class StatusServer:
    """Serves counters and status of one process.

    Args:
        address: host to bind, loopback by default settings.
        port: TCP port; 0 takes a free one (see :attr:`port`).
        counters: served under ``/metrics`` and inside ``/status``.
        status: called for each ``/status``; ``{"ready": bool, …}``. ``/health`` answers 200 when ready, else 503.
            A costly value may be given as a function, which neither ``/health`` calls nor a request with the header
            ``Prefer: return=minimal`` (RFC 7240).
        hosts: further names that a server bound to loopback answers to. It refuses every other ``Host``, so that a
            web page cannot read it through DNS rebinding.
        ticker_gauges: by metric name, a function that returns values by ticker; served with a ``ticker`` label.
        disk: a path whose file system's size and free space are served as metrics.
        keys: if given, every path but ``/health`` needs a token.

    Raises:
        SettingsError: the port is taken.
    """

    def __init__(
        self,
        *,
        address: str,
        port: int,
        counters: Counters,
        status: StatusSource,
        hosts: Iterable[str] = (),
        ticker_gauges: TickerGauges | None = None,
        disk: Path | None = None,
        keys: KeysFolder | None = None,
    ) -> None:
        allowed = {host_name(host) for host in (address, "localhost", *hosts)} - {""}

        def metrics() -> bytes:
            # Imported late: most processes are never scraped, and all would pay for it at their start.
            from relay.observability.metrics import metrics_text

            return metrics_text(counters, ticker_gauges or {}, disk)

        class Handler(BaseHTTPRequestHandler):
            timeout = 5

            def do_GET(self) -> None:
                host = host_name(self.headers.get("Host", "localhost"))
                if is_local and host not in allowed and not is_loopback(host):
                    self._send_reply(403, _WRONG_HOST, "application/json")
                    return
                token = self.headers.get("Authorization", "")
                peer = self.client_address[0]
                if keys is not None and self.path != "/health" and not _is_permitted(keys, token, peer):
                    self._send_reply(401, _NO_TOKEN, "application/json")
                    return
                if self.path == "/metrics":
                    self._send_reply(200, metrics(), "text/plain; version=0.0.4")
                    return
                state = dict(status())
                ready = bool(state.get("ready", False))
                if self.path == "/health":
                    self._send_reply(200 if ready else 503, json.dumps({"ready": ready}).encode(), "application/json")
                elif self.path == "/status":
                    if self.headers.get("Prefer") == "return=minimal":
                        state = {name: value for name, value in state.items() if not callable(value)}
                    state = {name: value() if callable(value) else value for name, value in state.items()}
                    state["counters"] = counters.snapshot()
                    self._send_reply(200, redact(json.dumps(state)).encode(), "application/json")
                else:
                    self._send_reply(404, b'{"error": "expected /metrics, /status or /health"}', "application/json")

            def _send_reply(self, code: int, body: bytes, content_type: str) -> None:
                self.send_response(code)
                self.send_header("Content-Type", content_type)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the base class names it so
                """Requests are not logged."""

        try:
            self._server = BoundedServer((address, port), Handler)
        except OSError as error:
            raise SettingsError(f"cannot bind the status endpoint {address}:{port}: {error}") from error
        is_local = is_loopback(str(self._server.server_address[0]))
        self._server.daemon_threads = True
        self._thread = threading.Thread(target=self._server.serve_forever, name="status-server", daemon=True)
        self._thread.start()

    @property
    def port(self) -> int:
        """The bound port."""
        return int(self._server.server_address[1])

    def close(self) -> None:
        """Stop serving."""
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()
