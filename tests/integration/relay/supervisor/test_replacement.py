"""A restart with small processes as parts: what it leaves running when a new part fails, and what it refuses."""

import json
import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import psutil
import pytest
import tomlkit
from click.testing import CliRunner

from ingestors.feeds.spill import LogEntry, Spill
from relay.disk.usage import read_budget
from relay.errors import RelayError, SettingsError
from relay.supervisor.children import Child
from relay.supervisor.commands import restart, service, status
from relay.supervisor.folder.data_folder import RESTART_LEVEL, STATE_FILE, DataFolder
from relay.supervisor.part import ProcessSpec
from relay.supervisor.planning.ingestors import SPARE, adopt_orphaned_spills
from relay.supervisor.planning.layout import PlatformLayout
from relay.supervisor.planning.plan import part_settings
from relay.supervisor.replacement import RollingRestart
from relay.supervisor.replan import check_part_settings, replan
from relay.supervisor.restart_requests import next_request
from relay.supervisor.settings import UpSettings
from relay.supervisor.start_watch import AdaptiveStartTimeout
from relay.supervisor.supervise import Supervisor
from tests.support.processes import free_port, wait_until

_SERVING = """
import socket, sys
listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
while True:
    listener.accept()[0].close()
"""
_REFUSING = "import sys; print('Error: expected other settings'); sys.exit(2)"


def _part(name, program=_SERVING):
    port = free_port()
    command = (sys.executable, "-S", "-c", program, str(port))
    return ProcessSpec(name, command, ready_port=port, hands_over=name.startswith("ingestor"))


@pytest.fixture
def supervisor(tmp_path):
    running = Supervisor(UpSettings(data_folder=tmp_path), lambda _: None)
    running.config_file.write_text("old")
    running._children = [Child(_part(name), tmp_path / "logs" / f"{name}.log") for name in ("manager", "ingestor")]
    running.start()
    yield running
    running.stop()


def _pids(supervisor):
    return {child.part.name: child.pid for child in supervisor._children}


def _restart(supervisor, *, failing="", report=lambda _: None):
    *parts, spare = (_part(name, _REFUSING if name == failing else _SERVING) for name in ("manager", "ingestor", SPARE))
    replacement = RollingRestart(
        supervisor._children, supervisor._settings, config_file=supervisor.config_file, token="", report=report
    )
    steps = replacement.run(PlatformLayout(parts, spare, "new"))
    wait_until(lambda: supervisor.poll() or next(steps, True), what="the restart to end")


def test_each_part_is_replaced_and_the_spare_is_gone(supervisor):
    before = _pids(supervisor)
    _restart(supervisor)
    after = _pids(supervisor)
    assert after.keys() == before.keys()
    assert not {None, *before.values()} & set(after.values())
    assert supervisor.config_file.read_text() == "new"


def test_a_part_that_takes_long_to_start_is_reported_meanwhile(supervisor, monkeypatch):
    monkeypatch.setattr("relay.supervisor.replacement._STARTING_S", 0)
    lines = []
    _restart(supervisor, report=lines.append)
    assert lines[lines.index("starting manager") + 1].startswith("manager is not ready yet, after ")


def test_a_part_that_is_still_at_work_is_not_late_and_its_last_line_is_no_reason(tmp_path):
    child = Child(_part("history", "print('query_started', flush=True)\nwhile True: pass"), tmp_path / "log")
    child.start(0)
    try:
        wait_until(lambda: child.log.read_text() and child._cpu_s() > 0.1, what="the part to work")
        assert not child.is_late(AdaptiveStartTimeout(1, 0), 2)
        assert child.failure_reason().startswith("it reported no error")
        with child.log.open("a") as log:
            log.write("Error: no catalog\n")
        assert child.is_late(AdaptiveStartTimeout(1, 0), 2)
    finally:
        child.signal(signal.SIGKILL, group=True)


def test_a_reload_applies_the_edits_of_the_environment_file(tmp_path, monkeypatch):
    def planned(_request, environment):
        yield
        seen.append(environment)
        return PlatformLayout([_part("manager"), _part("ingestor")], _part(SPARE), "new"), {}

    def write(**variables):
        (tmp_path / "environment").write_text("".join(f"{name}='{value}'\n" for name, value in variables.items()))

    seen = []
    said = []
    monkeypatch.setattr("relay.supervisor.supervise.new_layout", planned)
    before = {"RELAY_UP_KEEP_DAYS": '{"ohlc": 30}', "RELAY_UP_WEB": "false", "SOME_PROXY": "old"}
    write(**before)
    for name, value in (before | {"RELAY_UP_SEED": "1"}).items():
        monkeypatch.setenv(name, value)
    running = Supervisor(UpSettings(data_folder=tmp_path), said.append)
    running.config_file.write_text("old")
    write(RELAY_UP_WEB="false", SOME_PROXY="new")
    try:
        steps = running._restart_steps({"RELAY_UP_WEB": "false"})
        wait_until(lambda: running.poll() or next(steps, True), what="the restart to end")
        environments = [*seen, *(psutil.Process(pid).environ() for pid in _pids(running).values())]
    finally:
        running.stop()
    names = ("RELAY_UP_KEEP_DAYS", "RELAY_UP_WEB", "SOME_PROXY", "RELAY_UP_SEED")
    assert [[one.get(name) for name in names] for one in environments] == [[None, "false", "new", "1"]] * 3
    assert "removed: RELAY_UP_KEEP_DAYS" in said


def test_a_new_budget_waits_for_the_retention_of_the_same_reload(tmp_path, monkeypatch):
    def planned(_request, _environment):
        yield
        return PlatformLayout([_part("ingestor")], _part(SPARE), "new"), {"disk_budget_gigabytes": 0.1}

    def step():
        running.poll()
        is_done = next(steps, True)
        running._budget.turn(0)
        budget = read_budget(tmp_path)
        seen.add((budget.is_set, budget.raw_bytes_max is None))
        return is_done

    seen = set()
    monkeypatch.setattr("relay.supervisor.supervise.new_layout", planned)
    monkeypatch.setattr("relay.supervisor.folder.budget_keeper.floor_bytes", lambda _: 0)
    monkeypatch.delenv("RELAY_INGESTOR_RAW_DAYS", raising=False)
    running = Supervisor(UpSettings(data_folder=tmp_path), print)
    running.config_file.write_text("old")
    steps = running._restart_steps({"RELAY_INGESTOR_RAW_DAYS": "30"})
    try:
        wait_until(step, what="the restart to end")
    finally:
        running.stop()
    assert seen == {(False, False), (True, True)}


@pytest.mark.parametrize(("main_pid", "lines"), [(str(os.getpid()), 0), (None, 1)], ids=["systemd", "shell"])
@pytest.mark.usefixtures("supervisor")
def test_a_reload_by_systemd_leaves_the_journal_to_the_supervisor(tmp_path, main_pid, lines):
    with ThreadPoolExecutor(1) as pool:
        asked = pool.submit(CliRunner().invoke, restart, ["--data", str(tmp_path)], env={"MAINPID": main_pid})
        wait_until(lambda: next_request(tmp_path), what="the request").tell("refused", 2)
    assert (asked.result().exit_code, asked.result().output.count("refused")) == (2, lines)


def test_status_says_that_a_restart_is_running_until_it_has_ended(supervisor, tmp_path, monkeypatch):
    def refused_later(_request, _environment):
        yield
        raise SettingsError("expected other settings")

    def says_so():
        supervisor._continue_restart()
        supervisor.poll()
        return "a restart is replacing the parts" in CliRunner().invoke(status, ["--data", str(tmp_path)]).stdout

    monkeypatch.setattr("relay.supervisor.supervise.new_layout", refused_later)
    assert not says_so()
    (tmp_path / "run" / "restart-1.request").write_text('{"environment": {}}')
    assert [says_so(), says_so()] == [True, False]


@pytest.mark.parametrize("failing", ["manager", SPARE])
def test_if_a_new_part_fails_it_is_named_and_the_old_ingestor_runs_on(supervisor, failing):
    before = _pids(supervisor)
    with pytest.raises(RelayError, match=f"{failing} cannot start .*expected other settings"):
        _restart(supervisor, failing=failing)
    wait_until(lambda: supervisor.poll() or all(one.ready for one in supervisor._children), what="the former parts")
    assert _pids(supervisor).keys() == before.keys()
    assert _pids(supervisor)["ingestor"] == before["ingestor"]
    assert supervisor.config_file.read_text() == "old"


def test_if_the_new_ingestor_fails_the_spare_runs_on(supervisor):
    with pytest.raises(RelayError, match=f"{SPARE} goes on recording"):
        _restart(supervisor, failing="ingestor")
    assert _pids(supervisor)[SPARE] is not None


def test_a_running_release_without_restarts_is_refused(tmp_path):
    folder = DataFolder(tmp_path)
    (tmp_path / STATE_FILE).write_text(json.dumps({"pid": os.getpid(), "parts": [{"name": "gateway"}]}))
    done = CliRunner().invoke(restart, ["--data", str(tmp_path)])
    folder.release()
    assert isinstance(done.exception, SettingsError)
    assert "relay down and relay up" in str(done.exception)
    assert not list((tmp_path / "run").glob("restart-*"))


@pytest.mark.parametrize("variable", ["RELAY_INGESTOR_CORRECTIONS", "RELAY_MANAGER_LEASE_SECONDS", "RELAY_JOB_TYPO"])
def test_a_wrong_setting_of_any_process_is_refused_before_one_is_replaced(tmp_path, monkeypatch, variable):
    config = tomlkit.dumps(part_settings(UpSettings(data_folder=tmp_path), jars=tmp_path, archive=tmp_path))
    check_part_settings(config)
    monkeypatch.setenv(variable, "wrong")
    with pytest.raises(SettingsError, match="nothing was changed"):
        check_part_settings(config)


def test_a_supervisor_of_another_level_is_refused():
    with pytest.raises(SettingsError, match="nothing was changed"):
        replan({"level": RESTART_LEVEL - 1}, parent_pid=1)


def test_what_the_spare_has_spilled_goes_to_the_first_ingestor_at_the_next_start(tmp_path):
    for name in ("spill", "spill-spare"):
        spill = Spill(tmp_path / "ingestor" / name, bytes_max=2**20)
        spill.append(LogEntry("topic", b"key", name.encode()))
        spill.close()
    adopt_orphaned_spills(UpSettings(data_folder=tmp_path))
    spill = Spill(tmp_path / "ingestor" / "spill", bytes_max=2**20)
    values = []
    while (entry := spill.peek()) is not None:
        values.append(entry.value)
        spill.take()
    spill.close()
    assert values == [b"spill", b"spill-spare"]


def test_what_the_spare_has_spilled_goes_to_the_running_ingestor_when_a_restart_ends(supervisor, tmp_path):
    spills = {name: Spill(tmp_path / "ingestor" / name, bytes_max=2**20) for name in ("spill", "spill-spare")}
    for name, spill in spills.items():
        spill.append(LogEntry("topic", b"key", name.encode()))
    spills["spill-spare"].close()
    supervisor._end_restart("done", 0)
    running = spills["spill"]
    running.adopt()
    running.append(LogEntry("topic", b"key", b"later"))
    values = []
    while (entry := running.peek()) is not None:
        values.append(entry.value)
        running.take()
    running.close()
    assert values == [b"spill", b"spill-spare", b"later"]


def test_a_spare_that_still_runs_keeps_its_spill(tmp_path):
    spill = Spill(tmp_path / "ingestor" / "spill-spare", bytes_max=2**20)
    spill.append(LogEntry("topic", b"key", b"value"))
    adopt_orphaned_spills(UpSettings(data_folder=tmp_path), ["ingestor", SPARE])
    assert spill.peek().value == b"value"
    spill.close()


def test_the_unit_starts_and_reloads_this_folder(tmp_path):
    folder = tmp_path / "my $data"
    lines = CliRunner().invoke(service, ["--data", str(folder), "--live", "--ingestors", "2"]).output.splitlines()
    unit = dict(line.split("=", 1) for line in lines if "=" in line)
    place = f'--data "{tmp_path}/my $$data"'
    assert unit["ExecStart"].endswith(f"relay up --no-first-request {place} --live --ingestors 2")
    assert unit["ExecReload"].endswith(f"relay restart {place}")
    assert CliRunner().invoke(service, ["--no-such-option"]).exit_code == 2
    assert unit["OOMPolicy"] == "continue"


def test_no_unit_is_printed_for_a_path_that_would_add_a_line(tmp_path, monkeypatch):
    folder = tmp_path / "data\nNice=19"
    folder.mkdir()
    named = CliRunner().invoke(service, ["--live", "--data", str(folder)])
    monkeypatch.chdir(folder)
    current = CliRunner().invoke(service, ["--live", "--data", str(tmp_path)])
    assert [(type(done.exception), done.stdout) for done in (named, current)] == [(SettingsError, "")] * 2


def test_settings_of_the_shell_that_the_service_will_lack_are_named(tmp_path):
    (tmp_path / "environment").write_text("RELAY_UP_WEB=false\n")
    variables = {"RELAY_UP_LIVE": "true", "RELAY_UP_WEB": "false"}
    warning = CliRunner().invoke(service, ["--live", "--data", str(tmp_path)], env=variables).stderr
    assert "RELAY_UP_LIVE" in warning
    assert "RELAY_UP_WEB" not in warning


def test_the_writer_of_the_class_archive_leaves_no_zombie(supervisor, tmp_path):
    supervisor._archiving = Child(_part("archive", "pass"), tmp_path / "logs" / "archive.log")
    supervisor._archiving.start(0)
    pid = supervisor._archiving._process.pid
    with ThreadPoolExecutor() as pool:
        pool.submit(supervisor.run_until_stopped)
        try:
            wait_until(lambda: not psutil.pid_exists(pid), what="the writer to be reaped")
        finally:
            supervisor.request_stop()


def test_a_supervisor_that_knows_fewer_ports_keeps_its_own_and_gets_the_default_of_the_new_one(tmp_path):
    known = {"events": 6_001, "reader": 6_002, "reader_status": 6_003, "request": 5_559}
    request = {"level": RESTART_LEVEL, "config": "", "replay_speed": "", "fixed": {}, "running": {}, "ports": known}
    request["overrides"] = {"data_folder": str(tmp_path)}
    with (
        mock.patch("relay.supervisor.replan.prepare_platform_layout", side_effect=SettingsError("planned")) as plan,
        pytest.raises(SettingsError, match="planned"),
    ):
        replan(request, parent_pid=1)
    ports = plan.call_args.args[0].ports
    assert (ports.reader, ports.spark_ui) == (6_002, 5_501)
