"""Measures the data folder, and publishes its budget for the ingestors and the jobs, which do the deleting."""

from __future__ import annotations

import shutil
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from relay.disk.budget import Budget, Usage, allocate_budget
from relay.disk.lake_size import LakeSize
from relay.disk.room import floor_bytes
from relay.disk.usage import (
    LOG_FOLDERS,
    RAW_FOLDER,
    SAMPLE_EVERY_S,
    disk_state,
    folder_sizes,
    occupied_bytes,
    save_free_space_sample,
    write_budget,
)
from relay.supervisor.settings import UpSettings

__all__ = ["DiskBudgetMonitor"]

_EVERY_S = 10.0
_PAUSE_PER_CPU_SECOND = 50
"""The pause after a measurement is at least this multiple of its CPU time, which limits it to 2 % of a core."""
_RAW_RETENTION = "RELAY_INGESTOR_RAW_DAYS"
_LOG_RETENTIONS = frozenset({"RELAY_JOB_TOPIC_RETENTION_HOURS", "RELAY_JOB_BOOK_TOPIC_RETENTION_HOURS"})


class DiskBudgetMonitor:
    """Measures the data folder and publishes its disk budget, in a thread because measuring can take seconds.

    Args:
        current: returns the settings and the processes' environment, which a restart changes.

    Attributes:
        warning: the last measurement's disk or budget warning. Empty for a full disk, which the supervisor reports.
    """

    def __init__(self, folder: Path, current: Callable[[], tuple[UpSettings, Mapping[str, str]]]) -> None:
        self._folder = folder
        self._current = current
        self._lake = LakeSize(folder / "lake")
        self._sampled_s = float("-inf")
        self.warning = ""
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name="budget", daemon=True)

    def start(self) -> None:
        """Start the thread that measures the folder every few seconds."""
        self._thread.start()

    def close(self) -> None:
        """Stop the thread."""
        self._closing.set()
        if self._thread.is_alive():
            self._thread.join(timeout=5.0)

    def turn(self, now_s: float) -> None:
        """Measure the folder and publish its budget. Once an hour, also save a sample for the growth estimate.

        Args:
            now_s: a monotonic time.

        Raises:
            OSError: the folder cannot be read or written.
        """
        sizes = folder_sizes(self._folder, self._lake.occupied_bytes())
        write_budget(self._folder, self._budget(sizes))
        if now_s - self._sampled_s >= SAMPLE_EVERY_S:
            self._sampled_s = now_s
            save_free_space_sample(self._folder, time.time(), sizes)
        state = disk_state(self._folder, time.time())
        self.warning = "" if state.is_full else state.warning

    def _budget(self, sizes: Mapping[str, int]) -> Budget:
        settings, environment = self._current()
        names = {name.upper() for name, value in environment.items() if value}
        disk = shutil.disk_usage(self._folder)
        tables_bytes = sizes.get("lake", 0)
        log_bytes = sum(sizes.get(name, 0) for name in LOG_FOLDERS.values())
        raw_bytes = occupied_bytes(self._folder / RAW_FOLDER)
        other_bytes = max(sum(sizes.values()) - tables_bytes - log_bytes - raw_bytes, 0)
        return allocate_budget(
            Usage(tables_bytes, log_bytes, raw_bytes, other_bytes),
            wanted_bytes=settings.disk_budget_bytes(),
            free_bytes=disk.free,
            floor_bytes=floor_bytes(disk.total),
            holds_raw=_RAW_RETENTION in names,
            holds_log=not _LOG_RETENTIONS.isdisjoint(names),
        )

    def _run(self) -> None:
        while not self._closing.is_set():
            spent_s = time.thread_time()
            with suppress(OSError):
                self.turn(time.monotonic())
            self._closing.wait(max(_EVERY_S, _PAUSE_PER_CPU_SECOND * (time.thread_time() - spent_s)))
