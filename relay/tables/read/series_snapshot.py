"""Reads one version of a series row group by row group: whole, in pages, or only its evidence (decision 0077)."""

from __future__ import annotations

import heapq
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial
from itertools import accumulate, compress, islice
from typing import TypeVar

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.expressions import AlwaysTrue
from pyiceberg.io.pyarrow import ArrowScan
from pyiceberg.manifest import ManifestContent
from pyiceberg.table import FileScanTask, Table

from relay.model.evidence import REACH_NS, Run, count_rows_without_id, find_consecutive_runs, joined
from relay.model.kinds.kind import Kind
from relay.model.kinds.storage import Storage
from relay.model.periods import DAY_NS
from relay.model.range_array import RangeArray
from relay.model.ranges import Range
from relay.tables.catalog import storage_errors
from relay.tables.commits.scan_cache import manifests_of
from relay.tables.iceberg.checked_reads import check_local_file
from relay.tables.iceberg.files import is_local, plain_path
from relay.tables.iceberg.parallel import REQUESTS_MAX, decode_in_parallel, map_in_parallel
from relay.tables.iceberg.row_groups import ColumnSizes, RowGroup, row_groups
from relay.tables.read.group_cache import MixedGroupCache
from relay.tables.read.rows_before import Times, indices_before, last_rows_before, leading_disjoint_groups, times_until
from relay.tables.read.series_index import IndexedFile, files_in_time_order, indexed_files
from relay.tables.read.summary_reads import SummaryQuery, summarized_row_times, summary_batches
from relay.tables.read.uncertain_ranges import UncertainRanges, uncertain_ranges_near
from relay.tables.rows.summaries import NO_RUN
from relay.tables.schema import conform_to_schema
from relay.tables.time_limits import check_time_limit

__all__ = ["SeriesSnapshot"]

T = TypeVar("T")
_NEIGHBORS = 16
"""How many rows to return on each side of a range. One is not enough, as trade times may be out of id order."""
_PAGE_ROWS = 32_768
_PAGE_BYTES = 48 << 20
_LIST_PAGE_BYTES = 12 << 20
"""The byte limit of a page of book levels. It is lower, because the caller holds a copy while it reads the next."""
_BATCHES_A_PAGE = 8
_GROUPS_AT_ONCE = 64
_ROWS_AHEAD = 8_000_000


class SeriesSnapshot:
    """Reads one version of a data kind's table. It needs no catalog and is thread-safe.

    A read fails once maintenance has removed that version's files.

    Args:
        caches_groups: for a caller that reads many tickers, one after another.
    """

    def __init__(self, table: Table | None, storage: Storage, *, caches_groups: bool = False) -> None:
        self._cache = MixedGroupCache() if caches_groups else None
        self._table = table
        self._storage = storage
        self._error_context = f"reading market.{storage.table}"
        self._ids = tuple((field.name, field.field_id) for field in table.schema().fields) if table else ()

    @property
    def properties(self) -> Mapping[str, str]:
        """The table's properties."""
        return self._table.properties if self._table else {}

    @property
    def table_id(self) -> str:
        """An id that identifies the table across all its versions."""
        return f"{self._table.location()} {self._table.metadata.table_uuid}" if self._table else ""

    @property
    def field_ids(self) -> Sequence[tuple[str, int]]:
        """The name and the Iceberg id of each column."""
        return self._ids

    def locations(self, ticker: str, within: Range) -> set[str]:
        """Return the files that may hold a ticker's rows of a range."""
        with storage_errors(self._error_context):
            return {file.path for file in files_in_time_order(self._table, ticker, within)} if self._table else set()

    def files(self, within: Range) -> list[IndexedFile]:
        """Return the files that may hold any ticker's rows of a range."""
        with storage_errors(self._error_context):
            return list(files_in_time_order(self._table, None, within)) if self._table else []

    @property
    def delete_files_version(self) -> str:
        """Empty, unless another engine has deleted rows without replacing their files."""
        with storage_errors(self._error_context):
            return str(self._table.metadata.current_snapshot_id) if self._table and self._has_deletes else ""

    def plain_files(self, wanted: Sequence[tuple[str | None, Range]]) -> list[str]:
        """Return the paths of the files that may hold rows of some ranges, each of a ticker or of any.

        The list is empty unless all are local Parquet files without delete files. Their checksums are verified here,
        because a plain Parquet reader may ignore them.
        """
        table = self._table
        with storage_errors(self._error_context):
            if table is None or self._has_deletes:
                return []
            found = {file.path: None for ticker, span in wanted for file in files_in_time_order(table, ticker, span)}
        is_plain = all(is_local(location) and location.endswith(".parquet") for location in found)
        paths = [plain_path(location) for location in found] if is_plain else []
        with storage_errors(self._error_context):
            decode_in_parallel(_check_if_present, paths, location=table.location())
        return paths

    def read(self, ticker: str, within: Range, columns: pa.Schema | None = None) -> pa.Table:
        """Return a ticker's rows by time and number."""
        with storage_errors(self._error_context):
            return self._read_sorted(
                list(self.groups(ticker, within)), ticker, within, columns or self._storage.columns
            )

    def read_many(self, tickers: Sequence[str], within: Range, columns: pa.Schema | None = None) -> pa.Table:
        """Return the rows of some tickers by ticker, time and number. A row group that they share is read once."""
        names = sorted(set(tickers))
        columns = columns or self._storage.columns
        if len(names) <= 1:
            return self.read(names[0], within, columns) if names else columns.empty_table()
        wanted = pa.array(names, pa.string())

        def read(group: RowGroup) -> pa.Table:
            rows = self.rows_of(group, None, within, columns)
            # Each filter hashes all names, so small groups are filtered together.
            is_filtered_later = group.ticker or len(rows) <= len(names)
            return rows if is_filtered_later else rows.filter(pc.is_in(rows["ticker"], wanted))

        with storage_errors(self._error_context):
            parts = self._map_groups(read, self._row_groups_for_tickers(names, within))
        rows = pa.concat_tables([columns.empty_table(), *parts]).combine_chunks()
        ranks = pc.index_in(rows["ticker"], wanted).fill_null(-1).to_numpy()
        order = np.lexsort((rows[self._storage.number].to_numpy(), rows["time_ns"].to_numpy(), ranks))
        return rows.take(order[np.count_nonzero(ranks < 0) :])

    def page(self, ticker: str, within: Range, rows: int, columns: pa.Schema | None = None) -> tuple[pa.Table, int]:
        """Return about the first ``rows`` rows, or fewer if they are wide, and the time up to which they reach.

        Only a row group that is far larger than a page is split. Rows of one time stay together.
        """
        columns = columns or self._storage.columns
        width = ColumnSizes.of(columns)
        bytes_max = _LIST_PAGE_BYTES if width.item_bytes else _PAGE_BYTES
        taken = list[RowGroup]()
        batch_rows: dict[tuple[str, int], int] = {}
        count = size = 0
        end_ns = within.end_ns
        with storage_errors(self._error_context):
            for group in self.groups(ticker, within):
                own_size = group.decoded_bytes(width)
                is_full = count > 0 and (count + group.rows > rows or size + own_size > bytes_max)
                if group.first_ns >= end_ns or (is_full and group.first_ns > within.start_ns):
                    end_ns = min(end_ns, group.first_ns)
                    break
                taken.append(group)
                if own_size > 2 * bytes_max and group.footer is not None:
                    fitting = group.rows * bytes_max // own_size
                    end_ns = self._end_time_of_rows(group, ticker, Range(within.start_ns, end_ns), fitting)
                    batch_rows[group.path, group.index] = max(1, fitting // _BATCHES_A_PAGE)
                # Count only row groups that begin in this page, or one that spans many pages would keep them all small.
                if group.first_ns >= within.start_ns:
                    count += group.rows
                    size += own_size
            return self._read_sorted(taken, ticker, Range(within.start_ns, end_ns), columns, batch_rows), end_ns

    def pages_of(self, ticker: str) -> Callable[[Range, pa.Schema | None], tuple[pa.Table, int]]:
        """Return a reader of a ticker's pages."""
        return lambda within, columns: self.page(ticker, within, _PAGE_ROWS * (8 if columns else 1), columns)

    def cache_groups(self) -> None:
        """Behave from now on as with ``caches_groups``."""
        self._cache = self._cache or MixedGroupCache()

    def before(self, ticker: str, within: Range, times: Times, rows: int, columns: pa.Schema) -> tuple[pa.Table, int]:
        """Return the last row before each time within a range's first page, and the page's end time.

        One more row is appended: the last before that end. Times before the range's first row get no row.
        """
        with storage_errors(self._error_context):
            lone, end_ns = leading_disjoint_groups(self.groups(ticker, within), ticker, within)
            if self._table is None or not lone:
                page, end_ns = self.page(ticker, within, rows, columns)
                return last_rows_before(page, times, end_ns), end_ns
            io = self._table.io
            asked = times_until(times, end_ns)
            cuts = asked.searchsorted([group.first_ns for group in lone[1:]], "right")
            work = [(group, own) for group, own in zip(lone, np.split(asked, cuts), strict=True) if len(own)]

            def read(one: tuple[RowGroup, Times]) -> pa.Table:
                return one[0].read(io, columns, partial(indices_before, times=one[1], start_ns=within.start_ns))

            return pa.concat_tables(decode_in_parallel(read, work, location=lone[0].path)), end_ns

    def runs(self, ticker: str, within: Range) -> tuple[list[Run], int]:
        """Return the runs in a range, and how many rows have no id. Rows are read only where statistics do not tell."""

        def measure(group: RowGroup) -> tuple[list[Run], int]:
            rows = self.rows_of(group, ticker, within, self._storage.number_columns)
            return find_consecutive_runs(rows, self._storage.number), count_rows_without_id(rows, self._storage.number)

        runs = list[Run]()
        unnumbered = 0
        with storage_errors(self._error_context):
            groups = self.groups(ticker, within)
            while some := list(islice(groups, _GROUPS_AT_ONCE)):
                runs += [group.run for group in some if group.run and _is_inside(group, within)]
                for found, count in self._map_groups(
                    measure, [one for one in some if not (one.run and _is_inside(one, within))]
                ):
                    runs += found
                    unnumbered += count
        return joined(runs), unnumbered

    def summarized_runs(self, ticker: str | None, within: Range) -> dict[str, list[Run]]:
        """Return the runs that touch a range, of one ticker or of each, from the summaries of the files."""
        if self._table is None:
            return {}

        def wanted(summary: pa.Table) -> pa.Table:
            is_near = (pc.field("max_ns") >= within.start_ns) & (pc.field("min_ns") < within.end_ns)
            return summary.filter(is_near & (pc.field("ticker") == ticker) if ticker else is_near)

        found: dict[str, list[Run]] = {}
        with storage_errors(self._error_context):
            for totals, _ in summary_batches(
                self._table, SummaryQuery(ticker, wanted, 0, within.start_ns, within.end_ns)
            ):
                for name, *run in zip(*totals.select(["ticker", *Run._fields]).to_pydict().values(), strict=True):
                    if run[0] != NO_RUN:
                        found.setdefault(name, []).append(Run(*run))
        return {name: joined(runs) for name, runs in found.items()}

    def neighbors(self, ticker: str, within: Range) -> pa.Table:
        """Return number and time of the last rows before a range and of the first after it."""
        before = Range(max(0, within.start_ns - REACH_NS), within.start_ns)
        after = Range(within.end_ns, min(2**63 - 1, within.end_ns + REACH_NS))
        with storage_errors(self._error_context):
            return pa.concat_tables([self._nearest_rows(ticker, before, -1), self._nearest_rows(ticker, after, 1)])

    def uncertain_ranges(self, kind: Kind, within: Range) -> UncertainRanges:
        """Return where a book must be rebuilt to find its holes.

        The result is empty for kinds with independent rows.
        """
        if kind.rule.rebuilding is None:
            return UncertainRanges(within, within)
        with storage_errors(self._error_context):
            return uncertain_ranges_near(self._table, within, kind.rule.rebuilding.lasting_ns)

    def prepare(self, ticker: str, within: Range) -> None:
        """Prefetch from an object store the first files of a range, and the file on either side of it."""
        if self._table is None:
            return
        around = Range(max(0, within.start_ns - REACH_NS), min(2**63 - 1, within.end_ns + REACH_NS))
        with storage_errors(self._error_context):
            files = indexed_files(self._table, ticker, around)
            before = sorted((one for one in files if one.last_ns < within.start_ns), key=lambda one: one.last_ns)
            inside = [one for one in files if one.may_hold(None, within)]
            after = [one for one in files if one.first_ns >= within.end_ns]
            self._prefetch_footers(self._table, [*before[-1:], *inside[: _open_batch_size(inside)], *after[:1]])

    def having_rows(self, wanted: Sequence[tuple[str, Range]]) -> set[tuple[str, Range]]:
        """Return the (ticker, range) pairs that hold a row. Files are opened only where the summaries do not tell."""
        if self._table is None or not wanted:
            return set()
        asked = _TickerRanges(wanted)
        with storage_errors(self._error_context):
            end_ns = int(asked.ranges.ends.max())
            recent = Range(max(int(asked.ranges.starts.min()), end_ns - DAY_NS), end_ns)
            asked.mark_rows(summarized_row_times(self._table, recent))
            for span in asked.ranges[~asked.has_row].united():
                for file in files_in_time_order(self._table, None, span, -1):
                    if asked.has_row.all():
                        break
                    if any(file.may_hold(*wanted[index]) for index in asked.undecided(file)):
                        self._mark_rows_of_groups(self._file_row_groups(self._table, file), asked)
        return set(compress(wanted, asked.has_row.tolist()))

    def groups(
        self, ticker: str | None, within: Range, sign: int = 1, *, is_searching: bool = False
    ) -> Iterator[RowGroup]:
        """Yield the row groups that may hold rows, by first time, or for ``sign`` -1 back from the last.

        Local files are opened lazily. In an object store, files are opened in large batches. With ``is_searching``, the
        batches start at one file and then double.
        """
        if self._table is None:
            return
        waiting: list[tuple[int, str, int, RowGroup]] = []
        files = files_in_time_order(self._table, ticker, within, sign)
        ahead_max = 1 if is_local(self._table.location()) else REQUESTS_MAX
        ahead = list(islice(files, ahead_max))
        place = opened = 0
        while ahead:
            file = ahead[0]
            while waiting and waiting[0][0] <= _time_sort_key(file, sign):
                yield heapq.heappop(waiting)[-1]
            if place == opened:
                opened += _open_batch_size(ahead[: max(1, place)] if is_searching else ahead)
                self._prefetch_footers(self._table, ahead[: opened - place])
            ahead = [*ahead[1:], *islice(files, 1)]
            place += 1
            for group in self._file_row_groups(self._table, file):
                if _may_hold(group, ticker, within):
                    heapq.heappush(waiting, (_time_sort_key(group, sign), group.path, group.index, group))
        while waiting:
            yield heapq.heappop(waiting)[-1]

    def rows_of(self, group: RowGroup, ticker: str | None, within: Range, columns: pa.Schema) -> pa.Table:
        """Return a group's rows in a range, of a ticker or of all, in the order of the file."""
        if ticker and group.ticker is None:
            rows = self._rows_in_mixed_group(group, ticker, columns)
        else:
            rows = self._read_whole_group(group, columns)
        if not len(rows) or _is_inside(group, within):
            return rows
        times = rows["time_ns"].to_numpy()
        if group.is_ordered and ticker:
            start, end = times.searchsorted([within.start_ns, min(within.end_ns, 2**63 - 1)]).tolist()
            return rows.slice(start, end - start)
        return rows.filter((times >= within.start_ns) & (times < within.end_ns))

    def _rows_in_mixed_group(self, group: RowGroup, ticker: str, columns: pa.Schema) -> pa.Table:
        read = columns if "ticker" in columns.names else columns.append(self._storage.columns.field("ticker"))
        if self._cache is not None:
            return self._cache.rows(group, ticker, read, self._read_whole_group).select(columns.names)
        rows = self._read_whole_group(group, read)
        return rows.filter(pc.equal(rows["ticker"], ticker)).select(columns.names)

    def _end_time_of_rows(self, group: RowGroup, ticker: str, within: Range, rows: int) -> int:
        """Return the time at which about the first ``rows`` rows of a row group within a range end."""
        times = self.rows_of(group, ticker, within, self._storage.number_columns)["time_ns"].to_numpy()
        return int(np.partition(times, rows)[rows]) + 1 if len(times) > rows else within.end_ns

    def _read_in_batches(
        self, group: RowGroup, ticker: str, within: Range, columns: pa.Schema, batch_rows: int
    ) -> pa.Table:
        """Like :meth:`rows_of`, but decodes in batches, so that the whole row group is never in memory."""
        if self._table is None:
            return columns.empty_table()
        read = columns if "ticker" in columns.names else columns.append(self._storage.columns.field("ticker"))
        parts = [columns.empty_table()]
        for rows in group.batches(self._table.io, read, batch_rows):
            times = rows["time_ns"].to_numpy()
            is_own = pc.equal(rows["ticker"], ticker).to_numpy()
            is_later = is_own & (times >= within.end_ns)
            parts.append(rows.select(columns.names).filter(is_own & ~is_later & (times >= within.start_ns)))
            if group.is_ordered and is_later.any():
                break
        return pa.concat_tables(parts)

    def _row_groups_for_tickers(self, tickers: Sequence[str], within: Range) -> list[RowGroup]:
        if (table := self._table) is None:
            return []
        files = [
            file for file in indexed_files(table, None, within) if any(file.may_hold(name, within) for name in tickers)
        ]
        found: list[RowGroup] = []
        while files:
            count = _open_batch_size(files)
            self._prefetch_footers(table, files[:count])
            for file in files[:count]:
                for group in self._file_row_groups(table, file):
                    names = _tickers_in_bounds(group, tickers) if _may_hold(group, None, within) else ()
                    if any(file.may_hold(name, within) for name in names):
                        found.append(group)
            files = files[count:]
        return found

    def _prefetch_footers(self, table: Table, files: Sequence[IndexedFile]) -> None:
        if not is_local(table.location()):
            map_in_parallel(partial(self._file_row_groups, table), files, location=table.location())

    def _map_groups(self, function: Callable[[RowGroup], T], groups: Sequence[RowGroup]) -> list[T]:
        # A cached group needs no decoding, and passing it to another thread costs more than looking it up.
        is_cached = self._cache is not None and any(group.ticker is None for group in groups)
        run = map_in_parallel if is_cached else decode_in_parallel
        return run(function, groups, location=groups[0].path) if groups else []

    def _mark_rows_of_groups(self, groups: Sequence[RowGroup], asked: _TickerRanges) -> None:
        columns = pa.schema([self._storage.columns.field(name) for name in ("ticker", "time_ns")])
        for group in groups:
            for index in asked.undecided(group, group.ticker):
                ticker, within = asked.pairs[index]
                if group.ticker and (within.start_ns <= group.first_ns or group.last_ns < within.end_ns):
                    asked.has_row[index] = True
                elif _may_hold(group, ticker, within):
                    asked.mark_rows(self._read_whole_group(group, columns))
                    break

    def _read_whole_group(self, group: RowGroup, columns: pa.Schema) -> pa.Table:
        if (table := self._table) is None:
            return columns.empty_table()
        if group.footer is not None:
            return group.read(table.io, columns)
        present = table.schema().select(*(name for name, _ in self._ids if name in columns.names))
        scan = ArrowScan(table.metadata, table.io, present, AlwaysTrue())
        return conform_to_schema(scan.to_table([self._tasks[group.path]]), columns)

    def _file_row_groups(self, table: Table, file: IndexedFile) -> list[RowGroup]:
        """Return a file's row groups. Delete files, other formats and renamed columns need PyIceberg, as one group."""
        check_time_limit()
        is_plain = file.path.endswith(".parquet") and not (self._has_deletes and self._tasks[file.path].delete_files)
        groups = row_groups(table.io, file.path, self._storage.number, self._ids) if is_plain else []
        return groups or [RowGroup(file.path, file.rows, file.size_bytes, file.first_ns, file.last_ns)]

    @cached_property
    def _has_deletes(self) -> bool:
        if self._table is None or (snapshot := self._table.current_snapshot()) is None:
            return False
        return any(one.content != ManifestContent.DATA for one in manifests_of(snapshot, self._table.io))

    @cached_property
    def _tasks(self) -> dict[str, FileScanTask]:
        return {task.file.file_path: task for task in self._table.scan().plan_files()} if self._table else {}

    def _read_sorted(
        self,
        groups: Sequence[RowGroup],
        ticker: str,
        within: Range,
        columns: pa.Schema,
        batch_rows: Mapping[tuple[str, int], int] | None = None,
    ) -> pa.Table:
        """Return the groups' rows by time and number. Only row groups that overlap are sorted together.

        Args:
            batch_rows: maps the (path, index) of each oversized row group to the number of rows to decode at a time.
        """
        key = ("time_ns", self._storage.number)
        if absent := [self._storage.columns.field(name) for name in key if name not in columns.names]:
            return self._read_sorted(groups, ticker, within, pa.schema([*columns, *absent]), batch_rows).select(
                columns.names
            )
        order = [(name, "ascending") for name in key]

        def read(group: RowGroup) -> pa.Table:
            if batch_rows and (count := batch_rows.get((group.path, group.index))):
                rows = self._read_in_batches(group, ticker, within, columns, count)
            else:
                rows = self.rows_of(group, ticker, within, columns)
            return rows if group.is_ordered or _is_ascending(rows, key) else rows.sort_by(order)

        def key_at(rows: pa.Table, index: int) -> tuple[int, ...]:
            return tuple(rows[name][index].as_py() for name in key)

        parts = list(filter(len, self._map_groups(read, groups)))
        if len(parts) <= 1:
            return parts[0] if parts else columns.empty_table()
        clusters: list[list[pa.Table]] = []
        reach: tuple[int, ...] = ()
        for part in sorted(parts, key=lambda part: key_at(part, 0)):
            if key_at(part, 0) > reach:
                clusters.append([])
            clusters[-1].append(part)
            reach = max(reach, key_at(part, -1))
        return pa.concat_tables(one[0] if len(one) == 1 else pa.concat_tables(one).sort_by(order) for one in clusters)

    def _nearest_rows(self, ticker: str, window: Range, sign: int) -> pa.Table:
        columns = self._storage.number_columns
        order = [(name, "ascending" if sign > 0 else "descending") for name in reversed(columns.names)]
        best = columns.empty_table()
        for group in self.groups(ticker, window, sign, is_searching=True):
            if len(best) and _time_sort_key(group, sign) > sign * best["time_ns"][0].as_py():
                break
            rows = self.rows_of(group, ticker, window, columns)
            if not len(rows):
                continue
            if group.is_ordered:
                rows = rows[:_NEIGHBORS] if sign > 0 else rows[-_NEIGHBORS:]
            best = pa.concat_tables([best, rows]).sort_by(order).slice(0, _NEIGHBORS)
        return best


class _TickerRanges:
    """Pairs of a ticker and a range as columns, and which of them are known to hold a row."""

    def __init__(self, pairs: Sequence[tuple[str, Range]]) -> None:
        self.pairs = pairs
        self.ranges = RangeArray.of([within for _, within in pairs])
        self.has_row = np.zeros(len(pairs), bool)
        self._tickers = pa.array([ticker for ticker, _ in pairs], pa.string())

    def undecided(self, bounds: IndexedFile | RowGroup, ticker: str | None = None) -> list[int]:
        """Return the indexes of the pairs without a known row that overlap a file or row group, of a ticker or any."""
        is_open = ~self.has_row & (self.ranges.starts <= bounds.last_ns) & (self.ranges.ends > bounds.first_ns)
        if ticker:
            is_open &= np.asarray(pc.equal(self._tickers, ticker))
        return list(np.flatnonzero(is_open).tolist())

    def mark_rows(self, rows: pa.Table) -> None:
        """Mark the pairs that hold one of these rows, which need ``ticker`` and ``time_ns``."""
        tickers = rows["ticker"].combine_chunks().cast(pa.string()).dictionary_encode()
        times, ranks = np.unique(rows["time_ns"].to_numpy(), return_inverse=True)
        # One integer orders the rows by ticker and time, so a binary search finds each range.
        keys = np.sort(tickers.indices.to_numpy().astype(np.int64) * len(times) + ranks)
        indexes = np.flatnonzero(~self.has_row)
        codes = pc.index_in(self._tickers.take(indexes), tickers.dictionary).fill_null(-1).to_numpy()
        bases = codes.astype(np.int64) * len(times)
        firsts = keys.searchsorted(bases + times.searchsorted(self.ranges.starts[indexes]))
        ends = keys.searchsorted(bases + times.searchsorted(self.ranges.ends[indexes]))
        self.has_row[indexes] = ends > firsts


def _check_if_present(path: str) -> None:
    # Ignore a missing file, because the caller must handle removal by maintenance anyway.
    with suppress(FileNotFoundError):
        check_local_file(path)


def _open_batch_size(files: Sequence[IndexedFile]) -> int:
    """Return how many of the next files to open together. The footers of large ones would crowd the cache."""
    totals = accumulate(file.rows for file in files[:REQUESTS_MAX])
    return max(1, sum(total <= _ROWS_AHEAD for total in totals))


def _time_sort_key(bounds: IndexedFile | RowGroup, sign: int) -> int:
    return bounds.first_ns if sign > 0 else -bounds.last_ns


def _may_hold(group: RowGroup, ticker: str | None, within: Range) -> bool:
    has_ticker = not ticker or not group.tickers or group.tickers[0] <= ticker <= group.tickers[1]
    return has_ticker and group.last_ns >= within.start_ns and group.first_ns < within.end_ns


def _tickers_in_bounds(group: RowGroup, tickers: Sequence[str]) -> Sequence[str]:
    """Return those of some sorted tickers that lie between a group's first and last."""
    if not group.tickers:
        return tickers
    return tickers[bisect_left(tickers, group.tickers[0]) : bisect_right(tickers, group.tickers[1])]


def _is_inside(group: RowGroup, within: Range) -> bool:
    return within.start_ns <= group.first_ns and group.last_ns < within.end_ns


def _is_ascending(rows: pa.Table, key: Sequence[str]) -> bool:
    times, numbers = (rows[name].to_numpy() for name in key)
    return bool(((times[1:] >= times[:-1]) & (numbers[1:] > numbers[:-1])).all())
