"""Lets busy jobs give way to the other parts of their machine (decision 0070)."""

from __future__ import annotations

import os
from contextlib import suppress
from functools import cache
from pathlib import Path

import structlog

__all__ = ["give_way"]

_LOG = structlog.get_logger(__name__)
_NICE = 5
"""A third of the usual weight, which counts only while processes wait for a core."""


@cache
def give_way() -> None:
    """Lower the priority of this process, its JVM and its workers for good, if they have a session to themselves."""
    session = os.getpid()
    if os.getsid(0) != session:
        return
    # With autogroups, Linux shares the cores among sessions, and a thread's own value counts only inside its session.
    autogroup = Path("/proc/self/autogroup")
    with suppress(OSError, IndexError):
        if int(autogroup.read_text().split()[-1]) < _NICE:
            autogroup.write_text(str(_NICE))
    for path in Path("/proc").glob("[0-9]*"):
        pid = int(path.name)
        with suppress(OSError):
            if os.getsid(pid) == session and os.getpriority(os.PRIO_PROCESS, pid) < _NICE:
                # A process id would mean its first thread alone.
                os.setpriority(os.PRIO_PGRP, os.getpgid(pid), _NICE)
    if (nice := os.nice(0)) >= _NICE:
        _LOG.info("priority_lowered", nice=nice)
