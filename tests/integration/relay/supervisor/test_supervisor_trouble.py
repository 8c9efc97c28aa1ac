"""The supervisor on a full disk, with parts that leave children behind, and after one that was killed."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import uuid
from pathlib import Path

import psutil
import pytest

from relay.errors import RelayError, RetryableError, SettingsError
from relay.supervisor.children import Child, is_ready
from relay.supervisor.jars_store import ensure_jars
from relay.supervisor.java import find_java
from relay.supervisor.kafka_server import KafkaServer
from relay.supervisor.part import ProcessSpec
from relay.supervisor.settings import UpSettings
from relay.supervisor.supervise import Supervisor
from tests.support.disks import memory_disk
from tests.support.processes import free_port, is_alive, wait_until

WAITING = (sys.executable, "-c", "import threading; threading.Event().wait()")
WITH_CHILD = (
    sys.executable,
    "-c",
    "import subprocess, sys, threading; subprocess.Popen([sys.executable, '-c', 'import threading; "
    "threading.Event().wait()']); threading.Event().wait()",
)


def supervise(folder: Path, command: tuple[str, ...], said: list[str]) -> tuple[Supervisor, Child]:
    supervisor = Supervisor(UpSettings(data_folder=folder), said.append)
    child = Child(ProcessSpec("part", command, ready_port=1), folder / "logs" / "part.log")
    supervisor._children = [child]
    return supervisor, child


@pytest.fixture
def small_disk(tmp_path: Path):
    with memory_disk(tmp_path, 1) as disk:
        yield disk


def test_a_full_disk_is_said_once_and_the_parts_start_when_there_is_space_again(small_disk):
    said: list[str] = []
    supervisor, child = supervise(small_disk.folder / "data", WAITING, said)
    supervisor._is_state_due = True
    child.log = (
        small_disk.folder / "data" / "logs" / "new" / "part.log"
    )  # not there: as good as a disk without an inode
    small_disk.fill()
    for _ in range(3):
        supervisor.poll()
    assert child.pid is None
    assert any("disk full at" in text for text in said)
    small_disk.make_room()
    child.log.parent.mkdir()
    wait_until(lambda: supervisor.poll() or child.pid, what="the part to start")
    supervisor.stop()


def test_a_state_that_cannot_be_written_ends_nothing_and_is_written_later(tmp_path, monkeypatch):
    said: list[str] = []
    supervisor, child = supervise(tmp_path, WAITING, said)
    full = OSError(28, "No space left on device")
    write = supervisor._data.write_state

    def fail(parts: object, **_: object) -> None:
        raise full

    monkeypatch.setattr(supervisor._data, "write_state", fail)
    for _ in range(3):
        supervisor.poll()
    assert [text for text in said if "disk full" in text] == [said[0]]
    assert child.pid is not None
    monkeypatch.setattr(supervisor._data, "write_state", write)
    supervisor.poll()
    assert (tmp_path / "run" / "state.json").exists()
    supervisor.stop()


def test_output_that_cannot_be_written_ends_nothing(tmp_path):
    def report(text: str) -> None:
        raise OSError(28, "No space left on device")

    supervisor = Supervisor(UpSettings(data_folder=tmp_path), report)
    supervisor._children = [Child(ProcessSpec("part", ("/bin/true",), ready_port=1), tmp_path / "logs" / "part.log")]
    wait_until(lambda: supervisor.poll() or supervisor._children[0].policy.deaths, what="the part to die")
    supervisor.stop()


def test_what_a_killed_part_leaves_behind_is_ended_before_it_starts_again(tmp_path):
    supervisor, child = supervise(tmp_path, WITH_CHILD, [])
    supervisor.poll()
    first = child.pid
    wait_until(lambda: psutil.Process(first).children(), what="the part's own child")
    left = psutil.Process(first).children()[0].pid
    os.kill(first, signal.SIGKILL)
    wait_until(lambda: supervisor.poll() or (child.pid or first) != first, what="the part to start again")
    wait_until(lambda: not is_alive(left), what="what was left behind to end")
    supervisor.stop()


def test_a_guard_that_is_killed_takes_its_program_with_it():
    guard = subprocess.Popen([sys.executable, "-m", "relay.supervisor.guard", str(os.getpid()), *WAITING])
    wait_until(lambda: psutil.Process(guard.pid).children(), what="the guarded program")
    guarded = psutil.Process(guard.pid).children()[0].pid
    guard.kill()
    guard.wait()
    wait_until(lambda: not is_alive(guarded), what="the guarded program to end")


def test_a_port_that_another_process_holds_makes_no_part_ready():
    with socket.create_server(("127.0.0.1", free_port())) as listener:
        port = listener.getsockname()[1]
        other = subprocess.Popen(WAITING)
        try:
            assert not is_ready(ProcessSpec("kafka", WAITING, ready_port=port), other.pid)
            assert is_ready(ProcessSpec("kafka", WAITING, ready_port=port), os.getpid())
            assert not is_ready(ProcessSpec("kafka", WAITING, ready_port=port), None)
        finally:
            other.kill()
            other.wait()


def test_a_kafka_whose_folder_was_removed_gets_new_files_before_it_starts_again(tmp_path):
    said = []
    supervisor = Supervisor(UpSettings(data_folder=tmp_path, event_log="kafka"), said.append)
    supervisor._children = [Child(ProcessSpec("kafka", WAITING, ready_port=1), tmp_path / "logs" / "kafka.log")]
    try:
        supervisor.poll()
    finally:
        supervisor.stop()
    assert (tmp_path / "kafka" / "server.properties").exists()
    assert (tmp_path / "kafka" / "data" / "meta.properties").exists()
    assert any("are created again" in line for line in said)


def test_a_cluster_id_that_begins_with_a_dash_is_an_id_and_no_option(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    dashed = uuid.UUID(bytes=b"\xf8" + bytes(15), version=4)
    monkeypatch.setattr("relay.supervisor.kafka_server.uuid.uuid4", lambda: dashed)
    java = find_java()
    KafkaServer(java, ensure_jars("kafka", java, report=print), tmp_path / "kafka", free_port(), free_port()).prepare()
    assert "cluster.id=-" in (tmp_path / "kafka" / "data" / "meta.properties").read_text()


@pytest.mark.parametrize(
    ("program", "kind", "starts"),
    [
        ("raise OSError('the disk is read-only')", RelayError, 2),
        ("print('relay: the disk is read-only'); print('stopping'); exit(2)", SettingsError, 1),
        ("""print('{"level": "error", "event": "x", "error": "the disk is read-only"}'); exit(1)""", RelayError, 2),
        ("print('java.io.IOException: the disk is read-only\\n\\tat kafka.Kafka.main'); exit(1)", RelayError, 2),
    ],
)
def test_a_part_that_cannot_start_ends_the_start_with_its_own_reason(tmp_path, program, kind, starts):
    supervisor, child = supervise(tmp_path, (sys.executable, "-c", program), [])
    with pytest.raises(RelayError, match=r"part cannot start .*the disk is read-only \(log: ") as raised:
        supervisor.start()
    supervisor.stop()
    assert (raised.type, child.policy.deaths) == (kind, starts)


def test_a_slow_log_does_not_stop_a_working_ingestor(tmp_path):
    said = []
    supervisor = Supervisor(UpSettings(data_folder=tmp_path).model_copy(update={"ready_seconds": 0}), said.append)
    port = free_port()
    listening = f"import socket; server = socket.create_server(('127.0.0.1', {port})); {WAITING[-1]}"
    working = ProcessSpec("ingestor", (sys.executable, "-c", listening), ready_port=port, hands_over=True)
    parts = working, ProcessSpec("eventlog", WAITING, ready_port=free_port())
    ingestor, _ = supervisor._children = [Child(one, tmp_path / "logs" / f"{one.name}.log") for one in parts]
    try:
        wait_until(lambda: supervisor.poll() or ingestor.ready, what="the ingestor")
        supervisor.start(needs_jobs=False)
        assert said[-1].startswith("not ready yet: eventlog")
        assert is_alive(ingestor.pid)
    finally:
        supervisor.stop()


@pytest.mark.parametrize(("late", "needs_jobs"), [("history", False), ("history", True), ("ingestor", False)])
def test_without_a_working_ingestor_only_late_jobs_let_the_start_succeed(tmp_path, late, needs_jobs):
    said = []
    supervisor = Supervisor(UpSettings(data_folder=tmp_path).model_copy(update={"ready_seconds": 0}), said.append)
    child = Child(ProcessSpec(late, WAITING, ready_port=free_port()), tmp_path / "logs" / "part.log")
    supervisor._children = [child]
    try:
        if late == "history" and not needs_jobs:
            supervisor.start(needs_jobs=False)
            assert "the jobs are still starting" in said[-1]
            assert is_alive(child.pid)
        else:
            with pytest.raises(RetryableError, match=f"ready_seconds.*{child.part.title}"):
                supervisor.start(needs_jobs=needs_jobs)
        assert not supervisor.is_ready
    finally:
        supervisor.stop()
