"""`relay status` for parts that answer late, or only in part."""

import json
import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from relay.supervisor import commands
from relay.supervisor.children import Child, is_ready
from relay.supervisor.folder.data_folder import DataFolder
from relay.supervisor.part import ProcessSpec
from relay.supervisor.status_page import describe_parts, is_working, recent_crash_lines, status_tables, verdict


@contextmanager
def part_that_answers(should_answer, status_code=200, page=None):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            if should_answer(self.path):
                self.send_response(status_code if self.path == "/status" else 200)
                self.end_headers()
                self.wfile.write(json.dumps(page or {}).encode())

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
    assert verdict(parts) == "not ok: jobs (dead), manager (failing recordings: 1), ingestor (failing feeds: 1)"
    assert verdict(parts[:1]).startswith("ok: ")
    assert verdict(parts[:1], is_disk_full=True) == "not ok: the disk is full"
    assert verdict([]).startswith("not ok: ")


def test_status_opens_with_its_verdict_and_lists_what_works_only_when_asked(tmp_path, monkeypatch):
    def status(*options):
        return CliRunner().invoke(commands.status, ["--data", str(tmp_path), *options]).stdout

    monkeypatch.setenv("COLUMNS", "200")
    job = {"running": True, "failures": 0, "lag": {"topic": 0}}
    feed = {"state": "UP", "lagging": False, "data_age_ms": 5}
    page = {
        "queries": {
            "quotes": job | {"newest_age_seconds": 197, "waiting": 9_000, "is_behind": True},
            "books": job | {"newest_age_seconds": 7_500, "waiting": 0, "is_behind": False},
        },
        "tickers": {"GOOD": feed, "FAILING": feed | {"reason": "refused"}},
        "warnings": ["take care"],
    }
    folder = DataFolder(tmp_path)
    with part_that_answers(lambda _: True, page=page) as part:
        folder.write_state([part | {"name": "healthy"}, part | {"name": "killed", "pid": None}])
        short = status()
        whole = status("--all")
        report = json.loads(status("--json"))
    folder.release()
    assert short.startswith("not ok: healthy (failing feeds: 1), killed (dead)\n")
    for text in ("warning: take care", "3 min; 9,000 records wait", "FAILING", str(tmp_path)):
        assert text in short
    for text in ("2 h 5 min; nothing waits", "GOOD", "total"):
        assert text in whole
        assert text not in short
    assert report.keys() == {"running", "restarting", "data_folder", "parts", "disk"}
    assert report["parts"][0]["queries"] == page["queries"]


def test_a_good_verdict_points_to_warnings_and_to_jobs_that_are_behind():
    parts = [{"name": "history", "health": "ready", "queries": {"quotes": {"is_behind": True}}}]
    assert verdict(parts, ["the disk fills"]).endswith("; but see below (warnings: 1, jobs behind: 1)")


def test_feeds_and_recordings_get_one_row_for_each_reason():
    reasons = {f"{base}/USDT.OKX": f"{base}-USDT: HTTP 503 for {len(base)} s" for base in ("A", "BB", "CCC")}
    reasons["D/USDT.OKX"] = "D-USDT: HTTP 451 for 1 s"
    down = {"state": "DOWN", "lagging": False, "data_age_ms": 5}
    feeds = {ticker: down | {"reason": reason} for ticker, reason in reasons.items()}
    failing = [
        {"name": ticker, "ticker": ticker, "kind": "tick", "count": 1, "since": "", "reason": reason}
        for ticker, reason in reasons.items()
    ]
    parts = [{"name": "part", "health": "ready", "tickers": feeds, "failing_recordings": failing}]
    live, recorded = status_tables(parts, shows_all=False)
    assert list(live.columns[0].cells) == ["A/USDT.OKX and 2 more", "D/USDT.OKX"]
    assert recorded.row_count == 2


def test_a_killed_part_is_called_killed_for_a_day(tmp_path):
    child = Child(ProcessSpec("history", ("tail", "-f", "/dev/null")), tmp_path / "jobs.log")
    child.start(0)
    child.signal(signal.SIGKILL)
    child.wait(time.monotonic() + 60)
    child.record_exit(child.exit_code())
    parts = describe_parts([{"name": "history", "pid": None, "deaths": 1, "log": "", "last_death": child.last_death}])
    [line] = recent_crash_lines(parts, time.time_ns())
    assert line.endswith("jobs was killed (signal 9), perhaps for lack of memory")
    assert recent_crash_lines(parts, time.time_ns() + 86_400 * 10**9) == []
