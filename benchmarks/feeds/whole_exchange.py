"""What thousands of recorded markets cost: at the start, in the steady state, and without messages.

The mix is spread, so 2,000 messages a second keep a third of the feeds of 2,000 markets active. Nothing asks the
platform for its status during a period, because that would be measured too.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from typing import NamedTuple

from benchmarks.feeds.cpu_causes import sampled_causes
from benchmarks.feeds.recorder_path import RecorderPath
from benchmarks.processes import ROOT, cpu_seconds
from benchmarks.report import Report

__all__ = ["ExchangeRun", "Workload", "measure_all_exchanges", "measure_whole_exchange"]

_STACKS = ROOT / ".cache" / "stacks"
_SHOWN_CORES_MIN = 0.001
_FILLS_PAUSE_S = 90
"""The first fills count as ended once no further market has been fetched for this long."""
_SHARES = {"BINANCE": 0.7, "GATE": 0.2, "BITGET": 0.1}
"""Of the markets and messages of all exchanges. Gate and Bitget get about as many markets as they list."""


class Workload(NamedTuple):
    """The size of a run.

    Attributes:
        start_s: from ``record add`` on.
        steady_s: of each later period. It is also the compaction's interval, so that each period has one.
        fills_s: the longest wait between the two for the fills of each market's first seconds.
    """

    markets: int
    rate: int
    start_s: int = 900
    steady_s: int = 600
    fills_s: int = 1_800


_QUICK = Workload(20, 20, start_s=10, steady_s=10, fills_s=10)


class ExchangeRun:
    """One platform that records all markets, and the periods measured on it. Each returns the cores by process.

    Args:
        others: further exchanges of the same platform. All share the rate by their number of markets.
    """

    def __init__(
        self, report: Report, name: str, path: RecorderPath, workload: Workload, others: Sequence[RecorderPath] = ()
    ) -> None:
        self._paths = (path, *others)
        self._report = report
        self._name = f"{name}, {workload.markets:,} markets"
        self._path = path
        self._workload = workload
        self.is_steady = False
        """Whether the first fills had ended before :meth:`steady` began to measure."""
        self.difference = ""
        """How the tables differ from what was sent; empty if they do not."""

    def start(self, release: Mapping[str, str] | None = None) -> dict[str, float]:
        """Start the platform, and measure from ``record add`` on. Messages begin once all feeds are subscribed."""
        path = self._path
        workload = self._workload
        compaction = {"RELAY_JOB_MAINTENANCE_COMPACTION_SECONDS": str(workload.steady_s)}
        path.start_empty(release, more=compaction, others=self._paths[1:])
        self._sent = [one.ask("truth")["sent"] for one in self._paths]

        def begin() -> None:
            for one in self._paths:
                one.record()
            self._began_ns = time.time_ns()
            self._set_rate(workload.rate)

        return self._measure("the start", workload.start_s, begin)

    def steady(self) -> dict[str, float]:
        """Measure with messages. Then stop them, and compare the tables with all that was sent since the start."""
        has_ended = self._await_first_fills()
        before = self._path.ask("fills")["markets"]
        cores = self._measure(f"{self._workload.rate:,} a second", self._workload.steady_s)
        during = self._path.ask("fills")["markets"] - before
        self.is_steady = has_ended and during <= self._workload.markets // 100
        state = "had ended" if self.is_steady else "had NOT ended, so this is no steady state"
        self._report.notes[f"{self._name}: first fills"] = f"{state}; {before:,} markets before, {during:,} during"
        self._report.notes[f"{self._name}: memory, MiB"] = self._path.memory_mib()
        self._set_rate(0)
        time.sleep(1)
        differences = (one.difference(sent, self._began_ns) for one, sent in zip(self._paths, self._sent, strict=True))
        self.difference = "; ".join(filter(None, differences))
        self._report.notes[f"{self._name}: tables"] = self.difference or "equal to what was sent"
        return cores

    def idle(self) -> dict[str, float]:
        """Measure without messages."""
        return self._measure("no messages", self._workload.steady_s)

    def _set_rate(self, rate: int) -> None:
        for one in self._paths:
            one.exchange.set_rate(rate * len(one.exchange.symbols) // self._workload.markets)

    def _await_first_fills(self) -> bool:
        """Return whether they have ended in time. The exchange is asked, so every version is judged alike."""
        deadline = time.monotonic() + self._workload.fills_s
        while self._path.ask("fills")["since_last_s"] < _FILLS_PAUSE_S:
            if time.monotonic() >= deadline:
                return False
            time.sleep(5)
        return True

    def _measure(self, period: str, seconds: int, begin: Callable[[], None] = lambda: None) -> dict[str, float]:
        path = self._path
        case = f"{self._name}, {period}"
        with sampled_causes(path.processes, _STACKS / case, seconds) as causes:
            before = path.cpu_seconds()
            exchange_s = cpu_seconds(path.exchange.process)
            began = time.monotonic()
            begin()
            time.sleep(max(0, began + seconds - time.monotonic()))
            took_s = time.monotonic() - began
            cores = _cores({part: used - before[part] for part, used in path.cpu_seconds().items()}, took_s)
            exchange_cores = (cpu_seconds(path.exchange.process) - exchange_s) / took_s
        self._report.add(
            case,
            seconds=round(took_s),
            cores=round(sum(cores.values()), 3),
            by_process=cores,
            by_cause={part: _cores(used, took_s) for part, used in causes.items()},
            exchange_cores=round(exchange_cores, 3),
        )
        sys.stderr.write(f"{self._report.rows[-1]}\n")
        return cores


def measure_whole_exchange(report: Report, release: Mapping[str, str] | None, *, quick: bool) -> None:
    """Record 2,000 markets with this checkout, and with a release if one is given."""
    workload = _QUICK if quick else Workload(2_000, 2_000)
    ours = _three_periods(report, workload, None)
    if release is None:
        return
    theirs = _three_periods(report, workload, release)
    for period, goal in {"start": 0.6, "steady": 0.5, "idle": 0.45}.items():
        report.ratio(f"{period}_cpu_to_release", ours[period] / theirs[period], goal_max=goal)


def measure_all_exchanges(report: Report, *, quick: bool) -> None:
    """Record 10,000 markets, about as many as all supported exchanges have, on three exchanges."""
    workload = _QUICK if quick else Workload(10_000, 5_000, start_s=300)
    with ExitStack() as opened:
        path, *others = (
            opened.enter_context(RecorderPath(round(workload.markets * share), round(workload.rate * share), name))
            for name, share in _SHARES.items()
        )
        run = ExchangeRun(report, "current", path, workload, others)
        run.start()
        cores = run.steady()
        counters = path.ingestor_counters()
    report.ratio("first_fills_of_all_exchanges_had_ended", float(run.is_steady), goal_min=1)
    report.ratio("books_withheld_for_all_exchanges", counters.get("live.book.withheld", 0), goal_max=0)
    report.notes["all exchanges: books invalidated"] = counters.get("live.book.invalidated", 0)
    report.ratio("all_exchanges_are_recorded_whole", float(not run.difference), goal_min=1)
    report.ratio("manager_cores_for_all_exchanges", cores.get("manager", 0), goal_max=0.2)


def _three_periods(report: Report, workload: Workload, release: Mapping[str, str] | None) -> dict[str, float]:
    name = "release" if release else "current"
    with RecorderPath(workload.markets, workload.rate) as path:
        run = ExchangeRun(report, name, path, workload)
        periods = {"start": run.start(release), "steady": run.steady(), "idle": run.idle()}
    report.ratio(f"first_fills_of_{name}_had_ended", float(run.is_steady), goal_min=1)
    return {period: sum(cores.values()) for period, cores in periods.items()}


def _cores(seconds: Mapping[str, float], took_s: float) -> dict[str, float]:
    return {name: round(used / took_s, 3) for name, used in seconds.items() if used / took_s >= _SHOWN_CORES_MIN}
