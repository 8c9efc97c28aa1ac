"""How many ticks a second does the whole platform sustain for a minute, and what does a tick cost each process?

``CAPACITY_TICKERS`` changes the 200 tickers.
"""

from __future__ import annotations

import os
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from benchmarks.feeds.tick_paths import TickPath
from benchmarks.release import RELEASE, install_release
from benchmarks.report import Report

__all__ = ["Contender", "run"]

_IDLE_RATE, _COMPARED_RATE = 100, 10_000
_LAG_MAX_S = {"client": 1.0, "bars": 5.0, "archive": 12.0}
"""Heartbeats move the bars' watermark once a second; the archive commits every five, which may take as long again."""
_GROWTH_MAX_S, _STALLED_S = 2.5, 20
_STALL_S, _CAUGHT_UP_S = 5, 15
_UP, _DOWN = 1.4, 0.85
_LIVE_PATH = ("ingestor", "gateway", "client")


class _Trial(NamedTuple):
    rate: int
    failure: str
    cpu_us: dict[str, float]
    memory_mib: dict[str, int]

    def cpu_of(self, *names: str) -> float:
        return sum(self.cpu_us.get(name, 0) for name in names or self.cpu_us)


class Contender(ExitStack):
    """A path with its consumer. It is replaced after a trial that it has not recovered from."""

    def __init__(
        self, name: str, tickers: int, start: Callable[[TickPath], None], consumer: str = "shm batches"
    ) -> None:
        super().__init__()
        self.name, self._tickers, self._start, self._consumer = name, tickers, start, consumer
        self._path: TickPath | None = None

    def trial(self, report: Report, rate: int, seconds: int) -> _Trial:
        if self._path is None:
            self._path = self.enter_context(TickPath(self._tickers))
            self._start(self._path)
            self.enter_context(self._path.consumer(self._consumer))
            # The first batch imports libraries, which can end the first trial early.
            for warm_up_s in (1, min(seconds, 10)):
                _trial(self._path, rate // 4, warm_up_s)
        trial, case = _trial(self._path, rate, seconds), f"{self.name}, {rate:,} a second, {seconds} s"
        report.add(case, result=trial.failure or "sustained", cpu_us_a_tick=trial.cpu_us)
        sys.stderr.write(f"{case}: {trial.failure or 'sustained'}\n")
        if "missing" in trial.failure:
            self.close()
            self._path = None
        return trial

    @property
    def path(self) -> TickPath:
        if self._path is None:
            raise RuntimeError(f"{self.name} has lost ticks in its last trial")
        return self._path

    def stall(self, report: Report, rate: int) -> None:
        """Stop the gateway, so that the client has to repair every ticker while the feed goes on."""
        path = self.path
        received, stored = path.received()["ticks"], (path.job_counters() or {}).get("ticks.rows", 0)
        sent, began = path.exchange.set_rate(rate), time.monotonic()
        time.sleep(2)
        path.processes["gateway"].suspend()
        time.sleep(_STALL_S)
        path.processes["gateway"].resume()
        resumed = time.monotonic()
        while (behind_s := time.monotonic() - resumed) < 2 * _CAUGHT_UP_S:
            if time.monotonic() - began - (path.received()["ticks"] - received) / rate < _LAG_MAX_S["client"] / 2:
                break
            time.sleep(0.25)
        missing = _catch_up(path, sent=sent, received=received, stored=stored)
        case = f"{self.name}, {rate:,} a second, gateway stopped for {_STALL_S} s"
        report.add(case, result=missing or "nothing lost", caught_up_s=behind_s, repaired=path.received()["repaired"])
        report.ratio(
            "seconds_to_catch_up_after_a_stall", 2 * _CAUGHT_UP_S if missing else behind_s, goal_max=_CAUGHT_UP_S
        )


def run(*, quick: bool) -> Report:
    """Measure this checkout, the last release, a plain proxy and ccxt, one after another on the same feed."""
    tickers = int(os.environ.get("CAPACITY_TICKERS", "200"))
    report = Report(
        "capacity",
        str(__doc__).splitlines()[0],
        layout=f"relay up, {tickers} tickers in turn, one client that takes batches() over shared memory",
        durability="every tick goes to Kafka and Iceberg and into bars; the proxy and ccxt store nothing",
    )
    seconds = 6 if quick else 60
    with Contender("current", tickers, TickPath.start_platform) as current:
        best = _search(report, current, 100_000, seconds)
        report.notes["share of ticks on executors"] = current.path.executor_shares()
        compared = current.trial(report, _COMPARED_RATE, seconds // 6)
        idle = current.trial(report, _IDLE_RATE, seconds // 3)
        current.stall(report, best.rate // 2)
    report.ratio("memory_to_2_gib", sum(best.memory_mib.values()) / 2048, goal_max=1.0)
    report.notes["memory at the sustained rate, MiB"] = best.memory_mib
    with tempfile.TemporaryDirectory() as folder:
        if (release := install_release(Path(folder), with_accelerator=True)) is None:
            report.notes["release"] = f"not measured: this clone lacks commit {RELEASE}"
        else:
            with Contender("release", tickers, lambda path: path.start_platform(release)) as released:
                old = _search(report, released, 100_000, seconds)
                old_idle = released.trial(report, _IDLE_RATE, seconds // 3)
            report.ratio("sustained_rate_to_release", best.rate / old.rate, goal_min=1.0)
            report.ratio("cpu_at_100_a_second_to_release", idle.cpu_of() / old_idle.cpu_of(), goal_max=1.2)
            report.ratio("cpu_a_tick_at_capacity_to_release", best.cpu_of() / old.cpu_of())
    with Contender("proxy", tickers, TickPath.start_proxy, "plain") as proxy:
        report.ratio("sustained_rate_to_plain_proxy", best.rate / _search(report, proxy, 50_000, seconds // 6).rate)
    with Contender("ccxt", tickers, lambda _: None, "ccxt") as library:
        ccxt = library.trial(report, _COMPARED_RATE, seconds // 6)
    if ccxt.failure:
        report.notes["ccxt"] = "not compared: it did not deliver the offered rate"
        return report
    report.ratio("live_cpu_to_ccxt_at_10000_a_second", compared.cpu_of(*_LIVE_PATH) / ccxt.cpu_of(), goal_max=0.5)
    report.ratio("live_cpu_at_capacity_to_ccxt", best.cpu_of(*_LIVE_PATH) / ccxt.cpu_of(), goal_max=0.5)
    return report


def _search(report: Report, contender: Contender, rate: float, seconds: int) -> _Trial:
    """Raise the rate in short trials until one fails, then lower it until a long trial holds."""
    while not contender.trial(report, int(rate), max(2, seconds // 5)).failure:
        rate *= _UP
    while rate > _IDLE_RATE:
        rate *= _DOWN
        if not (trial := contender.trial(report, int(rate), seconds)).failure:
            return trial
    raise RuntimeError(f"{contender.name} sustains no rate")


def _trial(path: TickPath, rate: int, seconds: int) -> _Trial:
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
    if missing := _catch_up(path, sent=sent, received=received, stored=stored):
        failure = f"{failure} {missing}".strip()
    return _Trial(rate, failure, cpu_us, memory)


def _catch_up(path: TickPath, *, sent: int, received: int, stored: int) -> str:
    """Say which ticks of a trial the consumer or the archive lacks once neither makes progress."""
    path.exchange.set_rate(0)
    last, moved_at = None, time.monotonic()
    while True:
        time.sleep(0.5)
        total, jobs = path.exchange.set_rate(0) - sent, path.job_counters()
        counts = path.received()["ticks"] - received, total if jobs is None else jobs.get("ticks.rows", 0) - stored
        if counts != last:
            last, moved_at = counts, time.monotonic()
        elif min(counts) >= total:
            return ""
        elif time.monotonic() - moved_at > _STALLED_S:
            reported = sum(path.received().get(name, 0) for name in ("lost", "overrun"))
            client, archive = (total - count for count in counts)
            return f"(missing: {client} at the client, which reported {reported}; {archive} in the archive)"
