"""A real Kafka broker for tests."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import islice
from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from relay.supervisor.jars_store import ensure_jars
from relay.supervisor.java import find_java
from relay.supervisor.kafka_server import KafkaServer
from tests.support.processes import Process, free_port, wait_until

__all__ = ["RunningKafka", "flip_batches", "overwrite_batches"]

# Places in the header of a record batch.
_FIRST_TIME_AT = 27
_LAST_TIME_AT = 35
_PRODUCER_AT = 43


class RunningKafka:
    """A broker process that can be killed and started again on the same data and port."""

    def __init__(self, folder: Path, host: str = "127.0.0.1") -> None:
        java = find_java()
        jars = ensure_jars("kafka", java, report=print)
        self.server = KafkaServer(java, jars, folder, free_port(), free_port(), host)
        self.server.prepare()
        self.process = self._start()

    @property
    def bootstrap_servers(self) -> str:
        return self.server.bootstrap_servers

    def restart(self) -> None:
        """Start again after a kill."""
        self.server = replace(self.server, controller_port=free_port())
        self.server.prepare()
        self.process = self._start()

    def close(self) -> None:
        self.process.terminate()

    def _start(self) -> Process:
        process = Process(self.server.command(), log=self.server.folder / "kafka.log")

        def ready() -> bool:
            assert process.returncode is None, process.tail()
            try:
                admin = AdminClient({"bootstrap.servers": self.bootstrap_servers, "log_level": 0})
                return bool(admin.list_topics(timeout=2).brokers)
            except KafkaException:
                return False

        wait_until(ready, what="Kafka to answer")
        return process


def _batches(content: bytes, position: int) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each whole batch from a position on."""
    while length := int.from_bytes(content[position + 8 : position + 12], "big"):
        end = position + 12 + length
        if end > len(content):
            return
        yield position, end
        position = end


def flip_batches(segment: Path, position: int, *, count: int = 1_000) -> None:
    """Flip one bit in the records of each whole batch from a position on."""
    content = segment.read_bytes()
    with segment.open("r+b") as file:
        for start, _ in islice(_batches(content, position), count):
            file.seek(start + 64)
            file.write(bytes([content[start + 64] ^ 1]))


def overwrite_batches(segment: Path, position: int) -> None:
    """Overwrite each whole batch from a position on, except the fields by which the broker finds it.

    After a wrong checksum librdkafka parses on from within the batch, and some bytes abort it (decision 0001).
    These read as a length beyond any answer, which ends its parsing.
    """
    content = segment.read_bytes()
    with segment.open("r+b") as file:
        for start, end in _batches(content, position):
            for first, last in ((start + _FIRST_TIME_AT, start + _LAST_TIME_AT), (start + _PRODUCER_AT, end)):
                file.seek(first)
                file.write(b"\x7f" * (last - first))
