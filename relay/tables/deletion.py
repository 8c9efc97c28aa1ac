"""Deletes rows together with their evidence. The record comes first, so an interrupted deletion can be finished."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.expressions import AlwaysTrue, And, BooleanExpression
from pyiceberg.expressions.parser import parse
from pyiceberg.expressions.visitors import _StrictMetricsEvaluator
from pyiceberg.manifest import DataFile

from relay.protocol.evidence import Span, SpanSource
from relay.protocol.kinds.registry import TICK
from relay.protocol.periods import NANOSECONDS
from relay.protocol.ranges import Range, subtract
from relay.protocol.recordings import BARS
from relay.tables.bulk import REPLACED_PREFIX
from relay.tables.catalog import storage_errors
from relay.tables.deleted import DELETED_PREFIX, KIND_OF_TABLE, Deletion, deletions, uncovered
from relay.tables.filters import before_filter, equal_filter, since_filter, tickers_filter
from relay.tables.imported import MARKED_TABLES
from relay.tables.rewrites import TableRewriter
from relay.tables.schema import COVERAGE_TABLE, OHLC_TABLE, SERIES_TABLES, SPANS_TABLE, TABLE_COLUMNS, fitted
from relay.tables.spans import span_row, spans_table

__all__ = ["DeletedRows", "TableDeleter"]

_Series = tuple[str, str, int]
"""Ticker, kind and period."""


@dataclass(frozen=True, slots=True)
class DeletedRows:
    """What a deletion takes of one series. ``span`` runs from its first row to the end of its last."""

    ticker: str
    kind: str
    period_seconds: int
    rows: int
    span: Range


class TableDeleter(TableRewriter):
    """May run beside the jobs and beside other deletions."""

    def records(self) -> dict[str, Deletion]:
        """Return the deletions by their ids. Coverage gets a record first and its end last."""
        return deletions(self._table(COVERAGE_TABLE).properties)

    def plan(self, deletion: Deletion) -> list[DeletedRows]:
        """Return what a deletion would take."""
        found: dict[_Series, DeletedRows] = {}
        for name in (OHLC_TABLE, *SERIES_TABLES):
            for ticker, period, count, first_ns, last_ns in self._tallies(name, deletion):
                key, span = (
                    (ticker, KIND_OF_TABLE[name], period),
                    Range(first_ns, last_ns + (period * NANOSECONDS or 1)),
                )
                before = found.get(key, DeletedRows(*key, 0, span))
                span = Range(min(span.start_ns, before.span.start_ns), max(span.end_ns, before.span.end_ns))
                found[key] = DeletedRows(*key, before.rows + count, span)
        return [found[key] for key in sorted(found)]

    def has_replaced(self, deletion: Deletion) -> bool:
        """Return whether the import that a deletion undoes has overwritten stored rows."""
        name = f"{REPLACED_PREFIX}{deletion.ticker}.{deletion.imported_from}"
        return any(name in self._table(table).properties for table in (OHLC_TABLE, *SERIES_TABLES))

    def delete(self, name: str, deletion: Deletion) -> None:
        """Record a deletion under an id, and carry it out. It can be repeated after an interruption."""
        self._record(name, deletion, first=True)
        cuts = self._cuts(deletion)
        own = tickers_filter([deletion.ticker]) if deletion.ticker else AlwaysTrue()
        # The evidence goes first: rows without it are only unproved, but evidence without rows is false.
        self._rewrite(COVERAGE_TABLE, own, partial(_coverage_left, cuts))
        self._rewrite(SPANS_TABLE, own, partial(_spans_left, cuts, deletion))
        for table in KIND_OF_TABLE:
            if (rows := deletion.rows(table)) is not None:
                matching, is_gone = _filter(table, deletion), self._is_gone(table, deletion)
                self._rewrite(table, matching, partial(_without, rows), is_gone=is_gone)
        self._record(name, None if deletion.imported_from else replace(deletion, is_done=True), first=False)

    def forget(self, name: str) -> None:
        """Drop a record, so that recordings may fetch its time again."""
        self._record(name, None, first=False)

    def _record(self, name: str, deletion: Deletion | None, *, first: bool) -> None:
        key = DELETED_PREFIX + name
        for table in sorted(MARKED_TABLES, key=lambda one: (one == COVERAGE_TABLE) != first):
            if deletion is None:
                self._commit(table, unset=[key])
            else:
                self._commit(table, properties={key: deletion.text()})

    def _cuts(self, deletion: Deletion) -> Callable[[_Series], Sequence[Range]]:
        """Return the time that each series loses its evidence for."""
        if not deletion.imported_from:
            return lambda series: [deletion.range_of(series[2])] if deletion.concerns(*series) else []
        cuts: defaultdict[_Series, Sequence[Range]] = defaultdict(list)
        for one in self.plan(deletion):
            others = self._other_bars(deletion, one) if one.period_seconds else ()
            cuts[one.ticker, one.kind, one.period_seconds] = subtract(one.span, others)
        return cuts.__getitem__

    def _other_bars(self, deletion: Deletion, taken: DeletedRows) -> Iterator[Range]:
        """Yield the buckets among an import's whose bars came from elsewhere, and so stay covered."""
        span, period_ns = taken.span, taken.period_seconds * NANOSECONDS
        every = Deletion(taken.ticker, BARS, taken.period_seconds, span.start_ns, span.end_ns, 0)
        for rows in self._batches(OHLC_TABLE, every, ("start", "imported_from")):
            others = rows["start"].filter(pc.not_equal(rows["imported_from"].fill_null(""), deletion.imported_from))
            starts = np.sort(others.cast(pa.int64()).to_numpy()) * 1_000
            for run in np.split(starts, np.flatnonzero(np.diff(starts) > period_ns) + 1) if len(starts) else ():
                yield Range(int(run[0]), int(run[-1]) + period_ns)

    def _tallies(self, name: str, deletion: Deletion) -> Iterator[tuple[str, int, int, int, int]]:
        keys, time, unit = (
            (["ticker", "period_seconds"], "start", 1_000) if name == OHLC_TABLE else (["ticker"], "time_ns", 1)
        )
        for rows in self._batches(name, deletion, (*keys, time)) if deletion.rows(name) is not None else ():
            times = rows.set_column(len(keys), time, rows[time].cast(pa.int64()))
            for row in times.group_by(keys).aggregate([(time, how) for how in ("count", "min", "max")]).to_pylist():
                bounds = row[f"{time}_min"] * unit, row[f"{time}_max"] * unit
                yield row["ticker"], row.get("period_seconds", 0), row[f"{time}_count"], *bounds

    def _batches(self, name: str, deletion: Deletion, columns: Sequence[str]) -> Iterator[pa.Table]:
        schema = pa.schema(map(TABLE_COLUMNS[name].field, columns))
        with storage_errors(f"reading market.{name}"):
            for batch in self._table(name).scan(_filter(name, deletion), tuple(columns)).to_arrow_batch_reader():
                yield fitted(pa.table(batch), schema)

    def _is_gone(self, name: str, deletion: Deletion) -> Callable[[DataFile], bool]:
        if {"start", "time_ns"}.isdisjoint(TABLE_COLUMNS[name].names):
            return lambda _: False
        return _StrictMetricsEvaluator(self._table(name).schema(), _filter(name, deletion)).eval


def _filter(name: str, deletion: Deletion) -> BooleanExpression:
    """Return what :meth:`Deletion.rows` matches; for gaps, more."""
    columns = TABLE_COLUMNS[name].names
    given = ("ticker", "period_seconds", "imported_from")
    parts = [equal_filter(column, value) for column in given if (value := getattr(deletion, column))]
    if "start" in columns:
        parts += [since_filter("start", deletion.start_ns + 999), before_filter("start", deletion.end_ns + 999)]
    elif "time_ns" in columns:
        # The table is partitioned by the coarser column.
        parts += [since_filter("time", deletion.start_ns), before_filter("time", deletion.end_ns + 999)]
        parts += [parse(f"time_ns >= {deletion.start_ns} AND time_ns < {deletion.end_ns}")]
    return And(AlwaysTrue(), AlwaysTrue(), *parts)


def _without(deleted: pc.Expression, rows: pa.Table) -> pa.Table:
    return rows.filter(~deleted)


def _coverage_left(cuts: Callable[[_Series], Sequence[Range]], coverage: pa.Table) -> pa.Table:
    def cut_of(row: Mapping[str, Any]) -> Sequence[Range]:
        return cuts((row["ticker"], BARS if row["period_seconds"] else TICK.name, row["period_seconds"]))

    def has_ranges(rows: pa.Table) -> pa.ChunkedArray:
        return pc.greater(
            pc.add(*(pc.list_value_length(rows[name]).fill_null(0) for name in ("covered", "provisional"))), 0
        )

    left = uncovered(coverage, cut_of)
    # A job's last row tells the manager that it has ended.
    return left.filter(pc.or_(pc.or_(has_ranges(left), pc.invert(has_ranges(coverage))), left["is_last"]))


def _spans_left(cuts: Callable[[_Series], Sequence[Range]], deletion: Deletion, spans: pa.Table) -> pa.Table:
    """A span with an id has no effect without that trade. One without ids is cut."""
    rows = []
    for row in spans.to_pylist():
        cut = cuts((row["ticker"], row["kind"], 0))
        left = subtract(Range(row["start_ns"], row["end_ns"]), cut)
        if cut and (not left or (row["source"], row["origin"]) == (SpanSource.IMPORT, deletion.imported_from)):
            continue
        if not cut or (row["first_number"], row["last_number"]) != (None, None):
            rows.append(row)
            continue
        for index, part in enumerate(left):
            # Of one origin and day only the latest span is kept.
            origin = row["origin"] + f"/{part.start_ns}" * (row["source"] != SpanSource.IMPORT and index > 0)
            span = Span(part.start_ns, part.end_ns)
            rows.append(
                span_row(row["ticker"], span, source=SpanSource(row["source"]), origin=origin, kind=row["kind"])
            )
    return spans_table(rows)
