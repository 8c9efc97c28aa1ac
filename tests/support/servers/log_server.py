"""A real ``relay eventlog`` process for tests."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from relay.supervisor.children import get_json
from tests.support.accelerator import accelerator
from tests.support.processes import Process, free_port, wait_until

__all__ = ["RunningLogServer"]


class RunningLogServer:
    """Can be killed and started again on the same data and port, like ``RunningKafka``."""

    def __init__(
        self, folder: Path, *arguments: str, environment: Mapping[str, str] | None = None, wrapper: Sequence[str] = ()
    ) -> None:
        accelerator()
        self.data, self._log, self._environment = folder / "log", folder / "eventlog.log", environment
        self.port, status_port = free_port(), free_port()
        self.bootstrap_servers, self.status_url = f"127.0.0.1:{self.port}", f"http://127.0.0.1:{status_port}"
        self._command = [*wrapper, sys.executable, "-c", "from relay.cli import main; main()", "eventlog"]
        self._command += [f"--data={self.data}", f"--port={self.port}", f"--status-port={status_port}", *arguments]
        self.restart()

    def restart(self) -> None:
        self.process = Process(self._command, log=self._log, environment=self._environment)
        wait_until(self._is_ready, what="the log server to answer")

    def counter(self, name: str) -> int:
        return get_json(f"{self.status_url}/status")["counters"][f"eventlog.{name}"]

    def close(self) -> None:
        self.process.terminate()

    def _is_ready(self) -> bool:
        assert self.process.returncode is None, self.process.tail()
        try:
            return get_json(f"{self.status_url}/health")["ready"]
        except OSError:
            return False
