"""The runner of the tests, on small suites of its own: totals, costs, crashes, Ctrl-C and the end of a search."""

import csv
import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from tests.runner.__main__ import Lane, names_tests
from tests.runner.journal import tree_cpu_s
from tests.support.processes import wait_until

ROOT = Path(__file__).parents[2]
PROGRAM = f"""
import os, sys
sys.path.append({str(ROOT)!r})
from tests.runner import __main__ as runner
runner.LANES = runner.SOAK_LANES = {{"suite/test_a.py": "a", "suite": "others"}}
runner.TIMED_LANE = os.environ.get("TIMED_LANE")
runner.PLATFORM_LANES = os.environ.get("PLATFORM_LANES", "").split()
runner.Run._elapsed_s = lambda _: 60.0 if os.path.exists("minute-over") else 0.0
sys.exit(runner.main())
"""
SETTINGS = """
[pytest]
addopts = -q -p no:cacheprovider -p tests.runner.journal -p tests.runner.tiers -p tests.runner.results
markers =
    ci
    release
    soak
"""
WAITING = """
@pytest.fixture
def broker():
    yield
    Path(__name__ + ".ended").touch()

def test_waits(broker):
    Path(__name__ + ".begun").touch()
    signal.pause()
"""
CRASHING = """
def test_crashes():
    server = subprocess.Popen([sys.executable, "-c", "import signal; signal.pause()"], start_new_session=True)
    Path("pid").write_text(str(server.pid))
    os._exit(0)
def test_follows(): pass
"""


@pytest.fixture
def start(tmp_path):
    started = []

    def start_runner(*arguments, **files):
        (tmp_path / "pytest.ini").write_text(SETTINGS)
        (tmp_path / "suite").mkdir(exist_ok=True)
        for name, text in files.items():
            (tmp_path / "suite" / f"test_{name}.py").write_text(
                f"import os, signal, subprocess, sys, pytest\nfrom pathlib import Path\n{text}"
            )
        environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        command = [sys.executable, "-c", PROGRAM, *arguments]
        started.append(
            subprocess.Popen(
                command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True, start_new_session=True
            )
        )
        return started[-1]

    yield start_runner
    for runner in started:
        runner.terminate()
        runner.wait()
        runner.stdout.close()


def test_each_test_of_the_tiers_runs_once_and_an_orphans_cpu_time_is_counted(start, tmp_path):
    orphan = """
def test_leaves_an_orphan():
    burn = "import os, time\\nif os.fork() == 0:\\n  while time.process_time() < 0.5: pass"
    subprocess.run([sys.executable, "-c", burn], stdout=subprocess.PIPE)
"""
    others = """
def test_skips(): pytest.skip("no such tool")
@pytest.mark.release
def test_is_for_later(): assert False
"""
    runner = start("ci", a=orphan, b=others)
    *_, counts, totals = runner.communicate()[0].splitlines()
    assert runner.returncode == 0
    assert counts == "1 passed, 0 failed, 1 skipped"
    assert totals.startswith("OK after")
    assert totals.endswith(f"{counts} (1: no such tool)")
    with (tmp_path / "build" / "test-costs.tsv").open() as file:
        costs = {row["file"]: float(row["cpu_s"]) for row in csv.DictReader(file, delimiter="\t")}
    assert costs["suite/test_a.py"] >= 0.4


def test_a_process_that_is_waited_for_while_the_tree_is_read_is_counted():
    burn = "import time\nwhile time.process_time() < 0.5: pass"

    class Parent(psutil.Process):
        def cpu_times(self):
            times = super().cpu_times()
            child.wait()
            return times

    before_s = tree_cpu_s(psutil.Process())
    with subprocess.Popen([sys.executable, "-c", burn]) as child:
        assert tree_cpu_s(Parent()) - before_s >= 0.4


@pytest.mark.parametrize(
    "text",
    [
        "def test_fails(): assert False",
        "def test_gives_up(): pytest.exit('enough', 0)",
        "import nothing_of_that_name",
        "import threading, tests.runner.journal as journal\njournal._EXIT_S = 0.1\n"
        "def test_leaves_a_thread(): threading.Thread(target=threading.Event().wait).start()",
        "@pytest.mark.ci\n@pytest.mark.soak\ndef test_has_two_tiers(): pass",
    ],
)
def test_a_lane_that_fails_in_any_way_fails_the_run(start, text):
    runner = start("ci", a=text, b="def test_passes(): pass")
    assert runner.communicate()[0].splitlines()[-1].startswith("FAILED in a after")
    assert runner.returncode == 1


def test_a_test_that_ends_its_pytest_is_named_and_leaves_no_process(start, tmp_path):
    runner = start("ci", a=CRASHING)
    *_, named, counts, _ = runner.communicate()[0].splitlines()
    assert (named, counts) == ("FAILED suite/test_a.py::test_crashes", "1 not run, 0 passed, 1 failed, 0 skipped")
    assert runner.returncode == 1
    assert not psutil.pid_exists(int((tmp_path / "pid").read_text()))


def last_line(runner):
    return runner.communicate()[0].splitlines()[-1]


def test_only_failed_tests_and_files_run_again_until_they_pass(start, tmp_path):
    mended_later = "def test_passes(): Path('again').touch()\ndef test_fails(): assert Path('mended').exists()"
    assert last_line(start("ci", a=mended_later, b="import nothing_of_that_name")).startswith("FAILED in a, others")
    (tmp_path / "again").unlink()
    assert last_line(start("ci", "--failed", b="def test_imports(): pass")).endswith("1 passed, 1 failed, 0 skipped")
    (tmp_path / "mended").touch()
    assert last_line(start("ci", "--failed")).endswith(": 1 passed, 0 failed, 0 skipped")
    assert not (tmp_path / "again").exists()
    assert "found none; --continue" in last_line(start("ci", "--failed"))


def test_a_stopped_run_is_continued_and_says_which_results_are_of_other_sources(start, tmp_path):
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    (tmp_path / ".gitignore").write_text("build\nbegun\n__pycache__\n")
    stopped_once = """
def test_passes(): pass
def test_is_stopped():
    if not Path("begun").exists():
        Path("begun").touch()
        signal.pause()
def test_follows(): pass
"""
    runner = start("ci", a=stopped_once)
    wait_until((tmp_path / "begun").exists, what="the second test")
    other = start("ci", "--continue")
    assert other.wait() == 1, "a second runner would replace the journals"
    runner.terminate()
    assert last_line(runner).startswith("CANCELLED")
    assert last_line(start("ci", "--continue")).endswith(": 2 passed, 0 failed, 0 skipped; 1 passed earlier")
    runner = start("ci", "--continue", b="")
    assert last_line(runner).endswith(": 0 passed, 0 failed, 0 skipped; 3 passed earlier, 3 of them with other sources")
    assert runner.returncode == 0
    assert last_line(start("ci")).endswith(": 3 passed, 0 failed, 0 skipped")


@pytest.mark.parametrize("option", ["--failed", "--continue"])
def test_a_lane_that_has_failed_without_a_failed_test_is_repeated(start, option):
    crash_at_exit = "import atexit\ndef test_passes(): atexit.register(os._exit, 3)"
    assert last_line(start("ci", a=crash_at_exit)).startswith("FAILED in a after")
    assert last_line(start("ci", option)).startswith("FAILED in a after")


def test_a_lane_with_platforms_starts_when_the_other_has_ended(start, monkeypatch):
    monkeypatch.setenv("PLATFORM_LANES", "a others")
    alone = """
import psutil
def test_is_alone():
    lane = psutil.Process().parent()
    assert lane.parent().children() == [lane]
"""
    assert "2 passed, 0 failed" in start("ci", a=alone, b=alone).communicate()[0]


def test_a_closed_output_ends_the_lanes(start, tmp_path):
    runner = start("ci", a=WAITING, b="def test_ends():\n  while not Path('closed').exists(): os.sched_yield()")
    wait_until((tmp_path / "test_a.begun").exists, what="the waiting test")
    runner.stdout.close()
    (tmp_path / "closed").touch()
    assert runner.wait() != 0
    assert (tmp_path / "test_a.ended").exists()


def test_a_path_selects_tests_however_it_is_written_unless_an_option_excludes_it(monkeypatch):
    monkeypatch.chdir(ROOT)
    for path in ("tests", "./tests/tidy", f"{__file__}::test_one"):
        assert names_tests(["-x", path])
        assert not names_tests(["--ignore", path, f"--deselect={path}", "-k", "lease"])


def test_a_run_without_a_test_fails(start):
    runner = start("release", a="def test_passes(): pass")
    assert "found none with --tiers=release" in runner.communicate()[0]
    assert runner.returncode == 1


def test_a_selected_test_of_another_tier_says_how_to_run_it(start, tmp_path):
    (tmp_path / "tests").symlink_to("suite")
    runner = start("quick", "tests/test_a.py", a="@pytest.mark.release\ndef test_is_for_later(): pass")
    assert "found only others; add --tiers=release" in runner.communicate()[0]


def test_a_new_seed_that_fails_is_repeated_by_the_printed_command(start, tmp_path):
    seeded = """
from tests.support.seeds import seeds
@pytest.mark.parametrize("seed", seeds(1, new=7))
def test_sevens(seed): assert seed % 7
"""
    said = start("soak", "--minutes=60", "-ptests.support.seeds", b=seeded).communicate()[0]
    assert "new seeds count up from" in said
    assert "No further round starts" in said
    [printed] = [line for line in said.splitlines() if line.startswith("MARKET_RELAY_SEED=")]
    environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = ["sh", "-c", printed.replace(".venv/bin/pytest", f"{shlex.quote(sys.executable)} -m pytest")]
    again = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert again.stdout.splitlines()[-1].startswith("1 failed in")


def test_each_lane_ends_its_fixtures_when_the_terminal_says_ctrl_c(start, tmp_path):
    runner = start("ci", a=WAITING, b=WAITING)
    wait_until(lambda: len(list(tmp_path.glob("*.begun"))) == 2, what="both lanes")
    os.killpg(runner.pid, signal.SIGINT)
    assert runner.communicate()[0].endswith("2 stopped, 0 passed, 0 failed, 0 skipped\n")
    assert runner.returncode == 130
    assert len(list(tmp_path.glob("*.ended"))) == 2


def test_a_search_that_never_ends_is_stopped_and_does_not_pass(start, tmp_path):
    runner = start("ci", "--minutes=1", a=WAITING, b=WAITING)
    wait_until(lambda: len(list(tmp_path.glob("*.begun"))) == 2, what="both lanes")
    (tmp_path / "minute-over").touch()
    said = runner.communicate()[0]
    assert "--shuffle=" in said
    assert "2 stopped, 0 passed, 0 failed" in said
    assert "FAILED in the selection" in said


def test_a_search_waits_for_the_checks_of_the_lane_that_has_its_own_clock(start, tmp_path, monkeypatch):
    monkeypatch.setenv("TIMED_LANE", "a")
    late = "def test_checks_last():\n  while not Path('told').exists(): os.sched_yield()\n  assert False"
    runner = start("ci", "--minutes=1", a=late, b=WAITING)
    wait_until((tmp_path / "test_b.begun").exists, what="the waiting test")
    (tmp_path / "minute-over").touch()
    next(line for line in runner.stdout if line.startswith("--- others"))
    (tmp_path / "told").touch()
    assert runner.stdout.read().splitlines()[-1].startswith("FAILED in a after")


@pytest.mark.parametrize(
    "text",
    [
        "def test_fails_and_cleans_up():\n  try: assert False\n  finally: Path('begun').touch(); signal.pause()",
        "@pytest.fixture\ndef crash():\n  yield\n  os.abort()\n"
        "def test_waits(crash): Path('begun').touch(); signal.pause()",
    ],
)
def test_a_failure_is_not_hidden_by_an_interrupt(tmp_path, monkeypatch, text):
    (tmp_path / "pytest.ini").write_text(SETTINGS)
    (tmp_path / "test_a.py").write_text(f"import os, signal, pytest\nfrom pathlib import Path\n{text}")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    lane = Lane("a", ["test_a.py"], tmp_path)
    lane.start()
    wait_until((tmp_path / "begun").exists, what="the test")
    wait_until(lambda: lane.interrupt() or not lane.is_running(), what="the lane to end")
    assert lane.is_broken()


def test_a_hangup_does_not_end_a_run_under_nohup(start, tmp_path):
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        waiting = "def test_ends():\n  Path('begun').touch()\n  while not Path('told').exists(): os.sched_yield()"
        runner = start("ci", a=waiting)
    finally:
        signal.signal(signal.SIGHUP, before)
    wait_until((tmp_path / "begun").exists, what="the test")
    runner.send_signal(signal.SIGHUP)
    (tmp_path / "told").touch()
    assert runner.communicate()[0].splitlines()[-1].startswith("OK after")


def test_a_selected_test_that_ends_its_pytest_leaves_no_process(start, tmp_path):
    (tmp_path / "tests").symlink_to("suite")
    runner = start("ci", "tests/test_a.py", a=CRASHING.replace("os._exit(0)", "os._exit(1)"))
    runner.communicate()
    assert runner.returncode == 1
    assert not psutil.pid_exists(int((tmp_path / "pid").read_text()))


@pytest.mark.parametrize(("send", "number"), [(os.killpg, signal.SIGINT), (os.kill, signal.SIGTERM)])
def test_a_selected_test_ends_its_fixtures_when_it_is_stopped(tmp_path, send, number):
    (tmp_path / "pytest.ini").write_text(SETTINGS)
    (tmp_path / "test_a.py").write_text(f"import signal, pytest\nfrom pathlib import Path\n{WAITING}")
    environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    # A process group within this session, as a shell gives it to a command.
    with subprocess.Popen(
        [sys.executable, "-m", "tests.runner.lane"], cwd=tmp_path, env=environment, process_group=0
    ) as lane:
        wait_until((tmp_path / "test_a.begun").exists, what="the test")
        send(lane.pid, number)
    assert lane.returncode == pytest.ExitCode.INTERRUPTED
    assert (tmp_path / "test_a.ended").exists()
