"""A history job as a real process, beside a real Kafka broker."""

from __future__ import annotations

import json
import os
import sys
import threading
import urllib.request
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from unittest import mock

import pytest

from relay.config import load_settings
from relay.eventlog import HISTORY_TOPIC, SYMBOL_TOPIC, platform_topics
from relay.eventlog.kafka import KafkaEventLog
from relay.observability import Counters
from relay.tables.reader import LocalTableReader, open_tables
from relay.transport import new_context
from spark_jobs.run import create_supervised_query, supervise_queries
from spark_jobs.runtime.notifier import ManagerNotifier
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.runtime.stream_job import JobContext
from tests.support import processes
from tests.support.processes import Process, free_port
from tests.support.servers.kafka import RunningKafka
from tests.support.servers.spark import job_settings, session_on
from tests.support.stored.empty_tables import copied_tables

wait_until = partial(processes.wait_until, every_s=0.4)
"""Conditions here scan tables; polled faster, they would take a core from the job."""


class SharedDriver:
    """The same supervised queries in the test run's Spark session, for drivers that no test has to kill."""

    def __init__(self, session, settings: JobSettings, names: tuple[str, ...]) -> None:
        self.counters, self.status, self._stopping = Counters(), {}, threading.Event()
        self.ended = ThreadPoolExecutor(1).submit(self._run, session, settings, names)

    def terminate(self) -> int:
        self._stopping.set()
        return int(self.ended.result(120) is not None)

    kill = terminate

    def _run(self, session, settings: JobSettings, names: tuple[str, ...]) -> object:
        sockets, log = new_context(), KafkaEventLog(settings.log_bootstrap_servers, client_id="jobs")
        notifier = ManagerNotifier(sockets, settings.manager_notification_endpoint, self.counters)
        queries = [
            create_supervised_query(name, session, JobContext(settings, log, notifier, self.counters)) for name in names
        ]
        try:
            return supervise_queries(queries, self.status, self._stopping)
        finally:
            for close in (*(query.stop for query in queries), notifier.close, sockets.term, log.close):
                close()


class HistoryProcess:
    """The job on a folder of its own; topics with a prefix of their own, so that one broker serves all tests."""

    def __init__(self, broker: RunningKafka, folder: Path) -> None:
        self.folder, self.prefix = folder, f"{uuid.uuid4().hex[:8]}-"
        self.status_port, self.pull_port = free_port(), free_port()
        self.settings = job_settings(
            folder,
            log_bootstrap_servers=broker.bootstrap_servers,
            topic_prefix=self.prefix,
            topic_partitions=2,
            manager_notification_endpoint=f"tcp://127.0.0.1:{self.pull_port}",
            status_port=self.status_port,
        )
        self.topic, self.symbol_topic = self.prefix + HISTORY_TOPIC, self.prefix + SYMBOL_TOPIC
        self.log = KafkaEventLog(broker.bootstrap_servers, client_id="test")
        self.log.ensure_topics(platform_topics(prefix=self.prefix, partitions=2, retention_hours=1))
        copied_tables(self.settings.tables())
        self.process: Process | SharedDriver | None = None

    def environment(self) -> dict[str, str]:
        given = self.settings.model_dump(mode="json", exclude_unset=True)
        return {f"RELAY_JOB_{name.upper()}": str(value) for name, value in given.items()}

    def start(self, command: list[str] | None = None, **environment: str) -> Process:
        command = command or [sys.executable, "-c", "from relay.cli import main; main()", "job", "history"]
        self.process = Process(command, log=self.folder / "job.log", environment=self.environment() | environment)
        return self.process

    def start_shared(self, spark, *names: str, **environment: str) -> None:
        with mock.patch.dict(os.environ, self.environment() | environment):
            settings = load_settings(JobSettings)
        self.process = SharedDriver(session_on(spark, settings.tables()), settings, names)

    def counters(self) -> dict[str, int]:
        if isinstance(self.process, SharedDriver):
            return dict(self.process.counters.snapshot())
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.status_port}/status", timeout=5) as answer:
                return dict(json.load(answer)["counters"])
        except OSError:
            assert self.process is not None
            assert self.process.returncode is None, self.process.tail()
            return {}

    def lake(self) -> LocalTableReader:
        return open_tables(self.settings.tables())

    def close(self) -> None:
        if self.process is not None:
            self.process.kill()
        self.log.close()


@pytest.fixture
def history_job(kafka: RunningKafka, tmp_path: Path) -> Iterator[Callable[[], HistoryProcess]]:
    jobs: list[HistoryProcess] = []

    def make() -> HistoryProcess:
        jobs.append(HistoryProcess(kafka, tmp_path))
        return jobs[-1]

    yield make
    for job in jobs:
        job.close()
