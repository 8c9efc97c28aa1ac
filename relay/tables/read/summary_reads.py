"""Gathers the summaries of a table's files from its manifests. A file without one is read."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from cachetools import LRUCache
from pyiceberg.expressions import AlwaysTrue, And
from pyiceberg.io.pyarrow import ArrowScan
from pyiceberg.manifest import ManifestContent, ManifestFile
from pyiceberg.table import FileScanTask, Table

from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX
from relay.tables.commits.file_rewrites import file_rows
from relay.tables.commits.manifests import file_name, live_file_count, summaries_in, totals_in
from relay.tables.commits.scan_cache import head_manifests, matching_manifests, plan_files
from relay.tables.filters import before_filter, since_filter, tickers_filter
from relay.tables.iceberg.files import is_local
from relay.tables.iceberg.parallel import REQUESTS_MAX, map_in_parallel, prefetch
from relay.tables.read.series_index import manifest_may_overlap
from relay.tables.rows.summaries import SUMMARY_COLUMNS, summarize, summary_input_columns, summary_to_totals
from relay.tables.time_limits import check_time_limit

__all__ = [
    "SummaryQuery",
    "holds_ticker",
    "read_summaries",
    "summarized_row_times",
    "summary_batches",
    "summary_of",
    "summary_parts",
]

_CACHE_BYTES_MAX = 64 << 20
_ENTRY_BYTES = 600
_RUNS_AT_ONCE = 65_536
_BATCH_RUNS = 16_384
_RUNS_PER_TICKER_MAX = 8
_SUMMARY_CACHE = LRUCache[tuple[str, int], bytes](_CACHE_BYTES_MAX, lambda data: len(data) + _ENTRY_BYTES)
"""Cached summaries computed from rows, by file and split time, for files whose manifest has none yet.

They are encoded, because a table of a few rows takes many times their size.
"""
_CACHE_LOCK = threading.Lock()


class SummaryQuery(NamedTuple):
    """Selects the tickers and the time whose file summaries are read.

    Attributes:
        ticker: the only one that is wanted, if there is just one.
        wanted: returns the rows of the wanted tickers.
        since_ns: rows are counted from this time on.
        lead_ns, until_ns: runs of consecutive numbers are returned from ``lead_ns`` to at least ``until_ns``.
    """

    ticker: str | None
    wanted: Callable[[pa.Table], pa.Table]
    since_ns: int
    lead_ns: int
    until_ns: int = TIME_NS_MAX


class _ManifestSummary(NamedTuple):
    """The summary from one manifest. ``answered`` names the files that it covers, if not all."""

    summary: pa.Table
    answered: set[str] | None = None


def summary_of(table: Table, query: SummaryQuery) -> tuple[pa.Table, pa.Table]:
    """Return the totals of the rows from ``since_ns`` on, and the totals of earlier rows."""
    counted, earlier = zip(*summary_parts(table, query), strict=True)
    return pa.concat_tables(counted), pa.concat_tables(earlier)


def summary_parts(table: Table, query: SummaryQuery) -> Iterator[tuple[pa.Table, pa.Table]]:
    """Yield :func:`summary_of` for a few tickers at a time, because joining runs needs several times their memory."""
    for part in _batch_by_tickers(pa.concat_tables([SUMMARY_COLUMNS.empty_table(), *_iter_summaries(table, query)])):
        yield _split_totals_at_since(part, query)


def summary_batches(table: Table, query: SummaryQuery) -> Iterator[tuple[pa.Table, pa.Table]]:
    """Yield :func:`summary_of` for a few manifests at a time, to bound memory. A run may be split across batches."""
    batch = []
    runs = 0
    runs_max = _BATCH_RUNS
    for summary in _iter_summaries(table, query):
        batch.append(summary)
        runs += len(summary)
        if runs < runs_max:
            continue
        totals = _split_totals_at_since(pa.concat_tables(batch), query)
        batch = list(totals)
        runs = sum(map(len, totals))
        # Keep joining while there are few runs for each ticker, or the caller would visit each ticker in each batch.
        if runs > _RUNS_PER_TICKER_MAX * max(len(pc.unique(part["ticker"])) for part in totals):
            yield totals
            batch = []
            runs = 0
        runs_max = max(_BATCH_RUNS, 4 * runs)
    if batch:
        yield _split_totals_at_since(pa.concat_tables(batch), query)


def summarized_row_times(table: Table, within: Range) -> pa.Table:
    """Return ``ticker`` and ``time_ns`` of some rows in a range: the newest of each run in the manifests' totals."""
    parts = [SUMMARY_COLUMNS.empty_table().select(["ticker", "max_ns"])]
    head = head_manifests(table)
    if all(one.content == ManifestContent.DATA for one in head):
        manifests = [one for one in head if live_file_count(one) and manifest_may_overlap(table, one, within)]
        for totals in filter(None, _map_manifests(table, manifests, lambda one: totals_in(one, table.io))):
            times = totals["max_ns"].to_numpy()
            parts.append(
                totals.select(["ticker", "max_ns"]).filter((times >= within.start_ns) & (times < within.end_ns))
            )
    return pa.concat_tables(parts).rename_columns(["ticker", "time_ns"])


def _split_totals_at_since(part: pa.Table, query: SummaryQuery) -> tuple[pa.Table, pa.Table]:
    summary = query.wanted(part)
    times = summary["max_ns"].to_numpy()
    is_counted = times >= query.since_ns
    counted = summary if is_counted.all() else summary.filter(is_counted)
    return summary_to_totals(counted), summary_to_totals(summary.filter(~is_counted & (times >= query.lead_ns)))


def _batch_by_tickers(summary: pa.Table) -> Iterator[pa.Table]:
    if len(summary) <= _RUNS_AT_ONCE:
        yield summary
        return
    codes = summary["ticker"].dictionary_encode().combine_chunks().indices.to_numpy()
    batches = (np.bincount(codes).cumsum() // _RUNS_AT_ONCE).astype(np.int32)
    batch_of_rows = batches[codes]
    for batch_index in np.unique(batches):
        yield summary.filter(batch_of_rows == batch_index)


def _iter_summaries(table: Table, query: SummaryQuery) -> Iterator[pa.Table]:
    head = head_manifests(table)
    column = "time" if "time_ns" in table.schema().column_names else "start"
    matching = And(
        since_filter(column, query.lead_ns),
        before_filter(column, query.until_ns) if query.until_ns < TIME_NS_MAX else AlwaysTrue(),
        tickers_filter([query.ticker]) if query.ticker else AlwaysTrue(),
    )
    if all(one.content == ManifestContent.DATA for one in head):
        manifests = [one for one in matching_manifests(table.metadata, head, matching) if live_file_count(one)]
        found = _map_manifests(table, manifests, lambda one: _manifest_summary(table, one, query))
        unread = []
        for manifest, one in zip(manifests, found, strict=True):
            yield one.summary
            if one.answered is not None:
                tasks = plan_files(table.scan(matching), [manifest])
                unread += [task for task in tasks if file_name(task.file) not in one.answered]
    else:
        # Another engine has deleted rows without replacing their files.
        unread = plan_files(table.scan(matching))
    yield from read_summaries(table, unread, cut_ns=query.since_ns)


def holds_ticker(table: Table, ticker: str) -> bool:
    """Return whether a table has any row of a ticker. Only manifests without totals have their files listed."""
    scan = table.scan(tickers_filter([ticker]), ("ticker",), limit=1)
    head = head_manifests(table)
    if any(one.content != ManifestContent.DATA for one in head):
        return len(scan.to_arrow()) > 0
    rows = ArrowScan(table.metadata, table.io, scan.projection(), scan.row_filter, limit=1)

    def manifest_has_ticker(manifest: ManifestFile) -> bool:
        if (totals := totals_in(manifest, table.io)) is not None:
            return bool(pc.any(pc.equal(totals["ticker"], ticker)).as_py())
        return len(rows.to_table(plan_files(scan, [manifest]))) > 0

    manifests = [one for one in matching_manifests(table.metadata, head, scan.row_filter) if live_file_count(one)]
    return any(_map_manifests(table, manifests, manifest_has_ticker))


def _map_manifests[T](
    table: Table, manifests: Sequence[ManifestFile], read: Callable[[ManifestFile], T]
) -> Iterator[T]:
    step = 1 if is_local(table.location()) else REQUESTS_MAX
    for at in range(0, len(manifests), step):
        yield from map_in_parallel(read, manifests[at : at + step], location=table.location())


def read_summaries(table: Table, tasks: Sequence[FileScanTask], *, cut_ns: int = 0) -> Iterator[pa.Table]:
    """Yield each file's summary, computed from its rows and cached.

    A file is read again if ``cut_ns`` falls inside one of the runs in its cached summary.
    """
    for at in range(0, len(tasks), REQUESTS_MAX):
        some = tasks[at : at + REQUESTS_MAX]
        kept = [_cached_summary(task, cut_ns) for task in some]
        prefetch(table.io, [task.file.file_path for task, one in zip(some, kept, strict=True) if one is None])
        for task, summary in zip(some, kept, strict=True):
            yield _summarize_file_rows(table, task, cut_ns) if summary is None else summary


def _cached_summary(task: FileScanTask, cut_ns: int) -> pa.Table | None:
    if task.delete_files:
        return None
    with _CACHE_LOCK:
        cut = _SUMMARY_CACHE.get((task.file.file_path, cut_ns))
        data = cut or _SUMMARY_CACHE.get((task.file.file_path, 0))
    if data is None:
        return None
    summary = pa.table(pa.ipc.read_record_batch(pa.py_buffer(data), SUMMARY_COLUMNS))
    return summary if cut or not _has_run_across(summary, cut_ns) else None


def _summarize_file_rows(table: Table, task: FileScanTask, cut_ns: int) -> pa.Table:
    check_time_limit()
    rows = file_rows(table, [task], summary_input_columns(table.schema().column_names))
    summary = summarize(rows, task.file.file_size_in_bytes)
    _cache_summary(task, 0, summary)
    if _has_run_across(summary, cut_ns):
        summary = summarize(rows, task.file.file_size_in_bytes, cut_ns=cut_ns)
        _cache_summary(task, cut_ns, summary)
    return summary


def _cache_summary(task: FileScanTask, cut_ns: int, summary: pa.Table) -> None:
    # Do not cache a file with delete files, by which another engine can change its rows.
    if task.delete_files or not len(summary):
        return
    data = summary.combine_chunks().to_batches()[0].serialize().to_pybytes()
    if len(data) + _ENTRY_BYTES <= _CACHE_BYTES_MAX:
        with _CACHE_LOCK:
            _SUMMARY_CACHE[task.file.file_path, cut_ns] = data


def _has_run_across(summary: pa.Table, time_ns: int) -> bool:
    return bool(((summary["min_ns"].to_numpy() < time_ns) & (summary["max_ns"].to_numpy() >= time_ns)).any())


def _manifest_summary(table: Table, manifest: ManifestFile, query: SummaryQuery) -> _ManifestSummary:
    since_ns = query.since_ns
    totals = totals_in(manifest, table.io)
    if totals is not None and not (since_ns and _has_run_across(totals, since_ns)):
        return _ManifestSummary(query.wanted(totals) if query.ticker else totals)
    rows = summaries_in(manifest, table.io)
    # A file's rows on the two sides of a time within a day can only be counted by reading them.
    unusable = pa.concat_tables(
        [rows.filter(pc.field("ticker").is_null()), query.wanted(rows.filter(_spans_time_filter(since_ns)))]
    )
    rows = rows.filter(pc.invert(pc.is_in(rows["file"], pc.unique(unusable["file"]))))
    answered = None if totals is not None and not len(unusable) else set(pc.unique(rows["file"]).to_pylist())
    return _ManifestSummary(rows.drop_columns("file"), answered)


def _spans_time_filter(time_ns: int) -> pc.Expression:
    return (pc.field("min_ns") < time_ns) & (pc.field("max_ns") >= time_ns)
