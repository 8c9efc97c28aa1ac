"""Temporarily lowers the CPU priority of busy jobs, in favor of the machine's other processes (decision 0070)."""

from __future__ import annotations

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from pathlib import Path

import structlog

__all__ = ["give_way"]

_LOG = structlog.get_logger(__name__)
_NICE = 5
"""This nice value gives a third of the usual CPU share, which matters only while processes wait for a core."""
_LASTS_S = 30.0
"""The priority is restored after this time without a large commit: the jobs are then either idle or starved."""
_RETRY_S = 0.2
_AUTOGROUP = Path("/proc/self/autogroup")
"""With autogroups, Linux shares the cores among sessions, and a thread's own value counts only inside its session."""


class _Priority:
    """The priority of this session. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._timer: threading.Timer | None = None
        self._usual = 0
        self._usual_of_group: int | None = None

    def lower(self, seconds: float) -> None:
        with self._lock:
            if self._timer is None:
                self._lower()
            else:
                self._timer.cancel()
            self._restore_after(seconds)

    def _lower(self) -> None:
        self._usual_of_group = None
        with suppress(OSError, IndexError):
            usual = int(_AUTOGROUP.read_text().split()[-1])
            if 0 <= usual < _NICE:
                _AUTOGROUP.write_text(str(_NICE))
                self._usual_of_group = usual
        self._usual = os.nice(0)
        if self._usual < _NICE and _may_return_to(self._usual):
            _renice(self._usual, _NICE)
        _LOG.info("priority_lowered", nice=os.nice(0), is_by_session=self._usual_of_group is not None)

    def _restore_after(self, seconds: float) -> None:
        self._timer = threading.Timer(seconds, self._restore)
        self._timer.daemon = True
        self._timer.start()

    def _restore(self) -> None:
        with self._lock:
            if self._timer is not threading.current_thread():
                return
            if self._usual_of_group is not None:
                try:
                    _AUTOGROUP.write_text(str(self._usual_of_group))
                except OSError:
                    # Linux allows ten such changes a second on the whole machine.
                    self._restore_after(_RETRY_S)
                    return
            if self._usual < _NICE:
                _renice(_NICE, self._usual)
            self._timer = None
            _LOG.info("priority_restored")


_PRIORITY = _Priority()


def give_way(seconds: float = _LASTS_S) -> None:
    """Lower the priority of this process, its JVM and its workers for a time, if they have a session to themselves."""
    if os.getsid(0) == os.getpid() and _AUTOGROUP.parent.exists():
        _PRIORITY.lower(seconds)


@cache
def _may_return_to(nice: int) -> bool:
    """Return whether this process may restore a nice value, which needs a privilege or a raised ``RLIMIT_NICE``.

    It is tried on a temporary thread.
    """

    def probe_nice_change() -> None:
        for value in (_NICE, nice):
            os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), value)

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(probe_nice_change).exception() is None


def _renice(before: int, after: int) -> None:
    """Change the nice value of this session's threads from ``before`` to ``after``. Other threads keep theirs."""
    for path in Path("/proc").glob("[0-9]*"):
        threads = []
        with suppress(OSError):
            if os.getsid(int(path.name)) == os.getpid():
                threads = [int(task.name) for task in (path / "task").iterdir()]
        for thread in threads:
            with suppress(OSError):
                if os.getpriority(os.PRIO_PROCESS, thread) == before:
                    os.setpriority(os.PRIO_PROCESS, thread, after)
