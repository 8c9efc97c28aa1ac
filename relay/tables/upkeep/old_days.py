"""Gradually rewrites finished days and months, until each file is fully compressed and has checksums.

This is needed for files from older releases, imports and other engines, and for partitions with too few files to be
compacted.
"""

from __future__ import annotations

import threading
from collections.abc import Collection, Iterator
from dataclasses import replace

from pyiceberg.catalog import Catalog
from pyiceberg.table import FileScanTask, Table

from relay.tables.catalog import open_table, storage_errors
from relay.tables.commits.manifests import WindowScheme
from relay.tables.commits.windows import ManifestWindow, windows_of
from relay.tables.iceberg.data_files import has_compact_name
from relay.tables.upkeep.compaction import Compacted, CompactionRules, SmallFile, due_groups, merge_groups, small_files
from relay.tables.upkeep.settled import SettledWindows

__all__ = ["rewrite_old_days"]

_STEP = "old days"


def rewrite_old_days(
    catalog: Catalog,
    name: str,
    rules: CompactionRules,
    *,
    closed_before_ns: int,
    stopping: threading.Event,
    settled: SettledWindows,
    skipped: Collection[str] = (),
) -> Compacted:
    """Rewrite about ``rules.old_bytes_max`` of a table's files, the newest first.

    Arguments and errors as for :func:`relay.tables.upkeep.compaction.compact`.
    """
    done = Compacted()
    with storage_errors(f"rewriting old days of market.{name}"):
        table = open_table(catalog, name)
        if table is None or WindowScheme.of(table.spec()).place is None:
            return done
        chosen = []
        bytes_left = rules.old_bytes_max
        for window in windows_of(table, closed_before_ns):
            if bytes_left <= 0 or stopping.is_set():
                break
            if settled.has(_STEP, window, rules):
                continue
            groups, is_idle = due_groups(_finished_files(table, window, rules, closed_before_ns), rules, skipped)
            if is_idle:
                settled.add(_STEP, window, rules)
            for group in reversed(groups):
                if bytes_left > 0:
                    chosen.append(group)
                    bytes_left -= sum(task.file.file_size_in_bytes for task in group)
        merge_groups(catalog, table, chosen, rules, done, stopping)
    return done


def _finished_files(
    table: Table, window: ManifestWindow, rules: CompactionRules, closed_before_ns: int
) -> Iterator[tuple[SmallFile, FileScanTask]]:
    calendar = WindowScheme.of(table.spec())._replace(width=1)
    for file, task in small_files(table, window, closed_before_ns=closed_before_ns):
        stored = task.file
        is_closed = calendar.end_ns(calendar.file_day_or_month(stored)) <= closed_before_ns
        # A file is read whole, which must take no more memory than compaction.
        fits = file.rows <= rules.rows_max and file.size_bytes <= rules.target_file_bytes
        if is_closed and fits and stored.spec_id == table.metadata.default_spec_id:
            yield replace(file, files_min=2 if has_compact_name(file.path) else 1), task
