"""The parts follow the memory that the platform may use."""

import json
import sys
from pathlib import Path

import pytest
import tomlkit
from click.testing import CliRunner

from ingestors.settings import IngestorSettings
from relay.cli.doctor import command as doctor
from relay.config import load_settings
from relay.errors import SettingsError
from relay.logserver.settings import EventLogSettings
from relay.observability.memory import cgroup_limit_bytes
from relay.reader.settings import ReaderSettings
from relay.supervisor.children import Child
from relay.supervisor.folder.event_log import choose_event_log
from relay.supervisor.part import ProcessSpec
from relay.supervisor.planning.plan import part_settings
from relay.supervisor.settings import UpSettings
from relay.supervisor.supervise import Supervisor
from spark_jobs.runtime.settings import JobSettings
from tests.support.accelerator import accelerator

SMALL = 1_920
"""What a server that is sold with 2 GB reports."""


@pytest.mark.parametrize(
    ("membership", "files", "limit"),
    [
        ("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": "200", "c/memory.max": "1"}, 200),
        ("0::/a", {"a/memory.max": "200", "a/memory.high": "100"}, 100),
        ("0::/", {"memory.max": "300"}, 300),
        ("5:cpu:/x\n4:memory:/docker/1f\n0::/", {"memory/memory.limit_in_bytes": "400"}, 400),
        ("0::/a", {"a/memory.max": "max"}, None),
    ],
)
def test_the_lowest_limit_of_a_control_group_counts(tmp_path, membership, files, limit):
    for name, text in {**files, "membership": membership}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert cgroup_limit_bytes(tmp_path / "membership", tmp_path) == limit
    assert cgroup_limit_bytes(tmp_path / "none", tmp_path) is None


def loaded(folder, **settings):
    up = UpSettings(data_folder=folder, event_log="embedded", **settings)
    (folder / "relay.toml").write_text(tomlkit.dumps(part_settings(up, jars=folder, archive=folder)))
    models = JobSettings, ReaderSettings, EventLogSettings, IngestorSettings
    return [load_settings(model, config_file=folder / "relay.toml") for model in models]


def test_a_small_machine_gets_small_parts_and_the_users_settings_hold(tmp_path, monkeypatch):
    job, reader, *_ = loaded(tmp_path, memory_mebibytes=SMALL)
    assert (job.master, job.ticks_per_batch_max, reader.scans_max) == ("local[1]", 4_000, 1)
    monkeypatch.setenv("RELAY_JOB_TICKS_PER_BATCH_MAX", "9000")
    job, *_ = loaded(tmp_path, memory_mebibytes=SMALL, spark_master="local[2]")
    assert (job.master, job.ticks_per_batch_max) == ("local[2]", 9_000)


def test_from_4_gb_on_the_parts_keep_their_defaults(tmp_path):
    job, reader, *_ = loaded(tmp_path, memory_mebibytes=3_800)
    assert (job.master, job.driver_memory_mebibytes, job.ticks_per_batch_max) == ("local[2]", 640, 30_000)
    assert (reader.scans_max, UpSettings(memory_mebibytes=3_800).sizing().environment(())) == (2, {})


def test_only_a_new_folder_on_a_small_machine_takes_the_embedded_log(tmp_path, monkeypatch):
    accelerator()
    small = UpSettings(data_folder=tmp_path, memory_mebibytes=SMALL)
    assert choose_event_log(small) == "embedded"
    assert choose_event_log(UpSettings(data_folder=tmp_path, memory_mebibytes=3_800)) == "kafka"
    with monkeypatch.context() as without:
        without.setitem(sys.modules, "relay_accel.log", None)
        assert choose_event_log(small) == "kafka"
    (tmp_path / "kafka").mkdir()
    assert choose_event_log(small) == "kafka"


def test_too_little_memory_stops_a_new_folder_and_warns_one_that_has_recorded(tmp_path):
    said = []
    settings = UpSettings(data_folder=tmp_path, memory_mebibytes=SMALL, event_log="kafka", live=True)
    supervisor = Supervisor(settings, said.append)
    try:
        with pytest.raises(SettingsError, match=r"GiB of memory with Kafka, found 1\.88 GiB; the embedded log"):
            supervisor.prepare()
        (tmp_path / "kafka").mkdir()
        supervisor._check_memory(settings)
    finally:
        supervisor.stop()
    assert said[-1].startswith("warning: expected")


@pytest.mark.parametrize(("mebibytes", "state"), [(SMALL, "ok"), (960, "wrong")])
def test_the_doctor_agrees(tmp_path, mebibytes, state):
    accelerator()
    variables = {"RELAY_UP_MEMORY_MEBIBYTES": str(mebibytes), "RELAY_UP_DATA_FOLDER": str(tmp_path)}
    findings = json.loads(CliRunner().invoke(doctor, ["--json"], env=variables).stdout)
    assert [one["state"] for one in findings if one["name"] == "memory"] == [state]


def test_the_kernel_kills_a_reader_before_the_jobs_and_those_before_an_ingestor(tmp_path):
    scores = []
    for name in ("reader", "history", "ingestor"):
        child = Child(
            ProcessSpec(name, (sys.executable, "-S", "-c", "import signal; signal.pause()")), tmp_path / "log"
        )
        child.start(0)
        scores.append(int(Path(f"/proc/{child.pid}/oom_score_adj").read_text()))
        child._process.kill()
        child._process.wait()
    own = int(Path("/proc/self/oom_score_adj").read_text())
    assert scores == [min(own + 900, 1_000), min(own + 500, 1_000), own]


def test_only_a_large_machine_uses_the_class_archive(tmp_path):
    jobs = [loaded(tmp_path, memory_mebibytes=size)[0] for size in (SMALL, 3_800)]
    assert [job.class_archive for job in jobs] == [None, tmp_path]
