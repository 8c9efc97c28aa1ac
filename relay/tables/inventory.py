"""What the tables hold, for each ticker, data kind and period. Memory grows with the holes, not with the rows."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import cache
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.catalog import Catalog
from pyiceberg.expressions import AlwaysTrue, And, BooleanExpression
from pyiceberg.expressions.parser import parse
from pyiceberg.io.pyarrow import ArrowScan
from pyiceberg.table import FileScanTask

from relay.protocol.evidence import Run, joined, proved, runs_of, spans_of
from relay.protocol.kinds.kind import Kind
from relay.protocol.kinds.registry import KINDS, TICK
from relay.protocol.periods import NANOSECONDS
from relay.protocol.ranges import Range, intersect, union
from relay.protocol.recordings import BARS
from relay.tables.catalog import open_table, storage_errors
from relay.tables.coverage import SERIES_FIELDS, series_coverage
from relay.tables.filters import since_filter, tickers_filter
from relay.tables.port import StoredSeries
from relay.tables.schema import (
    COVERAGE_TABLE,
    GAPS_COLUMNS,
    GAPS_TABLE,
    OHLC_TABLE,
    SPANS_COLUMNS,
    SPANS_TABLE,
    TABLE_COLUMNS,
    fitted,
)
from relay.tables.series_snapshot import SeriesSnapshot

__all__ = ["inventory"]

_FILES_AT_ONCE, _ROWS_AT_ONCE = 200, 2_000_000
_OPEN_RUNS = 8
_FETCHES = pa.schema(map(TABLE_COLUMNS[COVERAGE_TABLE].field, SERIES_FIELDS))
_LEAD_NS = 86_400 * NANOSECONDS
"""The rows of this time before ``since`` are read too, because the last of them proves the time up to the next."""


@dataclass(slots=True)
class _Tally:
    rows: int = 0
    size_bytes: float = 0
    first_ns: int = 2**63
    last_ns: int = 0
    runs: list[Run] = field(default_factory=list)

    def extend(self, runs: Sequence[Run]) -> None:
        # Row groups come by time, so only the last runs are likely to touch the new ones.
        self.runs[-_OPEN_RUNS:] = joined([*self.runs[-_OPEN_RUNS:], *runs])

    def add(self, rows: int, row_bytes: float, first_ns: int, last_ns: int) -> None:
        self.rows, self.size_bytes = self.rows + rows, self.size_bytes + rows * row_bytes
        self.first_ns, self.last_ns = min(self.first_ns, first_ns), max(self.last_ns, last_ns)


def inventory(
    catalog: Catalog | None, pattern: str, *, kind: str = "", since_ns: int = 0, allowed: Sequence[str] = ("*",)
) -> list[StoredSeries]:
    """Return what is stored, ascending by ticker, kind and period.

    Args:
        pattern: a ticker, or a pattern with ``*``.
        kind: only this data kind, or "ohlc" for bars.
        since_ns: only what lies at or after this time.
        allowed: a user's ticker list.
    """
    is_wanted = cache(lambda ticker: fnmatchcase(ticker, pattern) and any(fnmatchcase(ticker, p) for p in allowed))
    tables = _Tables(catalog, None if "*" in pattern else pattern, is_wanted)
    found = list(_bars(tables, since_ns)) if kind in ("", BARS) else []
    for one in KINDS.values():
        if one.storage.number and kind in ("", one.name):
            found += _series(tables, one, since_ns)
    return sorted(found, key=lambda one: (one.ticker, one.kind, one.period_seconds))


@dataclass(frozen=True, slots=True)
class _Tables:
    catalog: Catalog | None
    ticker: str | None
    is_wanted: Callable[[str], bool]

    def chunks(self, name: str, matching: BooleanExpression, names: Sequence[str]) -> Iterator[tuple[pa.Table, float]]:
        """Yield the rows of the wanted tickers, each time with the stored bytes of a row in their files."""
        columns = pa.schema(TABLE_COLUMNS[name].field(one) for one in dict.fromkeys(("ticker", *names)))
        with storage_errors(f"reading market.{name}"):
            if (table := open_table(self.catalog, name)) is None:
                return
            present = tuple(one for one in columns.names if one in table.schema().column_names)
            scan = table.scan(And(tickers_filter([self.ticker]) if self.ticker else AlwaysTrue(), matching), present)
            tasks = list(scan.plan_files())
            while tasks:
                group, count = list[FileScanTask](), 0
                while tasks and len(group) < _FILES_AT_ONCE and count < _ROWS_AT_ONCE:
                    group.append(tasks.pop())
                    count += group[-1].file.record_count
                rows = ArrowScan(table.metadata, table.io, scan.projection(), scan.row_filter).to_table(group)
                rows = fitted(rows, columns)
                wanted = pa.array(filter(self.is_wanted, pc.unique(rows["ticker"]).to_pylist()), pa.string())
                row_bytes = sum(task.file.file_size_in_bytes for task in group) / max(1, count)
                yield rows.filter(pc.is_in(rows["ticker"], wanted)), row_bytes

    def by_ticker(self, name: str, matching: BooleanExpression, names: Sequence[str]) -> dict[str, list[Any]]:
        found: defaultdict[str, list[Any]] = defaultdict(list)
        for rows, _ in self.chunks(name, matching, names):
            for row in rows.to_pylist():
                found[row["ticker"]].append(row)
        return found


def _bars(tables: _Tables, since_ns: int) -> Iterator[StoredSeries]:
    # Coverage is read first, because covered implies visible.
    matching = since_filter("covered_to", since_ns)
    coverage = tables.by_ticker(COVERAGE_TABLE, matching, ("period_seconds", *SERIES_FIELDS))
    tallies: defaultdict[tuple[str, int], _Tally] = defaultdict(_Tally)
    from_ticks: defaultdict[tuple[str, int], list[Range]] = defaultdict(list)
    names = ("period_seconds", "start", "is_fetched", "incomplete")
    for rows, row_bytes in tables.chunks(OHLC_TABLE, since_filter("start", since_ns), names):
        starts = rows.set_column(2, "start", rows["start"].cast(pa.int64()))
        for key, stretch in _stretches(starts.filter(~pc.field("is_fetched") & ~pc.field("incomplete"))):
            from_ticks[key].append(stretch)
        sums = starts.group_by(["ticker", "period_seconds"]).aggregate([("start", f) for f in ("count", "min", "max")])
        for row in sums.to_pylist():
            tally = tallies[row["ticker"], row["period_seconds"]]
            tally.add(row["start_count"], row_bytes, row["start_min"] * 1_000, row["start_max"] * 1_000)
    for (ticker, period), tally in tallies.items():
        fetches = pa.Table.from_pylist([row for row in coverage[ticker] if row["period_seconds"] == period], _FETCHES)
        found = series_coverage(fetches, period, Range(since_ns, 2**63 - 1))
        span = Range(tally.first_ns, tally.last_ns + period * NANOSECONDS)
        provisional = tuple(union(fetch.span for fetch in found.provisional))
        size_bytes, built = round(tally.size_bytes), tuple(union(from_ticks[ticker, period]))
        yield StoredSeries(ticker, BARS, period, span, tally.rows, size_bytes, found.covered, provisional, built)


def _stretches(bars: pa.Table) -> Iterator[tuple[tuple[str, int], Range]]:
    """Yield the runs of adjacent bars of each ticker and period; ``start`` is in microseconds."""
    keys = ["ticker", "period_seconds"]
    bars = bars.sort_by([(name, "ascending") for name in (*keys, "start")])
    # Within a run, a bar's number minus its row's number is constant.
    numbers = pc.divide(bars["start"], pc.multiply(bars["period_seconds"].cast(pa.int64()), 1_000_000))
    runs = bars.append_column("run", pc.subtract(numbers, pc.cumulative_sum(pa.repeat(1, len(bars)))))
    for row in runs.group_by([*keys, "run"]).aggregate([("start", "min"), ("start", "max")]).to_pylist():
        end_ns = row["start_max"] * 1_000 + row["period_seconds"] * NANOSECONDS
        yield (row["ticker"], row["period_seconds"]), Range(row["start_min"] * 1_000, end_ns)


def _series(tables: _Tables, kind: Kind, since_ns: int) -> Iterator[StoredSeries]:
    # The rows are read last. What is committed between the reads can then only leave the answer too cautious.
    spans = tables.by_ticker(SPANS_TABLE, since_filter("end", since_ns), SPANS_COLUMNS.names)
    refuting = parse("cause IN ('SILENCE', 'SEQUENCE')")
    gaps = tables.by_ticker(GAPS_TABLE, refuting, ("first_number", "cause")) if kind is TICK else defaultdict(list)
    tallies: defaultdict[str, _Tally] = defaultdict(_Tally)
    with storage_errors(f"reading market.{kind.storage.table}"):
        snapshot = SeriesSnapshot(open_table(tables.catalog, kind.storage.table), kind.storage)
        within = Range(max(0, since_ns - _LEAD_NS), 2**63 - 1)
        columns = kind.storage.number_columns.append(kind.storage.columns.field("ticker"))
        for group in snapshot.groups(tables.ticker, within):
            row_bytes = group.size_bytes / max(1, group.rows)
            if group.ticker and not tables.is_wanted(group.ticker):
                continue
            if group.ticker and group.run and group.first_ns >= since_ns:
                tallies[group.ticker].extend([group.run])
                tallies[group.ticker].add(group.rows, row_bytes, group.first_ns, group.last_ns)
                continue
            for ticker, rows in _of_each_ticker(snapshot.rows_of(group, None, within, columns)):
                if tables.is_wanted(ticker):
                    tallies[ticker].extend(runs_of(rows, kind.storage.number))
                    if len(times := rows["time_ns"].filter(pc.greater_equal(rows["time_ns"], since_ns))):
                        tallies[ticker].add(len(times), row_bytes, pc.min(times).as_py(), pc.max(times).as_py())
    for ticker, tally in tallies.items():
        claims = spans_of(
            pa.Table.from_pylist([row for row in spans[ticker] if row["kind"] == kind.name], SPANS_COLUMNS),
            pa.Table.from_pylist(gaps[ticker], pa.schema(map(GAPS_COLUMNS.field, ("first_number", "cause")))),
        )
        known = tuple(intersect(Range(since_ns, 2**63 - 1), proved(joined(tally.runs), claims)))
        span = Range(tally.first_ns, tally.last_ns + 1) if tally.rows else Range(since_ns, since_ns)
        if tally.rows or known:
            yield StoredSeries(ticker, kind.name, 0, span, tally.rows, round(tally.size_bytes), known)


def _of_each_ticker(rows: pa.Table) -> Iterator[tuple[str, pa.Table]]:
    if not len(rows):
        return
    codes = rows["ticker"].combine_chunks().dictionary_encode()
    ordered, at = rows.drop_columns("ticker").take(pc.array_sort_indices(codes.indices)), 0
    for one in sorted(pc.value_counts(codes.indices).to_pylist(), key=lambda one: one["values"]):
        yield codes.dictionary[one["values"]].as_py(), ordered.slice(at, one["counts"])
        at += one["counts"]
