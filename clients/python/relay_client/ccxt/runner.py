"""Runs a program and serves the requests of its ccxt objects, over a loopback socket that requires a token."""

from __future__ import annotations

import hmac
import json
import os
import secrets
import shutil
import signal
import socketserver
import subprocess
import tempfile
import threading
from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from relay.errors import SettingsError
from relay_client.ccxt import patch, startup
from relay_client.ccxt.source import RelaySource

__all__ = ["Calls", "run_program"]

Calls = dict[str, Counter[str]]
"""By outcome, how often each method was called."""
_REQUEST_BYTES_MAX = 2**20
_REQUEST_TIMEOUT_S = 10


class _Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 1_024

    def __init__(self, source: RelaySource) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.source = source
        self.token = secrets.token_hex()
        self.calls: Calls = defaultdict(Counter)
        self.calls_lock = threading.Lock()


class _Handler(socketserver.StreamRequestHandler):
    server: _Server
    timeout = _REQUEST_TIMEOUT_S
    disable_nagle_algorithm = True

    def handle(self) -> None:
        # The program may exit before it has read the answer.
        with suppress(OSError):
            # Check the token: other users of this machine can connect too, and must not read with this client's key.
            if hmac.compare_digest(self.rfile.readline(128).strip(), self.server.token.encode()):
                question = json.loads(self.rfile.readline(_REQUEST_BYTES_MAX))
                with self.server.calls_lock:
                    for outcome, method, count in question.pop("counts"):
                        self.server.calls[outcome][method] += count
                answer = {} if question["call"] == "end" else self.server.source.answer(question)
                self.wfile.write(json.dumps(answer).encode() + b"\n")


def run_program(command: Sequence[str], source: RelaySource, *, is_simulated: bool) -> tuple[int, Calls]:
    """Run a program until it exits, and return its exit code and the counts of its ccxt calls."""
    with tempfile.TemporaryDirectory(prefix="relay-run-") as folder, _Server(source) as server, ExitStack() as stack:
        shutil.copy(startup.__file__, Path(folder, "sitecustomize.py"))
        package = Path(patch.__file__).parent
        shutil.copytree(package, Path(folder, startup.PATCH_MODULE), ignore=shutil.ignore_patterns("__pycache__"))
        address = {"port": server.server_address[1], "token": server.token, "is_simulated": is_simulated}
        environment = {
            # Without this setting, freqtrade bypasses ccxt and downloads Binance's archives itself.
            "FREQTRADE__EXCHANGE__ONLY_FROM_CCXT": "true",
            **os.environ,
            "PYTHONPATH": os.pathsep.join(filter(None, (folder, os.environ.get("PYTHONPATH")))),
            startup.ADDRESS_VARIABLE: json.dumps(address),
        }
        threading.Thread(target=server.serve_forever, args=(0.1,), name="relay-run", daemon=True).start()
        stack.callback(server.shutdown)
        try:
            child = subprocess.Popen(command, env=environment)
        except OSError as error:
            raise SettingsError(
                f"expected a program, but {command[0]!r} cannot be run: {error.strerror}; for a script, write "
                "relay run -- python SCRIPT"
            ) from error
        # Ignore Ctrl-C: the terminal also sends it to the program, which may need the relay while it shuts down.
        handlers = {signal.SIGINT: lambda *_: None, signal.SIGTERM: lambda *_: child.terminate()}
        for number, handler in handlers.items():
            stack.callback(signal.signal, number, signal.signal(number, handler))
        code = child.wait()
        return (code if code >= 0 else 128 - code), server.calls
