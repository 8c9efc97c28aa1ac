"""Commands without ``--data``, while the platform runs on another folder than ``.data``."""

import os
import subprocess
import sys
from contextlib import contextmanager

import pytest

from relay.cli import main
from relay.config.default_folder import SCOPE_VARIABLE, running_folders
from relay.supervisor.folder.data_folder import DataFolder

HOLD = """
import pathlib, sys
from relay.supervisor.folder.data_folder import DataFolder
folder = DataFolder(pathlib.Path(sys.argv[2]))
print(flush=True)
sys.stdin.read()
"""
COMMANDS = (
    "up",
    "down",
    "restart",
    "status",
    "status --json",
    "service",
    "stat",
    "backup copy",
    "keys init",
    "keys list",
    "import trades.csv --ticker A/B.BINANCE",
    "import --raw A/B.BINANCE --output capture.gz",
    "job audit",
    "data delete A/B.BINANCE --yes",
    "data deletions",
    "data expire --yes",
    "data set-aside --yes",
    "data rebuild-catalog",
)


@contextmanager
def held(folder, **environment):
    """Hold a folder as a supervisor does, and end with SIGKILL."""
    command = [sys.executable, "-c", HOLD, "up", str(folder)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=os.environ | environment) as up:
        up.stdout.readline()
        try:
            yield
        finally:
            up.kill()


@pytest.fixture
def relay(tmp_path, monkeypatch, capsys):
    def run(line):
        monkeypatch.setattr("sys.argv", ["relay", *line.split()])
        with pytest.raises(SystemExit) as ended:
            sys.exit(main())
        return ended.value.code or 0, *capsys.readouterr()

    monkeypatch.setenv(SCOPE_VARIABLE, str(tmp_path))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "trades.csv").write_text("time,price,amount\n2024-01-01T00:00:00Z,1,1\n")
    DataFolder(tmp_path / ".data").release()
    return run


def test_each_command_names_both_folders_and_does_nothing(relay, tmp_path, monkeypatch):
    live = tmp_path / "elsewhere" / "live"
    with held(live):
        before = sorted(tmp_path.rglob("*"))
        for line in COMMANDS:
            code, output, errors = relay(line)
            assert (code, output) == (2, ""), line
            assert f"is running in {live}, and the default folder {tmp_path / '.data'} is not running" in errors, line
            assert f"Add --data {live} or --data .data" in errors, line
        assert sorted(tmp_path.rglob("*")) == before
        assert relay("keys list --help")[0] == 0
        assert f"not running in {tmp_path / '.data'}" in relay("down --data .data")[1]
        monkeypatch.setenv("RELAY_UP_DATA_FOLDER", str(live))
        assert f"data folder: {live}\n" in relay("data deletions")[2]


def test_a_killed_platform_blocks_nothing_and_the_folder_is_named_beside_the_output(relay, tmp_path):
    with held(tmp_path / "live"):
        assert running_folders() == [tmp_path / "live"]
    assert relay("stat --json")[1:] == ("{}\n", f"data folder: {tmp_path / '.data'}\n")


def test_the_default_folder_and_a_platform_of_another_scope_are_no_obstacle(relay, tmp_path):
    with held(tmp_path / ".data"), held(tmp_path / "other", **{SCOPE_VARIABLE: "another test"}):
        assert running_folders() == [tmp_path / ".data"]
        assert relay("status")[1].startswith("not ok: no part has started yet")
