"""One maintenance run: for each table merging of evidence, compaction and manifests, then expiry and orphan removal.

In this order, each step cleans up after the previous one: compaction leaves snapshots that refer to the old files, and
expiring them leaves files that no snapshot refers to. A step that conflicts with a writer is retried in a later run.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import structlog

from relay.disk.room import SpaceNeed, has_room
from relay.errors import RelayError
from relay.model.periods import SECOND_NS
from relay.observability import Counters
from relay.tables.errors import DamagedFileError
from relay.tables.schema import COVERAGE_TABLE, OHLC_TABLE, SERIES_TABLES
from relay.tables.upkeep.deletion import TableDeleter
from relay.tables.upkeep.maintenance import (
    Compacted,
    CompactionRules,
    MaintenancePlan,
    SettledWindows,
    TableMaintenance,
    resolve_table_names,
)
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.upkeep.deletion.cleanup import clean_up_deletions
from spark_jobs.upkeep.deletion.refetches import fetch_recordings
from spark_jobs.upkeep.deletion.retention import expire_rows
from spark_jobs.upkeep.deletion.room import data_root_of, low_disk_write_limit_bytes

__all__ = ["MaintenanceRunner", "MaintenanceWork"]

_LOG = structlog.get_logger(__name__)
_MEBIBYTE = 2**20
_ROWS_MAX = 1_000_000
_ROWS_MIN = 250_000
_ROWS_A_MEBIBYTE = _ROWS_MAX // 32
"""The row limit of a compacted file, per MiB of target size. Compaction needs about 300 bytes of memory a row."""
_DAMAGED_SHOWN = 3
_NEW_FILES_MAX = dict.fromkeys(SERIES_TABLES, 1_000) | dict.fromkeys((OHLC_TABLE, COVERAGE_TABLE), 100)
"""A table that has gained this many files, as in a back-fill, is compacted at once.

Bars and their coverage have no ticker buckets, so a read of one market opens most of their files.
"""
_EXPIRED_SNAPSHOTS_MIN = 20
"""On an object store, the fewest old snapshots worth an expiry commit, except in the run that removes orphans."""


@dataclass(frozen=True, slots=True)
class MaintenanceWork:
    """What a run does besides expiring snapshots."""

    is_compacting: bool = True
    is_removing_orphans: bool = True
    is_rewriting_old_days: bool = False


class MaintenanceRunner:
    """Runs maintenance, or reports what a run would do.

    Args:
        counters: receives the ``maintenance.…`` metrics.
        now: the present time in UTC.
    """

    def __init__(
        self,
        settings: JobSettings,
        counters: Counters,
        *,
        now: Callable[[], datetime] = lambda: datetime.now(UTC),
    ) -> None:
        self._settings = settings
        self._counters = counters
        self._now = now
        self._settled = SettledWindows(_journal_path(settings, "settled.json"))
        self._lake: TableMaintenance | None = None
        self._retention_warnings: list[str] = []
        self._damaged: dict[str, list[str]] = {}
        self._fewest_files: dict[str, int] = {}
        """By table, since its last compaction."""
        counters.add("maintenance.failures", 0)
        counters.add("maintenance.retention.held", 0)
        self._names = resolve_table_names(settings.maintenance_tables)
        self._rules = CompactionRules(
            target_file_bytes=settings.maintenance_target_file_mebibytes * _MEBIBYTE,
            small_file_bytes=settings.maintenance_small_file_mebibytes * _MEBIBYTE,
            small_files_min=settings.maintenance_small_files_min,
            rows_max=min(_ROWS_MAX, max(_ROWS_MIN, settings.maintenance_target_file_mebibytes * _ROWS_A_MEBIBYTE)),
        )

    @property
    def warnings(self) -> list[str]:
        """The last run's warnings: retention that needs the operator's confirmation, and damaged files."""
        return [*self._retention_warnings, *(line for name in self._names for line in self._damaged.get(name, ()))]

    def run(self, work: MaintenanceWork, *, stopping: threading.Event) -> bool:
        """Run once; return whether every step succeeded.

        A failure is counted and logged, and does not stop the other steps and tables.
        """
        started = time.monotonic_ns()
        self._counters.add("maintenance.compactions.begun", int(work.is_compacting))
        has_succeeded = self._apply_deletions()
        steps: dict[str, Callable[[str, MaintenanceWork], None]] = {
            "evidence": partial(self._merge_evidence, stopping=stopping),
            "compaction": partial(self._compact, stopping=stopping),
            "old days": partial(self._rewrite_old_days, stopping=stopping),
            "damage": self._record_damaged_files,
            "manifests": partial(self._tidy_manifests, stopping=stopping),
            "expiry": self._expire_snapshots,
            "orphans": self._remove_orphans,
        }
        if self.is_disk_full():
            # On a full disk, only reclaim space, because the other steps have to write files.
            steps = {"reclaiming": self._reclaim_disk_space}
        for name in self._names:
            for label, step in steps.items():
                if stopping.is_set():
                    break
                has_succeeded &= self._try_step(label, name, partial(step, name, work))
        self._counters.add("maintenance.compactions.ended", int(work.is_compacting))
        self._counters.add("maintenance.turns")
        self._counters.set("maintenance.turn.last_ms", (time.monotonic_ns() - started) // 1_000_000)
        return has_succeeded

    def compact_crowded_tables(self, *, stopping: threading.Event) -> None:
        """Compact the tables that have gained many files since their last compaction."""
        if self.is_disk_full():
            return
        for name in filter(_NEW_FILES_MAX.__contains__, self._names):
            # The next run reports a table that cannot be opened.
            with suppress(RelayError):
                count = self._open_lake().count_data_files(name)
                self._fewest_files[name] = min(count, self._fewest_files.get(name, count))
                if count - self._fewest_files[name] >= _NEW_FILES_MAX[name] and not stopping.is_set():
                    self._fewest_files[name] = count
                    compact = partial(self._compact, name, MaintenanceWork(), stopping=stopping)
                    self._try_step("compaction", name, compact)

    def is_disk_full(self) -> bool:
        """Return whether the disk is so full that the feeds have stopped writing, or are about to."""
        return not has_room(data_root_of(self._settings), SpaceNeed.SPILL)

    def plans(self) -> Iterator[MaintenancePlan]:
        """Yield what a run would do to each table, without changing anything.

        Raises:
            RetryableError: the tables are unavailable.
        """
        now = self._now()
        settings = self._settings
        for name in self._names:
            plan = self._open_lake().plan(
                name,
                self._rules,
                closed_before_ns=self._closed_before_ns(now),
                now_ns=int(now.timestamp()) * SECOND_NS,
                snapshots_before=now - settings.snapshot_age(),
                snapshots_max=settings.snapshots_max,
                orphans_before=now - timedelta(hours=settings.maintenance_orphan_hours),
            )
            if plan is not None:
                yield plan

    def close(self) -> None:
        """Close the catalog; the next run opens it again."""
        lake = self._lake
        self._lake = None
        if lake is not None:
            lake.close()

    def _try_step(self, label: str, name: str, step: Callable[[], None]) -> bool:
        """Return whether a step has succeeded. A failure is counted and logged."""
        try:
            step()
        except Exception as error:  # noqa: BLE001 - a damaged file must not keep other steps and tables waiting
            self._counters.add("maintenance.failures")
            code = error.code if isinstance(error, RelayError) else ""
            text = f"{type(error).__name__}: {error}"[:500]
            _LOG.warning("maintenance_failed", table=name, step=label, error_code=code, error=text)
            self.close()
            return False
        return True

    def _apply_deletions(self) -> bool:
        now_ns = int(self._now().timestamp()) * SECOND_NS
        room_bytes = low_disk_write_limit_bytes(self._settings) if self.is_disk_full() else None
        try:
            with closing(TableDeleter(self._settings.tables(), room_bytes=room_bytes)) as tables:
                clean_up_deletions(tables, partial(fetch_recordings, self._settings), now_ns=now_ns)
                self._retention_warnings = expire_rows(tables, self._settings.keep_days, now_ns=now_ns)
                self._counters.set("maintenance.retention.held", len(self._retention_warnings))
        except RelayError as error:
            self._counters.add("maintenance.failures")
            _LOG.warning("maintenance_failed", step="retention", error_code=error.code, error=str(error)[:500])
            return False
        return True

    def _merge_evidence(self, name: str, work: MaintenanceWork, *, stopping: threading.Event) -> None:
        if not work.is_compacting:
            return
        now_ns = int(self._now().timestamp()) * SECOND_NS
        if saved := self._open_lake().merge_evidence(name, now_ns=now_ns, stopping=stopping):
            _LOG.info("evidence_merged", table=name, rows_saved=saved)

    def _tidy_manifests(self, name: str, _work: MaintenanceWork, *, stopping: threading.Event) -> None:
        closed_before_ns = self._closed_before_ns(self._now())
        if replaced := self._open_lake().tidy_manifests(name, closed_before_ns=closed_before_ns, stopping=stopping):
            _LOG.info("manifests_rewritten", table=name, count=replaced)

    def _compact(self, name: str, work: MaintenanceWork, *, stopping: threading.Event) -> None:
        if not work.is_compacting:
            return
        now = self._now()
        closed_before_ns = self._closed_before_ns(now)
        now_ns = int(now.timestamp()) * SECOND_NS
        done = self._open_lake().compact(
            name, self._rules, closed_before_ns=closed_before_ns, stopping=stopping, now_ns=now_ns
        )
        self._count_compaction(name, done)
        self._fewest_files[name] = self._open_lake().count_data_files(name)

    def _rewrite_old_days(self, name: str, work: MaintenanceWork, *, stopping: threading.Event) -> None:
        if not work.is_rewriting_old_days:
            return
        closed_before_ns = self._closed_before_ns(self._now())
        done = self._open_lake().rewrite_old_days(
            name, self._rules, closed_before_ns=closed_before_ns, stopping=stopping
        )
        self._count_compaction(name, done)

    def _record_damaged_files(self, name: str, _work: MaintenanceWork) -> None:
        found = self._open_lake().damaged_files(name)
        self._damaged[name] = [str(DamagedFileError(one.location, one.problem)) for one in found[:_DAMAGED_SHOWN]]

    def _count_compaction(self, name: str, done: Compacted) -> None:
        self._counters.add("maintenance.files.compacted", done.files_before)
        self._counters.add("maintenance.files.written", done.files_after)
        self._counters.add("maintenance.rows.rewritten", done.rows)
        self._counters.add("maintenance.conflicts", done.conflicts)
        self._counters.add("maintenance.files.given_up", done.files_given_up)
        if done.files_before or done.files_given_up:
            _LOG.info(
                "files_compacted",
                table=name,
                before=done.files_before,
                after=done.files_after,
                rows=done.rows,
                commits=done.commits,
                conflicts=done.conflicts,
                given_up=done.files_given_up,
            )

    def _expire_snapshots(self, name: str, work: MaintenanceWork) -> None:
        self._counters.add("maintenance.files.removed", self._open_lake().remove_dead_files(name, now=self._now()))
        older_than = self._now() - self._settings.snapshot_age()
        self._open_lake().release_pinned_snapshots(name, older_than=older_than)
        expired = self._open_lake().expire(
            name,
            older_than=older_than,
            count_max=self._settings.snapshots_max,
            at_least=1 if work.is_removing_orphans or self._settings.has_local_tables else _EXPIRED_SNAPSHOTS_MIN,
            now=self._now() if self._settings.maintenance_orphans_seconds else None,
        )
        if expired:
            self._counters.add("maintenance.snapshots.expired", expired)
            _LOG.info("snapshots_expired", table=name, count=expired)

    def _reclaim_disk_space(self, name: str, _work: MaintenanceWork) -> None:
        if removed := self._open_lake().reclaim_disk_space(name):
            self._counters.add("maintenance.files.removed", removed)
            _LOG.info("space_reclaimed", table=name, files=removed)

    def _remove_orphans(self, name: str, work: MaintenanceWork) -> None:
        if not work.is_removing_orphans:
            return
        older_than = self._now() - timedelta(hours=self._settings.maintenance_orphan_hours)
        removed = self._open_lake().remove_orphans(name, older_than=older_than)
        self._counters.add("maintenance.orphans.removed", removed.files)
        self._counters.add("maintenance.orphans.bytes", removed.size_bytes)
        if removed.files:
            _LOG.info("orphans_removed", table=name, files=removed.files, bytes=removed.size_bytes)

    def _closed_before_ns(self, now: datetime) -> int:
        closed = now - timedelta(hours=self._settings.maintenance_open_day_hours)
        return int(closed.timestamp()) * SECOND_NS

    def _open_lake(self) -> TableMaintenance:
        if self._lake is None:
            journals = _journal_path(self._settings, "dead-files")
            self._lake = TableMaintenance(self._settings.tables(), journals=journals, settled=self._settled)
        return self._lake


def _journal_path(settings: JobSettings, name: str) -> Path | None:
    """Return the path for state that maintenance keeps between runs; None if checkpoints are on an object store."""
    return None if "://" in settings.checkpoint_folder else Path(settings.checkpoint_folder, name)
