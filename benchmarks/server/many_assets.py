"""How much memory does a machine of 2 GB need for ``relay record add --top 100 --since 30d`` on ten exchanges
with the overview open, and how much CPU does ``relay record list`` then take, beside 0.6.0?

``python -m benchmarks.server.many_assets PORT`` runs the simulation with a hundred further perpetuals on each.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import islice, product
from pathlib import Path
from string import ascii_uppercase
from unittest.mock import patch

import psutil

from benchmarks.platform_process import running_platform, status_of
from benchmarks.processes import RELAY, cpu_seconds, endpoint, running, wait_for
from benchmarks.release import install_release
from benchmarks.report import Report
from ingestors.simulation.listings import ALTCOIN_PERPETUALS, MODEL_MARKETS
from ingestors.simulation.markets import market
from ingestors.simulation.stand_in import stand_ins
from relay.cli import main
from relay.supervisor.folder.data_folder import read_state
from relay_client import Client

__all__ = ["measure"]

_RELEASE = "b020e08d"
_ASSETS = 100
_MINUTES = 60
_OVERVIEW_EVERY_S = 30
_DOLLAR_BY_STAND_IN = {
    **dict.fromkeys(("binance-usdm", "okx", "bybit", "gate", "bitget", "kucoin", "mexc"), "USDT"),
    **dict.fromkeys(("deribit", "hyperliquid"), "USDC"),
    "krakenfutures": "USD",
}


def measure(report: Report, folder: Path) -> None:
    """Record for an hour, and rank the assets. The simulation and the clients are not counted."""
    port = endpoint().rpartition(":")[2]
    settings = {
        "RELAY_UP_EXCHANGES": json.dumps([stand_ins()[name][0] for name in _DOLLAR_BY_STAND_IN]),
        "RELAY_UP_MEMORY_MEBIBYTES": "2048",
        "RELAY_INGESTOR_SIMULATION_URL": f"http://127.0.0.1:{port}",
        "RELAY_INGESTOR_RAW_DAYS": "3",
    }
    data = folder / "assets"
    with _simulation(port, folder / "simulation.log"), running_platform(data, release={}, settings=settings) as ports:
        options = [f"--request-port={ports['request']}", f"--subscribe-port={ports['subscribe']}"]
        peaks = []
        with subprocess.Popen(
            [*RELAY, "record", "add", f"--top={_ASSETS}", "--since=30d", "--timeout=300", *options], stdout=sys.stderr
        ) as adding:
            while adding.poll() is None:
                peaks.append(_peak_gib(data, 1))
        with _open_overview(ports["web"]):
            by_minute = [_peak_gib(data, 60) for _ in range(_MINUTES)]
        peaks += by_minute
        report.notes["100 assets: GiB in every tenth minute"] = [round(one, 2) for one in by_minute[9::10]]
        report.ratio("GiB for 100 assets on ten exchanges", max(peaks), goal_max=1.6)
        _note_results(report, ports)
        _compare_lists(report, data, options, folder / "release")


@contextmanager
def _simulation(port: str, log: Path) -> Iterator[None]:
    with running([sys.executable, "-m", __name__, port], log=log):
        wait_for(lambda: '"ready"' in log.read_text(), what="the simulation")
        yield


@contextmanager
def _open_overview(port: str) -> Iterator[None]:
    """Ask for the overview again and again, as an open page does."""

    def ask() -> None:
        while not closed.wait(_OVERVIEW_EVERY_S):
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/api/overview", timeout=300) as answer:
                answer.read()

    closed = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        asking = pool.submit(ask)
        try:
            yield
        finally:
            closed.set()
        asking.result()


def _peak_gib(data: Path, seconds: int) -> float:
    peak_bytes = 0
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        time.sleep(2)
        peak_bytes = max(peak_bytes, sum(_proportional_bytes(data)))
    return peak_bytes / 2**30


def _proportional_bytes(data: Path) -> Iterator[int]:
    pids = {part["name"]: part["pid"] for part in (read_state(data) or {})["parts"]}
    supervisor = psutil.Process(psutil.Process(pids["manager"]).ppid())
    for process in (supervisor, *supervisor.children(recursive=True)):
        if process.pid != pids["simulation"]:
            with suppress(psutil.Error):
                yield process.memory_full_info().pss


def _note_results(report: Report, ports: Mapping[str, str]) -> None:
    status = status_of(ports["ingestor_status"])
    states = Counter(one["state"] for one in status["tickers"].values())
    report.notes["100 assets: feeds by state"] = dict(states)
    report.ratio("share of their feeds that run", states["UP"] / _ASSETS / len(_DOLLAR_BY_STAND_IN), goal_min=0.95)
    refusals = (count for name, count in status["counters"].items() if name.endswith((".throttled", ".banned")))
    report.notes["100 assets: refused requests"] = sum(refusals)
    with Client(request_port=int(ports["request"]), subscribe_port=int(ports["subscribe"])) as client:
        spreads = client.funding_spreads(timeout=300).to_df()["spread"]
    report.notes["100 assets: with a spread of funding"] = int(spreads.notna().sum())


def _compare_lists(report: Report, data: Path, options: Sequence[str], release_folder: Path) -> None:
    """Measure the list of each version's own recordings. The release has one data kind a market, and this three."""
    current_s = _list_cpu_seconds(data, options, {})
    report.add("record list", cpu_s=current_s)
    release = install_release(release_folder, _RELEASE)
    if release is None:
        return
    subprocess.run([*RELAY, "record", "remove", "*", *options], stdout=subprocess.DEVNULL, check=True)
    adding = [*RELAY, "record", "add", f"--top={_ASSETS}", "--timeout=300", *options]
    subprocess.run(adding, env=os.environ | release, stdout=subprocess.DEVNULL, check=True)
    release_s = _list_cpu_seconds(data, options, release)
    report.add("record list of the release", cpu_s=release_s)
    report.ratio("CPU of record list to the release's", current_s / release_s, goal_max=0.1)


def _list_cpu_seconds(data: Path, options: Sequence[str], version: Mapping[str, str]) -> float:
    """Return the CPU time of the command and of the reader. A first run warms the reader up."""
    parts = (read_state(data) or {})["parts"]
    reader = psutil.Process(next(part["pid"] for part in parts if part["name"] == "reader"))
    listing = partial(
        subprocess.run, [*RELAY, "record", "list", *options], env={**os.environ, **version}, capture_output=True
    )
    listing()
    before_s = cpu_seconds(reader) + _children_cpu_seconds()
    done = listing()
    # Exit code 1 only says that a recording has stalled.
    if done.returncode > 1:
        done.check_returncode()
    return cpu_seconds(reader) + _children_cpu_seconds() - before_s


def _children_cpu_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system


def _simulate(port: str) -> None:
    bases = ["Q" + "".join(letters) for letters in islice(product(ascii_uppercase, repeat=2), _ASSETS)]
    symbols = {dollar: [f"{base}/{dollar}:{dollar}" for base in bases] for dollar in _DOLLAR_BY_STAND_IN.values()}
    model = ALTCOIN_PERPETUALS[0]
    markets = [replace(model, listing=replace(model.listing, symbol=one)) for own in symbols.values() for one in own]
    served = dict(stand_ins())
    for name, dollar in _DOLLAR_BY_STAND_IN.items():
        exchange, stand_in = served[name]
        served[name] = exchange, replace(stand_in, symbols=(*stand_in.symbols, *symbols[dollar]))
    with patch.multiple(market, MODEL_MARKETS=(*MODEL_MARKETS, *markets), stand_ins=lambda: served):
        sys.argv[1:] = ["simulation", "--port", port, "--model", "3"]
        main()


if __name__ == "__main__":
    _simulate(sys.argv[1])
