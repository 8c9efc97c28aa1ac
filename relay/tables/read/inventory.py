"""What the tables hold, for each ticker, data kind and period. The cost grows with the holes, not with the rows."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import cache, partial
from itertools import chain, pairwise
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.catalog import Catalog
from pyiceberg.expressions import AlwaysTrue, And, BooleanExpression
from pyiceberg.expressions.parser import parse

from relay.model.evidence import CHECKED_NUMBER, REACH_NS, Run, SpanSource, unrefuted_spans_from_dicts
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, KINDS, QUOTE, STORED_KINDS
from relay.model.periods import DAY_NS, SECOND_NS
from relay.model.range_array import RangeArray
from relay.model.ranges import Range, common, union
from relay.model.sources import API, FEED
from relay.model.times import TIME_NS_MAX
from relay.protocol.recordings import BARS
from relay.tables.catalog import open_table, storage_errors
from relay.tables.commits.scan_cache import head_manifests, read_cached
from relay.tables.filters import equal_filter, since_filter, tickers_filter
from relay.tables.iceberg.files import is_local
from relay.tables.iceberg.parallel import map_in_parallel
from relay.tables.read.best_levels import incomplete_time
from relay.tables.read.book_proofs import RUN_COLUMNS, Runs, complete_book_ranges
from relay.tables.read.grading import BOOK_RUNS_MAX, HigherGrades, grade_time
from relay.tables.read.missing import Evidence, proved_time
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.read.summary_reads import SummaryQuery, summary_batches, summary_of, summary_parts
from relay.tables.read.uncertain_ranges import UncertainRanges
from relay.tables.rows.coverage import SERIES_FIELDS, SeriesCoverage, coverage_by_series
from relay.tables.rows.deleted import deletions
from relay.tables.rows.source_rows import ONLY_FETCHED
from relay.tables.rows.summaries import NO_RUN
from relay.tables.schema import (
    COVERAGE_TABLE,
    GAPS_TABLE,
    OHLC_TABLE,
    SPANS_TABLE,
    TABLE_COLUMNS,
)
from relay.tables.values import FeedRange, FeedVersion, StoredSeries, StoredSource

__all__ = ["feed_versions", "inventory", "proved_of"]

_UNCHECKED_ROWS_MAX = 100_000
"""The most rows of unchecked book files that are rebuilt. Beyond that, maintenance must check the files first.

Until then the inventory reports the time of those files as unknown. Recordings instead judge their completeness by row
numbers and recorded losses, because otherwise an upgrade would fetch all stored books again.
"""
_UNNOTICED_GAP_FILTER = parse("cause IN ('SILENCE', 'SEQUENCE')")
_LOOKBACK_NS = DAY_NS
"""Rows from this long before ``since`` are read too, because the last of them proves the time up to the next."""
_SPAN_FIELDS = ("source", "origin", "start_ns", "end_ns", "first_number", "last_number", "fetched_from")
_UNCHECKED_FILTER = parse(f"last_number IS NULL OR last_number != {CHECKED_NUMBER}")
_Columns = dict[str, np.ndarray]


@dataclass(slots=True)
class _SeriesTotals:
    rows: int = 0
    size_bytes: int = 0
    first_ns: int = 2**63
    last_ns: int = 0
    run_parts: list[Runs] = field(default_factory=list)
    losses_ns: list[np.ndarray] = field(default_factory=list)
    by_source: dict[str, tuple[int, RangeArray]] = field(default_factory=dict)

    @property
    def runs(self) -> Runs:
        if len(self.run_parts) == 1:
            return self.run_parts[0]
        return np.concatenate([np.zeros((len(RUN_COLUMNS), 0), np.int64), *self.run_parts], axis=1)

    def run_list(self) -> list[Run]:
        return list(map(Run, *self.runs[:-1].tolist(), strict=True))

    def add_runs(self, totals: _Columns) -> None:
        is_run = totals["first"] != NO_RUN
        if is_run.any():
            self.run_parts.append(np.array([totals[name] for name in RUN_COLUMNS])[:, is_run])

    def count(self, totals: _Columns) -> None:
        self.rows += int(totals["rows"].sum())
        self.size_bytes += int(totals["size_bytes"].sum())
        self.first_ns = min(self.first_ns, int(totals["min_ns"].min()))
        self.last_ns = max(self.last_ns, int(totals["max_ns"].max()))
        self.losses_ns.append(totals["loss_ns"][totals["loss_ns"] != 0])

    def add_source(self, source: str, totals: _Columns, row_ns: int) -> None:
        """Add the rows of a source. ``row_ns`` is the time that a row spans."""
        rows = int(totals["rows"].sum())
        rows_before, ranges = self.by_source.get(source, (0, ()))
        ranges = RangeArray.of(ranges, RangeArray(totals["min_ns"], totals["max_ns"] + row_ns))
        self.by_source[source] = rows_before + rows, ranges.united()

    def sources(self) -> tuple[StoredSource, ...]:
        """Return the sources, sorted by name."""
        return tuple(StoredSource(name, *self.by_source[name]) for name in sorted(self.by_source))


class _TickerCompleteness(NamedTuple):
    """A ticker's rows and proved time.

    Attributes:
        unchecked: the time that was judged by row numbers alone, without rebuilding the book.
        end_ns: the end of a book's imported files, which may be after its last known state.
        incomplete: returns when a book has its rows, but no known best level.
        grade: returns the higher grades of the complete time that it is given.
    """

    ticker: str
    tally: _SeriesTotals
    proved: RangeArray
    unchecked: Sequence[Range]
    end_ns: int
    incomplete: Callable[[], list[Range]]
    grade: Callable[[Sequence[Range]], HigherGrades]


def inventory(
    catalog: Catalog | None,
    pattern: str,
    *,
    kind: str = "",
    since_ns: int = 0,
    with_grades: bool = False,
    allowed: Sequence[str] = ("*",),
) -> list[StoredSeries]:
    """Return what is stored, ascending by ticker, kind and period.

    Args:
        pattern: a ticker, or a pattern with ``*``.
        kind: only this data kind, or "ohlc" for bars.
        since_ns: only what lies at or after this time. Unless it is a midnight in UTC, the files that reach across it
            are read, to count their rows. Otherwise only books are read, in their uncertain ranges.
        with_grades: also tell proved and checked time. That reads the last rows of each run of a book.
        allowed: a user's ticker list.
    """
    is_wanted = cache(lambda ticker: fnmatchcase(ticker, pattern) and any(fnmatchcase(ticker, p) for p in allowed))
    tables = _InventoryReader(catalog, None if "*" in pattern else pattern, is_wanted, with_grades=with_grades)
    kinds = [one for one in (STORED_KINDS if kind else KINDS).values() if one.storage.number and kind in ("", one.name)]
    names = [SPANS_TABLE, GAPS_TABLE, *(one.storage.table for one in kinds)] if kinds else []
    reads = [partial(_kind_inventory, tables, one, since_ns) for one in kinds]
    if kind in ("", BARS):
        names += [COVERAGE_TABLE, OHLC_TABLE]
        reads.append(partial(_bar_inventory, tables, since_ns))
    warehouse = catalog.properties.get("warehouse", "") if catalog else ""
    if not is_local(warehouse):
        map_in_parallel(tables.open, names, location=warehouse)
    found = chain.from_iterable(map_in_parallel(lambda read: list(read()), reads, location=warehouse))
    return sorted(found, key=lambda one: (one.ticker, one.kind, one.period_seconds))


def proved_of(catalog: Catalog | None, wanted: Sequence[FeedRange]) -> list[RangeArray]:
    """Return the parts of each range that file summaries and spans prove to be complete."""
    known: dict[tuple[str, str], RangeArray] = {}
    for name in {one.kind for one in wanted}:
        own = [one for one in wanted if one.kind == name]
        tickers = {one.ticker for one in own}
        tables = _InventoryReader(
            catalog, own[0].ticker if len(tickers) == 1 else None, tickers.__contains__, with_sources=False
        )
        since_ns = max(0, min(one.within.start_ns for one in own) // DAY_NS * DAY_NS)
        until_ns = max(one.within.end_ns for one in own) + REACH_NS
        checked_ns = min(one.within.start_ns for one in own)
        for proof in _completeness_by_ticker(
            tables, KINDS[name], Range(since_ns, until_ns), REACH_NS, checked_ns=checked_ns
        ):
            known[proof.ticker, name] = proof.proved
    return [known.get((one.ticker, one.kind), RangeArray()).inside(one.within) for one in wanted]


def feed_versions(catalog: Catalog | None, kind: Kind, since_ns: int) -> dict[str, FeedVersion]:
    """Return the version of each ticker's evidence from a midnight on; of no book while a file is unchecked."""
    tables = _InventoryReader(catalog, None, bool)
    spans = gaps = dict[str, tuple[int, ...]]()
    if kind is not BOOK:
        matching = And(equal_filter("kind", kind.name), since_filter("end", since_ns))
        spans = _aggregate(tables.rows(SPANS_TABLE, matching, ["end_ns"]), [("end_ns", "max"), ("end_ns", "count")])
    if kind.rule.has_gaps:
        gaps = _aggregate(tables.rows(GAPS_TABLE, _UNNOTICED_GAP_FILTER, ["cause"]), [("cause", "count")])
    with storage_errors(f"reading market.{kind.storage.table}"):
        if (table := open_table(catalog, kind.storage.table)) is None:
            return {}
        totals, _ = summary_of(table, SummaryQuery(None, lambda rows: rows, 0, since_ns))
    runs = _aggregate(totals, [("last_ns", "max"), ("first", "count"), ("first", "sum"), ("loss_ns", "max")])
    uncertain_ranges = SeriesSnapshot(table, kind.storage).uncertain_ranges(kind, Range(since_ns, TIME_NS_MAX))
    if uncertain_ranges.unchecked:
        return {}
    uncertain = {ticker: tuple(uncertain_ranges.of(ticker)) for ticker in uncertain_ranges.affected_tickers()}
    deleted = frozenset(deletions(table.properties))
    # A run before the newest can grow too, when a hole is filled from its start.
    lasts = _aggregate(totals, [("last", "sum"), ("last", "max")])
    versions = {}
    for ticker in runs.keys() | spans.keys():
        run_end_ns, *of_runs = runs.get(ticker, (0,))
        span_end_ns, span_count = spans.get(ticker, (0, 0))
        last_sum, newest_last = lasts.get(ticker, (0, 0))
        parts = *of_runs, last_sum - newest_last, span_count, gaps.get(ticker), uncertain.get(ticker), deleted
        versions[ticker] = FeedVersion(hash(parts), max(run_end_ns, span_end_ns))
    return versions


def _aggregate(rows: pa.Table, aggregations: Sequence[tuple[str, str]]) -> dict[str, tuple[int, ...]]:
    """Return the results of some (column, function) pairs, by ticker."""
    groups = rows.group_by("ticker", use_threads=False).aggregate(aggregations)
    columns = (groups[f"{column}_{function}"].to_numpy().tolist() for column, function in aggregations)
    return dict(zip(groups["ticker"].to_numpy().tolist(), zip(*columns, strict=True), strict=True))


@dataclass(frozen=True, slots=True)
class _InventoryReader:
    catalog: Catalog | None
    ticker: str | None
    is_wanted: Callable[[str], bool]
    with_sources: bool = True
    """Whether to compute each source's ranges. That needs whole runs, and so all summaries in memory at once."""
    with_grades: bool = False

    def open(self, name: str) -> None:
        """Prefetch a table's metadata and manifest list."""
        with storage_errors(f"reading market.{name}"):
            if (table := open_table(self.catalog, name)) is not None:
                head_manifests(table)

    def snapshot(self, kind: Kind) -> SeriesSnapshot:
        with storage_errors(f"reading market.{kind.storage.table}"):
            table = open_table(self.catalog, kind.storage.table)
        return SeriesSnapshot(table, kind.storage, caches_groups=self.ticker is None)

    def rows(self, name: str, matching: BooleanExpression, names: Sequence[str]) -> pa.Table:
        """Return the rows of the wanted tickers in a table of evidence."""
        columns = pa.schema(TABLE_COLUMNS[name].field(one) for one in dict.fromkeys(("ticker", *names)))
        with storage_errors(f"reading market.{name}"):
            if (table := open_table(self.catalog, name)) is None:
                return columns.empty_table()
            own = tickers_filter([self.ticker]) if self.ticker else AlwaysTrue()
            return self.wanted(read_cached(table, And(own, matching), columns))

    def rows_by_ticker(self, name: str, matching: BooleanExpression, names: Sequence[str]) -> dict[str, list[Any]]:
        found: defaultdict[str, list[Any]] = defaultdict(list)
        for row in self.rows(name, matching, names).to_pylist():
            found[row["ticker"]].append(row)
        return found

    def wanted(self, rows: pa.Table) -> pa.Table:
        present = pc.unique(rows["ticker"])
        tickers = pa.array(filter(self.is_wanted, np.asarray(present.drop_null()).tolist()), pa.string())
        return rows if len(tickers) == len(present) else rows.filter(pc.is_in(rows["ticker"], tickers))

    def totals_by_series(
        self, name: str, since_ns: int, lead_ns: int = 0, until_ns: int = TIME_NS_MAX
    ) -> dict[tuple[str, int], _SeriesTotals]:
        """Return what a table holds of each ticker and period. The runs may begin before ``since_ns``."""
        with storage_errors(f"reading market.{name}"):
            table = open_table(self.catalog, name)
            if table is None:
                return {}
            question = SummaryQuery(self.ticker, self.wanted, since_ns, max(0, since_ns - lead_ns), until_ns)
            found: defaultdict[tuple[str, int], _SeriesTotals] = defaultdict(_SeriesTotals)
            read = summary_parts if self.with_sources else summary_batches
            for counted, earlier in read(table, question):
                for ticker, period, source, totals in _split_by_series(counted):
                    tally = found[ticker, period]
                    tally.count(totals)
                    tally.add_runs(totals)
                    if self.with_sources:
                        # Before 0.4.0, the rows of a kind without a feed did not say that they were fetched.
                        is_fetched = source == FEED and name in ONLY_FETCHED
                        tally.add_source(API if is_fetched else source, totals, period * SECOND_NS or 1)
                for ticker, period, _, totals in _split_by_series(earlier):
                    found[ticker, period].add_runs(totals)
        return found


def _split_by_series(totals: pa.Table) -> Iterator[tuple[str, int, str, _Columns]]:
    """Yield each ticker, period and source with its numeric columns. Its rows must be adjacent in ``totals``."""
    if not len(totals):
        return
    keys = totals.select(["ticker", "period_seconds", "source"])
    numbers = {name: totals[name].to_numpy() for name in totals.column_names if name not in keys.column_names}
    is_new = np.logical_or.reduce([pc.not_equal(key[1:], key[:-1]).to_numpy() for key in keys.columns])
    starts = [0, *(np.flatnonzero(is_new) + 1).tolist()]
    for key, (start, end) in zip(keys.take(starts).to_pylist(), pairwise([*starts, len(totals)]), strict=True):
        own = {name: column[start:end] for name, column in numbers.items()}
        yield key["ticker"], key["period_seconds"], key["source"], own


def _bar_inventory(tables: _InventoryReader, since_ns: int) -> Iterator[StoredSeries]:
    # Read coverage first, so that the bars of every covered range are visible to the read that follows.
    rows = tables.rows(COVERAGE_TABLE, since_filter("covered_to", since_ns), ("period_seconds", *SERIES_FIELDS))
    coverage = coverage_by_series(rows, Range(since_ns, 2**63 - 1))
    for (ticker, period), tally in tables.totals_by_series(OHLC_TABLE, since_ns).items():
        found = coverage.get((ticker, period), SeriesCoverage())
        period_ns = period * SECOND_NS
        span = Range(tally.first_ns, tally.last_ns + period_ns)
        provisional = tuple(union(fetch.span for fetch in found.provisional))
        built = tuple(union(Range(run.first_ns, run.last_ns + period_ns) for run in tally.run_list()))
        known = found.covered, provisional, built
        yield StoredSeries(ticker, BARS, period, span, tally.rows, tally.size_bytes, *known, tally.sources())


def _completeness_by_ticker(
    tables: _InventoryReader, kind: Kind, within: Range, lead_ns: int, *, checked_ns: int = 0
) -> Iterator[_TickerCompleteness]:
    """Yield each ticker's rows and proved time. Both may reach beyond the range's end.

    Args:
        checked_ns: books are rebuilt only from this time on, so the caller must ignore the result for earlier time.
    """
    checked = Range(max(within.start_ns, checked_ns), within.end_ns)
    matching = And(equal_filter("kind", kind.name), since_filter("end", within.start_ns))
    if not tables.with_grades:
        matching = And(matching, _UNCHECKED_FILTER)
    spans = tables.rows_by_ticker(SPANS_TABLE, matching, _SPAN_FIELDS)
    gaps = (
        tables.rows_by_ticker(GAPS_TABLE, _UNNOTICED_GAP_FILTER, ("first_number", "cause"))
        if kind.rule.has_gaps
        else {}
    )
    tallies = tables.totals_by_series(kind.storage.table, within.start_ns, lead_ns, within.end_ns)
    snapshot = tables.snapshot(kind) if kind.rule.rebuilding and tallies else None
    uncertain_ranges = snapshot.uncertain_ranges(kind, within) if snapshot else UncertainRanges(within, within)
    unchecked_rows = min(
        sum(file.rows for file in uncertain_ranges.unchecked), sum(tally.rows for tally in tallies.values())
    )
    quotes = cache(partial(tables.snapshot, QUOTE))
    book_runs_max = max(1, BOOK_RUNS_MAX // max(1, len(tallies)))

    def grade(ticker: str, tally: _SeriesTotals, complete: Sequence[Range]) -> HigherGrades:
        claims = unrefuted_spans_from_dicts(spans[ticker], gaps.get(ticker, ()))
        evidence = Evidence(tally.run_list(), claims, snapshot.pages_of(ticker) if snapshot else None)
        return grade_time(kind, ticker, evidence, complete, within=within, book_runs_max=book_runs_max)

    # Files are sorted by ticker, so in this order the cached row groups are needed again at once.
    for ticker in sorted({*spans, *(ticker for ticker, _ in tallies)}):
        tally = tallies.pop((ticker, 0), _SeriesTotals())
        others = uncertain_ranges.unchecked_time(ticker)
        unchecked: list[Range] = []
        if kind.rule.rebuilding and unchecked_rows > _UNCHECKED_ROWS_MAX:
            others = [Range(loss_ns - 1, loss_ns + 1) for part in tally.losses_ns for loss_ns in part.tolist()]
            unchecked = uncertain_ranges.unchecked_time(ticker, kind.rule.rebuilding.lasting_ns)
        incomplete: Callable[[], list[Range]] = list
        if kind is BOOK and snapshot:
            unnoted = [] if unchecked else uncertain_ranges.unchecked_time(ticker)
            incomplete = partial(
                incomplete_time, snapshot, quotes, ticker, uncertain_ranges, others=unnoted, list_runs=tally.run_list
            )
            proved = complete_book_ranges(snapshot, ticker, tally.runs, uncertain_ranges, others=others, within=checked)
        else:
            claims = unrefuted_spans_from_dicts(spans[ticker], gaps.get(ticker, ()))
            read = snapshot.pages_of(ticker) if snapshot else None
            evidence = Evidence(tally.run_list(), claims, read, uncertain_ranges.unsettled(ticker, others))
            proved = RangeArray.of(proved_time(kind, evidence, checked))
        imported = (row["end_ns"] for row in spans[ticker] if row["source"] == SpanSource.IMPORT)
        end_ns = max(imported, default=0) if kind.rule.rebuilding else 0
        proved = proved.inside(Range(within.start_ns, 2**63 - 1))
        yield _TickerCompleteness(ticker, tally, proved, unchecked, end_ns, incomplete, partial(grade, ticker, tally))


def _kind_inventory(tables: _InventoryReader, kind: Kind, since_ns: int) -> Iterator[StoredSeries]:
    proofs = _completeness_by_ticker(tables, kind, Range(since_ns, TIME_NS_MAX), _LOOKBACK_NS)
    for ticker, tally, proved, unchecked, end_ns, incomplete, grade in proofs:
        if not (tally.rows or tally.run_parts):
            continue
        without_best = incomplete()
        known = proved.without([*unchecked, *without_best])
        span = Range(tally.first_ns, max(tally.last_ns + 1, end_ns)) if tally.rows else Range(since_ns, since_ns)
        if not (tally.rows or known):
            continue
        parts = grade(known)._asdict() if tables.with_grades else {}
        if without_best:
            parts["incomplete"] = RangeArray.of(common(proved, without_best))
        sources = tally.sources()
        yield StoredSeries(ticker, kind.name, 0, span, tally.rows, tally.size_bytes, known, sources=sources, **parts)
