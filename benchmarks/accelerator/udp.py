"""How fast is reliable UDP, beside Aeron and pyzmq, and what do more subscribers cost the gateway?"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median

import zmq

from benchmarks.accelerator.java_peer import AERON, OPENED, MissingPeerError, compile_java
from benchmarks.processes import ROOT, endpoint, gateway, running, wait_for
from benchmarks.report import Report
from benchmarks.tick_source import TICKER
from relay.transport.source import SourceState
from relay.transport.udp import UdpReader
from relay_client import Client, ClientSettings

__all__ = ["run"]

_RATE, _TRIP = ("count", "send"), ("ping", "echo")
_TICKS_PER_SECOND = 2_000
_RATIOS = {
    "aeron_to_rust_rate": ("messages/s, Aeron", "messages/s, Rust", 0.83),
    "pyzmq_to_python_rate": ("messages/s, pyzmq over TCP", "messages/s, Python batches", 0.33),
    "round_trip_rust_to_aeron": ("round trip p50 ns, Rust", "round trip p50 ns, Aeron", 1.0),
    "rate_without_to_with_loss": ("messages/s, Rust", "messages/s, Rust, 1 % loss", 1.17),
    "gateway_cpu_20_to_1": ("gateway CPU ns/tick, 20 subscribers", "gateway CPU ns/tick, 1 subscribers", 1.2),
}


def run(*, quick: bool) -> Report:
    """Measure all contenders in turn, for several rounds."""
    window = min(2 << 20, int(Path("/proc/sys/net/core/rmem_max").read_text()))
    report = Report(
        "udp",
        str(__doc__),
        f"two processes on loopback, one core each; 64-byte messages, MTU 1472, window {window}; Rust and Aeron "
        f"{AERON.version} (Java driver, invoked by the application's thread) spin and offer messages one by one",
        "nothing is written",
    )
    rounds, seconds = (1, 0.2) if quick else (5, 1.0)
    figures: dict[str, list[float]] = defaultdict(list)
    with tempfile.TemporaryDirectory() as folder:
        rust, python = _rust_program(), [sys.executable, "-m", "benchmarks.accelerator.udp_peers"]
        java = [] if quick else _aeron_program(Path(folder), report)
        for _ in range(rounds):
            rate, memory = _pair(rust, _RATE, window, seconds)
            figures["messages/s, Rust"].append(rate)
            figures["receiver bytes"].append(memory)
            figures["messages/s, Rust, 1 % loss"] += _pair(rust, _RATE, window, seconds, 0.01)[:1]
            figures["round trip p50 ns, Rust"] += _pair(rust, _TRIP, window, seconds)
            if java:
                with tempfile.TemporaryDirectory(dir="/dev/shm") as shared:
                    figures["messages/s, Aeron"] += _pair(java, _RATE, window, seconds, shared)
                    figures["round trip p50 ns, Aeron"] += _pair(java, _TRIP, window, seconds, shared)
            figures["messages/s, Python batches"] += _pair([*python, "ours"], _RATE, window, seconds)
            figures["messages/s, pyzmq over TCP"] += _pair([*python, "pyzmq"], _RATE, window, seconds)
        figures.update(_gateway_costs(Path(folder), rounds, 3 * seconds))
    for case, values in figures.items():
        report.add(case, median=round(median(values)), lowest=round(min(values)), highest=round(max(values)))
    for name, (upper, lower, goal) in _RATIOS.items():
        if upper in figures and lower in figures:
            report.ratio(name, median(figures[upper]) / median(figures[lower]), goal_max=goal)
    report.ratio("receiver_memory_to_bound", max(figures["receiver bytes"]) / (2 * window + (1 << 20)), goal_max=1.0)
    return report


def _rust_program() -> list[str]:
    build = ["cargo", "build", "--quiet", "--release", "--locked", "-p", "relay-accel-net", "--example", "udp_rate"]
    subprocess.run(build, cwd=ROOT / "accelerator", check=True)
    return [f"{os.environ.get('CARGO_TARGET_DIR', ROOT / 'accelerator/target')}/release/examples/udp_rate"]


def _aeron_program(folder: Path, report: Report) -> list[str]:
    try:
        class_path = compile_java([Path(__file__).with_name("AeronUdp.java")], AERON.jar(fetch=True), folder / "java")
    except MissingPeerError as missing:
        report.notes["Aeron"] = f"not measured: {missing}"
        return []
    return ["java", *OPENED, "-Dagrona.disable.bounds.checks=true", "-cp", class_path, "AeronUdp"]


def _pair(program: Sequence[str], roles: tuple[str, str], *arguments: object) -> list[float]:
    """Run two sides and return what the first prints. Both end when their input closes."""
    addresses, cores = [endpoint().removeprefix("tcp://") for _ in roles], sorted(os.sched_getaffinity(0))

    def start(side: int) -> subprocess.Popen[bytes]:
        words = [cores[-side], *program, roles[side], addresses[side], addresses[1 - side], *arguments]
        return subprocess.Popen(
            ["taskset", "-c", *map(str, words)], cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )

    with start(0) as first, start(1):
        if first.wait(timeout=120) or first.stdout is None:
            raise RuntimeError(f"{program[-1]} {roles[0]} failed; its error is above")
        return [float(word) for word in first.stdout.read().split()]


def _gateway_costs(folder: Path, rounds: int, seconds: float) -> dict[str, list[float]]:
    """Each subscriber holds its demand by TCP and receives the group, as a client does, but decodes nothing."""
    at = {name: endpoint() for name in ("fast_path", "manager_request", "manager_publish", "request", "subscribe")}
    source = [sys.executable, "-m", "benchmarks.tick_source", *list(at.values())[:3], str(_TICKS_PER_SECOND)]
    group, costs = f"239.255.77.1:{endpoint().rpartition(':')[2]}", defaultdict(list)
    with gateway(at, folder=folder, udp_group=group) as process, running(source, log=folder / "source.log"):
        with Client(settings=ClientSettings(request_endpoint=at["request"], subscribe_endpoint=at["subscribe"])) as one:
            epoch = one.probe().relay_epoch
        for count in (1, 20) * rounds:
            with ExitStack() as opened:
                readers = [_subscriber(opened, at["subscribe"], group, epoch) for _ in range(count)]
                _read(readers, 0.3)
                before, ticks = _cpu_ns(process.pid), _read(readers, seconds)
                costs[f"gateway CPU ns/tick, {count} subscribers"].append((_cpu_ns(process.pid) - before) / ticks)
    return costs


def _subscriber(opened: ExitStack, address: str, group: str, epoch: int) -> UdpReader:
    demand: zmq.Socket[bytes] = opened.enter_context(zmq.Context.instance().socket(zmq.SUB))
    demand.connect(address)
    demand.subscribe(f"@{TICKER}|tick")
    reader = opened.enter_context(closing(UdpReader(group, relay_epoch=epoch, relay_host="127.0.0.1")))
    wait_for(lambda: reader.state() is SourceState.LIVE and reader.take_batch(), what="the first tick")
    return reader


def _read(readers: Sequence[UdpReader], seconds: float) -> float:
    """Return the ticks that each received."""
    ticks, end = 0, time.monotonic() + seconds
    while time.monotonic() < end:
        ticks += sum(len(reader.take_batch()) for reader in readers)
        time.sleep(0.001)
    return ticks / len(readers)


def _cpu_ns(pid: int) -> int:
    """Return the CPU time of all threads of a process. psutil counts in steps of 10 ms, which is too coarse here."""
    return sum(int(file.read_text().split()[0]) for file in Path(f"/proc/{pid}/task").glob("*/schedstat"))
