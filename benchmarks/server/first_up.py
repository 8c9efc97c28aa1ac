"""How long does the first `make up` take on an empty machine?"""

from __future__ import annotations

import os
import resource
import subprocess
import tempfile
import time
from pathlib import Path

from benchmarks.processes import ROOT
from benchmarks.release import RELEASE
from benchmarks.report import Report

__all__ = ["run"]

_CACHES = ("UV_CACHE_DIR", "PIP_CACHE_DIR", "CARGO_HOME", "RELAY_CACHE")


def run(*, quick: bool) -> Report:
    """Time the last commit and the last release; a quick run keeps the machine's caches."""
    report = Report(
        "first_up",
        str(__doc__),
        layout="make up ARGS=--once in a fresh clone, with empty caches of pip, uv, cargo, Maven and the jars",
        durability="the first bars are committed to Iceberg",
    )
    current, released = (_measure(report, commit, is_cached=quick) for commit in ("HEAD", RELEASE))
    report.ratio("time_to_release", current / released, goal_max=1.0)
    return report


def _measure(report: Report, commit: str, *, is_cached: bool) -> float:
    with tempfile.TemporaryDirectory() as folder:
        clone = Path(folder) / "clone"
        subprocess.run(["git", "clone", "-q", ROOT, clone], check=True)
        subprocess.run(["git", "checkout", "-q", commit], cwd=clone, check=True)
        empty = {name: f"{folder}/{name}" for name in _CACHES} | {"MAVEN_OPTS": f"-Dmaven.repo.local={folder}/maven"}
        began, cpu_s = time.time(), _children_cpu_s()
        subprocess.run(
            ["make", "up", "ARGS=--once"], cwd=clone, env=os.environ | ({} if is_cached else empty), check=True
        )
        seconds = time.time() - began
        setup_s = (clone / ".venv/.ready").stat().st_mtime - began
        # The set-up goes on without the accelerator if its build fails, which would be a different work.
        subprocess.run([clone / ".venv/bin/python", "-c", "import relay_accel"], check=True)
    report.add(commit, seconds=round(seconds), setup_s=round(setup_s), cpu_s=round(_children_cpu_s() - cpu_s))
    return seconds


def _children_cpu_s() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime
