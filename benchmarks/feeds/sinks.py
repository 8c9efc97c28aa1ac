"""What does it cost that Spark's tasks store the rows, against storing them in the driver?

``SINKS_PARTS`` selects among ``steady``, ``delays``, ``backlog`` and ``rate``.
"""

from __future__ import annotations

import os
import sys
import tempfile
import time
from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from itertools import takewhile
from pathlib import Path
from statistics import median

from benchmarks.feeds.recorder_path import RecorderPath
from benchmarks.processes import wait_for
from benchmarks.release import install_release
from benchmarks.report import Report
from relay_client import VOLUME, Bar, Client, when

__all__ = ["run"]

_IN_DRIVER = "42ae13ff"
"""The last commit whose sinks ran in the driver."""
_STEADY_RATE = 2_000
_BACKLOG_RATE = 20_000
"""A minute at this rate has the messages of ten minutes at the steady one."""
_FIRST_RATE = 40_000
_STEP = 1.15
_SAMPLE_S = 0.25
_WATCHED_MARKETS = 20


def run(*, quick: bool) -> Report:
    """Measure both versions, one after the other on the same messages."""
    markets, seconds = (20, 10) if quick else (100, 60)
    report = Report(
        "sinks",
        str(__doc__).splitlines()[0],
        layout=f"relay up records {markets} markets of three kinds from the exchange of `mixed`, on the same cores",
        durability="every message goes to Kafka and Iceberg",
    )
    parts = os.environ.get("SINKS_PARTS", "steady delays backlog rate").split()
    on_tasks = _measure(None, parts, markets=markets, seconds=seconds)
    report.add("on tasks", **on_tasks)
    with tempfile.TemporaryDirectory() as folder:
        if (release := install_release(Path(folder), _IN_DRIVER)) is None:
            report.notes["in the driver"] = f"not measured: this clone lacks commit {_IN_DRIVER}"
            return report
        in_driver = _measure(release, parts, markets=markets, seconds=seconds)
    report.add("in the driver", **in_driver)
    if "steady" in parts:
        report.ratio("more_cores", on_tasks["cores"] - in_driver["cores"], goal_max=0.15)
        report.ratio("more_mib", on_tasks["mib"] - in_driver["mib"], goal_max=600)
        report.ratio("to_table_s", on_tasks["to_table_s"], goal_max=7)
    for name in ("bar_delay_ms", "trigger_delay_ms") if "delays" in parts else ():
        report.ratio(f"{name}_to_driver", on_tasks[name] / in_driver[name], goal_max=1.05)
    if "backlog" in parts:
        report.ratio("backlog_time_to_driver", on_tasks["backlog_s"] / in_driver["backlog_s"], goal_max=1.25)
    if "rate" in parts:
        report.ratio("rate_to_driver", on_tasks["rate"] / max(in_driver["rate"], 1), goal_min=0.85)
    return report


def _measure(
    release: Mapping[str, str] | None, parts: Sequence[str], *, markets: int, seconds: int
) -> dict[str, float]:
    found: dict[str, float] = {}
    with RecorderPath(markets) as path:
        path.start(release)
        path.trial(_STEADY_RATE, seconds // 2, may_lag=True)
        path.deepen_books()
        if "steady" in parts:
            found |= _steady(path, seconds)
        if "delays" in parts:
            found |= _delays(path, seconds)
        if "backlog" in parts:
            found["backlog_s"] = _backlog_s(path, seconds)
        sys.stderr.write(f"{found}\n")
        if "rate" in parts:
            found["rate"] = _highest_rate(path, seconds * 2 // 3)
    return found


def _steady(path: RecorderPath, seconds: int) -> dict[str, float]:
    """Return the platform's cores and memory, and the median time from the exchange to the table of trades."""
    times_s: list[float] = []
    sent: list[int] = []
    stored: list[int] = []
    path.exchange.set_rate(_STEADY_RATE)
    began_s = time.monotonic()
    cpu_s = sum(path.cpu_seconds().values())
    while time.monotonic() < began_s + seconds:
        times_s.append(time.monotonic())
        sent.append(path.ask("truth")["sent"]["tick"][0])
        stored.append((path.job_counters() or {}).get("ticks.rows", 0))
        time.sleep(_SAMPLE_S)
    cores = (sum(path.cpu_seconds().values()) - cpu_s) / (time.monotonic() - began_s)
    mib = sum(path.memory_mib().values())
    path.trial(_STEADY_RATE, 1, may_lag=True)
    arrivals = (bisect_left(stored, count) for count in sent)
    delays_s = [times_s[at] - sent_s for at, sent_s in zip(arrivals, times_s, strict=True) if at < len(times_s)]
    return {"cores": round(cores, 3), "mib": mib, "to_table_s": round(median(delays_s), 1)}


def _delays(path: RecorderPath, seconds: int) -> dict[str, float]:
    """Return the median time from the end of a bar of a second until a client has it, and a trigger on it has fired."""
    request_port, subscribe_port = map(int, path.address.split(","))
    tickers = [f"{symbol}.BINANCE" for symbol in path.exchange.symbols[:_WATCHED_MARKETS]]
    path.exchange.set_rate(_STEADY_RATE)
    with Client(request_port=request_port, subscribe_port=subscribe_port) as client:
        triggers = [client.triggers.register(when(ticker).bar("1s", VOLUME.above("0"))) for ticker in tickers]
        with client.subscribe([f"{ticker}|ohlc:1s" for ticker in tickers], of=Bar) as bars:
            ends_s = (bar.start.timestamp() + 1 for bar in bars if bar.is_final)
            bar_ms = _median_delay_ms(ends_s, seconds)
        with client.triggers.events(triggers) as events:
            trigger_ms = _median_delay_ms((event.fired_at.timestamp() for event in events), seconds)
        for trigger in triggers:
            client.triggers.cancel(trigger)
    path.trial(_STEADY_RATE, 1, may_lag=True)
    return {"bar_delay_ms": bar_ms, "trigger_delay_ms": trigger_ms}


def _median_delay_ms(times_s: Iterable[float], seconds: int) -> float:
    """Return how late the items arrive that are due in the next seconds."""
    began_s = time.time()
    due_s = takewhile(lambda time_s: time_s < began_s + seconds, times_s)
    return round(1_000 * median(time.time() - time_s for time_s in due_s if time_s > began_s))


def _backlog_s(path: RecorderPath, seconds: int) -> float:
    """Pause the jobs while the exchange sends, and return how long they then take to store it all."""
    jobs = [path.processes["history"], *path.processes["history"].children(recursive=True)]
    stored = path.stored_rows()
    for process in jobs:
        process.suspend()
    try:
        sent = path.exchange.set_rate(_BACKLOG_RATE)
        time.sleep(seconds)
        wanted = stored + path.exchange.set_rate(0) - sent
    finally:
        for process in jobs:
            process.resume()
    began_s = time.monotonic()

    def is_stored() -> bool:
        time.sleep(_SAMPLE_S)
        return path.stored_rows() >= wanted

    wait_for(is_stored, what="the backlog", within_s=900)
    return round(time.monotonic() - began_s, 1)


def _highest_rate(path: RecorderPath, seconds: int) -> int:
    """Return the highest rate that holds. The steps are larger while half of the cores are idle."""
    held = 0
    rate = _FIRST_RATE
    while True:
        trial = path.trial(rate, seconds)
        sys.stderr.write(f"{rate:,} a second: {trial.failure or 'sustained'} {trial.cpu_us}\n")
        if trial.failure:
            return held
        held = rate
        cores = sum(trial.cpu_us.values()) * rate / 1e6
        rate = int(rate * (_STEP**3 if cores < 1 else _STEP))
