"""Child processes of the supervisor: started in groups of their own, with a log file each."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import time
import urllib.request
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import psutil

from relay.errors import RelayError, SettingsError
from relay.observability.exit_codes import describe_exit_code
from relay.supervisor.failure_reason import error_count, failure_reason
from relay.supervisor.part import ProcessSpec
from relay.supervisor.restarts import RestartPolicy
from relay.supervisor.start_watch import AdaptiveStartTimeout, ProcessActivity

__all__ = ["Child", "check_can_start", "get_json", "is_ready", "stop_all"]

_LOG_BYTES_MAX = 64 * 1024 * 1024
_DEATH_CHARACTERS_MAX = 300
_TAIL_BYTES = 256 * 1024
_WRONG_SETTINGS = 2
_START_ATTEMPTS = 2
_OOM_SCORE_MAX = 1_000
_OOM_SCORES = {"reader": 900, "web": 900, "archive": 900, "history": 500}
"""Raises OOM scores so that the kernel kills readers first, then the jobs, which can catch up, and recording last."""
_NO_PROXY_OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))
"""A URL opener that ignores the environment's proxy, which must not see the token."""


class Child:
    """A supervised process, with its log file and restart state.

    Attributes:
        is_retiring: the process was asked to stop, and will not be restarted.
        inherited: the base environment, to which the process's own variables are added.
    """

    def __init__(self, part: ProcessSpec, log: Path) -> None:
        self.part = part
        self.inherited: Mapping[str, str] = os.environ
        self.log = log
        self.last_death: dict[str, object] | None = None
        self.policy = RestartPolicy()
        self.start_at_s: float | None = 0.0
        self.ready = False
        self.is_retiring = False
        self._log_start = 0
        self._errors_counted_offset = 0
        self._errors = 0
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int | None:
        """Process id while it runs."""
        return self._process.pid if self._process is not None and self._process.poll() is None else None

    def start(self, now_s: float) -> None:
        """Start the process."""
        self.rotate_log()
        with self.log.open("ab") as output:
            self._log_start = output.tell()
            self._process = subprocess.Popen(
                self.part.command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,
                env={**self.inherited, **self.part.environment},
            )
        if self.part.name in _OOM_SCORES:
            with contextlib.suppress(OSError):
                score = Path(f"/proc/{self._process.pid}/oom_score_adj")
                # Add to the score inherited from the supervisor, which a container engine may have raised.
                score.write_text(str(min(int(score.read_text()) + _OOM_SCORES[self.part.name], _OOM_SCORE_MAX)))
        self.policy.started(now_s)
        self.start_at_s = None
        self.ready = False

    def renew(self, part: ProcessSpec) -> None:
        """Give this child a new process specification and reset its back-off. Its process must have ended."""
        self.part = part
        self.policy = RestartPolicy()
        self.start_at_s = 0.0
        self.is_retiring = False
        self._process = None

    def ask_to_stop(self) -> None:
        """Ask the process to end without a handover."""
        self.signal(signal.SIGTERM)
        if self.part.hands_over:
            # A second signal skips the handover. It must differ, because two equal signals may be delivered as one.
            self.signal(signal.SIGINT)

    def rotate_log(self) -> None:
        """Rotate the log if it is large.

        It is copied and truncated, because the process keeps it open for appending.
        """
        with contextlib.suppress(OSError):
            if self.log.stat().st_size > _LOG_BYTES_MAX:
                # Truncate even if the copy fails: on a full disk, the space matters more than the old lines.
                with contextlib.suppress(OSError):
                    shutil.copyfile(self.log, self.log.with_suffix(".log.1"))
                os.truncate(self.log, 0)
                self._log_start = 0

    def exit_code(self) -> int | None:
        """Exit code of a process that has ended since its start, else None."""
        return self._process.poll() if self._process is not None else None

    def record_exit(self, code: int) -> str:
        """Remember how the process has ended, for ``relay status``, and return that."""
        how = describe_exit_code(code)
        if code > 0:
            how = f"{how}: {self.failure_reason()}"[:_DEATH_CHARACTERS_MAX]
        self.last_death = {"at_ns": int(time.time()) * 10**9, "how": how}
        return how

    def failure_reason(self) -> str:
        """Return the last error that the process has printed since its start, and where its log is."""
        try:
            with self.log.open("rb") as log:
                log.seek(max(self._log_start, self.log.stat().st_size - _TAIL_BYTES))
                return f"{failure_reason(log.read().decode(errors='replace'))} (log: {self.log})"
        except OSError as error:
            return f"its log cannot be read: {error}"

    def is_late(self, watch: AdaptiveStartTimeout, now_s: float) -> bool:
        """Return whether to stop waiting for the process to become ready."""
        if watch.is_due(now_s):
            self._count_errors()
            watch.look(ProcessActivity(self._cpu_s(), self.policy.deaths + self._errors), now_s)
        return watch.is_late(now_s)

    def _count_errors(self) -> None:
        with contextlib.suppress(OSError), self.log.open("rb") as log:
            size = self.log.stat().st_size
            log.seek(max(self._log_start, min(self._errors_counted_offset, size), size - _TAIL_BYTES))
            self._errors += error_count(log.read().decode(errors="replace"))
            self._errors_counted_offset = log.tell()

    def _cpu_s(self) -> float:
        """Return the CPU and I/O wait time of the process and its descendants."""
        total_s = 0.0
        if (pid := self.pid) is None:
            return total_s
        with contextlib.suppress(psutil.Error):
            root = psutil.Process(pid)
            for process in (root, *root.children(recursive=True)):
                total_s += sum(process.cpu_times())
        return total_s

    def signal(self, number: int, *, group: bool = False) -> None:
        """Send a signal to the process, or to its whole group."""
        if self._process is None:
            return
        with contextlib.suppress(ProcessLookupError, PermissionError):
            if group:
                os.killpg(self._process.pid, number)
            elif self._process.poll() is None:
                self._process.send_signal(number)

    def wait(self, until_s: float) -> bool:
        """Wait until the process exits or the deadline passes; return whether it has exited."""
        if self._process is None:
            return True
        try:
            self._process.wait(max(0.0, until_s - time.monotonic()))
        except subprocess.TimeoutExpired:
            return False
        return True


def check_can_start(child: Child) -> None:
    """Raise if the process has rejected its settings, or has died again after a restart."""
    code = child.exit_code()
    if code is None or child.start_at_s is None:
        return
    if code == _WRONG_SETTINGS or child.policy.deaths >= _START_ATTEMPTS:
        kind = SettingsError if code == _WRONG_SETTINGS else RelayError
        raise kind(f"{child.part.title} cannot start (it {describe_exit_code(code)}): {child.failure_reason()}")


def get_json(url: str, token: str = "", *, timeout_s: float = 2) -> dict[str, Any]:
    """Return the JSON response of a process's status endpoint.

    Raises:
        OSError: the process does not answer, or is not ready (``urllib.error.HTTPError``).
    """
    request = urllib.request.Request(url)  # noqa: S310 - our own http address
    if token:
        request.add_unredirected_header("Authorization", f"Bearer {token}")
    with _NO_PROXY_OPENER.open(request, timeout=timeout_s) as answer:
        found = json.load(answer)
    return found if isinstance(found, dict) else {}


def is_ready(part: ProcessSpec, pid: int | None) -> bool:
    """Return whether a process is ready. An open port proves that only if the process or its child listens on it."""
    if pid is None:
        return False
    if part.ready_url:
        try:
            return get_json(part.ready_url) is not None
        except OSError, ValueError:
            return False
    with socket.socket() as probe:
        probe.settimeout(1)
        if probe.connect_ex(("127.0.0.1", part.ready_port)) != 0:
            return False
    return _is_listening_on(pid, part.ready_port)


def _is_listening_on(pid: int, port: int) -> bool:
    try:
        root = psutil.Process(pid)
        return any(
            connection.status == psutil.CONN_LISTEN and connection.laddr.port == port
            for process in (root, *root.children(recursive=True))
            for connection in process.net_connections("tcp")
        )
    except psutil.NoSuchProcess:
        return False
    except psutil.AccessDenied:
        return True


def stop_all(children: Iterable[Child], *, within_s: float) -> list[str]:
    """Stop all children in the order of their ``stop_rank``; return the names of those that had to be killed."""
    children = list(children)
    deadline_s = time.monotonic() + within_s
    ranks = sorted({child.part.stop_rank for child in children})
    killed = []
    for position, rank in enumerate(ranks, start=1):
        of_rank = [child for child in children if child.part.stop_rank == rank]
        for child in of_rank:
            child.ask_to_stop()
        # Reserve a fifth of the timeout for each rank that stops later.
        until_s = deadline_s - within_s * 0.2 * (len(ranks) - position)
        for child in of_rank:
            if not child.wait(until_s):
                killed.append(child.part.title)
            child.signal(signal.SIGKILL, group=True)
            child.wait(time.monotonic() + 2)
    return killed
