"""Removes rows from the tables beside the running jobs, by replacing the files that hold them."""

from __future__ import annotations

import contextlib
import uuid
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

import pyarrow as pa
from pyiceberg.expressions import BooleanExpression
from pyiceberg.manifest import DataFile
from pyiceberg.table import FileScanTask, Table

from relay.errors import RetryableError
from relay.tables.catalog import TableSettings, ensure_tables, existing_table, open_catalog, storage_errors
from relay.tables.commits.file_changes import FileChange, FilesGoneError
from relay.tables.commits.file_rewrites import rewritten
from relay.tables.commits.priority_lock import hold_priority_lock
from relay.tables.commits.scan_cache import plan_files
from relay.tables.commits.transaction import commit
from relay.tables.commits.windows import ManifestWindow, matching_windows
from relay.tables.iceberg.claims import evidence_commits
from relay.tables.iceberg.commit_order import follows_properties
from relay.tables.schema import COVERAGE_TABLE, SERIES_TABLES, SPANS_TABLE
from relay.tables.store.bulk import BULK_WRITE_PROPERTY
from relay.tables.upkeep.dead_files import DeadFiles
from relay.tables.upkeep.reclaim import reclaim_disk_space

__all__ = ["Removal", "TableRewriter"]

_TRIES = 20
_FILES_PER_COMMIT = 100


class Removal(NamedTuple):
    """The rows to remove from one table.

    Attributes:
        matching: selects the files that may hold such rows.
        keep: returns what stays of a file's rows.
        is_gone: whether a file is dropped unread.
    """

    matching: BooleanExpression
    keep: Callable[[pa.Table], pa.Table]
    is_gone: Callable[[DataFile], bool] = lambda _: False


class TableRewriter:
    """Opens the catalog, and creates or upgrades the tables.

    Args:
        room_bytes: if disk space is low, about how many bytes to rewrite at a time. After each part, the replaced files
            and the table's earlier snapshots are deleted to free space.
        is_dry_run: leave a commit that has lost a file as it is.
    """

    def __init__(self, settings: TableSettings, *, room_bytes: int | None = None, is_dry_run: bool = False) -> None:
        self._room_bytes = room_bytes
        self._dead = defaultdict[str, DeadFiles](DeadFiles)
        self._catalog = open_catalog(settings)
        with storage_errors("creating the tables"):
            ensure_tables(self._catalog, rolls_back=not is_dry_run)

    def close(self) -> None:
        """Close the catalog's connections."""
        self._catalog.close()

    def _remove(self, removals: Mapping[str, Removal], *, is_due: Callable[[Table], bool] = lambda _: True) -> None:
        """Remove rows, by table. Nothing is committed to a version of a table for which ``is_due`` is False."""
        # The evidence goes first: rows without it are only unproved, but evidence without rows is false.
        for name in sorted(removals, key=lambda name: name not in (COVERAGE_TABLE, SPANS_TABLE)):
            for window in self._windows(name, removals[name]):
                self._rewrite(window, removals[name], is_due)

    def _windows(self, name: str, removal: Removal) -> list[ManifestWindow]:
        if name not in SERIES_TABLES:
            # Process these tables as one window: they have few files, and a merge may move a span to another window
            # meanwhile.
            return [ManifestWindow(name, None, (), is_closed=False)]
        with storage_errors(f"removing rows from market.{name}"):
            return matching_windows(self._table(name), removal.matching)

    def _rewrite(self, window: ManifestWindow, removal: Removal, is_due: Callable[[Table], bool]) -> None:
        """Remove rows from a window. Files are rewritten before the commit starts, so as not to hold up a busy job."""
        name = window.table
        planned = set[str]()
        clean = set[str]()

        def plan(table: Table) -> list[FileScanTask]:
            tasks = plan_files(table.scan(removal.matching), window.at(table).manifests)
            return [task for task in tasks if task.file.file_path not in clean]

        def replace(table: Table, tasks: Sequence[FileScanTask]) -> bool:
            for part in self._batch_files_per_commit(tasks, removal):
                try:
                    old, new = rewritten(table, part, removal.keep, removal.is_gone)
                except FileNotFoundError:
                    if self._room_bytes is None:
                        raise
                    # A job has replaced the file since it was listed, and reclaiming disk space after an earlier part
                    # has deleted it.
                    return False
                if old and not self._commit(name, old=old, new=new, is_due=is_due):
                    return False
                if old and self._room_bytes is not None:
                    reclaim_disk_space(self._catalog, name, self._dead[name])
                clean.update(file.file_path for file in (*new, *(task.file for task in part)))
            return True

        for tries in range(_TRIES):
            with storage_errors(f"removing rows from market.{name}"):
                # A job may replace its newest files with every commit, so a retry rewrites those under the priority
                # lock.
                with hold_priority_lock(self._catalog, name) if tries else contextlib.nullcontext():
                    table = self._table(name)
                    if not is_due(table):
                        return
                    tasks = plan(table)
                    newest = {task.file.file_path for task in tasks} - planned if tries else set()
                    planned.update(task.file.file_path for task in tasks)
                    if not replace(table, [task for task in tasks if task.file.file_path in newest]):
                        continue
                if replace(table, [task for task in tasks if task.file.file_path not in newest]):
                    return
        raise RetryableError(f"other writers kept changing market.{name}; try again, or stop the platform first")

    def _batch_files_per_commit(self, tasks: Sequence[FileScanTask], removal: Removal) -> Iterator[list[FileScanTask]]:
        """Yield the files of one commit at a time."""
        part: list[FileScanTask] = []
        part_bytes = 0
        for task in tasks:
            written_bytes = (
                0 if self._room_bytes is None or removal.is_gone(task.file) else task.file.file_size_in_bytes
            )
            if len(part) == _FILES_PER_COMMIT or (part and part_bytes + written_bytes > (self._room_bytes or 0)):
                yield part
                part = []
                part_bytes = 0
            part.append(task)
            part_bytes += written_bytes
        if part:
            yield part

    def _commit(
        self,
        name: str,
        *,
        properties: Mapping[str, str] | None = None,
        unset: Collection[str] = (),
        old: Sequence[DataFile] = (),
        new: Sequence[DataFile] = (),
        is_due: Callable[[Table], bool] = lambda _: True,
    ) -> bool:
        """Commit files and properties. Return False instead if ``is_due`` is false or an old file was replaced."""
        # Create a snapshot even without files, because only a new snapshot makes a concurrent commit fail.
        change = FileChange(new, old)
        # Make streaming writers filter again only if properties change, since those decide which rows they accept.
        marked = {**(properties or {}), BULK_WRITE_PROPERTY: uuid.uuid4().hex} if properties or unset else {}

        def attempt(table: Table) -> bool:
            with contextlib.suppress(FilesGoneError):
                if is_due(table):
                    follows = follows_properties(table.metadata, evidence_commits(self._catalog, name) if old else {})
                    change.commit(table, {}, properties=marked | follows, unset=unset)
                    return True
            change.discard(table)
            return False

        return commit(self._catalog, name, attempt)

    def _table(self, name: str) -> Table:
        return existing_table(self._catalog, name)
