"""At half of capacity, does a client recover from a stalled gateway, and how much do executors take off the driver?

``HALF_CAPACITY_RATE`` changes the 85,000 ticks a second; ``capacity`` finds the right rate for a machine.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Mapping
from pathlib import Path

from benchmarks.capacity import Contender
from benchmarks.release import RELEASE, install_release
from benchmarks.report import Report
from benchmarks.tick_paths import TickPath

__all__ = ["run"]

_TICKERS = 200


def run(*, quick: bool) -> Report:
    """Measure one machine, then a cluster with this checkout and with the last release. A quick run has no cluster."""
    rate = int(os.environ.get("HALF_CAPACITY_RATE", "20000" if quick else "85000"))
    report = Report(
        "half_capacity",
        str(__doc__).splitlines()[0],
        layout=f"relay up, alone and with two Spark workers; {_TICKERS} tickers; one client that takes batches()",
        durability="every tick goes to Kafka and Iceberg and into bars",
    )
    with Contender("current", _TICKERS, TickPath.start_platform) as current:
        current.trial(report, rate, 3 if quick else 15)
        current.stall(report, rate)
        report.notes["share of ticks on executors, one machine"] = current.path.executor_shares()
    if quick:
        return report
    ours = _driver_us(report, "current", None, rate)
    with tempfile.TemporaryDirectory() as folder:
        if (release := install_release(Path(folder))) is None:
            report.notes["release"] = f"not measured: this clone lacks commit {RELEASE}"
        else:
            report.ratio("driver_python_to_release", ours / _driver_us(report, "release", release, rate), goal_max=0.3)
    return report


def _driver_us(report: Report, name: str, release: Mapping[str, str] | None, rate: int) -> float:
    with Contender(f"{name} on a cluster", _TICKERS, lambda path: path.start_platform(release, spark_workers=2)) as one:
        one.trial(report, rate // 4, 2)
        seconds, ticks = one.path.driver_python_seconds(), one.path.received()["ticks"]
        one.trial(report, rate, 20)
        each_us = (one.path.driver_python_seconds() - seconds) * 1e6 / (one.path.received()["ticks"] - ticks)
        report.add(f"{one.name}, the driver's Python", us_a_tick=each_us, on_executors=one.path.executor_shares())
    return each_us
