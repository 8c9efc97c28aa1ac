"""Who may write on a disk that is nearly full, with small processes in place of the log servers."""

import os
import re
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from relay.disk.room import SpaceNeed, ensure_reserve_file, has_room, low_space_message
from relay.disk.usage import disk_state
from relay.errors import RetryableError
from relay.eventlog.kafka import KafkaEventLog
from relay.supervisor.children import Child
from relay.supervisor.folder.data_folder import read_state
from relay.supervisor.part import ProcessSpec, guarded
from relay.supervisor.restart_requests import ask_for_restart
from relay.supervisor.settings import UpSettings
from relay.supervisor.supervise import Supervisor
from tests.support.disks import memory_disk
from tests.support.processes import Process, free_port, is_alive, wait_until

WITH_ROOM = Path(__file__).parents[4] / "docker" / "kafka" / "with-room.sh"
SERVER = (sys.executable, "-S", "-c", "import os, signal; print('pid', os.getpid(), flush=True); signal.pause()")
STEP_BYTES = 2**20


@pytest.fixture
def disk(tmp_path):
    with memory_disk(tmp_path / "disk", 64) as small:
        yield small


def _started_pid(process):
    wait_until(lambda: re.search(r"pid \d+\n", process.log.read_text()), what="the server")
    return int(process.log.read_text().partition("pid ")[2].split()[0])


@pytest.mark.parametrize("name", ["kafka", "eventlog"])
def test_a_log_that_has_died_is_started_only_with_room_and_never_from_the_reserve(disk, tmp_path, name):
    said = []
    supervisor = Supervisor(UpSettings(data_folder=disk.folder), said.append)
    child = Child(ProcessSpec(name, SERVER, ready_port=free_port()), tmp_path / "server.log")
    supervisor._children = [child]
    try:
        supervisor._watch_disk()
        supervisor.poll()
        disk.fill()
        os.kill(child.pid, signal.SIGKILL)
        wait_until(lambda: supervisor.poll() or any("waits for room" in text for text in said), what="the wait")
        supervisor._watch_disk()
        supervisor._poll_child(child, child.start_at_s + 3_600)
        assert child.pid is None
        assert read_state(disk.folder)["parts"][0]["pid"] is None
        assert (disk.folder / "reserve").stat().st_size == 4 * STEP_BYTES
        disk.make_room()
        supervisor._poll_child(child, child.start_at_s)
        assert child.pid is not None
    finally:
        supervisor.stop()
    assert not (disk.folder / "reserve").exists()


def test_a_start_uses_the_reserve_and_without_one_starts_nothing(disk):
    ensure_reserve_file(disk.folder)
    disk.fill()
    Supervisor(UpSettings(data_folder=disk.folder), print).stop()
    disk.fill()
    with pytest.raises(RetryableError, match="nothing was started, because the disk is full"):
        Supervisor(UpSettings(data_folder=disk.folder), print)


def test_a_restart_frees_the_reserve_for_the_log_but_not_for_the_feeds(disk):
    (disk.folder / "run").mkdir()
    ensure_reserve_file(disk.folder)
    disk.fill(leave=2 * STEP_BYTES - 4096)
    with pytest.raises(Exception, match="relay up has ended"):
        next(ask_for_restart(disk.folder, 1, {}))
    ensure_reserve_file(disk.folder)
    assert has_room(disk.folder, SpaceNeed.LOG_START)
    assert not has_room(disk.folder, SpaceNeed.FEEDS)
    assert "the disk is full" in disk_state(disk.folder, 0).warning
    disk.fill()
    with pytest.raises(RetryableError, match="nothing was changed"):
        next(ask_for_restart(disk.folder, 1, {}))


def test_a_disk_without_inodes_has_no_room(tmp_path):
    with memory_disk(tmp_path, 64, inodes=128):
        for number in range(124):
            (tmp_path / str(number)).touch()
        assert "inodes" in low_space_message(tmp_path / "kafka", SpaceNeed.LOG_START)


def test_an_ingestor_writes_nothing_to_a_log_whose_disk_is_nearly_full(disk):
    disk.fill(leave=5 * STEP_BYTES)
    log = KafkaEventLog(f"127.0.0.1:{free_port()}", client_id="ingestor", disk=disk.folder)
    with closing(log), pytest.raises(RetryableError, match="disk is full"):
        log.append("topic", key=b"k", value=b"v")


def test_the_guard_ends_kafka_before_the_disk_is_full_and_does_not_start_it_then(disk, tmp_path):
    command = guarded(*SERVER, disk=disk.folder)
    guard = Process(command, log=tmp_path / "guard.log")
    try:
        pid = _started_pid(guard)
        disk.fill(leave=STEP_BYTES // 2)
        wait_until(lambda: guard.returncode is not None, what="the guard to end")
        assert not is_alive(pid)
    finally:
        guard.kill()
    again = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (again.returncode, again.stdout) == (1, "")
    assert "not started" in again.stderr


def test_in_a_container_kafka_runs_only_with_room_and_a_stop_frees_the_reserve(disk, tmp_path):
    (disk.folder / "meta.properties").touch()
    reserve = disk.folder / "reserve"
    command = ["bash", WITH_ROOM, disk.folder, *SERVER]
    runs = [Process(command, log=tmp_path / "first.log")]
    try:
        pid = _started_pid(runs[-1])
        wait_until(lambda: reserve.exists() and reserve.stat().st_size == 4 * STEP_BYTES, what="the reserve")
        disk.fill()
        wait_until(lambda: runs[-1].returncode, what="the container to fail")
        assert not is_alive(pid)

        runs.append(Process(command, log=tmp_path / "second.log"))
        wait_until(lambda: "waits for room" in runs[-1].log.read_text(), what="the wait")
        assert runs[-1].terminate() == 0
        assert "pid" not in runs[-1].log.read_text()

        runs.append(Process(command, log=tmp_path / "third.log"))
        pid = _started_pid(runs[-1])
        assert not reserve.exists()
        runs[-1].terminate()
        assert not is_alive(pid)
    finally:
        for run in runs:
            run.kill()
