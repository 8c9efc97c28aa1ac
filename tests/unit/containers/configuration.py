"""Asks Compose itself what it would start. That needs no engine."""

import json
import os
import shutil
import subprocess
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]


@cache
def _compose():
    for program in (["docker", "compose"], ["docker-compose"]):
        if shutil.which(program[0]) is None:
            continue
        if subprocess.run([*program, "version"], capture_output=True, check=False).returncode == 0:
            return program
    return None


def configured_services(arguments="", *, folder=ROOT, **variables):
    """Return the services that `up` would start, or skip the test if Compose is not installed."""
    program = _compose() or pytest.skip("no docker compose on this machine")
    environment = {name: os.environ[name] for name in ("PATH", "HOME") if name in os.environ} | variables
    command = [*program, *arguments.split(), "config", "--format", "json"]
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)["services"]
