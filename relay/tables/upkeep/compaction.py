"""Compaction: merges many small data files into a few sorted ones of a size that is efficient to read.

::

    files of a window ─► groups (pure) ─► each group read, sorted, written ─► one commit that swaps old for new
                                                                              │ another head   → the swap again on it
                                                                              └ a file is gone → its group is given up

Only the final commit can conflict with other writers, and the loser retries on the table's new version. If compaction
is killed, its uncommitted files are in no snapshot, and :mod:`relay.tables.upkeep.orphans` removes them.
"""

from __future__ import annotations

import logging
import threading
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.catalog import Catalog
from pyiceberg.conversions import from_bytes
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.io import FileIO, InputFile, OutputFile
from pyiceberg.manifest import DataFile
from pyiceberg.table import FileScanTask, Table
from pyiceberg.types import PrimitiveType

from relay.model.periods import DAY_NS, HOUR_US
from relay.tables.catalog import existing_table, open_table, storage_errors
from relay.tables.commits.file_changes import FileChange, FilesGoneError
from relay.tables.commits.file_rewrites import read_verified_files
from relay.tables.commits.transaction import TableBusyError, commit
from relay.tables.commits.windows import ManifestWindow, files_still_in_table, iter_data_files, windows_of
from relay.tables.errors import DamagedFileError
from relay.tables.iceberg.data_files import day_partition_spec, write_files
from relay.tables.iceberg.files import is_local
from relay.tables.offsets import latest_offset_properties
from relay.tables.read.damage import verify_data_files
from relay.tables.schema import (
    COVERAGE_TABLE,
    GAPS_TABLE,
    OHLC_TABLE,
    QUARANTINE_TABLE,
    SERIES_TABLES,
    SYMBOL_CHANGES_TABLE,
    TICK_BARS_TABLE,
)
from relay.tables.upkeep.settled import SettledWindows

__all__ = [
    "COMPACTED_TABLES",
    "Compacted",
    "CompactionRules",
    "SmallFile",
    "compact",
    "due_groups",
    "merge_groups",
    "plan_merge_groups",
    "small_files",
]

_LOG = logging.getLogger(__name__)
_LOG.addHandler(logging.NullHandler())
_STEP = "compaction"
_VALUES_A_ROW = 32
"""How many list values of a book count as one row in memory estimates. No table has more columns than this."""


@dataclass(frozen=True, slots=True)
class _CompactionLayout:
    """How a table's files are merged.

    Attributes:
        grouped_by: files with adjacent minimums in this column are merged, so that each new file has a narrow range and
            readers can skip it.
        sorted_by: order of the rows of a new file.
        is_by_day: whether the first partition value is the day, and a day that may still grow is merged by the hour.
    """

    grouped_by: str
    sorted_by: tuple[str, ...]
    is_by_day: bool = False


_LAYOUTS = {
    OHLC_TABLE: _CompactionLayout("start", ("ticker", "start")),
    **{name: _CompactionLayout("time", ("ticker", one.number), is_by_day=True) for name, one in SERIES_TABLES.items()},
    TICK_BARS_TABLE: _CompactionLayout("start", ("ticker", "start", "revision", "log_partition", "log_offset")),
    COVERAGE_TABLE: _CompactionLayout("log_offset", ("ticker", "log_partition", "log_offset")),
    GAPS_TABLE: _CompactionLayout("log_offset", ("ticker", "log_partition", "log_offset")),
    SYMBOL_CHANGES_TABLE: _CompactionLayout("log_offset", ("ticker", "log_partition", "log_offset")),
    QUARANTINE_TABLE: _CompactionLayout("offset", ("topic", "partition", "offset")),
}
COMPACTED_TABLES = tuple(_LAYOUTS)
"""The tables that are compacted. ``symbol_metadata`` is not, because each commit rewrites its single file."""


@dataclass(frozen=True, slots=True)
class CompactionRules:
    """The size and count limits that decide which files are compacted.

    Attributes:
        target_file_bytes: the largest total size of the old files that are merged into one.
        small_file_bytes: files below this are small.
        small_files_min: fewer small files of a partition are left as they are.
        rows_max: the most rows of a new file, which are held in memory. A file of half as many rows is not small. Rows
            with long lists count as several, so that this bounds the bytes.
        files_per_commit_max: old files that one commit replaces.
        old_bytes_max: the most bytes of old days' files that one run rewrites.
    """

    target_file_bytes: int = 32 * 2**20
    small_file_bytes: int = 8 * 2**20
    small_files_min: int = 20
    rows_max: int = 1_000_000
    files_per_commit_max: int = 1_000
    old_bytes_max: int = 128 * 2**20


@dataclass(frozen=True, slots=True)
class SmallFile:
    """A data file as far as grouping is concerned; ``place`` orders the files of a partition."""

    path: str
    partition: str
    place: int
    rows: int
    size_bytes: int
    files_min: int | None = None
    """Overrides the rules' minimum number of files to merge in its partition. With 1, the file is always rewritten."""

    def is_candidate(self, rules: CompactionRules) -> bool:
        """Return whether the file is small enough to be merged, or must be rewritten anyway."""
        return self.files_min == 1 or (self.size_bytes < rules.small_file_bytes and 2 * self.rows < rules.rows_max)


@dataclass(slots=True)
class Compacted:
    """What a compaction did. ``damaged`` has the files that it found damaged or lost, by location."""

    files_before: int = 0
    files_after: int = 0
    rows: int = 0
    commits: int = 0
    conflicts: int = 0
    files_given_up: int = 0
    damaged: dict[str, DataFile] = field(default_factory=dict)


def plan_merge_groups(files: Iterable[SmallFile], rules: CompactionRules) -> list[list[SmallFile]]:
    """Return which files are merged, each group into one new file; pure.

    Args:
        files: of whole partitions of one table, in any order.
    """
    partitions: defaultdict[str, list[SmallFile]] = defaultdict(list)
    for file in files:
        if file.is_candidate(rules):
            partitions[file.partition].append(file)
    groups: list[list[SmallFile]] = []
    for name in sorted(partitions):
        group: list[SmallFile] = []
        rows = size_bytes = 0
        if len(partitions[name]) < (partitions[name][0].files_min or rules.small_files_min):
            continue
        for file in sorted(partitions[name], key=lambda file: (file.place, file.path)):
            if group and (rows + file.rows > rules.rows_max or size_bytes + file.size_bytes > rules.target_file_bytes):
                groups.append(group)
                group = []
                rows = 0
                size_bytes = 0
            group.append(file)
            rows = rows + file.rows
            size_bytes = size_bytes + file.size_bytes
        groups.append(group)
    return [group for group in groups if len(group) > 1 or group[0].files_min == 1]


def due_groups(
    files: Iterable[tuple[SmallFile, FileScanTask]], rules: CompactionRules, skipped: Collection[str]
) -> tuple[list[list[FileScanTask]], bool]:
    """Return the groups of files to merge, oldest first, and whether these files will never need any work.

    Args:
        skipped: the locations of files that are known to be damaged. They may be restored.
    """
    tasks = {file: task for file, task in files if file.is_candidate(rules)}
    intact = [file for file in tasks if file.path not in skipped]
    groups = sorted(plan_merge_groups(intact, rules), key=lambda group: group[0].place)
    return [[tasks[file] for file in group] for group in groups], not groups and len(intact) == len(tasks)


def small_files(
    table: Table, window: ManifestWindow, *, closed_before_ns: int, now_ns: int = 0, has_pieces: bool = False
) -> Iterator[tuple[SmallFile, FileScanTask]]:
    """Yield the files of a window that may be compacted, and how each is read.

    Left out are files of an older partitioning, those with delete files, and on a local disk those of the running
    hour, unless they hold several ticker buckets. In an object store each file costs a reader a request, so there the
    running hour's files are merged too, and those of earlier hours completely.

    Args:
        table: at its head.
        closed_before_ns: days that end before this time, nanoseconds since the epoch, do not grow any more.
        now_ns: the present time. In days that still grow, each hour counts as a partition of its own.
        has_pieces: shared files have just been split. Closed days are then merged completely, or each compaction during
            a back-fill would leave eight more files for each of them.
    """
    layout = _LAYOUTS[window.table]
    column = table.schema().find_field(layout.grouped_by)
    kind = column.field_type
    shared = day_partition_spec(table.metadata) if layout.is_by_day else None
    is_eager = shared is not None and not is_local(table.location())
    for task in iter_data_files(table, window.manifests):
        file = task.file
        is_shared = shared is not None and file.spec_id == shared.spec_id
        is_current = is_shared or file.spec_id == table.metadata.default_spec_id
        if task.delete_files or not is_current:
            continue
        lowest = (file.lower_bounds or {}).get(column.field_id)
        place = int(from_bytes(kind, lowest)) if lowest is not None and isinstance(kind, PrimitiveType) else 0
        partition = repr([file.partition[position] for position in range(len(file.partition))])
        is_running = False
        is_open = layout.is_by_day and (file.partition[0] + 1) * DAY_NS > closed_before_ns
        if is_open:
            is_running = (place // HOUR_US + 1) * HOUR_US * 1_000 > now_ns
            partition += f" {place // HOUR_US}"
        if is_running and not (is_eager or is_shared):
            continue
        files_min = None
        if (is_eager or is_shared or (has_pieces and not is_open)) and not is_running:
            files_min = 1 if is_shared else 2
        rows = max(file.record_count, sum((file.value_counts or {}).values()) // _VALUES_A_ROW)
        yield SmallFile(file.file_path, partition, place, rows, file.file_size_in_bytes, files_min), task


def compact(
    catalog: Catalog,
    name: str,
    rules: CompactionRules,
    *,
    closed_before_ns: int,
    stopping: threading.Event,
    now_ns: int = 0,
    settled: SettledWindows | None = None,
    skipped: Collection[str] = (),
) -> Compacted:
    """Compact a table, one time window after another. Files that are added meanwhile wait for the next run.

    Args:
        closed_before_ns, now_ns: see :func:`small_files`.
        skipped: see :func:`due_groups`.
        stopping: when it is set, what is not committed is given up.
        settled: the past time windows in which earlier runs found no work, which are skipped. The caller keeps it
            between runs.

    Raises:
        RetryableError: the table is unavailable; what has been committed stays.
    """
    done = Compacted()
    settled = settled or SettledWindows()
    with storage_errors(f"compacting market.{name}"):
        if (table := open_table(catalog, name)) is None:
            return done
        for listed in windows_of(table, closed_before_ns):
            if stopping.is_set() or settled.has(_STEP, listed, rules):
                continue
            # The second pass merges the pieces that shared files were split into with their partitions.
            for has_pieces in (False, True):
                window = listed.at(table)
                files = small_files(
                    table, window, closed_before_ns=closed_before_ns, now_ns=now_ns, has_pieces=has_pieces
                )
                groups, is_idle = due_groups(files, rules, {*skipped, *done.damaged})
                if is_idle:
                    settled.add(_STEP, window, rules)
                if groups:
                    merge_groups(catalog, table, groups, rules, done, stopping)
                    table = existing_table(catalog, name)
                if all(group[0].file.spec_id == table.metadata.default_spec_id for group in groups):
                    break
    return done


def merge_groups(
    catalog: Catalog,
    table: Table,
    groups: Iterable[Sequence[FileScanTask]],
    rules: CompactionRules,
    done: Compacted,
    stopping: threading.Event,
) -> None:
    """Merge each group's undamaged files into a new file and commit. Add the totals to ``done``."""
    name = table.name()[-1]
    swaps: list[_FileReplacement] = []
    for group in groups:
        if stopping.is_set():
            break
        try:
            swaps += _rewrite_intact_files(table, _LAYOUTS[name], group, done)
        except (DamagedFileError, FileNotFoundError, _RowsDifferError) as error:
            # One group must not keep all others from being maintained.
            done.files_given_up += len(group)
            _LOG.error("compaction_group_unreadable table=%s error=%s", name, str(error)[:500])
            continue
        except OSError:
            # Delete the uncommitted files, because the store may be full.
            _abandon_swaps(catalog, name, swaps, done)
            raise
        finally:
            # The allocator would keep the memory of these rows for the rest of the process's life.
            pa.default_memory_pool().release_unused()
        if sum(len(swap.old) for swap in swaps) >= rules.files_per_commit_max:
            _commit(catalog, name, swaps, done, stopping)
            swaps = []
    _commit(catalog, name, swaps, done, stopping)


@dataclass(slots=True)
class _FileReplacement:
    """A group of old files and the new files that replace them. ``rows`` is the row count of either side."""

    old: list[DataFile]
    new: list[DataFile]
    rows: int = field(init=False)

    def __post_init__(self) -> None:
        self.rows = sum(file.record_count for file in self.new)


class _RowsDifferError(Exception):
    """A group of files does not have the number of rows that the metadata records."""


class _WriteTrackingIO(FileIO):
    """Wraps the table's FileIO and records which files are written."""

    def __init__(self, io: FileIO) -> None:
        super().__init__(io.properties)
        self._io = io
        self.written: list[str] = []

    def new_input(self, location: str) -> InputFile:
        return self._io.new_input(location)

    def new_output(self, location: str) -> OutputFile:
        self.written.append(location)
        return self._io.new_output(location)

    def delete(self, location: str | InputFile | OutputFile) -> None:
        self._io.delete(location)

    def remove_written(self) -> None:
        """Delete the written files. Any that cannot be deleted now are removed later as orphans."""
        for location in self.written:
            with suppress(OSError):
                self._io.delete(location)


def _rewrite_intact_files(
    table: Table, layout: _CompactionLayout, tasks: Sequence[FileScanTask], done: Compacted
) -> list[_FileReplacement]:
    try:
        return [_rewrite_file_group(table, layout, tasks)]
    except DamagedFileError, FileNotFoundError:
        problems = {one.location: one.problem for one in verify_data_files(table, [task.file for task in tasks])}
        intact = [task for task in tasks if not problems[task.file.file_path]]
        if len(intact) == len(tasks):
            raise
    for task in tasks:
        location = task.file.file_path
        if problem := problems[location]:
            done.damaged[location] = task.file
            _LOG.error("file_damaged file=%s problem=%s", location, problem)
    swaps = [_rewrite_file_group(table, layout, intact)] if len(intact) > 1 else []
    done.files_given_up += len(tasks) - sum(len(swap.old) for swap in swaps)
    return swaps


def _rewrite_file_group(table: Table, layout: _CompactionLayout, tasks: Sequence[FileScanTask]) -> _FileReplacement:
    rows = _sorted_rows(table, layout, tasks)
    expected = sum(task.file.record_count for task in tasks)
    if len(rows) != expected:
        first = tasks[0].file.file_path
        raise _RowsDifferError(f"{first} and {len(tasks) - 1} more: expected {expected} rows, got {len(rows)}")
    output = _WriteTrackingIO(table.io)
    try:
        old = [task.file for task in tasks]
        # The pieces of shared files are merged again with their partitions, and are fully compressed only then.
        is_final = old[0].spec_id == table.metadata.default_spec_id or not is_local(table.location())
        swap = _FileReplacement(old, write_files(table.metadata, rows, output, is_compact=is_final, sources=old))
        if swap.rows != expected:
            raise _RowsDifferError(f"{len(tasks)} files: {expected} rows were read, {swap.rows} written")
    except BaseException:
        output.remove_written()
        raise
    return swap


def _sorted_rows(table: Table, layout: _CompactionLayout, tasks: Sequence[FileScanTask]) -> pa.Table:
    """Sort one column at a time, so that the rows are never in memory twice."""
    rows = read_verified_files(table, tasks, table.schema())
    order = _sort_order(rows.select(layout.sorted_by))
    for place, column in enumerate(rows.schema):
        rows = rows.set_column(place, column, rows[place].take(order))
        pa.default_memory_pool().release_unused()
    return rows


def _sort_order(keys: pa.Table) -> pa.Array:
    """Return the indices that sort rows. The first column's texts are replaced by their ranks, which compare faster."""
    names = keys[0].combine_chunks().dictionary_encode()
    ranked = keys.set_column(0, keys.column_names[0], pc.rank(names.dictionary).take(names.indices))
    return pc.sort_indices(ranked.combine_chunks(), [(name, "ascending") for name in keys.column_names])


def _commit(
    catalog: Catalog, name: str, swaps: list[_FileReplacement], done: Compacted, stopping: threading.Event
) -> None:
    """Commit the file replacements. Those that conflict are abandoned, and their new files are removed."""
    while swaps and not stopping.is_set():
        change = FileChange(
            (file for swap in swaps for file in swap.new),
            (file for swap in swaps for file in swap.old),
            keeps_rows=True,
        )
        try:
            commit(catalog, name, partial(_commit_file_change, change, done))
        except FilesGoneError as error:
            done.conflicts += 1
            _LOG.info("compaction_group_given_up table=%s error=%s", name, str(error)[:500])
            swaps = _still_valid_swaps(catalog, name, swaps, done)
            continue
        except TableBusyError:
            change.discard(existing_table(catalog, name))
            break
        done.commits += 1
        done.files_before += sum(len(swap.old) for swap in swaps)
        done.files_after += sum(len(swap.new) for swap in swaps)
        done.rows += sum(swap.rows for swap in swaps)
        return
    _abandon_swaps(catalog, name, swaps, done)


def _commit_file_change(change: FileChange, done: Compacted, table: Table) -> None:
    try:
        change.commit(table, latest_offset_properties(table))
    except CommitFailedException:
        done.conflicts += 1
        raise


def _still_valid_swaps(
    catalog: Catalog, name: str, swaps: list[_FileReplacement], done: Compacted
) -> list[_FileReplacement]:
    """Return the file replacements whose old files are all still in the table, and abandon the others."""
    files = [file for swap in swaps for file in swap.old]
    live = {file.file_path for file in files_still_in_table(existing_table(catalog, name), files)}
    whole = [swap for swap in swaps if all(old.file_path in live for old in swap.old)]
    _abandon_swaps(catalog, name, [swap for swap in swaps if swap not in whole], done)
    return whole


def _abandon_swaps(catalog: Catalog, name: str, swaps: Iterable[_FileReplacement], done: Compacted) -> None:
    """Delete the new files of abandoned merges. Every attempt to commit them must be known to have failed."""
    table = open_table(catalog, name)
    for swap in swaps:
        done.files_given_up += len(swap.old)
        if table is None:
            continue
        for file in swap.new:
            # Ignore a failure, because the file is later removed as an orphan.
            with suppress(OSError):
                table.io.delete(file.file_path)
