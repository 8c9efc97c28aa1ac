"""A standalone Spark cluster from the installed PySpark.

``python -m relay.supervisor.spark_cluster master|worker [OPTION…]`` becomes that daemon, with this Python environment
for its executors. The options are Spark's own.
"""

from __future__ import annotations

import importlib.util
import os
import secrets
import shutil
import socket
import sys
from dataclasses import dataclass
from pathlib import Path

from relay.errors import SettingsError
from relay.supervisor.java import find_java
from relay.supervisor.kafka_server import JAVA_ENVIRONMENT, escape_property_value
from relay.supervisor.part import ProcessSpec, guarded

__all__ = ["LocalSparkCluster"]

_HOST = "127.0.0.1"
_SMALL_JVM = "-XX:+UseSerialGC -XX:TieredStopAtLevel=1"
_DAEMON_OPTIONS = (
    _SMALL_JVM,
    # Disable the REST API and the UI's kill button: anybody who reaches their ports could start or end applications.
    "-Dspark.master.rest.enabled=false",
    "-Dspark.ui.killEnabled=false",
    # A stream job runs for months, so it must outlive any number of executors, and their logs must not fill the disk.
    "-Dspark.deploy.maxExecutorRetries=-1",
    "-Dspark.executor.logs.rolling.strategy=size",
    "-Dspark.executor.logs.rolling.maxSize=16777216",
    "-Dspark.executor.logs.rolling.maxRetainedFiles=2",
    "-Dspark.worker.cleanup.enabled=true",
    "-Dspark.worker.cleanup.appDataTtl=3600",
)


@dataclass(frozen=True, slots=True)
class LocalSparkCluster:
    """A master and workers of one core each, on loopback. A random secret keeps other local users out.

    Attributes:
        folder: for settings and the workers' files; emptied by :meth:`prepare`.
    """

    folder: Path
    port: int
    workers: int
    executor_mebibytes: int = 640

    @property
    def url(self) -> str:
        """The master's address."""
        return f"spark://{_HOST}:{self.port}"

    @property
    def environment(self) -> dict[str, str]:
        """What the daemons and a driver need to find the cluster's settings."""
        return {"SPARK_CONF_DIR": str(self.folder / "conf"), "SPARK_LOCAL_IP": _HOST}

    def prepare(self) -> None:
        """Write the settings. They go into a private file, because a command line would show the secret."""
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir(mode=0o700, parents=True)
        for name in ("conf", "master"):
            (self.folder / name).mkdir()
        properties = {
            "spark.authenticate": "true",
            "spark.authenticate.secret": secrets.token_hex(32),
            # A restarted master has to remember the driver, which does not register twice.
            "spark.deploy.recoveryMode": "FILESYSTEM",
            "spark.deploy.recoveryDirectory": str(self.folder / "master"),
            "spark.driver.host": _HOST,
            "spark.executor.memory": f"{self.executor_mebibytes}m",
            "spark.executor.extraJavaOptions": _SMALL_JVM,
        }
        lines = [f"{name}={escape_property_value(value)}\n" for name, value in properties.items()]
        (self.folder / "conf" / "spark-defaults.conf").write_text("".join(lines))

    def parts(self) -> list[ProcessSpec]:
        """Return the master and the workers."""
        parts = [self._daemon_part("spark-master", "master", self.port)]
        for name in (f"spark-worker-{number}" for number in range(1, self.workers + 1)):
            size = ("--cores", "1", "--memory", f"{self.executor_mebibytes}m")
            parts.append(
                self._daemon_part(name, "worker", _free_port(), *size, "--work-dir", str(self.folder / name), self.url)
            )
        return parts

    def _daemon_part(self, name: str, role: str, port: int, *options: str) -> ProcessSpec:
        address = ("--host", _HOST, "--port", str(port), "--webui-port", "0")
        command = guarded(sys.executable, "-m", __name__, role, *address, *options)
        return ProcessSpec(name, command, ready_port=port, environment=self.environment, stop_rank=1, is_kept=True)


def _free_port() -> int:
    with socket.create_server((_HOST, 0)) as probe:
        return int(probe.getsockname()[1])


def _become_daemon(role: str, options: list[str]) -> None:
    found = importlib.util.find_spec("pyspark")
    if found is None or found.origin is None:
        raise SettingsError("PySpark is not installed; install the extra [spark]")
    home = Path(found.origin).parent
    environment = {
        "SPARK_DAEMON_MEMORY": "256m",
        "PYSPARK_PYTHON": sys.executable,
        **os.environ,
        **JAVA_ENVIRONMENT,
        "JAVA_HOME": str(find_java().home),
        "SPARK_HOME": str(home),
        "SPARK_DAEMON_JAVA_OPTS": " ".join((*_DAEMON_OPTIONS, os.environ.get("SPARK_DAEMON_JAVA_OPTS", ""))),
    }
    launcher = str(home / "bin" / "spark-class")
    os.execve(launcher, [launcher, f"org.apache.spark.deploy.{role}.{role.title()}", *options], environment)  # noqa: S606


if __name__ == "__main__":
    if sys.argv[1:2] not in (["master"], ["worker"]):
        sys.exit(__doc__)
    _become_daemon(sys.argv[1], sys.argv[2:])
