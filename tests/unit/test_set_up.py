"""The scripts that set a checkout up and check it, in folders of the test's own."""

import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]

pytestmark = pytest.mark.ci


def run(*command, folder=ROOT, **variables):
    return subprocess.run(command, cwd=folder, env=os.environ | variables, capture_output=True, text=True, check=False)


def write_program(path, line):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{line}\n")
    path.chmod(0o755)
    return path


@pytest.fixture
def checkout(tmp_path):
    for name in ("setup.sh", "dist.sh", "environment.sh", ".ci/run"):
        (tmp_path / "checkout" / name).parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / "checkout" / name)
    return tmp_path / "checkout"


@pytest.mark.parametrize("script", ["setup.sh", "dist.sh"])
@pytest.mark.parametrize("found", ["CPython 3.13", "CPython 3.15", "CPython 3.14 (free-threaded)", "PyPy 3.14"])
def test_a_python_without_wheels_is_refused_before_anything_is_made(checkout, tmp_path, script, found):
    python = write_program(tmp_path / "python", f"echo '{found}'")
    before = set(checkout.iterdir())
    done = run("sh", script, python, "made", folder=checkout)
    assert done.returncode == 2
    assert f"expected CPython 3.14 as '{python}', found {found};" in done.stderr
    assert set(checkout.iterdir()) == before


def write_uv(folder):
    """Write a wheel that stands in for uv's."""
    version = (ROOT / "environment.sh").read_text().partition("uv==")[2].partition('"')[0]
    with zipfile.ZipFile(folder / f"uv-{version}-py3-none-any.whl", "w") as wheel:
        wheel.writestr("uv.py", "def main(): pass")
        files = {
            "METADATA": f"Metadata-Version: 2.1\nName: uv\nVersion: {version}\n",
            "WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n",
            "entry_points.txt": "[console_scripts]\nuv = uv:main\n",
            "RECORD": "",
        }
        for name, text in files.items():
            wheel.writestr(f"uv-{version}.dist-info/{name}", text)


def test_the_environment_is_mended_after_each_kind_of_failure(tmp_path):
    folder = tmp_path / "environment"

    def make(python=sys.executable):
        return run("sh", "environment.sh", python, folder, PIP_NO_INDEX="1", PIP_FIND_LINKS=str(tmp_path))

    # An earlier release left an environment of Python 3.15, and now the index has no uv.
    write_program(folder / "bin" / "python", "echo CPython 3.15")
    (folder / "pyvenv.cfg").touch()
    done = make()
    assert done.returncode == 4
    assert "Run the same command again" in done.stderr

    write_uv(tmp_path)
    assert make().returncode == 0

    # An installation was interrupted.
    write_program(folder / "bin" / "uv", "exit 139")
    assert make().returncode == 0
    assert run(folder / "bin" / "uv").returncode == 0

    # A working environment needs no other Python.
    assert make("no-such-python").returncode == 0


def run_checks(checkout, *arguments):
    programs = checkout.parent / "programs"
    write_program(programs / "make", 'echo make "$@"')
    write_program(programs / "apt-get", "echo apt-get; exit 1")
    missing = str(checkout.parent / "no-recordings")
    path = f"{programs}:{os.defpath}"
    return run("bash", ".ci/run", *arguments, folder=checkout, PATH=path, MARKET_RELAY_RECORDED_DATA=missing)


def test_ci_fails_without_the_recordings(checkout):
    done = run_checks(checkout)
    assert (done.returncode, done.stdout) == (1, "")
    assert "expected recorded market data" in done.stderr


def test_a_contributor_runs_the_same_checks_without_recordings_and_installs_nothing(checkout):
    done = run_checks(checkout, "--skip-missing")
    assert done.returncode == 0
    assert done.stdout.splitlines() == ["make check", (ROOT / ".ci" / "run").read_text().splitlines()[-1]]


@pytest.mark.skipif(shutil.which("actionlint") is None, reason="actionlint is not installed")
def test_the_workflows_are_valid():
    done = run("actionlint")
    assert done.returncode == 0, done.stdout + done.stderr
