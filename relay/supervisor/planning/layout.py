"""Everything that settings and the installed code decide about a platform's processes, for a start or a restart."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

import tomlkit

from relay.supervisor.jars_store import ensure_jars
from relay.supervisor.java import find_java
from relay.supervisor.kafka_server import KafkaServer
from relay.supervisor.part import ProcessSpec
from relay.supervisor.planning.class_archive import class_archive
from relay.supervisor.planning.ingestors import local_ingestors
from relay.supervisor.planning.keys import apply_keys, log_logins, open_keys
from relay.supervisor.planning.notify_part import notify_part
from relay.supervisor.planning.plan import part_settings, platform_parts
from relay.supervisor.planning.web_part import web_part
from relay.supervisor.settings import UpSettings
from relay.supervisor.spark_cluster import LocalSparkCluster

__all__ = ["PlatformLayout", "config_file_of", "prepare_platform_layout", "prepared_kafka"]


@dataclass(frozen=True, slots=True)
class PlatformLayout:
    """The platform's processes and their shared settings file.

    Attributes:
        spare: the ingestor that holds the feeds while another one is replaced.
        config: the text of the processes' settings file.
        class_archive: the path of the JVM class archive; empty if this Java cannot write one, or the machine is too
            small.
    """

    parts: list[ProcessSpec]
    spare: ProcessSpec
    config: str
    class_archive: str = ""


def config_file_of(settings: UpSettings) -> Path:
    """Return the settings file that all processes read."""
    return settings.data_folder.resolve() / "run" / "relay.toml"


def prepared_kafka(settings: UpSettings, report: Callable[[str], None]) -> KafkaServer:
    """Fetch Kafka's jars, write its settings and format its storage."""
    java = find_java()
    jars = ensure_jars("kafka", java, report=report)
    folder = settings.data_folder.resolve() / "kafka"
    kafka = KafkaServer(java, jars, folder, settings.ports.kafka, settings.ports.kafka_controller, settings.host)
    kafka.prepare(log_logins(open_keys(settings)), budget_bytes=settings.disk_budget_bytes())
    return kafka


def prepare_platform_layout(
    settings: UpSettings, report: Callable[[str], None], *, parent_pid: int, running: Mapping[str, int]
) -> PlatformLayout:
    """Find Java, fetch jars, format Kafka's storage, and return the processes to run.

    Args:
        settings: the supervisor's settings, with the event log and the ports already chosen.
        parent_pid: the supervisor's process id.
        running: the status port of each running process, which its replacement reuses. Empty unless this is a restart.
    """
    folder = settings.data_folder.resolve()
    config_file = config_file_of(settings)
    ports = settings.ports
    keys = open_keys(settings)
    java = find_java()
    jars = ensure_jars("spark", java, report=report)
    archive = class_archive(jars, java)
    tables = part_settings(settings, jars=jars, archive=archive)
    apply_keys(tables, settings, keys)
    kafka = prepared_kafka(settings, report) if settings.event_log == "kafka" else None
    cluster = None
    if settings.spark_workers:
        cluster = LocalSparkCluster(
            folder / "run" / "spark", ports.spark_master, settings.spark_workers, settings.spark_worker_mebibytes
        )
        if not running:
            cluster.prepare()
    parts = platform_parts(
        settings, java=java, kafka=kafka, cluster=cluster, config_file=config_file, parent_pid=parent_pid
    )
    [first] = (part for part in parts if part.name == "ingestor")
    others, spare = local_ingestors(settings, first, running)
    parts += others
    if web := web_part(settings, parts, config_file, report, parent_pid=parent_pid, port=running.get("web")):
        parts.append(web)
    if notify := notify_part(settings, keys, config_file, parent_pid=parent_pid):
        parts.append(notify)
    return PlatformLayout(
        parts,
        spare,
        tomlkit.dumps(tables),
        str(archive) if java.has_base_class_archive and settings.sizing().uses_class_archive else "",
    )
