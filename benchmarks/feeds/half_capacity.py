"""At half of capacity, does a client recover from a stalled gateway, and how much do executors take off the driver?

``HALF_CAPACITY_RATE`` changes the 85,000 ticks a second; ``capacity`` finds the right rate for a machine.
"""

from __future__ import annotations

import os
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path

from benchmarks.feeds.capacity import Contender
from benchmarks.feeds.tick_paths import TickPath
from benchmarks.release import RELEASE, install_release
from benchmarks.report import Report

__all__ = ["run"]

_TICKERS, _WARM_UP_S, _CLUSTER_S = 200, 30, 40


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
        if (release := install_release(Path(folder), with_accelerator=True)) is None:
            report.notes["release"] = f"not measured: this clone lacks commit {RELEASE}"
        else:
            report.ratio("driver_python_to_release", ours / _driver_us(report, "release", release, rate), goal_max=0.3)
    return report


def _driver_us(report: Report, name: str, release: Mapping[str, str] | None, rate: int) -> float:
    """The workers share the cores with everything else, so the lag of bars is reported, but ends no trial."""
    with TickPath(_TICKERS) as path:
        path.start_platform(release, spark_workers=2)
        with path.consumer("shm batches"):
            # Executors load classes and start Python for their first micro-batches.
            path.exchange.set_rate(rate)
            time.sleep(_WARM_UP_S)
            seconds, stored, lag_s = path.driver_python_seconds(), _stored(path), 0.0
            for _ in range(_CLUSTER_S):
                time.sleep(1)
                lag_s = max(lag_s, time.time() - (path.job_counters() or {})["bars.watermark.oldest_ms"] / 1000)
            ticks = _stored(path) - stored
            each_us = (path.driver_python_seconds() - seconds) * 1e6 / ticks
            report.add(
                f"{name} on a cluster, {rate:,} a second",
                driver_python_us_a_tick=each_us,
                stored_a_second=ticks // _CLUSTER_S,
                bars_lag_max_s=lag_s,
                on_executors=path.executor_shares(),
            )
    return each_us


def _stored(path: TickPath) -> int:
    return (path.job_counters() or {}).get("ticks.rows", 0)
