"""Does a history request through the SDK take longer than in version 0.1.0?"""

from __future__ import annotations

import json
import os
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from benchmarks.platform_process import running_platform
from benchmarks.release import RELEASE, install_release
from benchmarks.report import Report

__all__ = ["run"]

# Each version's own SDK runs this. A platform sees every combination of ticker and period for the first time.
_REQUESTS = """
import json, sys, time
from datetime import UTC, datetime, timedelta
from relay_client import Client, ClientSettings

request_port, subscribe_port, turn = map(int, sys.argv[1:])
with Client(settings=ClientSettings(request_port=request_port, subscribe_port=subscribe_port)) as client:
    def timed(ticker, period, **wanted):
        began = time.perf_counter()
        assert len(client.history(ticker, period=period, **wanted)) >= 60
        return time.perf_counter() - began

    times, day = [], datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0) - timedelta(days=300 + turn)
    for hour, ticker in enumerate(["BTC/USDT.BINANCE", "BTC/USDT.BINANCE", "ETH/USDT.BINANCE"]):
        past = {"start": day + timedelta(hours=hour), "end": day + timedelta(hours=hour + 1)}
        times += [(f"an hour, {state}", timed(ticker, "1m", **past)) for state in ("fetched", "stored")]
        if hour:
            minutes = (240, 1, 3, 5, 15, 30, 60, 120)[turn]
            for state in ("fetched", "stored"):
                times.append((f"last 100 bars, {state}", timed(ticker, 60 * minutes, last=f"{100 * minutes}m")))
    print(json.dumps(times[2:]))
"""


def run(*, quick: bool) -> Report:
    """Ask both versions in turn. The first turn, and each client's first request, are not counted."""
    report = Report(
        "history_release",
        str(__doc__),
        layout="two platforms by relay up with the simulated exchange, side by side; one is asked at a time",
        durability="as in use",
    )
    times: defaultdict[str, defaultdict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with tempfile.TemporaryDirectory() as name, ExitStack() as opened:
        if (release := install_release(Path(name))) is None:
            report.notes["0.1.0"] = f"not measured: this clone lacks commit {RELEASE}"
            return report
        versions = {"current": {}, "released": release}
        ports = {v: opened.enter_context(running_platform(Path(name, v), release=e)) for v, e in versions.items()}
        for turn in range(2 if quick else 8):
            for version, environment in versions.items():
                arguments = ports[version]["request"], ports[version]["subscribe"], str(turn)
                output = subprocess.check_output(
                    [sys.executable, "-c", _REQUESTS, *arguments], env=os.environ | environment
                )
                for case, seconds in json.loads(output) if turn else ():
                    times[case][version].append(seconds * 1000)
    for case, found in times.items():
        current, released = (statistics.median(found[version]) for version in versions)
        report.add(case, current_ms=round(current), released_ms=round(released))
        report.ratio(case.replace(",", "").replace(" ", "_"), current / released, goal_max=1.0)
    return report
