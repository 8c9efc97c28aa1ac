"""Writes the class archive (AppCDS), which saves later JVMs from parsing and verifying the classes again."""

from __future__ import annotations

import os
import tempfile
import time
from contextlib import closing

import structlog

from relay.eventlog import SYMBOL_TOPIC
from spark_jobs.runtime.executors import start_workers
from spark_jobs.runtime.records import RECORD_COLUMNS
from spark_jobs.runtime.session import open_session
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.runtime.ui import SparkUi

__all__ = ["write_archive"]

_LOG = structlog.get_logger()


def write_archive(settings: JobSettings) -> int:
    """Load what the history job loads, end the JVM, and put the archive in its place; returns the exit code."""
    if settings.class_archive is None or settings.class_archive.exists():
        return 0
    started = time.monotonic()
    settings.class_archive.parent.mkdir(parents=True, exist_ok=True)
    draft = settings.class_archive.with_suffix(f".{os.getpid()}")
    with closing(SparkUi("127.0.0.1", 0)) as ui:
        own = {"class_archive": draft, "spark_properties": settings.spark_properties | ui.spark_properties}
    session = open_session(settings.model_copy(update=own), name="market-relay-archive", archiving=True)
    start_workers(session)
    # Use the catalog, the Kafka source, Arrow and a stream, to load the classes of a start and a first batch.
    session.sql(f"SHOW TABLES IN {settings.catalog_name}.market").collect()
    source = {
        "kafka.bootstrap.servers": settings.log_bootstrap_servers,
        **settings.spark_log_options(),
        "subscribe": settings.topic_prefix + SYMBOL_TOPIC,
    }
    session.read.format("kafka").options(**source).load().select(*RECORD_COLUMNS).limit(1).toArrow()
    with tempfile.TemporaryDirectory(prefix="market-relay-archive-", ignore_cleanup_errors=True) as checkpoint:
        records = session.readStream.format("kafka").options(**source).load().coalesce(1)
        writer = records.writeStream.format("noop").option("checkpointLocation", f"file://{checkpoint}")
        writer.trigger(availableNow=True).start().awaitTermination()
    gateway = session.sparkContext._gateway
    session.stop()
    gateway.shutdown()
    gateway.proc.stdin.close()
    gateway.proc.wait()
    if not draft.exists():
        _LOG.warning("class_archive_missing", path=str(draft))
        return 1
    draft.replace(settings.class_archive)
    _LOG.info("class_archive_written", seconds=round(time.monotonic() - started, 1))
    return 0
