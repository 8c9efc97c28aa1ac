"""What ``relay status`` advises before a ``relay up`` has locked its folder."""

import subprocess
import sys

import pytest
from click.testing import CliRunner

from relay.supervisor.commands import status


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        ("up", "is starting"),
        ("up --config up.toml --data .data", "is starting"),
        ("up --data=other", "start it with"),
        ("up --config up.toml", "start it with"),
        ("down", "start it with"),
    ],
)
def test_a_start_is_advised_unless_one_is_under_way_on_that_folder(tmp_path, arguments, advice):
    (tmp_path / "relay").write_text("import sys; print(flush=True); sys.stdin.read()")
    command = [sys.executable, "-S", "relay", *arguments.split()]
    with subprocess.Popen(command, cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as loading:
        loading.stdout.readline()
        shown = CliRunner().invoke(status, ["--data", str(tmp_path / ".data")])
    assert shown.exit_code == 1
    assert advice in shown.output
