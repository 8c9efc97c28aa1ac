"""Runs table maintenance on a schedule, as a thread of the Spark driver or as a separate process."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Callable

import pyarrow as pa
import structlog

from relay.observability import Counters, StatusServer
from spark_jobs.assets.upkeep import AssetUpkeep
from spark_jobs.runtime.checkpoints import lock_checkpoints
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.upkeep.runner import MaintenanceRunner, MaintenanceWork
from spark_jobs.verify.daily import DailyVerification
from spark_jobs.verify.recent import RecentChecks

__all__ = ["MAINTENANCE", "MaintenanceThread", "WorkSchedule", "maintain_once", "print_plan", "run_maintenance_loop"]

MAINTENANCE = "maintenance"
_LOG = structlog.get_logger(__name__)
_POLL_S = 5.0
_FULL_DISK_EVERY_S = 60.0
_COUNT_FILES_EVERY_S = 30.0
_OLD_DAYS_AFTER_S = 3_600.0
"""The delay after a start before files of old days are rewritten, so that the jobs catch up with the log first."""


class WorkSchedule:
    """Decides which maintenance work is due. The first run does everything except rewriting old days."""

    def __init__(self, settings: JobSettings) -> None:
        self._compaction_s = settings.maintenance_compaction_seconds
        self._orphans_s = settings.maintenance_orphans_seconds
        self._compacted_at = self._cleaned_at = float("-inf")
        self._started_at = float("inf")

    def due(self, now: float) -> MaintenanceWork:
        """Return the work that is due at a monotonic time, and mark it as done."""
        self._started_at = min(self._started_at, now)
        is_compacting = bool(self._compaction_s) and now - self._compacted_at >= self._compaction_s
        work = MaintenanceWork(
            is_compacting=is_compacting,
            is_rewriting_old_days=is_compacting and now - self._started_at >= _OLD_DAYS_AFTER_S,
            is_removing_orphans=bool(self._orphans_s) and now - self._cleaned_at >= self._orphans_s,
        )
        if work.is_compacting:
            self._compacted_at = now
        if work.is_removing_orphans:
            self._cleaned_at = now
        return work


class MaintenanceThread:
    """Runs maintenance on a schedule. The first run waits one interval, to keep the start fast.

    A full disk brings the next run forward. A table that gains many files is compacted in between.
    """

    def __init__(self, settings: JobSettings, counters: Counters) -> None:
        self._settings = settings
        self._runner = MaintenanceRunner(settings, counters)
        self._schedule = WorkSchedule(settings)
        self._verification = DailyVerification(settings, counters, now_s=time.time())
        self._recent = RecentChecks(settings.tables(), counters, now_ns=time.time_ns())
        self._assets = AssetUpkeep(settings, counters, now_ns=time.time_ns())
        self._counters = counters
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name=MAINTENANCE, daemon=True)
        self._thread.start()

    def warnings(self) -> list[str]:
        """Return the warnings of maintenance and daily verification, for ``relay status``."""
        return [*self._runner.warnings, *self._verification.warnings, *self._recent.warnings, *self._assets.warnings]

    def close(self) -> None:
        """Stop the thread, abandoning any group of files that is being rewritten."""
        self._closing.set()
        self._thread.join(timeout=10.0)
        self._verification.close()

    def _run(self) -> None:
        interval_s = self._settings.maintenance_expiry_seconds
        due_s = time.monotonic() + interval_s
        urgent_s = 0.0
        count_s = 0.0
        while not self._closing.wait(min(interval_s, _POLL_S)):
            # Release the memory that compaction has freed. Otherwise micro-batches would touch its pages again one by
            # one.
            pa.default_memory_pool().release_unused()
            if self._settings.maintenance_compaction_seconds and time.monotonic() >= count_s:
                self._runner.compact_crowded_tables(stopping=self._closing)
                count_s = time.monotonic() + _COUNT_FILES_EVERY_S
            self._verification.poll(time.time())
            self._recent.poll(time.time_ns(), stopping=self._closing)
            self._assets.poll(time.time_ns(), stopping=self._closing)
            now_s = time.monotonic()
            if now_s < due_s and not (now_s >= urgent_s and self._runner.is_disk_full()):
                continue
            try:
                self._runner.run(self._schedule.due(time.monotonic()), stopping=self._closing)
            except Exception:  # noqa: BLE001 - a dead thread would let files and snapshots grow unnoticed
                self._counters.add("maintenance.failures")
                _LOG.exception("maintenance_turn_failed")
            due_s = time.monotonic() + interval_s
            urgent_s = time.monotonic() + _FULL_DISK_EVERY_S
        self._runner.close()
        self._recent.close()
        self._assets.close()


def run_maintenance_loop(settings: JobSettings, *, stopping: threading.Event) -> int:
    """Run on a schedule until ``stopping`` is set; return the exit code.

    Needs no Spark session.

    Raises:
        SettingsError: another process does maintenance on the same checkpoint folder.
    """
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stopping.set())
    counters = Counters()
    lock = lock_checkpoints(settings.checkpoint_folder, job=MAINTENANCE)
    maintenance = MaintenanceThread(settings, counters)
    status = StatusServer(
        address=settings.status_address,
        hosts=settings.status_hosts,
        keys=settings.open_keys(),
        port=settings.status_port,
        counters=counters,
        status=lambda: {"ready": not stopping.is_set(), "jobs": [MAINTENANCE], "warnings": maintenance.warnings()},
    )
    try:
        stopping.wait()
    finally:
        maintenance.close()
        status.close()
        lock.close()
    return 0


def maintain_once(settings: JobSettings, *, stopping: threading.Event) -> int:
    """Run all maintenance once; return the exit code, 1 if a step failed.

    Raises:
        SettingsError: another process does maintenance on the same checkpoint folder.
    """
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stopping.set())
    counters = Counters()
    lock = lock_checkpoints(settings.checkpoint_folder, job=MAINTENANCE)
    maintenance_runner = MaintenanceRunner(settings, counters)
    try:
        has_succeeded = maintenance_runner.run(MaintenanceWork(is_rewriting_old_days=True), stopping=stopping)
    finally:
        maintenance_runner.close()
        lock.close()
    _LOG.info("maintenance_done", **{name.replace(".", "_"): count for name, count in counters.snapshot().items()})
    return 0 if has_succeeded else 1


def print_plan(settings: JobSettings, *, report: Callable[[str], None]) -> int:
    """Print what a run would do, one line for each table; return the exit code.

    Raises:
        RetryableError: the tables are unavailable.
    """
    maintenance_runner = MaintenanceRunner(settings, Counters())
    try:
        for table in maintenance_runner.plans():
            report(
                f"market.{table.name}: {table.small_files} of {table.files} files become {table.files_after}; "
                f"{table.snapshots_old} of {table.snapshots} snapshots expire; {table.orphans} orphans "
                f"({table.orphan_bytes / 1e6:.1f} MB) are removed; {table.manifests} manifests stay"
            )
    finally:
        maintenance_runner.close()
    return 0
