"""Deletes rows together with their evidence. The record comes first, so an interrupted deletion can be finished."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import pairwise
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.conversions import from_bytes
from pyiceberg.expressions import AlwaysTrue, And, BooleanExpression
from pyiceberg.expressions.parser import parse
from pyiceberg.io.pyarrow import ArrowScan
from pyiceberg.manifest import DataFile
from pyiceberg.table import Table
from pyiceberg.types import LongType

from relay.errors import RetryableError
from relay.model.books.cuts import checkpoint_at_cut
from relay.model.books.journal import CHECKPOINT_NS
from relay.model.evidence import Run, source_of
from relay.model.kinds.matching import matching_of
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.kinds.storage import PROVENANCE
from relay.model.kinds.tick.matching import time_steps_ns
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, intersect, subtract, union
from relay.model.times import TIME_NS_MAX
from relay.protocol.recordings import BARS
from relay.tables.catalog import storage_errors
from relay.tables.commits.scan_cache import plan_files
from relay.tables.commits.windows import ManifestWindow, iter_data_files, matching_windows, windows_of
from relay.tables.filters import before_filter, equal_filter, numbers_filter, since_filter, tickers_filter
from relay.tables.iceberg.data_files import write_files
from relay.tables.iceberg.internals import all_rows_match
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.rows.deleted import (
    DELETED_PREFIX,
    KIND_OF_TABLE,
    Deletion,
    deletions,
    series_name,
    without_blocked_rows,
)
from relay.tables.rows.evidence_cuts import cut_coverage, cut_spans
from relay.tables.rows.imported import MARKED_TABLES
from relay.tables.rows.source_rows import source_arrow_filter, source_filter
from relay.tables.schema import COVERAGE_TABLE, OHLC_TABLE, SERIES_TABLES, SPANS_TABLE, TABLE_COLUMNS, conform_to_schema
from relay.tables.store.bulk import REPLACED_PREFIX
from relay.tables.upkeep.rewrites import Removal, TableRewriter
from relay.tables.verify.stored import withdraw_verdicts

__all__ = ["DeletedRows", "TableDeleter"]

_PAGE_ROWS = 200_000
_BOOKS_TABLE = BOOK.storage.table
_Series = tuple[str, str, int]
"""Ticker, kind and period."""
_RANGES_MAX = 100
"""The most ranges of one series in a record. Bounded because every commit rewrites the table's properties."""


@dataclass(frozen=True, slots=True)
class DeletedRows:
    """The rows that a deletion removes from one series. ``span`` runs from its first row to the end of its last."""

    ticker: str
    kind: str
    period_seconds: int
    rows: int
    span: Range


class TableDeleter(TableRewriter):
    """Deletes rows. It may run concurrently with the jobs and with other deletions."""

    def records(self) -> dict[str, Deletion]:
        """Return the deletions by id.

        They are read from the coverage table, which is the first to record a deletion and the last to mark it as done.
        """
        return deletions(self._table(COVERAGE_TABLE).properties)

    def plan(self, deletion: Deletion) -> list[DeletedRows]:
        """Return the rows that a deletion would remove, by series."""
        found: dict[_Series, DeletedRows] = {}
        for name in (OHLC_TABLE, *SERIES_TABLES):
            for ticker, period, count, first_ns, last_ns in self._deleted_row_totals(name, deletion):
                key = (ticker, KIND_OF_TABLE[name], period)
                span = Range(first_ns, last_ns + (period * SECOND_NS or 1))
                before = found.get(key, DeletedRows(*key, 0, span))
                span = Range(min(span.start_ns, before.span.start_ns), max(span.end_ns, before.span.end_ns))
                found[key] = DeletedRows(*key, before.rows + count, span)
        return [found[key] for key in sorted(found)]

    def has_import_replaced_rows(self, deletion: Deletion) -> bool:
        """Return whether the import that a deletion undoes has overwritten stored rows."""
        name = f"{REPLACED_PREFIX}{deletion.ticker}.{deletion.imported_from}"
        return any(name in self._table(table).properties for table in (OHLC_TABLE, *SERIES_TABLES))

    def order(self, name: str, deletion: Deletion) -> None:
        """Carry out a new deletion. It inherits the blocked ranges of an earlier deletion with the same id."""
        earlier = self.records().get(name)
        if deletion.deleted_source or (earlier is not None and earlier.stored is None):
            self.delete(name, deletion)
            return
        stored = self._stored_ranges(deletion)
        if earlier is not None and earlier.stored is not None:
            for series, bounds in earlier.stored.items():
                stored[series] += [Range(*one) for one in bounds]
        self.delete(
            name, replace(deletion, stored={series: _limit_range_count(spans) for series, spans in stored.items()})
        )

    def delete(self, name: str, deletion: Deletion) -> None:
        """Record a deletion under an id, and carry it out. It can be repeated after an interruption.

        If two processes do so at once, the slower one stops when it finds the work done. So it cannot delete rows that
        were stored after that.
        """
        key = DELETED_PREFIX + name
        done = replace(deletion, is_done=True)

        def is_deletion_unrecorded(table: Table) -> bool:
            return deletions(table.properties).get(name) not in (deletion, done)

        def is_deletion_pending(table: Table) -> bool:
            return deletions(table.properties).get(name) == deletion

        for table in deletion.tables:
            self._commit(table, properties={key: deletion.text()}, is_due=is_deletion_unrecorded)
        cuts = self._evidence_ranges_to_remove(deletion)
        withdraw_verdicts(
            self._catalog,
            deletion.deleted_range(0),
            lambda ticker, kind: cuts((ticker, kind, 0)),
            is_deleted=not deletion.deleted_source,
            ends_losses=deletion.ends_losses,
        )
        books = self._books_at_end(deletion)
        self._remove(self._removals_by_table(deletion, cuts), is_due=is_deletion_pending)
        for table in reversed(deletion.tables):
            # The books take the numbers of removed rows. So they are added last, by a commit that happens only once.
            new = self._write_books(books) if table == _BOOKS_TABLE else []
            self._commit(table, properties={key: done.text()}, new=new, is_due=is_deletion_pending)

    def finish(self, is_meant: Callable[[Deletion], bool] = lambda _: True) -> list[Deletion]:
        """Carry out the deletions that were ordered and are not done; return them.

        Call this before storing rows on request. Otherwise they would be compared with rows that are about to be
        deleted, and be deleted with them.
        """
        unfinished = {
            name: one for name, one in self.records().items() if not (one.is_done or one.is_retention) and is_meant(one)
        }
        for name, one in unfinished.items():
            self.delete(name, one)
        return list(unfinished.values())

    def forget(self, name: str) -> None:
        """Drop a record, so that recordings may fetch its time again."""
        key = DELETED_PREFIX + name
        for table in sorted(MARKED_TABLES, key=COVERAGE_TABLE.__eq__):
            self._commit(table, unset=[key], is_due=lambda found: key in found.properties)

    def stored_times(self, kind: str) -> Range | None:
        """Return the times of a kind's oldest and newest row, from the files' statistics; None without rows."""
        name = OHLC_TABLE if kind == BARS else KINDS[kind].storage.table
        column, unit = _time_column(name)
        table = self._table(name)
        field = table.schema().find_field(column)

        def file_time_bounds(window: ManifestWindow) -> list[int]:
            files = (task.file for task in iter_data_files(table, window.manifests))
            sides = (one for file in files for one in (file.lower_bounds, file.upper_bounds) if one)
            return [int(from_bytes(LongType(), one[field.field_id])) * unit for one in sides if field.field_id in one]

        with storage_errors(f"reading market.{name}"):
            windows = windows_of(table)
            times: list[int] = []
            for from_one_end in (windows, windows[:0:-1]):
                times += next(filter(None, map(file_time_bounds, from_one_end)), ())
        return Range(min(times), max(times)) if times else None

    def _books_at_end(self, deletion: Deletion) -> pa.Table:
        """Return a whole book for each ticker whose updates go on after the deleted time."""
        found = [BOOK.storage.columns.empty_table()]
        deleted = deletion.rows(_BOOKS_TABLE)
        end_ns = deletion.end_ns
        # Write nothing more than necessary while the disk is full.
        if deleted is None or end_ns >= TIME_NS_MAX or self._room_bytes is not None:
            return found[0]
        is_removed = partial(_matching_mask, deleted & deletion.preexisting_rows_filter(_BOOKS_TABLE))
        stored = SeriesSnapshot(self._table(_BOOKS_TABLE), BOOK.storage, caches_groups=not deletion.ticker)
        near = Range(max(0, end_ns - CHECKPOINT_NS), end_ns + CHECKPOINT_NS)
        runs_by_ticker: dict[str, list[Run]] = {}
        with suppress(RetryableError):
            runs_by_ticker = stored.summarized_runs(deletion.ticker or None, near)
        for ticker, runs in sorted(runs_by_ticker.items()):
            if any(run.first_ns < end_ns <= run.last_ns for run in runs):
                # A damaged or lost file must not keep rows from being deleted.
                with suppress(RetryableError):
                    found.append(checkpoint_at_cut(stored.pages_of(ticker), end_ns, is_removed))
        return pa.concat_tables(found)

    def _write_books(self, books: pa.Table) -> list[DataFile]:
        """Write the files of whole books, without those whose time another deletion has taken meanwhile."""
        if not len(books):
            return []
        with storage_errors(f"writing to market.{_BOOKS_TABLE}"):
            table = self._table(_BOOKS_TABLE)
            rows = without_blocked_rows(_BOOKS_TABLE, books, table.properties)
            return write_files(table.metadata, rows, table.io) if len(rows) else []

    def _removals_by_table(self, deletion: Deletion, cuts: Callable[[_Series], Sequence[Range]]) -> dict[str, Removal]:
        own = tickers_filter([deletion.ticker]) if deletion.ticker else AlwaysTrue()
        later = AlwaysTrue() if deletion.deleted_source else since_filter("end", deletion.start_ns)
        found = {
            COVERAGE_TABLE: Removal(
                own, partial(_apply_to_ticker, deletion.ticker, partial(_remaining_coverage, cuts, deletion))
            ),
            SPANS_TABLE: Removal(
                And(own, later), partial(_apply_to_ticker, deletion.ticker, partial(_remaining_spans, cuts, deletion))
            ),
        }
        for table in KIND_OF_TABLE:
            if (rows := deletion.rows(table)) is not None:
                keep = partial(_remaining_rows, rows & deletion.preexisting_rows_filter(table), deletion)
                found[table] = Removal(
                    _deletion_filter(table, deletion), keep, self._whole_file_predicate(table, deletion)
                )
        return found

    def _stored_ranges(self, deletion: Deletion) -> defaultdict[str, list[Range]]:
        """Return the time in which a deletion finds rows or coverage, by series."""
        found = defaultdict[str, list[Range]](list)
        for name, storage in SERIES_TABLES.items():
            if deletion.rows(name) is not None:
                stored = SeriesSnapshot(self._table(name), storage)
                runs, unnumbered = stored.runs(deletion.ticker, deletion.deleted_range(0))
                if unnumbered and KIND_OF_TABLE[name] == TICK.name:
                    found[TICK.name] += _unnumbered_trade_ranges(stored, deletion.ticker, deletion.deleted_range(0))
                for run in runs:
                    found[KIND_OF_TABLE[name]].append(Range(run.first_ns, run.last_ns + 1))
        if deletion.rows(OHLC_TABLE) is not None:
            for rows in self._scan_matching_rows(OHLC_TABLE, deletion, ("period_seconds", "start")):
                for period in pc.unique(rows["period_seconds"]).to_pylist():
                    starts = rows["start"].filter(pc.equal(rows["period_seconds"], period))
                    found[series_name(BARS, period)] += _bar_ranges(starts, period)
        with storage_errors("reading market.coverage"):
            scan = self._table(COVERAGE_TABLE).scan(tickers_filter([deletion.ticker]), ("period_seconds", "covered"))
            coverage = scan.to_arrow().to_pylist()
        for row in coverage:
            period = row["period_seconds"]
            kind = BARS if period else TICK.name
            if deletion.concerns(deletion.ticker, kind, period):
                for span in intersect(deletion.deleted_range(period), (Range(**one) for one in row["covered"])):
                    found[series_name(kind, period)].append(span)
        return found

    def _evidence_ranges_to_remove(self, deletion: Deletion) -> Callable[[_Series], Sequence[Range]]:
        """Return a function that gives the time for which a series loses its evidence."""
        if not deletion.deleted_source:
            return lambda series: [deletion.deleted_range(series[2])] if deletion.concerns(*series) else []
        cuts: defaultdict[_Series, Sequence[Range]] = defaultdict(list)
        for one in self.plan(deletion):
            if one.period_seconds:
                cuts[one.ticker, one.kind, one.period_seconds] = subtract(
                    one.span, self._other_source_bar_ranges(deletion, one)
                )
        for name in SERIES_TABLES:
            kind = KINDS[KIND_OF_TABLE[name]]
            # Widen the range, because another source's span may cover the same record at a slightly different time.
            near_ns = matching_of(kind).near_ns if kind.no_feed else 0
            for ticker, _, _, first_ns, last_ns in self._deleted_row_totals(name, deletion):
                key = ticker, KIND_OF_TABLE[name], 0
                cuts[key] = union([*cuts[key], Range(first_ns - near_ns, last_ns + near_ns + 1)])
        return cuts.__getitem__

    def _other_source_bar_ranges(self, deletion: Deletion, taken: DeletedRows) -> Iterator[Range]:
        """Yield the time of other sources' bars within the deleted range, which stays covered."""
        every = Deletion(taken.ticker, BARS, taken.period_seconds, taken.span.start_ns, taken.span.end_ns, 0)
        for rows in self._scan_matching_rows(OHLC_TABLE, every, ("start", "is_fetched", *PROVENANCE)):
            others = rows.filter(~source_arrow_filter(OHLC_TABLE, deletion.deleted_source))["start"]
            yield from _bar_ranges(others, taken.period_seconds)

    def _deleted_row_totals(self, name: str, deletion: Deletion) -> Iterator[tuple[str, int, int, int, int]]:
        if deletion.rows(name) is None:
            return
        keys = ["ticker", "period_seconds"] if name == OHLC_TABLE else ["ticker"]
        column, unit = _time_column(name)
        for rows in self._scan_matching_rows(name, deletion, (*keys, column)):
            times = rows.set_column(len(keys), column, rows[column].cast(pa.int64()))
            for row in times.group_by(keys).aggregate([(column, how) for how in ("count", "min", "max")]).to_pylist():
                bounds = row[f"{column}_min"] * unit, row[f"{column}_max"] * unit
                yield row["ticker"], row.get("period_seconds", 0), row[f"{column}_count"], *bounds

    def _scan_matching_rows(self, name: str, deletion: Deletion, columns: Sequence[str]) -> Iterator[pa.Table]:
        schema = pa.schema(map(TABLE_COLUMNS[name].field, columns))
        with storage_errors(f"reading market.{name}"):
            table = self._table(name)
            scan = table.scan(_deletion_filter(name, deletion), tuple(columns))
            reader = ArrowScan(table.metadata, table.io, scan.projection(), scan.row_filter)
            for window in matching_windows(table, scan.row_filter):
                for batch in reader.to_record_batches(plan_files(scan, window.manifests)):
                    yield conform_to_schema(pa.table(batch), schema)

    def _whole_file_predicate(self, name: str, deletion: Deletion) -> Callable[[DataFile], bool]:
        if {"start", "time_ns"}.isdisjoint(TABLE_COLUMNS[name].names):
            return lambda _: False
        matching = _deletion_filter(name, deletion)
        if name == OHLC_TABLE and not deletion.is_retention:
            matching = And(matching, parse(f"fetched_at_ns <= {deletion.at_ns}"))
        elif name in SERIES_TABLES and deletion.stored is not None:
            matching = And(matching, parse(f"received_ns <= {deletion.at_ns}"))
        return all_rows_match(self._table(name).schema(), matching)


def _matching_mask(matching: pc.Expression, rows: pa.Table) -> Any:
    places = rows.append_column("place", pa.array(np.arange(len(rows)))).filter(matching)["place"]
    return np.isin(np.arange(len(rows)), places.to_numpy())


def _time_column(name: str) -> tuple[str, int]:
    """Return the column of a row's time, and its unit in nanoseconds."""
    return ("start", 1_000) if name == OHLC_TABLE else ("time_ns", 1)


def _deletion_filter(name: str, deletion: Deletion) -> BooleanExpression:
    """Return the Iceberg filter for a deletion's rows. For gaps, it matches more than :meth:`Deletion.rows`."""
    columns = TABLE_COLUMNS[name].names
    given = ("ticker", "period_seconds")
    parts = [equal_filter(column, value) for column in given if (value := getattr(deletion, column))]
    if deletion.deleted_source:
        parts.append(source_filter(name, deletion.deleted_source))
    if "start" in columns:
        parts += [since_filter("start", deletion.start_ns + 999), before_filter("start", deletion.end_ns + 999)]
    elif "time_ns" in columns:
        # Filter on `time` too, because the table is partitioned by it.
        parts += [since_filter("time", deletion.start_ns), before_filter("time", deletion.end_ns + 999)]
        parts += [numbers_filter("time_ns", deletion.start_ns, deletion.end_ns - 1)]
    return And(AlwaysTrue(), AlwaysTrue(), *parts)


def _unnumbered_trade_ranges(stored: SeriesSnapshot, ticker: str, within: Range) -> list[Range]:
    """Return, for each imported file, the time from its first to its last trade with a generated number."""
    columns = pa.schema(map(TICK.storage.columns.field, ("time_ns", "trade_number", "imported_from")))
    by_file: dict[str, Range] = {}
    left = within
    while left:
        page, end_ns = stored.page(ticker, left, _PAGE_ROWS, columns)
        left = Range(end_ns, left.end_ns)
        trades = page.filter(pc.field("trade_number") < 0)
        # A time in whole seconds stands for the rest of its second too.
        ends_ns = trades["time_ns"].to_numpy() + time_steps_ns(trades)
        files = trades.append_column("end_ns", pa.array(ends_ns)).group_by("imported_from")
        for file in files.aggregate([("time_ns", "min"), ("end_ns", "max")]).to_pylist():
            earlier = by_file.get(file["imported_from"])
            start_ns = file["time_ns_min"] if earlier is None else earlier.start_ns
            by_file[file["imported_from"]] = Range(start_ns, min(file["end_ns_max"], within.end_ns))
    return list(by_file.values())


def _bar_ranges(starts: pa.ChunkedArray, period_seconds: int) -> list[Range]:
    """Return the time of the bars with these starts."""
    if not len(starts):
        return []
    period_ns = period_seconds * SECOND_NS
    starts_ns = np.sort(starts.cast(pa.int64()).to_numpy()) * 1_000
    runs = np.split(starts_ns, np.flatnonzero(np.diff(starts_ns) > period_ns) + 1)
    return [Range(int(run[0]), int(run[-1]) + period_ns) for run in runs]


def _limit_range_count(spans: Sequence[Range]) -> list[list[int]]:
    """Return at most ``_RANGES_MAX`` ranges as [start, end], merging across the shortest holes if necessary."""
    merged = union(spans)
    holes = [Range(before.end_ns, after.start_ns) for before, after in pairwise(merged)]
    holes.sort(key=lambda hole: hole.start_ns - hole.end_ns)
    return [[one.start_ns, one.end_ns] for one in union([*merged, *holes[_RANGES_MAX - 1 :]])]


def _surviving_fetch_times(deletion: Deletion) -> Range:
    """Return the fetch times whose bars survive a deletion. A time in the future comes from a wrong clock."""
    if deletion.is_retention:
        return Range(0, 0)
    return Range(deletion.at_ns + 1, max(deletion.at_ns + 1, time.time_ns()))


def _apply_to_ticker(ticker: str, keep: Callable[[pa.Table], pa.Table], rows: pa.Table) -> pa.Table:
    """Apply ``keep``, which works row by row, to the rows of one ticker alone, or of all if it is empty."""
    if not ticker:
        return keep(rows)
    own = rows.filter(pc.field("ticker") == ticker)
    kept = keep(own)
    return rows if kept.equals(own) else pa.concat_tables([rows.filter(pc.field("ticker") != ticker), kept])


def _remaining_rows(deleted: pc.Expression, deletion: Deletion, rows: pa.Table) -> pa.Table:
    if "is_fetched" in rows.column_names:
        spared = _surviving_fetch_times(deletion)
        is_later = (pc.field("fetched_at_ns") >= spared.start_ns) & (pc.field("fetched_at_ns") < spared.end_ns)
        deleted &= ~(pc.field("is_fetched").is_valid() & pc.field("is_fetched") & is_later)
    return rows.filter(~deleted)


def _remaining_coverage(cuts: Callable[[_Series], Sequence[Range]], deletion: Deletion, coverage: pa.Table) -> pa.Table:
    spared = _surviving_fetch_times(deletion)

    def cut_of(row: Mapping[str, Any]) -> Sequence[Range]:
        period = row["period_seconds"]
        if period and spared.start_ns <= row["fetched_at_ns"] < spared.end_ns:
            return ()
        return cuts((row["ticker"], BARS if period else TICK.name, period))

    return cut_coverage(cut_of, coverage)


def _remaining_spans(cuts: Callable[[_Series], Sequence[Range]], deletion: Deletion, spans: pa.Table) -> pa.Table:
    def cut_of(row: Mapping[str, Any]) -> Sequence[Range]:
        if source_of(row) == deletion.deleted_source and deletion.concerns(row["ticker"], row["kind"]):
            return [deletion.deleted_range(0)]
        return cuts((row["ticker"], row["kind"], 0))

    return cut_spans(cut_of, spans, ends_losses=deletion.ends_losses)
