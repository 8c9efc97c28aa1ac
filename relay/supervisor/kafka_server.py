"""Command and settings of the embedded single-node Kafka (KRaft) on loopback, with a small heap."""

from __future__ import annotations

import os
import subprocess
import uuid
from base64 import urlsafe_b64encode
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from relay.access.files import write_private
from relay.errors import StorageError
from relay.supervisor.folder.event_log import segment_bytes
from relay.supervisor.java import Java

__all__ = ["JAVA_ENVIRONMENT", "KafkaServer", "escape_property_value", "is_prepared"]

JAVA_ENVIRONMENT = {"LC_ALL": "C.UTF-8"}
"""Gives Java a UTF-8 locale. Under the plain C locale it cannot open files with non-ASCII names."""

_PROPERTIES = """\
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@{host}:{controller_port}
listeners=PLAINTEXT://{host}:{port},CONTROLLER://{host}:{controller_port}
advertised.listeners=PLAINTEXT://{host}:{port}
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
log.dirs={data}
num.partitions=1
auto.create.topics.enable=false
log.message.timestamp.type=LogAppendTime
default.replication.factor=1
offsets.topic.replication.factor=1
offsets.topic.num.partitions=4
transaction.state.log.replication.factor=1
transaction.state.log.num.partitions=4
transaction.state.log.min.isr=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
min.insync.replicas=1
group.initial.rebalance.delay.ms=0
num.network.threads=2
num.io.threads=4
log.cleaner.dedupe.buffer.size=8388608
log.segment.bytes={segment_bytes}
# Deleted records leave the disk within seconds.
log.retention.check.interval.ms=5000
log.initial.task.delay.ms=5000
log.segment.delete.delay.ms=1000
# After a kill the old registration must expire before the node may register again.
broker.session.timeout.ms=3000
broker.heartbeat.interval.ms=500
controlled.shutdown.enable=false
# By default an idle controller writes and syncs an empty record twice a second, which only serves a metric of its lag.
metadata.max.idle.interval.ms=0
"""
_LOG4J = """\
status = warn
appender.console.type = Console
appender.console.name = console
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = %d{ISO8601} %p %c{1} %m%n
rootLogger.level = warn
rootLogger.appenderRef.console.ref = console
logger.server.name = kafka.server.KafkaRaftServer
logger.server.level = info
"""


def escape_property_value(value: str) -> str:
    """Escape a value for a Java properties file, which is Latin-1 with UTF-16 escapes for other characters."""
    units = value.encode("utf-16-be")
    codes = [int.from_bytes(units[i : i + 2]) for i in range(0, len(units), 2)]
    return "".join(chr(c) if 0x20 < c < 0x7F and c != 0x5C else f"\\u{c:04x}" for c in codes)


def is_prepared(folder: Path) -> bool:
    """Return whether a broker's folder has its settings and formatted storage."""
    return (folder / "server.properties").exists() and (folder / "data" / "meta.properties").exists()


def _sasl_properties(logins: Mapping[str, str]) -> str:
    """Return the broker properties that require a SASL PLAIN login.

    PLAIN suffices on loopback, and unlike SCRAM it can be turned on for storage that is already formatted.
    """
    name, password = next(iter(logins.items()))
    users = " ".join(f'user_{user}="{secret}"' for user, secret in logins.items())
    module = "org.apache.kafka.common.security.plain.PlainLoginModule"
    jaas = f'{module} required username="{name}" password="{password}" {users};'
    return f"""\
listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
inter.broker.listener.name=PLAINTEXT
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.mechanism.controller.protocol=PLAIN
listener.name.plaintext.plain.sasl.jaas.config={jaas}
listener.name.controller.plain.sasl.jaas.config={jaas}
"""


@dataclass(frozen=True, slots=True)
class KafkaServer:
    """An embedded broker.

    Attributes:
        jars: folder with Kafka's jars.
        folder: data and settings; survives restarts.
        port, controller_port: the TCP ports of the broker and of its controller.
        host: loopback address.
    """

    java: Java
    jars: Path
    folder: Path
    port: int
    controller_port: int
    host: str = "127.0.0.1"

    @property
    def bootstrap_servers(self) -> str:
        """Address for clients."""
        return f"{self.host}:{self.port}"

    def prepare(self, logins: Mapping[str, str] | None = None, *, budget_bytes: int | None = None) -> None:
        """Write the settings and format the storage; a formatted one is left as it is.

        Args:
            logins: hex passwords by user, the broker's own first; with them, both ports demand SASL.
            budget_bytes: the data folder's disk budget, if the user has set one.

        Raises:
            StorageError: the storage cannot be formatted; includes Kafka's output.
        """
        self.folder.mkdir(parents=True, exist_ok=True)
        write_private(
            self.folder / "server.properties",
            _PROPERTIES.format(
                host=self.host,
                port=self.port,
                controller_port=self.controller_port,
                segment_bytes=segment_bytes(self.folder, budget_bytes),
                data=escape_property_value(str(self.folder / "data")),
            )
            + (_sasl_properties(logins) if logins else ""),
        )
        (self.folder / "log4j2.properties").write_text(_LOG4J)
        if (self.folder / "data" / "meta.properties").exists():
            return
        cluster_id = urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        answer = subprocess.run(
            [
                *self._java_command("64m"),
                "kafka.tools.StorageTool",
                "format",
                # One id in 64 starts with a dash, and as a separate argument would be read as an option.
                f"--cluster-id={cluster_id}",
                *("-c", str(self.folder / "server.properties")),
                "--ignore-formatted",
            ],
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
            env={**os.environ, **JAVA_ENVIRONMENT},
        )
        if answer.returncode != 0:
            raise StorageError(f"Kafka's storage at {self.folder} cannot be formatted: {answer.stderr[-500:]}")

    def command(self, heap: str = "512m") -> list[str]:
        """Return the command line of the broker; SIGTERM stops it cleanly."""
        return [*self._java_command(heap), "kafka.Kafka", str(self.folder / "server.properties")]

    def _java_command(self, heap: str) -> list[str]:
        return [
            str(self.java.executable),
            f"-Xmx{heap}",
            "-Xms64m",
            "-XX:+UseSerialGC",
            "-XX:TieredStopAtLevel=1",
            # The counters for `jstat` wake the JVM twenty times a second.
            "-XX:-UsePerfData",
            f"-Dlog4j2.configurationFile={self.folder / 'log4j2.properties'}",
            "-cp",
            f"{self.jars}/*",
        ]
