"""`relay status` for parts that answer late, or only in part."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest

from relay.supervisor.children import is_ready
from relay.supervisor.status_page import describe_parts, is_working, verdict


@contextmanager
def part_that_answers(should_answer, status_code=200):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            if should_answer(self.path):
                self.send_response(status_code if self.path == "/status" else 200)
                self.end_headers()
                self.wfile.write(b"{}")

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        url = f"http://127.0.0.1:{server.server_port}/health"
        try:
            yield {"name": "part", "pid": os.getpid(), "deaths": 0, "log": "", "ready_url": url}
        finally:
            server.shutdown()


def test_a_part_that_is_too_busy_for_the_supervisors_probe_is_still_ready():
    asked = threading.Event()
    idle = threading.Event()

    def when_idle(_path):
        asked.set()
        return idle.wait()

    with part_that_answers(when_idle) as part, ThreadPoolExecutor() as pool:
        described = pool.submit(describe_parts, [part])
        asked.wait()
        was_ready = is_ready(SimpleNamespace(**part), os.getpid())
        idle.set()
        assert not was_ready
        assert is_working(described.result()[0])


def test_a_part_whose_status_page_does_not_answer_is_not_called_healthy():
    with part_that_answers(lambda path: path == "/health") as part:
        (described,) = describe_parts([part])
    assert described["health"] == "no answer"
    assert not is_working(described)


@pytest.mark.parametrize(
    ("code", "health"), [(401, "refused; check RELAY_KEYS"), (500, "no answer"), (403, "ready"), (404, "ready")]
)
def test_a_status_page_that_fails_is_told_from_a_part_without_one(code, health):
    with part_that_answers(lambda _: True, code) as part:
        (described,) = describe_parts([part])
    assert described["health"] == health


def test_the_verdict_names_each_part_that_makes_the_command_fail():
    parts = [
        {"name": "gateway", "health": "ready"},
        {"name": "history", "health": "dead"},
        {"name": "manager", "health": "ready", "failing_recordings": [{"name": "A"}, {"name": "A"}]},
        {"name": "ingestor", "health": "ready", "tickers": {"A": {"reason": "refused"}, "B": {}}},
    ]
    assert verdict(parts) == "not ok: history (dead), manager (failing recordings: 1), ingestor (failing feeds: 1)"
    assert verdict(parts[:1]).startswith("ok: ")
    assert verdict([]).startswith("not ok: ")
