"""Writes Spark's class archive before the first platform starts."""

import fcntl
import os
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path

import tomlkit

from relay.eventlog.kafka import KafkaEventLog
from relay.eventlog.port import platform_topics
from relay.supervisor.java import find_java
from relay.tables.catalog import ensure_tables, open_catalog
from tests.support.platform import RELAY
from tests.support.servers.kafka import RunningKafka
from tests.support.servers.spark import job_settings


def ensure_class_archive(folder: Path) -> None:
    """A platform writes it at the lowest priority, so on a busy machine the test would end first."""
    settings = job_settings(folder)
    # Lanes run side by side, and one writer is enough.
    with Path(tempfile.gettempdir(), f"market-relay-test-class-archive-{os.getuid()}").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not settings.class_archive.exists() and find_java().has_base_class_archive:
            _write(settings, folder)


def _write(settings, folder: Path) -> None:
    ensure_tables(open_catalog(settings.tables()))
    with closing(RunningKafka(folder / "kafka")) as broker:
        with closing(KafkaEventLog(broker.bootstrap_servers, client_id="test")) as log:
            log.ensure_topics(platform_topics(prefix="", partitions=1, retention_hours=1))
        fields = settings.model_dump(mode="json", exclude_unset=True)
        fields["log_bootstrap_servers"] = broker.bootstrap_servers
        config = folder / "relay.toml"
        config.write_text(tomlkit.dumps({"job": fields}))
        subprocess.run([*RELAY, "job", "class-archive", "--config", config], check=True)
    assert settings.class_archive.exists()
