"""What a data file holds, by ticker, period, source and UTC day. No I/O.

A summary is a function of one file, and a file never changes. It is kept in the manifest that lists the file, so it
comes and goes in the same commit as the rows, and cannot claim more than they prove (decision 0084).
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.manifest import DataFile

from relay.model import sources
from relay.model.books.uncertain_ranges import OUTSIDE
from relay.model.books.validity import shows_loss
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import KINDS
from relay.model.periods import DAY_NS, SECOND_NS
from relay.model.ranges import Range
from relay.tables.schema import SERIES_TABLES

__all__ = [
    "NO_RUN",
    "SUMMARY_COLUMNS",
    "FileUncertainRanges",
    "SummarizedFile",
    "file_uncertain_ranges",
    "incremental_kind_for_columns",
    "is_too_scattered",
    "summarize",
    "summary_input_columns",
    "summary_to_totals",
]

NO_RUN = -1
SUMMARY_COLUMNS = pa.schema(
    [
        ("ticker", pa.string()),
        ("source", pa.string()),
        *((name, pa.int64()) for name in ("period_seconds", "rows", "size_bytes", "min_ns", "max_ns")),
        *((name, pa.int64()) for name in ("first", "last", "first_ns", "last_ns", "loss_ns")),
    ]
)
"""One row for each run of consecutive numbers, and one for the rows outside of runs, whose ``first`` is ``NO_RUN``.

``min_ns`` and ``max_ns`` bound the times; ``first_ns`` and ``last_ns`` are those of the run's ends. Among bars, a run
is a sequence of complete bars that were built from ticks; ``market.coverage`` records the others. ``loss_ns`` is the
latest time at which a book's row reports a lost update, or 0.
"""
_BOOK_COLUMNS = {"reason", "bid_prices"}
_ORIGIN = ("log_partition", "imported_from", "fetched_from")
_RUNS_MAX = 2_000
"""The most runs in a file's summary, in addition to one for each ticker and day."""


FileUncertainRanges = dict[str, list[Range]]
"""By ticker, where a file's rows may leave time unknown although their numbers have no hole.

Keys with a suffix hold further ranges; see :mod:`relay.model.books.uncertain_ranges`.
"""


class SummarizedFile(DataFile):
    """A newly written file, with the summary and the uncertain ranges that its commit puts into the manifest."""

    summary: pa.Table | None = None
    uncertain_ranges: FileUncertainRanges | None = None


def incremental_kind_for_columns(names: Sequence[str]) -> Kind | None:
    """Return the kind of a table with these columns, if its rows build on each other."""
    for kind in KINDS.values():
        if kind.storage.number in names and set(names) >= set(kind.storage.columns.names) and kind.rule.rebuilding:
            return kind
    return None


def file_uncertain_ranges(rows: pa.Table) -> FileUncertainRanges | None:
    """Return the ranges in which a file's books may be unknown; None for other kinds, or if the rows are invalid."""
    kind = incremental_kind_for_columns(rows.column_names)
    if kind is None or kind.rule.rebuilding is None:
        return None
    try:
        return kind.rule.rebuilding.doubts(rows) | {OUTSIDE: []}
    except ValueError:
        # Store invalid rows as unchecked, because an error would stop the sink for all tickers.
        return None


def summary_input_columns(names: Sequence[str]) -> tuple[str, ...]:
    """Return which of a table's columns its summaries are made from; none for a table without summaries."""
    if "is_fetched" in names and "time_ns" not in names:
        return "ticker", "period_seconds", "start", "is_fetched", "incomplete", *_ORIGIN
    numbers = [one.number for one in SERIES_TABLES.values() if one.number in names]
    if not numbers or "time_ns" not in names:
        return ()
    reason = ["reason"] if set(names) >= _BOOK_COLUMNS else []
    backfill = ["backfill"] if "backfill" in names else []
    return "ticker", numbers[0], "time_ns", *_ORIGIN, *reason, *backfill


def summarize(rows: pa.Table, size_bytes: int, *, cut_ns: int = 0) -> pa.Table:
    """Return the summary of a file's rows.

    Args:
        rows: with the :func:`summary_input_columns` of ``market.ohlc`` or of a series.
        cut_ns: summary rows are split at this time, in addition to each midnight.
    """
    if not len(rows):
        return SUMMARY_COLUMNS.empty_table()
    if "time_ns" not in rows.column_names:
        periods = rows["period_seconds"].to_numpy().astype(np.int64)
        times = rows["start"].cast(pa.int64()).to_numpy() * 1_000
        is_built = pc.invert(pc.or_(rows["is_fetched"].fill_null(True), rows["incomplete"])).to_numpy()
        numbers = np.where(is_built, times // (np.maximum(periods, 1) * SECOND_NS), NO_RUN)
    else:
        periods = np.zeros(len(rows), np.int64)
        times = rows["time_ns"].to_numpy()
        numbers = rows[summary_input_columns(rows.column_names)[1]].to_numpy()
    # An import makes up negative numbers for trades without ids, and those prove nothing.
    numbers = np.maximum(numbers, NO_RUN)
    ones = np.ones(len(rows), np.int64)
    columns = [periods, ones, ones, times, times, numbers, numbers, times, times, _loss_times(rows, times)]
    found = _merge_runs(
        _dictionary_encode(rows["ticker"]), _row_sources(rows), columns, 2 * (times // DAY_NS) + (times >= cut_ns)
    )
    sizes = np.diff(np.cumsum(found["rows"].to_numpy()) * size_bytes // len(rows), prepend=0)
    return found.set_column(SUMMARY_COLUMNS.get_field_index("size_bytes"), "size_bytes", pa.array(sizes))


def summary_to_totals(summary: pa.Table) -> pa.Table:
    """Return a summary with its runs joined across days and files. Its size grows only with the number of holes."""
    if not len(summary):
        return SUMMARY_COLUMNS.empty_table()
    columns = [summary[name].to_numpy() for name in SUMMARY_COLUMNS.names[2:]]
    return _merge_runs(
        _dictionary_encode(summary["ticker"]),
        _dictionary_encode(summary["source"]),
        columns,
        np.zeros(len(summary), np.int64),
    )


def is_too_scattered(summary: pa.Table) -> bool:
    """Return whether a file's numbers have so many holes that its summary would burden every reader of the manifest."""
    if len(summary) <= _RUNS_MAX:
        return False
    days = summary.select(["ticker", "period_seconds"]).append_column("day", pc.divide(summary["min_ns"], DAY_NS))
    return len(summary) > _RUNS_MAX + len(days.group_by(days.column_names).aggregate([]))


def _loss_times(rows: pa.Table, times: np.ndarray) -> np.ndarray:
    if "reason" not in rows.column_names:
        return np.zeros(len(rows), np.int64)
    reasons = pa.array(filter(shows_loss, pc.unique(rows["reason"]).drop_null().to_pylist()), rows["reason"].type)
    return np.where(pc.is_in(rows["reason"], reasons).to_numpy(), times, 0)


def _dictionary_encode(texts: pa.ChunkedArray) -> pa.DictionaryArray:
    return texts.combine_chunks().cast(pa.string()).dictionary_encode()


def _row_sources(rows: pa.Table) -> pa.DictionaryArray:
    """Return each row's source, as :mod:`relay.model.sources` names it."""
    names = [sources.FEED, sources.UNKNOWN]
    codes = np.zeros(len(rows), np.int32)
    # Before 0.4.0, a fetched row did not say whether an API or an archive had given it.
    for flag in {"is_fetched", "backfill"}.intersection(rows.column_names):
        codes[rows[flag].fill_null(True).to_numpy()] = names.index(sources.UNKNOWN)
    # Only imported rows have no place in the event log.
    codes[rows["log_partition"].to_numpy() < 0] = names.index(sources.UNKNOWN)
    for column, name_of in (("fetched_from", str), ("imported_from", sources.file_source)):
        if column in rows.column_names and rows[column].null_count < len(rows):
            texts = _dictionary_encode(rows[column])
            own = texts.indices.fill_null(-1).to_numpy()
            codes = np.where(own < 0, codes, own + len(names))
            names += map(name_of, texts.dictionary.to_pylist())
    return pa.DictionaryArray.from_arrays(codes, names)


def _merge_runs(
    tickers: pa.DictionaryArray, origins: pa.DictionaryArray, columns: Sequence[np.ndarray], parts: np.ndarray
) -> pa.Table:
    """Merge adjacent runs of the same ticker, source, period and part. ``columns`` are a summary's numeric columns."""
    keys = [tickers.indices.to_numpy(), origins.indices.to_numpy(), columns[0], parts, columns[5]]
    varying = [place for place, key in enumerate(keys[:-1]) if key.min() != key.max()]
    sorting = [*(keys[place] for place in varying), keys[-1]]
    if not _is_sorted(sorting):
        order = np.lexsort(sorting[::-1])
        for place in varying:
            keys[place] = keys[place][order]
        columns = [column[order] for column in columns]
    periods, rows, sizes, min_ns, max_ns, firsts, lasts, first_ns, last_ns, loss_ns = columns
    is_joined = (firsts[1:] - 1 <= lasts[:-1]) & (lasts[1:] >= lasts[:-1])
    for key in (*(keys[place] for place in varying), firsts == NO_RUN):
        is_joined &= key[1:] == key[:-1]
    starts = np.append(0, np.flatnonzero(~is_joined) + 1)
    ends = np.append(starts[1:], len(rows)) - 1
    joined = [
        tickers.dictionary.take(keys[0][starts]),
        origins.dictionary.take(keys[1][starts]),
        periods[starts],
        np.add.reduceat(rows, starts),
        np.add.reduceat(sizes, starts),
        np.minimum.reduceat(min_ns, starts),
        np.maximum.reduceat(max_ns, starts),
        firsts[starts],
        lasts[ends],
        first_ns[starts],
        last_ns[ends],
        np.maximum.reduceat(loss_ns, starts),
    ]
    return pa.table(joined, schema=SUMMARY_COLUMNS)


def _is_sorted(keys: Sequence[np.ndarray]) -> bool:
    ascends = keys[-1][1:] >= keys[-1][:-1]
    for key in reversed(keys[:-1]):
        ascends = (key[1:] > key[:-1]) | ((key[1:] == key[:-1]) & ascends)
    return bool(ascends.all())
