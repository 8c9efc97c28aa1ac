"""How does the persistent log compare with Kafka, with a raw write loop, and from Python with Rust?"""

from __future__ import annotations

import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from benchmarks.accelerator.log_servers import compare_servers
from benchmarks.report import Report
from relay_accel.log import Log, Publisher, Subscriber

__all__ = ["run"]

_ACCELERATOR = Path(__file__).resolve().parents[2] / "accelerator"
_BATCH = [os.urandom(64) for _ in range(1000)]


def run(*, quick: bool) -> Report:
    """Needs cargo and Java."""
    report = Report(
        "log",
        __doc__,
        layout="one server at a time and confluent-kafka on loopback; Kafka as `relay up` runs it, but with the "
        "optimizing JIT for the rows under load; in-process rows on one thread",
        durability="buffered: acknowledged once in the page cache (Kafka's default, relay.sync=none); "
        "synced: after fdatasync (flush.messages=1, relay.sync=ack)",
    )
    build = ["cargo", "build", "--quiet", "--release", "--locked", "-p", "relay-accel-log", "--example", "log_rate"]
    subprocess.run(build, cwd=_ACCELERATOR, check=True)
    with tempfile.TemporaryDirectory() as folder:
        _in_process(report, Path(folder), scale=10 if quick else 1)
        compare_servers(report, Path(folder), scale=10 if quick else 1)
    return report


def _rust(folder: Path, mode: str, count: int) -> list[float]:
    program = Path(os.environ.get("CARGO_TARGET_DIR", _ACCELERATOR / "target"), "release/examples/log_rate")
    output = subprocess.check_output([program, folder / "rust", mode, str(count)], timeout=120)
    return [float(word) for word in output.split()]


def _in_process(report: Report, folder: Path, *, scale: int) -> None:
    ours, raw = _rust(folder, "sync", 3000 // scale)
    report.add("a sync for each batch of 7 KB", log_per_second=int(ours), raw_per_second=int(raw))
    report.ratio("synced_append_to_raw", ours / raw, goal_min=0.8)
    with Log(folder / "python", topic_defaults={"relay.sync": "none"}) as log:
        count = 2_000_000 // scale
        rounds = [[*_rust(folder, "rate", count), *_batches(log, count)] for _ in range(5)]
        rust_write, rust_read, write, read = map(statistics.median, zip(*rounds, strict=True))
        report.add("Rust, batches of 1000 x 64 B", written_per_second=int(rust_write), read_per_second=int(rust_read))
        report.add("Python, lists in, Arrow out", written_per_second=int(write), read_per_second=int(read))
        report.ratio("python_to_rust_write", write / rust_write, goal_min=0.5)
        report.ratio("python_to_rust_read", read / rust_read, goal_min=0.5)
        report.ratio("python_batches_written_and_read_to_a_million_a_second", 1e-6 / (1 / write + 1 / read))
        write, read = _singles(log, count // 4)
        report.add("Python, one call a message", written_per_second=int(write), read_per_second=int(read))
        for name, (p50, p99) in {
            "Rust": _rust(folder, "latency", count // 20),
            "Python": _latency(log, count // 20),
        }.items():
            report.add(f"{name}, write one record and read it", p50_us=p50, p99_us=p99)
            report.ratio(f"{name.lower()}_p99_to_10_us", p99 / 10)


def _batches(log: Log, count: int) -> list[float]:
    log.create_topic("batches")
    publisher, subscriber, received = Publisher(log, "batches"), Subscriber(log, "batches"), 0
    started = time.perf_counter()
    for _ in range(count // len(_BATCH)):
        publisher.publish_batch(_BATCH)
    written = time.perf_counter()
    while received < count:
        if not (rows := subscriber.poll_batch(count).to_arrow().num_rows):
            raise RuntimeError(f"expected {count} records, got {received}")
        received += rows
    read = time.perf_counter()
    log.delete_topic("batches")
    return [count / (written - started), count / (read - written)]


def _singles(log: Log, count: int) -> list[float]:
    log.create_topic("singles")
    subscriber, started = Subscriber(log, "singles"), time.perf_counter()
    with Publisher(log, "singles") as publisher:
        for value in _BATCH * (count // len(_BATCH)):
            publisher.publish(value)
    written = time.perf_counter()
    for _ in range(count):
        subscriber.poll(0)
    return [count / (written - started), count / (time.perf_counter() - written)]


def _latency(log: Log, count: int) -> list[float]:
    log.create_topic("latency")
    publisher, subscriber, times = Publisher(log, "latency", linger=0), Subscriber(log, "latency"), []
    for _ in range(count):
        started = time.perf_counter_ns()
        publisher.publish(_BATCH[0])
        subscriber.poll(0)
        times.append((time.perf_counter_ns() - started) / 1000)
    return [statistics.median(times), statistics.quantiles(times, n=100)[98]]
