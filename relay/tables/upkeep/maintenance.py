"""The maintenance job's interface to the tables: compaction, tidying, snapshot expiry and orphan removal."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from pathlib import Path

from pyiceberg.manifest import DataFile

from relay.errors import SettingsError
from relay.model.periods import DAY_NS, HOUR_NS
from relay.tables.catalog import TableSettings, open_catalog, open_table, storage_errors
from relay.tables.commits.windows import windows_of
from relay.tables.iceberg.checked_scans import checked_manifests
from relay.tables.read.damage import FileVerdict, recheck_damaged_files
from relay.tables.schema import COVERAGE_TABLE, SPANS_TABLE, TABLE_COLUMNS
from relay.tables.upkeep.compaction import (
    COMPACTED_TABLES,
    Compacted,
    CompactionRules,
    compact,
    plan_merge_groups,
    small_files,
)
from relay.tables.upkeep.dead_files import DeadFiles
from relay.tables.upkeep.expiry import expirable_snapshots, expire_snapshots
from relay.tables.upkeep.old_days import rewrite_old_days
from relay.tables.upkeep.orphans import find_orphans, remove_orphans
from relay.tables.upkeep.reclaim import reclaim_disk_space, release_pinned_snapshots
from relay.tables.upkeep.settled import SettledWindows
from relay.tables.upkeep.tidying import merge_coverage, merge_spans, tidy_manifests

__all__ = [
    "MAINTAINED_TABLES",
    "Compacted",
    "CompactionRules",
    "MaintenancePlan",
    "RemovedFiles",
    "SettledWindows",
    "TableMaintenance",
    "resolve_table_names",
]

MAINTAINED_TABLES = tuple(TABLE_COLUMNS)
"""Names of the tables that are maintained."""


@dataclass(frozen=True, slots=True)
class RemovedFiles:
    """Files that were removed."""

    files: int = 0
    size_bytes: int = 0


@dataclass(frozen=True, slots=True)
class MaintenancePlan:
    """The maintenance work that a table needs.

    Attributes:
        files, small_files: how many current data files are eligible for compaction, and how many would be merged.
        files_after: how many files the merged ones would become.
        snapshots, snapshots_old: how many snapshots the table has, and how many would expire.
        manifests: the number of manifests in the current snapshot.
        orphans, orphan_bytes: files that would be removed.
    """

    name: str
    files: int
    small_files: int
    files_after: int
    snapshots: int
    snapshots_old: int
    manifests: int
    orphans: int
    orphan_bytes: int


class TableMaintenance:
    """Runs maintenance steps, one table at a time. Its commits tolerate concurrent writers. Not thread-safe.

    Args:
        journals: a folder for the lists of dead files, so that they outlast this object.
        settled: the time windows in which earlier runs have found no work.

    Raises:
        RetryableError: the catalog does not answer.
    """

    def __init__(
        self, settings: TableSettings, *, journals: Path | None = None, settled: SettledWindows | None = None
    ) -> None:
        self._catalog = open_catalog(settings)
        self._seen: dict[str, str] = {}
        self._settled = settled or SettledWindows()
        self._damaged = defaultdict[str, dict[str, DataFile]](dict)
        self._spans_merged_on: int | None = None
        self._journals = journals
        self._dead: dict[str, DeadFiles] = {}

    def compact(
        self, name: str, rules: CompactionRules, *, closed_before_ns: int, stopping: threading.Event, now_ns: int = 0
    ) -> Compacted:
        """Compact small files; a table without a commit since the last run is skipped.

        Arguments and errors as for :func:`relay.tables.upkeep.compaction.compact`.
        """
        if name not in COMPACTED_TABLES:
            return Compacted()
        # A day or an hour that has closed since also creates work, so both are part of the cache key.
        seen = f"{self._head_snapshot_id(name)} {closed_before_ns // (DAY_NS)} {now_ns // (HOUR_NS)}"
        if self._seen.get(name) == seen:
            return Compacted()
        done = compact(
            self._catalog,
            name,
            rules,
            closed_before_ns=closed_before_ns,
            stopping=stopping,
            now_ns=now_ns,
            settled=self._settled,
            skipped=self._damaged[name],
        )
        self._damaged[name] |= done.damaged
        if not done.commits and not stopping.is_set():
            self._seen[name] = seen
        return done

    def rewrite_old_days(
        self, name: str, rules: CompactionRules, *, closed_before_ns: int, stopping: threading.Event
    ) -> Compacted:
        """See :func:`relay.tables.upkeep.old_days.rewrite_old_days`."""
        if name not in COMPACTED_TABLES:
            return Compacted()
        done = rewrite_old_days(
            self._catalog,
            name,
            rules,
            closed_before_ns=closed_before_ns,
            stopping=stopping,
            settled=self._settled,
            skipped=self._damaged[name],
        )
        self._damaged[name] |= done.damaged
        return done

    def count_data_files(self, name: str) -> int:
        """Return the number that the table's newest commit states; 0 if it states none."""
        with storage_errors(f"opening market.{name}"):
            table = open_table(self._catalog, name)
        snapshot = table.current_snapshot() if table is not None else None
        return int(snapshot.summary.get("total-data-files") or 0) if snapshot and snapshot.summary else 0

    def damaged_files(self, name: str) -> list[FileVerdict]:
        """Return the files that were found damaged or lost, and have been neither restored nor set aside since."""
        if not self._damaged[name]:
            return []
        with storage_errors(f"checking files of market.{name}"):
            table = open_table(self._catalog, name)
            found = [] if table is None else recheck_damaged_files(table, self._damaged[name].values())
        self._damaged[name] = {one.location: self._damaged[name][one.location] for one in found}
        return found

    def merge_evidence(self, name: str, *, now_ns: int, stopping: threading.Event) -> int:
        """Merge rows of coverage, or once a day of spans; return by how many rows the table has shrunk."""
        if name == COVERAGE_TABLE:
            return merge_coverage(self._catalog, now_ns=now_ns, stopping=stopping)
        day = now_ns // (DAY_NS)
        if name != SPANS_TABLE or self._spans_merged_on == day:
            return 0
        saved = merge_spans(self._catalog, now_ns=now_ns, settled=self._settled)
        self._spans_merged_on = day
        return saved

    def tidy_manifests(self, name: str, *, closed_before_ns: int, stopping: threading.Event) -> int:
        """See :func:`relay.tables.upkeep.tidying.tidy_manifests`."""
        return tidy_manifests(
            self._catalog, name, closed_before_ns=closed_before_ns, stopping=stopping, settled=self._settled
        )

    def expire(
        self, name: str, *, older_than: datetime, count_max: int, at_least: int = 1, now: datetime | None = None
    ) -> int:
        """Expire old snapshots. With ``now``, their files are scheduled for :meth:`remove_dead_files`."""
        note = None if now is None else partial(self._dead_file_tracker(name).note, now=now)
        return expire_snapshots(
            self._catalog, name, older_than=older_than, count_max=count_max, at_least=at_least, on_expired=note
        )

    def remove_dead_files(self, name: str, *, now: datetime) -> int:
        """Remove the files of the snapshots that expired some minutes ago; return how many."""
        with storage_errors(f"removing dead files of market.{name}"):
            table = open_table(self._catalog, name) if self._dead_file_tracker(name).is_due(now) else None
            return 0 if table is None else self._dead_file_tracker(name).remove(table, now)

    def release_pinned_snapshots(self, name: str, *, older_than: datetime) -> None:
        """See :func:`relay.tables.upkeep.reclaim.release_pinned_snapshots`."""
        release_pinned_snapshots(self._catalog, name, older_than=older_than)

    def reclaim_disk_space(self, name: str) -> int:
        """See :func:`relay.tables.upkeep.reclaim.reclaim_disk_space`."""
        return reclaim_disk_space(self._catalog, name, self._dead_file_tracker(name))

    def remove_orphans(self, name: str, *, older_than: datetime) -> RemovedFiles:
        """Remove what no snapshot names; see :func:`relay.tables.upkeep.orphans.find_orphans`."""
        found = find_orphans(self._catalog, name, older_than=older_than, settled=self._settled)
        files = remove_orphans(self._catalog, name, found)
        return RemovedFiles(files, sum(orphan.size_bytes for orphan in found) if files else 0)

    def plan(
        self,
        name: str,
        rules: CompactionRules,
        *,
        closed_before_ns: int,
        snapshots_before: datetime,
        snapshots_max: int,
        orphans_before: datetime,
        now_ns: int = 0,
    ) -> MaintenancePlan | None:
        """Return the work that a table needs, without doing it; None if the table does not exist."""
        with storage_errors(f"looking at market.{name}"):
            table = open_table(self._catalog, name)
            if table is None:
                return None
            snapshot = table.current_snapshot()
            windows = windows_of(table) if name in COMPACTED_TABLES else []
            file_count = 0
            group_sizes: list[int] = []
            for window in windows:
                found = small_files(table, window, closed_before_ns=closed_before_ns, now_ns=now_ns)
                files = [file for file, _ in found]
                file_count += len(files)
                group_sizes += map(len, plan_merge_groups(files, rules))
            old = expirable_snapshots(table, older_than=snapshots_before, count_max=snapshots_max)
            manifests = len(checked_manifests(snapshot, table.io)) if snapshot is not None else 0
        orphans = find_orphans(self._catalog, name, older_than=orphans_before)
        return MaintenancePlan(
            name,
            files=file_count,
            small_files=sum(group_sizes),
            files_after=len(group_sizes),
            snapshots=len(table.metadata.snapshots),
            snapshots_old=len(old),
            manifests=manifests,
            orphans=len(orphans),
            orphan_bytes=sum(orphan.size_bytes for orphan in orphans),
        )

    def close(self) -> None:
        """Close the catalog's connections."""
        self._catalog.close()

    def _dead_file_tracker(self, name: str) -> DeadFiles:
        if name not in self._dead:
            self._dead[name] = DeadFiles(None if self._journals is None else self._journals / f"{name}.json")
        return self._dead[name]

    def _head_snapshot_id(self, name: str) -> str:
        with storage_errors(f"opening market.{name}"):
            table = open_table(self._catalog, name)
        snapshot = table.current_snapshot() if table is not None else None
        return str(snapshot.snapshot_id) if snapshot is not None else ""


def resolve_table_names(names: Sequence[str]) -> tuple[str, ...]:
    """Return the named tables in maintenance order, or all if none is named.

    Raises:
        SettingsError: there is no table of that name.
    """
    unknown = [name for name in names if name not in MAINTAINED_TABLES]
    if unknown:
        raise SettingsError(
            f"expected tables to maintain out of {', '.join(MAINTAINED_TABLES)}, got {', '.join(unknown)}"
        )
    return tuple(name for name in MAINTAINED_TABLES if not names or name in names)
