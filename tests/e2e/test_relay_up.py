"""`relay up`: one data folder, one supervisor, no orphans, the same data at the next start."""

from __future__ import annotations

import json
import os
import signal
import socket
import sys
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from relay.model.ranges import Range
from relay.model.times import parse_iso_ns
from tests.support.platform import MINUTE_NS, RELAY, Platform
from tests.support.processes import Process, is_alive, wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]


def alive(pids: list[int]) -> list[int]:
    return [pid for pid in pids if is_alive(pid)]


def everything_below(platform: Platform) -> list[int]:
    root = psutil.Process(platform.process.pid)
    return [root.pid, *(child.pid for child in root.children(recursive=True))]


def test_status_shows_every_part_and_a_second_supervisor_is_refused_with_the_holder(platform: Platform, tmp_path):
    platform.wait_ready()
    status = platform.command("status", "--json")
    assert status.returncode == 0, status.stderr
    parts = {part["name"]: part for part in json.loads(status.stdout)["parts"]}
    assert {name.replace("eventlog", "kafka") for name in parts} == {
        "kafka",
        "history",
        "gateway",
        "manager",
        "ingestor",
        "simulation",
        "web",
        "reader",
    }
    assert all(part["health"] == "ready" and part["memory_bytes"] > 0 for part in parts.values())
    assert all(Path(part["log"]).is_file() for part in parts.values())
    queries = parts["history"]["queries"]
    assert set(queries) == {"history", "past", "ticks", "books", "quotes", "bars", "triggers"}

    def jobs() -> dict[str, dict]:
        shown = json.loads(platform.command("status", "--json").stdout)["parts"]
        return next(part["queries"] for part in shown if part["name"] == "history")

    # Other tests kill this platform's broker, so a job may have had to restart.
    wait_until(lambda: all(job["running"] and not job["failures"] for job in jobs().values()), what="every job to work")
    wait_until(lambda: "market-ohlc" in jobs()["history"].get("lag", {}), what="Spark to report its lag", deadline_s=60)
    second = platform.command("up", "--no-first-request")
    assert second.returncode == 2
    assert f"pid {platform.process.pid}" in second.stderr
    elsewhere = platform.command("up", "--data", str(tmp_path / "elsewhere"), "--no-first-request")
    assert elsewhere.returncode == 2
    assert "is taken; held by" in elsewhere.stderr
    stat = platform.command("stat", "--json")
    assert stat.returncode == 0
    assert {"gateway", "manager", "ingestor", "history"} <= set(json.loads(stat.stdout))


@pytest.mark.release
@pytest.mark.parametrize("log", ["embedded", "kafka"])
def test_a_killed_supervisor_leaves_no_orphan_and_the_next_start_has_the_old_bars(tmp_path: Path, log: str):
    platform = Platform(tmp_path / "data", "--event-log", log)
    start_ns = parse_iso_ns("2025-03-01")
    within = Range(start_ns, start_ns + 120 * MINUTE_NS)
    first = platform.outcome(platform.submit("BTC/USDT.BINANCE", within))
    assert first.row_count == 120
    pids = everything_below(platform)
    os.kill(platform.process.pid, signal.SIGKILL)
    wait_until(lambda: not alive(pids[1:]), what="orphans to end", deadline_s=60)

    # A start refuses ports that are taken, except that of the web page.
    with socket.create_server(("127.0.0.1", platform.ports["web"])):
        once = platform.start("--once")
        wait_until(lambda: once.returncode is not None, what="--once to end", deadline_s=240)
    assert "so the web page uses" in once.log.read_text()
    assert once.returncode == 0, once.tail()
    assert "BTC/USDT.BINANCE" in once.log.read_text()
    assert platform.lake().read_bars("BTC/USDT.BINANCE", 60, within=within).num_rows == 120
    assert len(platform.lake().coverage("BTC/USDT.BINANCE", 60, within=Range(0, 2 * 10**18))) >= 2


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--replay", "/nowhere.csv", "--ticker", "A/B.BINANCE"], "no such file"),
        (["--ticker", "A/B.BINANCE"], "given together"),
        (["--live-speed", "2"], "pace of a capture"),
    ],
)
def test_wrong_arguments_are_told_before_anything_starts(tmp_path: Path, arguments, words):
    process = Process([*RELAY, "up", "--data", str(tmp_path / "data"), *arguments], log=tmp_path / "up.log")
    wait_until(lambda: process.returncode is not None, what="relay up to give up")
    assert process.returncode == 2
    assert words in process.tail()


ARCHIVING_PARENT = """
import signal, sys
from pathlib import Path
from relay.supervisor.planning.plan import archive_part
from relay.supervisor.children import Child

config = Path(sys.argv[1])
Child(archive_part(config), config.with_name("archive.log")).start(0)
signal.pause()
"""


def test_the_writer_of_the_class_archive_ends_with_a_killed_supervisor(tmp_path: Path):
    config = tmp_path / "relay.toml"
    config.write_text(f'[job]\nmaster = "local[1]"\nclass_archive = "{tmp_path}/spark.jsa"\n')
    parent = Process([sys.executable, "-c", ARCHIVING_PARENT, str(config)], log=tmp_path / "parent.log")
    try:
        [writer] = wait_until(psutil.Process(parent.pid).children, what="the writer")

        def held_child():
            """Stop what the writer waits for, so that it cannot end by finishing."""
            for child in writer.children():
                with suppress(psutil.NoSuchProcess):
                    if child.nice() == 19 and child.exe() != writer.exe():
                        child.suspend()
                        return child
            return None

        child = wait_until(held_child, what="Java at the lowest priority", deadline_s=240)
    finally:
        os.kill(parent.pid, signal.SIGKILL)
    wait_until(lambda: not alive([writer.pid, child.pid]), what="orphans to end", deadline_s=240)
