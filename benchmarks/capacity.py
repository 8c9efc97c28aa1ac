"""How many ticks a second does the whole platform sustain for a minute, and what does a tick cost each process?

``CAPACITY_TICKERS`` changes the 200 tickers.
"""

from __future__ import annotations

import os
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from benchmarks.processes import wait_for
from benchmarks.release import RELEASE, install_release
from benchmarks.report import Report
from benchmarks.tick_paths import TickPath

__all__ = ["run"]

_IDLE_RATE, _COMPARED_RATE = 100, 10_000
_LAG_MAX_S = {"client": 1.0, "bars": 5.0, "archive": 12.0}
"""Heartbeats move the bars' watermark once a second; the archive commits every five, which may take as long again."""
_GROWTH_MAX_S = 2.5
_UP, _DOWN = 1.4, 0.85
_LIVE_PATH = ("ingestor", "gateway", "client")


class _Trial(NamedTuple):
    rate: int
    failure: str
    cpu_us: dict[str, float]
    memory_mib: dict[str, int]

    def cpu_of(self, *names: str) -> float:
        return sum(self.cpu_us.get(name, 0) for name in names or self.cpu_us)


def run(*, quick: bool) -> Report:
    """Measure this checkout, version 0.1.0, a plain proxy and ccxt, one after another on the same feed."""
    tickers = int(os.environ.get("CAPACITY_TICKERS", "200"))
    report = Report(
        "capacity",
        str(__doc__).splitlines()[0],
        layout=f"relay up, {tickers} tickers in turn, one client that takes batches() over shared memory",
        durability="every tick goes to Kafka and Iceberg and into bars; the proxy and ccxt store nothing",
    )
    seconds = 6 if quick else 60
    with TickPath(tickers) as path:
        path.start_platform()
        with path.consumer("shm batches"):
            best = _search(report, "current", path, 100_000, seconds)
            compared = _trial(report, "current", path, _COMPARED_RATE, seconds // 6)
            idle = _trial(report, "current", path, _IDLE_RATE, seconds // 3)
    report.ratio("memory_to_2_gib", sum(best.memory_mib.values()) / 2048, goal_max=1.0)
    report.notes["memory at the sustained rate, MiB"] = best.memory_mib
    with tempfile.TemporaryDirectory() as folder, TickPath(tickers) as path:
        if (release := install_release(Path(folder))) is None:
            report.notes["0.1.0"] = f"not measured: this clone lacks commit {RELEASE}"
        else:
            path.start_platform(release)
            with path.consumer("shm batches"):
                old = _search(report, "0.1.0", path, 7_000, seconds)
                old_idle = _trial(report, "0.1.0", path, _IDLE_RATE, seconds // 3)
            report.ratio("sustained_rate_to_0.1.0", best.rate / old.rate, goal_min=10)
            report.ratio("cpu_at_100_a_second_to_0.1.0", idle.cpu_of() / old_idle.cpu_of(), goal_max=0.3)
    with TickPath(tickers) as path:
        path.start_proxy()
        with path.consumer("plain"):
            report.ratio(
                "sustained_rate_to_plain_proxy", best.rate / _search(report, "proxy", path, 50_000, seconds // 6).rate
            )
    with TickPath(tickers) as path, path.consumer("ccxt"):
        ccxt = _trial(report, "ccxt", path, _COMPARED_RATE, seconds // 6)
    if ccxt.failure:
        report.notes["ccxt"] = "not compared: it did not deliver the offered rate"
        return report
    report.ratio("live_cpu_to_ccxt_at_10000_a_second", compared.cpu_of(*_LIVE_PATH) / ccxt.cpu_of(), goal_max=0.5)
    report.ratio("live_cpu_at_capacity_to_ccxt", best.cpu_of(*_LIVE_PATH) / ccxt.cpu_of(), goal_max=0.5)
    return report


def _search(report: Report, name: str, path: TickPath, rate: float, seconds: int) -> _Trial:
    """Raise the rate in short trials until one fails, then lower it until a long trial holds."""
    # The first batch imports libraries, which can end the first trial early.
    for warm_up_s in (1, seconds // 6):
        _trial(report, f"{name}, warm-up", path, int(rate / 4), warm_up_s)
    while not _trial(report, name, path, int(rate), max(2, seconds // 5)).failure:
        rate *= _UP
    while rate > _IDLE_RATE:
        rate *= _DOWN
        if not (trial := _trial(report, name, path, int(rate), seconds)).failure:
            return trial
    raise RuntimeError(f"{name} sustains no rate")


def _trial(report: Report, name: str, path: TickPath, rate: int, seconds: int) -> _Trial:
    """Offer a rate until the time is over or a lag passes its limit, and let the path catch up afterwards."""
    received, stored = path.received()["ticks"], (path.job_counters() or {}).get("ticks.rows", 0)
    cpu, sent, began = path.cpu_seconds(), path.exchange.set_rate(rate), time.monotonic()
    lags: list[dict[str, float]] = []
    failure = ""
    while not failure and time.monotonic() - began < seconds:
        time.sleep(0.5 if rate > _IDLE_RATE else 5)
        elapsed, ticks, jobs = time.monotonic() - began, path.received()["ticks"] - received, path.job_counters()
        lags.append({"client": elapsed - ticks / rate})
        if jobs is not None:
            lags[-1]["archive"] = elapsed - (jobs.get("ticks.rows", 0) - stored) / rate
            lags[-1]["bars"] = min(elapsed, time.time() - jobs.get("bars.watermark.oldest_ms", 0) / 1000)
        failure = " ".join(f"{part} lags" for part, lag in lags[-1].items() if lag > _LAG_MAX_S[part])
    cpu_us = {part: round((used - cpu[part]) * 1e6 / max(ticks, 1), 2) for part, used in path.cpu_seconds().items()}
    memory = path.memory_mib()
    # Lags are saw teeth, so their low points are compared: the last ten seconds with the second ten.
    if len(lags) >= 60 and any(
        min(one[p] for one in lags[-20:]) > min(one[p] for one in lags[20:40]) + _GROWTH_MAX_S for p in lags[0]
    ):
        failure = failure or "lag grows"
    missing = _catch_up(path, sent=sent, received=received, stored=stored)
    failure = failure or (f"{missing} ticks missing" if missing else "")
    report.add(f"{name}, {rate:,} a second, {seconds} s", result=failure or "sustained", cpu_us_a_tick=cpu_us)
    return _Trial(rate, failure, cpu_us, memory)


def _catch_up(path: TickPath, *, sent: int, received: int, stored: int) -> int:
    """Return how many ticks of a trial have not reached the consumer once it is quiet and all are archived."""
    path.exchange.set_rate(0)
    count = -1
    while count != (count := path.received()["ticks"]):
        time.sleep(0.5)
    total = path.exchange.set_rate(0) - sent

    def is_archived() -> bool:
        time.sleep(0.2)
        jobs = path.job_counters()
        return jobs is None or jobs.get("ticks.rows", 0) - stored >= total

    wait_for(is_archived, what="every tick to be archived", within_s=180)
    return max(0, total - (path.received()["ticks"] - received))
