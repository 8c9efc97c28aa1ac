"""``relay eventlog`` beside Kafka, under the same client and the same durability."""

from __future__ import annotations

import os
import socket
import statistics
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import psutil
from confluent_kafka import OFFSET_END, Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from benchmarks.processes import endpoint, running
from benchmarks.report import Latency, Report
from relay.supervisor.jars_store import ensure_jars
from relay.supervisor.java import find_java
from relay.supervisor.kafka_server import KafkaServer
from relay_accel import ArgumentError
from relay_accel.log import Log, ServerOptions

__all__ = ["compare_servers"]

_PARTITIONS = 6
_RECORDS_BY_SIZE = {100: 400_000, 1024: 100_000}
_PACED_PER_SECOND = 20_000
_LATENCY_S_MAX = 4
_THROUGHPUT_S_MAX = 3
_DEFAULT = "1 shard, syscalls"
_BARE = """
import signal, sys
from relay_accel.log import Log, ServerOptions
server = Log(sys.argv[1]).serve(ServerOptions(port=int(sys.argv[2])))
signal.pause()
"""
_Figures = dict[str, float]


@dataclass(frozen=True)
class _Server:
    command: list[str]
    port: int
    output: Path
    topics: dict[str, dict[str, str]]

    def settings(self) -> dict[str, Any]:
        return {
            "bootstrap.servers": f"127.0.0.1:{self.port}",
            "log_level": 0,
            "socket.nagle.disable": True,
            "retry.backoff.ms": 10,
            "retry.backoff.max.ms": 50,
        }

    @contextmanager
    def run(self) -> Iterator[psutil.Process]:
        """Yield the process once its port is open, and end it with SIGKILL."""
        with running(self.command, log=self.output) as process:
            deadline = time.monotonic() + 120
            while process.status() != psutil.STATUS_ZOMBIE and time.monotonic() < deadline:
                with suppress(OSError), socket.create_connection(("127.0.0.1", self.port)):
                    break
                time.sleep(0.005)
            else:
                raise RuntimeError(f"the server did not start: {self.output.read_text()[-2000:]}")
            yield process
            process.kill()

    @contextmanager
    def clients(self, topic: str, *, linger_ms: int) -> Iterator[tuple[Producer, Consumer]]:
        """Yield an idempotent producer and a consumer at the end, after one record went through each partition."""
        producer = Producer(self.settings() | {"enable.idempotence": True, "linger.ms": linger_ms})
        with closing(
            Consumer(self.settings() | {"group.id": "unused", "enable.auto.commit": False, "fetch.queue.backoff.ms": 5})
        ) as consumer:
            consumer.assign(_end_offsets(consumer, topic))
            for partition in range(_PARTITIONS):
                producer.produce(topic, b"", partition=partition)
            _receive(consumer, _PARTITIONS)
            yield producer, consumer
            producer.flush(60)


def compare_servers(report: Report, folder: Path, *, scale: int) -> None:
    """Add the rows and ratios of the servers."""
    kafka, ours = _kafka(folder), _ours(report, folder)
    optimized = replace(kafka, command=[word for word in kafka.command if "TieredStopAtLevel" not in word])
    loaded = {"Kafka": _under_load(optimized, scale, warm_ups=3)}
    idle = {"Kafka": _after_a_kill(kafka)}
    for name, server in ours.items():
        loaded[name] = _under_load(server, scale, warm_ups=0)
        if name == _DEFAULT:
            idle[name] = _after_a_kill(server)
            bare = [sys.executable, "-c", _BARE, f"{folder}/{server.port}", str(server.port)]
            idle["a bare Log.serve()"] = _after_a_kill(replace(server, command=bare))
    for name, by_durability in loaded.items():
        for durability, figures in by_durability.items():
            report.add(f"{name}, {durability}", **{key: int(value) for key, value in figures.items()})
    for durability, figures in loaded[_DEFAULT].items():
        for key, value in figures.items():
            report.ratio(
                f"{durability}_{key}_to_kafka",
                value / loaded["Kafka"][durability][key],
                goal_min=3 if "cpu" in key else None,
                goal_max=0.5 if "p99" in key else None,
            )
    for name, figures in idle.items():
        report.add(f"{name}, after SIGKILL", **figures)
    for key, value in idle[_DEFAULT].items():
        report.ratio(f"{key}_to_kafka", value / idle["Kafka"][key], goal_max=0.1)
    report.notes["per_cpu_s"] = (
        f"records produced and consumed for each CPU second of the server, at full speed or paced at "
        f"{_PACED_PER_SECOND:,} a second; {_PARTITIONS} partitions, linger.ms=5, no compression"
    )


def _port() -> int:
    return int(endpoint().rpartition(":")[2])


def _kafka(folder: Path) -> _Server:
    java = find_java()
    kafka = KafkaServer(java, ensure_jars("kafka", java, report=print), folder / "kafka", _port(), _port())
    kafka.prepare()
    return _Server(
        kafka.command(), kafka.port, folder / "kafka.log", {"buffered": {}, "synced": {"flush.messages": "1"}}
    )


def _ours(report: Report, folder: Path) -> dict[str, _Server]:
    backends, servers = ["syscalls", "io_uring"], {}
    try:
        with Log(folder / "probe") as log:
            log.serve(ServerOptions(port=0, io_backend="io_uring"))
    except ArgumentError as error:
        report.notes[backends.pop()] = f"not measured: {error}"
    for backend in backends:
        for name, shards in (("1 shard", "auto"), ("2 shards", "2")):
            while (port := _port()) + 1 != _port():
                pass
            command = [sys.executable, "-c", "from relay.cli import main; main()", "eventlog", "--status-port=0"]
            command += [f"--data={folder}/{port}", f"--port={port}", f"--shards={shards}", f"--io-backend={backend}"]
            servers[f"{name}, {backend}"] = _Server(
                command, port, folder / "ours.log", {"buffered": {"relay.sync": "none"}, "synced": {}}
            )
    return servers


def _under_load(server: _Server, scale: int, *, warm_ups: int) -> dict[str, _Figures]:
    results = {}
    with server.run() as process:
        admin = AdminClient(server.settings())
        for topic, config in server.topics.items():
            admin.create_topics(
                [NewTopic(topic, _PARTITIONS, config=config | {"message.timestamp.type": "LogAppendTime"})]
            )[topic].result(60)
        for _ in range(warm_ups):
            _latency(server, "buffered", 10_000 // scale, pause_s=0)
            _throughput(server, process, "buffered", 4 * scale)
        for topic in server.topics:
            os.sync()
            results[topic] = _latency(server, topic, 2000 // scale, pause_s=0.0005) | _throughput(
                server, process, topic, scale
            )
    return results


def _cpu_seconds(process: psutil.Process) -> float:
    """Read the process's CPU clock, since /proc counts in ticks of 10 ms. The id is that of clock_getcpuclockid(3)."""
    return time.clock_gettime(~process.pid << 3 | 2)


def _throughput(server: _Server, process: psutil.Process, topic: str, scale: int) -> _Figures:
    figures = {}
    with server.clients(topic, linger_ms=5) as (producer, consumer):
        for size, full_count in _RECORDS_BY_SIZE.items():
            for name, count, step_s in (("paced", _PACED_PER_SECOND, 1 / _PACED_PER_SECOND), ("full", full_count, 0)):
                value, sent, received = os.urandom(size), 0, 0
                started, cpu_before = time.perf_counter(), _cpu_seconds(process)
                while sent < count // scale and time.perf_counter() - started < _THROUGHPUT_S_MAX:
                    if (early_s := started + sent * step_s - time.perf_counter()) > 0:
                        time.sleep(early_s)
                    for index in range(100):
                        producer.produce(topic, value, partition=index % _PARTITIONS)
                    producer.poll(0)
                    sent, received = sent + 100, received + len(consumer.consume(1000, 0))
                    if sent - received > 30_000:
                        _receive(consumer, 1000)
                        received += 1000
                _receive(consumer, sent - received)
                figures[f"{name}_{size}_B_per_cpu_s"] = sent / (_cpu_seconds(process) - cpu_before)
    return figures


def _latency(server: _Server, topic: str, count: int, *, pause_s: float) -> _Figures:
    latency = Latency()
    with server.clients(topic, linger_ms=0) as (producer, consumer):
        deadline = time.monotonic() + _LATENCY_S_MAX
        for index in range(count):
            if time.monotonic() > deadline:
                break
            time.sleep(pause_s)
            started = time.perf_counter_ns()
            producer.produce(topic, bytes(100), partition=index % _PARTITIONS)
            _receive(consumer, 1)
            latency.record_ns(time.perf_counter_ns() - started)
    return {"p50_us": latency.p_us(50), "p99_us": latency.p_us(99)}


def _receive(consumer: Consumer, count: int) -> None:
    for _ in range(count):
        if (message := consumer.poll(60)) is None or message.error():
            raise RuntimeError(f"a record did not arrive: {message and message.error()}")


def _end_offsets(consumer: Consumer, topic: str) -> list[TopicPartition]:
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        with suppress(KafkaException):
            ends = consumer.offsets_for_times([TopicPartition(topic, n, OFFSET_END) for n in range(_PARTITIONS)], 5)
            if all(end.offset >= 0 for end in ends):
                return list(ends)
        time.sleep(0.01)
    raise TimeoutError(f"topic {topic} has no leader")


def _after_a_kill(server: _Server) -> _Figures:
    """Return the time until the partitions answer again, and the resident memory shortly after; medians of three."""
    starts, memories = [], []
    for _ in range(3):
        started = time.perf_counter()
        with server.run() as process:
            with closing(Consumer(server.settings() | {"group.id": "unused"})) as consumer:
                _end_offsets(consumer, "synced")
                starts.append(time.perf_counter() - started)
            time.sleep(1.5)
            memories.append(process.memory_info().rss / 2**20)
    return {"start_s": statistics.median(starts), "memory_at_rest_mib": statistics.median(memories)}
