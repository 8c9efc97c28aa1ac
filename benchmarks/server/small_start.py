"""How long does a folder that has recorded before take from ``relay up`` to its first stored row?"""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path
from statistics import median

from benchmarks.platform_process import starting_platform, status_of
from benchmarks.processes import RELAY, wait_for
from benchmarks.release import install_release
from benchmarks.report import Report
from benchmarks.server.class_archive import await_class_archive

__all__ = ["measure"]

_RELEASE = "b254b111"
_SETTINGS = {"RELAY_UP_MEMORY_MEBIBYTES": "2048"}
"""The release has no such setting, and takes Kafka on every machine."""


def measure(report: Report, folder: Path, *, quick: bool) -> None:
    """Add the median of some starts, for this checkout and for the release."""
    starts = 1 if quick else 3
    ours = _seconds(folder / "current", {}, _SETTINGS, starts)
    report.add("from relay up to the first stored row", seconds=round(ours, 1))
    if (release := install_release(folder, _RELEASE, with_accelerator=True)) is not None:
        theirs = _seconds(folder / "release", release, {}, starts)
        report.add(f"the same with {_RELEASE}", seconds=round(theirs, 1))
        report.ratio(f"second start to {_RELEASE}", ours / theirs, goal_max=0.6)


def _seconds(data: Path, release: Mapping[str, str], settings: Mapping[str, str], starts: int) -> float:
    with starting_platform(data, release=release, settings=settings) as ports:
        _await_ready(ports)
        command = [*RELAY, "record", "add", "BTC/USDT.BINANCE"]
        command += [f"--request-port={ports['request']}", f"--subscribe-port={ports['subscribe']}"]
        subprocess.run(command, env=os.environ | dict(release), check=True, capture_output=True)
        _await_row(ports)
        await_class_archive(data)
    taken = []
    for _ in range(starts):
        began = time.monotonic()
        with starting_platform(data, release=release, settings=settings) as ports:
            _await_row(ports)
            taken.append(time.monotonic() - began)
            # A stop in the middle of Spark's start would have to kill the jobs.
            _await_ready(ports)
    return median(taken)


def _await_ready(ports: Mapping[str, str]) -> None:
    def is_ready() -> bool:
        time.sleep(0.5)
        return bool(status_of(ports["history_status"]).get("ready"))

    wait_for(is_ready, what="the platform", within_s=900)


def _await_row(ports: Mapping[str, str]) -> None:
    def has_row() -> bool:
        time.sleep(0.1)
        return bool(status_of(ports["history_status"]).get("counters", {}).get("ticks.rows"))

    wait_for(has_row, what="a stored trade", within_s=900)
