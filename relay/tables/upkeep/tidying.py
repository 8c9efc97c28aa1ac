"""Keeps metadata and evidence from growing over time: merges evidence rows, and groups and completes manifests.

Each step is one swap of files or manifests. A step that another writer has overtaken waits for the next run.
"""

from __future__ import annotations

import logging
import threading
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.catalog import Catalog
from pyiceberg.expressions.parser import parse
from pyiceberg.manifest import DataFile, ManifestContent, ManifestFile
from pyiceberg.table import FileScanTask, Table

from relay.model.books.uncertain_ranges import OUTSIDE
from relay.model.kinds.registry import KINDS
from relay.model.periods import DAY_NS, HOUR_NS
from relay.tables.catalog import DamagedTableError, open_table, storage_errors
from relay.tables.commits.file_changes import FULL_ENTRIES, FileChange, FilesGoneError
from relay.tables.commits.file_rewrites import file_rows
from relay.tables.commits.manifests import (
    WindowScheme,
    file_name,
    live_file_count,
    named,
    summaries_in,
    totals_in,
    uncertain_ranges_in,
)
from relay.tables.commits.scan_cache import files_in, head_manifests
from relay.tables.commits.transaction import commit
from relay.tables.commits.windows import ManifestWindow, windows_of
from relay.tables.errors import DamagedFileError
from relay.tables.iceberg.data_files import write_files
from relay.tables.iceberg.parallel import prefetch
from relay.tables.offsets import latest_offset_properties
from relay.tables.read.summary_reads import SummaryQuery, read_summaries, summary_of
from relay.tables.read.uncertain_ranges import unsearched_files
from relay.tables.rows.coverage import MERGED_JOB
from relay.tables.rows.evidence_merges import merged_coverage, merged_spans
from relay.tables.rows.summaries import NO_RUN, SUMMARY_COLUMNS, incremental_kind_for_columns, summary_input_columns
from relay.tables.schema import COVERAGE_COLUMNS, COVERAGE_TABLE, SPANS_TABLE
from relay.tables.upkeep.file_checks import compute_uncertain_ranges
from relay.tables.upkeep.settled import SettledWindows

__all__ = ["merge_coverage", "merge_spans", "tidy_manifests"]

_LOG = logging.getLogger(__name__)
_LOG.addHandler(logging.NullHandler())
_JOB_IDLE_MAX_NS = 6 * HOUR_NS
"""A job that has stored nothing for this long counts as ended. If it has not, it only fetches its range again."""
_OPEN_SPANS_NS = 2 * DAY_NS
_SPANS_STEP = "spans"
_MANIFESTS_STEP = "manifests"
_SAVED_ROWS_MIN = 100
"""The fewest rows that a merge must save to be committed."""
_ROWS_AT_ONCE = 500_000
_CHECKED_ROWS_MAX = 20_000_000
"""The most book rows that one run checks, so that years of unchecked books do not hold up other work."""


def merge_coverage(catalog: Catalog, *, now_ns: int, stopping: threading.Event) -> int:
    """Merge the coverage of ended jobs; return by how many rows the table has shrunk."""
    with storage_errors("merging market.coverage"):
        if (table := open_table(catalog, COVERAGE_TABLE)) is None:
            return 0
        recent = table.scan(
            parse(f"fetched_at_ns >= {now_ns - _JOB_IDLE_MAX_NS} AND job_id != '{MERGED_JOB}'"), ("job_id",)
        )
        running = pc.unique(recent.to_arrow()["job_id"]).cast(pa.string())
        periods = defaultdict[str, list[FileScanTask]](list)
        for task in files_in(table):
            periods[repr(task.file.partition)].append(task)
        saved = 0
        for tasks in periods.values():
            count = sum(task.file.record_count for task in tasks)
            if count < _SAVED_ROWS_MIN:
                continue
            rows = COVERAGE_COLUMNS.empty_table()
            for some in _batch_by_row_count(tasks):
                if stopping.is_set():
                    return saved
                rows = merged_coverage(pa.concat_tables([rows, file_rows(table, some)]), running)
            if count - len(rows) >= _SAVED_ROWS_MIN:
                # Keep recent jobs in separate files, so that the manager's lookup of running jobs can skip the others.
                is_recent = pc.is_in(rows["job_id"], running)
                parts = (rows.filter(mask).sort_by("ticker") for mask in (is_recent, pc.invert(is_recent)))
                old = [task.file for task in tasks]
                new = [file for part in parts for file in write_files(table.metadata, part, table.io, sources=old)]
                if _try_replace_files(catalog, table, tasks, new):
                    saved += count - len(rows)
    return saved


def merge_spans(catalog: Catalog, *, now_ns: int, settled: SettledWindows) -> int:
    """Merge the spans of past days; return by how many rows the table has shrunk."""
    before_ns = now_ns - _OPEN_SPANS_NS
    saved = 0
    with storage_errors("merging market.spans"):
        if (table := open_table(catalog, SPANS_TABLE)) is None:
            return 0
        windows = windows_of(table, before_ns)[::-1]
        is_due = [not settled.has(_SPANS_STEP, window) for window in windows]
        for place, window in enumerate(windows):
            # Merge two adjacent windows at a time, because a merged span is stored in the window of its end.
            pair = slice(max(0, place - 1), place + 1)
            if not any(is_due[pair]):
                continue
            tasks = files_in(table, list({one for listed in windows[pair] for one in listed.at(table).manifests}))
            shrunk = _merge_span_files(catalog, table, tasks, before_ns) if tasks else None
            if shrunk is None:
                settled.add(_SPANS_STEP, window)
            else:
                saved += shrunk
                table.refresh()
    return saved


def _merge_span_files(catalog: Catalog, table: Table, tasks: Sequence[FileScanTask], before_ns: int) -> int | None:
    """Return by how many rows some files have shrunk; None if they have nothing to merge."""
    prefetch(table.io, [task.file.file_path for task in tasks])
    parts = [file_rows(table, [task]) for task in tasks]
    rows = pa.concat_tables(parts)
    is_gone, joined = merged_spans(rows, _runs_near(catalog, rows), before_ns=before_ns)
    if not is_gone.any():
        return None
    places = np.repeat(np.arange(len(tasks)), [len(part) for part in parts])
    changed = np.unique(places[is_gone])
    left = pa.concat_tables([rows.filter(np.isin(places, changed) & ~is_gone), joined])
    new = write_files(table.metadata, left.sort_by("ticker"), table.io, sources=(tasks[at].file for at in changed))
    is_committed = _try_replace_files(catalog, table, [tasks[place] for place in changed], new)
    return int(is_gone.sum()) - len(joined) if is_committed else 0


def _runs_near(catalog: Catalog, spans: pa.Table) -> pa.Table:
    """Return the stored runs of consecutive numbers near the end times of the spans that have a ``last_number``."""
    parts = []
    for kind in KINDS.values():
        if kind.storage.number:
            totals = SUMMARY_COLUMNS.empty_table()
            own = spans.filter((pc.field("kind") == kind.name) & pc.field("last_number").is_valid())
            # Without a damaged table's runs, the spans that depend on them are kept.
            with suppress(DamagedTableError):
                if len(own) and (table := open_table(catalog, kind.storage.table)) is not None:
                    lead_ns = max(0, pc.min(own["end_ns"]).as_py() - _OPEN_SPANS_NS)
                    until_ns = pc.max(own["end_ns"]).as_py() + _OPEN_SPANS_NS
                    totals, _ = summary_of(table, SummaryQuery(None, lambda rows: rows, 0, lead_ns, until_ns))
            runs = totals.filter(pc.field("first") != NO_RUN)
            parts.append(runs.append_column("kind", pa.repeat(kind.name, len(runs))))
    return pa.concat_tables(parts)


def _batch_by_row_count(tasks: Sequence[FileScanTask]) -> Iterator[list[FileScanTask]]:
    part: list[FileScanTask] = []
    count = 0
    for task in tasks:
        if part and count + task.file.record_count > _ROWS_AT_ONCE:
            yield part
            part = []
            count = 0
        part.append(task)
        count += task.file.record_count
    yield part


def _try_replace_files(catalog: Catalog, table: Table, old: Sequence[FileScanTask], new: Sequence[DataFile]) -> bool:
    if _try_commit(catalog, table, FileChange(new, (task.file for task in old))):
        return True
    for file in new:
        with suppress(OSError):
            table.io.delete(file.file_path)
    return False


def _try_commit(catalog: Catalog, table: Table, change: FileChange) -> bool:
    try:
        commit(catalog, table.name()[-1], lambda head: change.commit(head, latest_offset_properties(head)))
    except FilesGoneError as error:
        _LOG.info("tidying_overtaken table=%s error=%s", table.name()[-1], error)
        return False
    return True


def tidy_manifests(
    catalog: Catalog,
    name: str,
    *,
    closed_before_ns: int,
    stopping: threading.Event,
    settled: SettledWindows | None = None,
) -> int:
    """Merge past windows' manifests, and add missing summaries and uncertain ranges; return how many were replaced."""
    settled = settled or SettledWindows()
    with storage_errors(f"tidying the manifests of market.{name}"):
        table = open_table(catalog, name)
        if table is None or any(one.content != ManifestContent.DATA for one in head_manifests(table)):
            return 0
        tidying = _ManifestTidier(catalog, table, closed_before_ns, stopping)
        for window in windows_of(table, closed_before_ns):
            if stopping.is_set() or settled.has(_MANIFESTS_STEP, window):
                continue
            if tidying.tidy(window):
                settled.add(_MANIFESTS_STEP, window.at(table))
    return tidying.replaced


class _ManifestTidier:
    """One pass over a table's manifests. Each step returns whether it has found work."""

    def __init__(self, catalog: Catalog, table: Table, closed_before_ns: int, stopping: threading.Event) -> None:
        self._catalog = catalog
        self._table = table
        self._closed_before_ns = closed_before_ns
        self._stopping = stopping
        self._calendars = {spec_id: WindowScheme.of(spec) for spec_id, spec in table.specs().items()}
        self._rows_left = _CHECKED_ROWS_MAX
        self.replaced = 0

    def tidy(self, window: ManifestWindow) -> bool:
        """Complete and merge a window's manifests; return True if there was nothing to do."""
        has_work = False
        for step in (self._add_missing_summaries, self._record_uncertain_ranges):
            for manifest in sorted(window.at(self._table).manifests, key=self._end_day_or_month, reverse=True):
                if self._stopping.is_set():
                    return False
                has_work |= step(manifest)
        for scattered in _mergeable_manifests(
            window.at(self._table).manifests, self._calendars, self._closed_before_ns
        ):
            self._commit(FileChange(keeps_rows=True, regrouped=scattered), len(scattered))
            has_work = True
        return not has_work

    def _end_day_or_month(self, manifest: ManifestFile) -> int:
        return self._calendars[manifest.partition_spec_id].manifest_days_or_months(manifest).stop

    def _add_missing_summaries(self, manifest: ManifestFile) -> bool:
        tasks = _files_without_summary(self._table, manifest)
        summaries = _compute_file_summaries(self._table, tasks)
        is_wide = self._calendars[manifest.partition_spec_id].window_of(manifest) is None
        if summaries or is_wide:
            self._commit(FileChange(keeps_rows=True, regrouped=[manifest], summaries=summaries))
        return bool(tasks) or is_wide

    def _record_uncertain_ranges(self, manifest: ManifestFile) -> bool:
        """Compute and record the uncertain ranges of unchecked book files, the newest first."""
        table = self._table
        if (kind := incremental_kind_for_columns(table.schema().column_names)) is None:
            return False
        if self._rows_left <= 0:
            return True
        paths = set()
        for file in sorted(unsearched_files(table, manifest), reverse=True):
            if self._rows_left > 0:
                paths.add(file.path)
                self._rows_left -= file.rows
        if not paths:
            return False
        tasks = [task for task in files_in(table, [manifest]) if task.file.file_path in paths]
        if uncertain_ranges := compute_uncertain_ranges(table, kind, tasks, self._stopping):
            earlier = uncertain_ranges_in(manifest, table.io)
            for name, found in uncertain_ranges.items():
                if earlier is not None and (noted := earlier.get(name, {})) is not None:
                    # The writer's own notes spare readers more rebuilding, so only what they may lack is added.
                    uncertain_ranges[name] = {key: own for key, own in found.items() if key.endswith(OUTSIDE)} | noted
            self._commit(FileChange(keeps_rows=True, regrouped=[manifest], uncertain_ranges=uncertain_ranges))
        return True

    def _commit(self, change: FileChange, count: int = 1) -> None:
        if _try_commit(self._catalog, self._table, change):
            self.replaced += count
        self._table.refresh()


def _files_without_summary(table: Table, manifest: ManifestFile) -> list[FileScanTask]:
    if not summary_input_columns(table.schema().column_names) or totals_in(manifest, table.io) is not None:
        return []
    known = set(pc.unique(summaries_in(manifest, table.io)["file"]).to_pylist())
    return [task for task in files_in(table, [manifest]) if file_name(task.file) not in known]


def _compute_file_summaries(table: Table, tasks: Sequence[FileScanTask]) -> list[pa.Table]:
    prefetch(table.io, [task.file.file_path for task in tasks])
    found = []
    for task in tasks:
        try:
            found += [named(summary, task.file) for summary in read_summaries(table, [task]) if len(summary)]
        except (DamagedFileError, FileNotFoundError) as error:
            # One damaged file must not keep all others without a summary.
            _LOG.error("file_not_summarized file=%s error=%s", task.file.file_path, str(error)[:500])
    return found


def _mergeable_manifests(
    manifests: Sequence[ManifestFile], calendars: dict[int, WindowScheme], closed_before_ns: int
) -> list[list[ManifestFile]]:
    windows = defaultdict[tuple[int, int], list[ManifestFile]](list)
    for manifest in manifests:
        calendar = calendars[manifest.partition_spec_id]
        window = calendar.window_of(manifest)
        is_past = calendar.place is not None and window is not None and calendar.end_ns(window) <= closed_before_ns
        if is_past and 0 < live_file_count(manifest) < FULL_ENTRIES:
            windows[manifest.partition_spec_id, window or 0].append(manifest)
    return [alike for alike in windows.values() if len(alike) > 1]
