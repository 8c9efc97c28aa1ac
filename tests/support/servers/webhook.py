"""A webhook on loopback, for the notifier."""

import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest


@contextmanager
def webhook():
    """Yield its ``url``, the ``status`` that it answers, and the messages that it has ``taken`` and ``refused``."""
    state = SimpleNamespace(status=200, taken=[], refused=[])

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            status = state.status
            message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            (state.taken if status == 200 else state.refused).append(message)
            self.send_response(status)
            self.end_headers()

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server, pytest.MonkeyPatch.context() as patch:
        patch.setenv("NO_PROXY", "127.0.0.1")
        threading.Thread(target=server.serve_forever, daemon=True).start()
        state.url = f"json://127.0.0.1:{server.server_port}/hunter2"
        try:
            yield state
        finally:
            server.shutdown()
