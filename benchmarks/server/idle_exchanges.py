"""What do exchanges cost that are configured but unused? A part of the benchmark ``books``."""

from __future__ import annotations

import json
import tempfile
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import psutil

from benchmarks.platform_process import running_platform, status_of
from benchmarks.processes import cpu_seconds, wait_for
from benchmarks.report import Report
from relay.config.exchanges import registered_exchanges

__all__ = ["measure_idle"]

_SETTLE_S = 3
_QUIET = {"RELAY_MANAGER_SYMBOLS_EVERY_SECONDS": "0", "RELAY_MANAGER_STATISTICS_EVERY_SECONDS": "0"}
"""These daily and hourly jobs first run half a minute after a start, which is inside the measured time."""
_SCALING = ("ingestor", "manager")
"""The parts that know of exchanges. The JVMs' compilers are still busy after a start, which hides a difference."""


class _Run(NamedTuple):
    """``start`` and ``idle`` are CPU milliseconds by part."""

    ready_s: float
    start: Counter[str]
    idle: Counter[str]


def measure_idle(report: Report, *, quick: bool) -> None:
    """Start the platform with three exchanges and with all, and let it rest."""
    names = list(registered_exchanges())
    few, many = (_measure(report, one, seconds=5 if quick else 15) for one in (names[:3], names))
    report.ratio("start_time_to_three_exchanges", many.ready_s / few.ready_s, goal_max=1.0)
    report.ratio("start_cpu_to_three_exchanges", many.start.total() / few.start.total())
    report.ratio("idle_cpu_to_three_exchanges", many.idle.total() / few.idle.total(), goal_max=1.2)
    report.ratio("idle_cpu_of_ingestor_and_manager", _scaling(many.idle) / _scaling(few.idle), goal_max=1.2)


def _measure(report: Report, exchanges: list[str], *, seconds: int) -> _Run:
    settings, began = _QUIET | {"RELAY_UP_EXCHANGES": json.dumps(exchanges)}, time.monotonic()
    with (
        tempfile.TemporaryDirectory() as folder,
        running_platform(Path(folder) / "data", release={}, settings=settings) as ports,
    ):
        wait_for(lambda: status_of(ports["ingestor_status"]).get("ready"), what="the ingestor", within_s=300)
        ready_s, start = time.monotonic() - began, _cpu_ms()
        time.sleep(_SETTLE_S)
        before = _cpu_ms()
        time.sleep(seconds)
        idle = _cpu_ms() - before
    report.add(f"start, {len(exchanges)} exchanges", ready_s=round(ready_s, 1), cpu_ms=dict(start))
    report.add(f"idle for {seconds} s, {len(exchanges)} exchanges", cpu_ms=dict(idle))
    return _Run(ready_s, start, idle)


def _cpu_ms() -> Counter[str]:
    used = Counter[str]()
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.Error):
            words = process.cmdline()
            used[next((name for name in _SCALING if name in words), "others")] += round(1_000 * cpu_seconds(process))
    return used


def _scaling(used: Counter[str]) -> int:
    return sum(used[name] for name in _SCALING)
