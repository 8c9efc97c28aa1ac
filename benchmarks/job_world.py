"""One Kafka, one driver of the Spark jobs, and what is looked at from outside: counters, processor time, memory."""

from __future__ import annotations

import contextlib
import json
import urllib.request
import uuid
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import psutil
import zmq

from benchmarks.processes import RELAY, running, wait_for
from relay.eventlog import EventLog, platform_topics
from relay.eventlog.kafka import KafkaEventLog
from relay.protocol.envelope import decode_body
from relay.protocol.registry import Channel
from relay.protocol.v1 import market_pb2, trigger_pb2
from relay_client.pattern_builder import when
from spark_jobs.runtime.settings import JobSettings
from tests.support.processes import free_port
from tests.support.servers.kafka import RunningKafka
from tests.support.servers.spark import job_settings

__all__ = ["JobWorld", "pulled_bar", "pulling", "threshold_triggers"]

_SAMPLE_S = 0.5


class JobWorld:
    """Topics, tables and settings of one run.

    Args:
        folder: for tables, checkpoints and the driver's output.
        fields: further settings of the jobs.
    """

    def __init__(self, kafka: RunningKafka, folder: Path, **fields: object) -> None:
        self.folder, self.prefix = folder, f"{uuid.uuid4().hex[:8]}-"
        folder.mkdir(parents=True, exist_ok=True)
        self.status_port, self.pull_port = free_port(), free_port()
        self.settings: JobSettings = job_settings(
            folder,
            log_bootstrap_servers=kafka.bootstrap_servers,
            topic_prefix=self.prefix,
            topic_partitions=6,
            manager_notification_endpoint=f"tcp://127.0.0.1:{self.pull_port}",
            status_port=self.status_port,
            **fields,
        )
        self.log: EventLog = KafkaEventLog(kafka.bootstrap_servers, client_id="benchmark")
        self.log.ensure_topics(platform_topics(prefix=self.prefix, partitions=6, retention_hours=1))

    @contextlib.contextmanager
    def driver(self, *names: str, program: Sequence[str] = RELAY) -> Iterator[psutil.Process]:
        """Run the jobs until the block ends."""
        given = self.settings.model_dump(mode="json", exclude_unset=True)
        environment = {f"RELAY_JOB_{n.upper()}": v if isinstance(v, str) else json.dumps(v) for n, v in given.items()}
        with running([*program, "job", *names], log=self.folder / "job.log", environment=environment) as process:
            wait_for(lambda: (self.status() or {}).get("ready"), what="the driver", within_s=180)
            yield process

    def status(self) -> dict[str, Any] | None:
        """Return what the driver says of itself; None while it does not answer."""
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.status_port}/status", timeout=5) as answer:
                return dict(json.load(answer))
        except OSError:
            return None

    def counters(self) -> Mapping[str, int]:
        """Return the driver's counters; none while it does not answer."""
        return dict((self.status() or {}).get("counters", {}))


@contextlib.contextmanager
def pulling(port: int) -> Iterator[zmq.Socket[bytes]]:
    """Receive notifications in the manager's place for the length of a block."""
    context = zmq.Context()
    socket = context.socket(zmq.PULL)
    socket.setsockopt(zmq.RCVHWM, 1_000_000)
    socket.bind(f"tcp://127.0.0.1:{port}")
    try:
        yield socket
    finally:
        context.destroy(0)


def threshold_triggers(count: int) -> Iterable[trigger_pb2.CEPTriggerRequest]:
    """Yield thresholds around the feed's prices (42130.00 to 42139.99), each ticker's at levels of its own."""
    for number in range(count):
        ticker = f"T{number % 200:03}/USDT.BINANCE"
        level = f"{42_130 + number // 200 % 50 / 5:.2f}"
        pattern = when(ticker).crosses(level).build()
        name = f"{number:08d}-1111-4111-8111-111111111111"
        yield trigger_pb2.CEPTriggerRequest(trigger_id=name, pattern=pattern, cooldown_ms=60_000)


def pulled_bar(pull: zmq.Socket[bytes]) -> market_pb2.OHLC | None:
    if not pull.poll(100):
        return None
    _, message = decode_body(pull.recv_multipart()[-1], Channel.NOTIFICATION)
    return message if isinstance(message, market_pb2.OHLC) else None
