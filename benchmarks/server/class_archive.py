"""Keeps the writing of Spark's class archive out of a measurement."""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path

import psutil

from benchmarks.processes import wait_for
from relay.supervisor.folder.data_folder import read_state

__all__ = ["await_class_archive"]


def await_class_archive(data_folder: Path) -> None:
    """Wait for the process that an installation runs once, after its first start."""
    supervisor = psutil.Process((read_state(data_folder) or {})["pid"])

    def has_ended() -> bool:
        time.sleep(2)
        with suppress(psutil.Error):
            running = [one for one in supervisor.children() if one.status() != psutil.STATUS_ZOMBIE]
            return all({"class-archive", "archive"}.isdisjoint(one.cmdline()) for one in running)
        return False

    wait_for(has_ended, what="the class archive", within_s=1_800)
