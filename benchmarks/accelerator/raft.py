"""How fast does Raft commit beside raft-rs and etcd, and what does a cluster of managers cost?"""

from __future__ import annotations

import os
import select
import shutil
import socket
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import psutil

from benchmarks.accelerator.raft_etcd import etcd_cluster
from benchmarks.accelerator.raft_managers import measure_managers
from benchmarks.processes import endpoint
from benchmarks.report import Report

__all__ = ["run"]

_ACCELERATOR = Path(__file__).resolve().parents[2] / "accelerator"
_TARGET = _ACCELERATOR / "target" / "peers"
_Measure = Callable[[int, int], tuple[float, float]]


class _Cluster:
    def __init__(self, kind: str, folder: Path, stack: ExitStack) -> None:
        addresses = [endpoint().removeprefix("tcp://") for _ in range(3)]
        for n in (2, 1, 0):
            self.folder = folder / f"{kind}-{n}"
            command = [str(_TARGET / "release/relay-accel-raft-peers"), kind, str(n), str(self.folder), *addresses]
            self.leader = stack.enter_context(
                subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            )
            stack.callback(self.leader.kill)

    def __call__(self, in_flight: int, count: int) -> tuple[float, float]:
        print(in_flight, count, file=self.leader.stdin, flush=True)
        rate, median_us = next(iter(self.leader.stdout or ())).split()
        return float(rate), float(median_us)


def run(*, quick: bool) -> Report:
    """Needs cargo, and ``etcd`` on the PATH for its rows."""
    report = Report(
        "raft",
        __doc__,
        layout="three processes on one disk, loopback, 256-byte commands; the libraries propose in the leader, "
        "etcd is a whole database behind gRPC",
        durability="synced on a majority before each answer; raft-rs writes through our log",
    )
    build = [shutil.which("cargo") or "cargo", "build", "--quiet", "--release", "--locked", f"--target-dir={_TARGET}"]
    subprocess.run(build, cwd=_ACCELERATOR / "raft/peers", check=True)
    scale = 10 if quick else 1
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        with ExitStack() as stack:
            ours = _Cluster("ours", folder, stack)
            clusters: dict[str, _Measure] = {"ours": ours}
            clusters |= {kind: _Cluster(kind, folder, stack) for kind in ("ours-no-snapshots", "raft-rs")}
            if program := shutil.which("etcd"):
                clusters["etcd"] = stack.enter_context(etcd_cluster(program, folder))
            else:
                report.notes["etcd"] = "not measured: it is not on the PATH (Debian: etcd-server; conda-forge: etcd)"
            _compare(report, clusters, folder, scale)
            _growth(report, ours, 100_000 // scale)
        measure_managers(report, folder, requests=1000 // scale, failovers=20 // scale)
    return report


def _compare(report: Report, clusters: dict[str, _Measure], folder: Path, scale: int) -> None:
    rates, medians = {}, {}
    for in_flight, count in ((1, 1000 // scale), (64, 50_000 // scale)):
        rounds = [
            {name: measure(in_flight, count // (5 if name == "etcd" else 1)) for name, measure in clusters.items()}
            for _ in range(9)
        ]
        for name in clusters:
            rate, median = (statistics.median(one[name][field] for one in rounds) for field in (0, 1))
            rates[name, in_flight], medians[name, in_flight] = rate, median
            report.add(f"{name}, {in_flight} in flight", per_second=int(rate), p50_us=int(median))
    for name, goal in (("raft-rs", 1.0), ("etcd", 0.5)):
        if name in clusters:
            report.ratio(f"time_per_commit_to_{name}", rates[name, 64] / rates["ours", 64], goal_max=goal)
    report.ratio("time_without_snapshots_to_raft-rs", rates["raft-rs", 64] / rates["ours-no-snapshots", 64])
    floor_us, shared_us = (_floor_us(folder, 2000 // scale, peers=peers) for peers in (1, 3))
    report.add("one fdatasync and one echo", p50_us=int(floor_us))
    report.add("the second of three at once", p50_us=int(shared_us))
    report.ratio("p50_to_sync_and_echo", medians["ours", 1] / floor_us, goal_max=1.5)
    report.ratio("p50_to_second_of_three", medians["ours", 1] / shared_us)


def _floor_us(folder: Path, count: int, *, peers: int) -> float:
    """The time until a majority of TCP echoes; each first syncs into preallocated space, as the log does."""

    def serve(peer: socket.socket, path: Path) -> None:
        with peer, path.open("wb", buffering=0) as file:
            os.pwrite(file.fileno(), bytes(256 * count), 0)
            while data := peer.recv(256):
                file.write(data)
                os.fdatasync(file.fileno())
                peer.sendall(data)

    times = []
    with socket.create_server(("127.0.0.1", 0)) as listener, ExitStack() as stack:
        clients = [stack.enter_context(socket.create_connection(listener.getsockname())) for _ in range(peers)]
        for n in range(peers):
            threading.Thread(target=serve, args=(listener.accept()[0], folder / f"floor-{n}"), daemon=True).start()
        for _ in range(count):
            started, waiting, answered = time.perf_counter(), set(clients), []
            for client in clients:
                client.sendall(b"x" * 256)
            while waiting:
                for client in select.select(waiting, [], [])[0]:
                    client.recv(256)
                    waiting.remove(client)
                    answered.append(time.perf_counter() - started)
            times.append(answered[peers // 2])
    return statistics.median(times) * 1e6


def _growth(report: Report, cluster: _Cluster, step: int) -> None:
    sizes: dict[str, list[int]] = {"memory": [], "disk": []}
    for _ in range(10):
        cluster(64, step)
        # Old segments are removed once a second.
        time.sleep(1.2)
        sizes["memory"].append(psutil.Process(cluster.leader.pid).memory_info().rss)
        sizes["disk"].append(sum(path.stat().st_size for path in cluster.folder.iterdir()))
    for name, values in sizes.items():
        report.notes[f"leader's {name} in MiB, every {step:,} commits"] = [round(value / 2**20, 1) for value in values]
        report.ratio(f"peak_{name}_second_half_to_first", max(values[5:]) / max(values[:5]), goal_max=1.25)
