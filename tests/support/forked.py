"""`relay` commands as processes forked from one that has imported them: a start costs no second of imports.

They are processes of their own all the same, with a pid that SIGKILL ends. What is under test where a process begins
and ends (signals while it imports, the interpreter's own end) is started by :class:`tests.support.processes.Process`.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from pkgutil import resolve_name

__all__ = ["ForkedRelay", "run_forked"]

_CONTEXT = multiprocessing.get_context("forkserver")
_CONTEXT.set_forkserver_preload(["tests.support.preloaded"])


def run_forked(
    arguments: Sequence[str], *, environment: Mapping[str, str], deadline_s: float
) -> subprocess.CompletedProcess[str]:
    """Run a command to its end."""
    with tempfile.TemporaryDirectory() as folder:
        output, errors = Path(folder, "output"), Path(folder, "errors")
        process = ForkedRelay(arguments, log=output, errors=errors, environment=environment)
        code = process.wait(deadline_s)
        return subprocess.CompletedProcess(["relay", *arguments], code, output.read_text(), errors.read_text())


class ForkedRelay:
    """A `relay` command with its output in a file; the same methods as ``Process``.

    Args:
        main: another program, as ``module:function``.
    """

    def __init__(
        self,
        arguments: Sequence[str],
        *,
        log: Path,
        environment: Mapping[str, str] | None = None,
        errors: Path | None = None,
        main: str = "relay.cli:main",
    ) -> None:
        self.log = log
        log.touch()
        outputs = str(log), str(errors or log)
        everything = {**os.environ, **(environment or {})}
        self._child = _CONTEXT.Process(target=_run, args=(main, list(arguments), outputs, everything), daemon=True)
        self._child.start()

    @property
    def pid(self) -> int:
        assert self._child.pid is not None
        return self._child.pid

    @property
    def returncode(self) -> int | None:
        return self._child.exitcode

    def kill(self) -> None:
        """SIGKILL, and wait for the end."""
        if self._child.exitcode is None:
            os.kill(self.pid, signal.SIGKILL)
        self._child.join()

    def terminate(self, deadline_s: float = 60.0) -> int:
        """SIGTERM, wait for the end, return the exit code."""
        self._child.terminate()
        return self.wait(deadline_s)

    def wait(self, deadline_s: float) -> int:
        """Return the exit code, or kill the process at the deadline."""
        self._child.join(deadline_s)
        if self._child.exitcode is None:
            self.kill()
            raise subprocess.TimeoutExpired("relay", deadline_s)
        return self._child.exitcode

    def tail(self) -> str:
        """Last lines of the output, for failure messages."""
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-30:])


def _run(main: str, arguments: list[str], outputs: tuple[str, str], environment: dict[str, str]) -> None:
    """In the child."""
    os.setsid()
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    for descriptor, path in enumerate(outputs, 1):
        os.dup2(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600), descriptor)
    os.environ.clear()
    os.environ.update(environment)
    sys.argv = ["relay", *arguments]
    resolve_name(main)()
