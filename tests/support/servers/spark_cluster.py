"""The standalone Spark cluster of ``relay up --spark-workers``, without the supervisor."""

from __future__ import annotations

import contextlib
import sys
from pathlib import Path

import psutil
import pyspark

from relay.supervisor.java import find_java
from relay.supervisor.spark_cluster import LocalSparkCluster
from tests.support.processes import Process, free_port, wait_until

__all__ = ["HOME", "SparkCluster"]

HOME = Path(pyspark.__file__).parent


class SparkCluster:
    """A master and two workers as real processes."""

    def __init__(self, folder: Path) -> None:
        self._cluster = LocalSparkCluster(folder / "spark", free_port(), workers=2)
        self._cluster.prepare()
        self.url, self._parts = self._cluster.url, self._cluster.parts()
        self.environment = self._cluster.environment | {
            "JAVA_HOME": str(find_java().home),
            "PYSPARK_PYTHON": sys.executable,
            "SPARK_HOME": str(HOME),
        }
        self.master, *self.workers = map(self._start, self._parts)
        try:
            wait_until(lambda: "ALIVE" in self.master.log.read_text(), what="the master", deadline_s=180)
        except AssertionError:
            self.close()
            raise

    def tasks(self, worker: int) -> int:
        """Return how many tasks a worker's executors have started."""
        return self._logged(worker, "Running task")

    def executors(self, worker: int) -> list[psutil.Process]:
        """Return a worker's living executors."""
        found = []
        for child in psutil.Process(self.workers[worker].pid).children(recursive=True):
            with contextlib.suppress(psutil.Error):
                if any("CoarseGrainedExecutorBackend" in part for part in child.cmdline()):
                    found.append(child)
        return found

    def restart_worker(self, worker: int) -> None:
        """Kill a worker with its executors, and start it again."""
        self.workers[worker].kill()
        self.workers[worker] = self._start(self._parts[worker + 1])

    def close(self) -> None:
        for process in (*self.workers, self.master):
            process.kill()

    def _start(self, part) -> Process:
        return Process(part.command, log=self._cluster.folder / f"{part.name}.log", environment=part.environment)

    def _logged(self, worker: int, text: str) -> int:
        logs = (self._cluster.folder / self._parts[worker + 1].name).glob("*/*/stderr")
        return sum(path.read_text(errors="replace").count(text) for path in logs)
