"""The record of each deletion, and how it keeps deleted rows from coming back (decision 0075).

It is a property of each table that the deletion changes. A writer that has read the table before the record was set
filters its rows again before it commits, so no row that was on its way can land after a deletion.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.registry import STORED_KINDS, TICK
from relay.model.periods import align_up_ns, format_period
from relay.model.ranges import Range, subtract
from relay.model.sources import FEED, file_source
from relay.protocol.recordings import BARS
from relay.tables.rows.imported import MARKED_TABLES, without_simulated
from relay.tables.rows.loss_marks import outlives_recording
from relay.tables.rows.source_rows import source_arrow_filter, source_conditions
from relay.tables.schema import COVERAGE_TABLE, SPANS_TABLE, TABLE_COLUMNS

__all__ = [
    "DELETED_PREFIX",
    "KIND_OF_TABLE",
    "Deletion",
    "deletions",
    "is_being_deleted",
    "series_name",
    "subtract_from_coverage",
    "without_blocked_rows",
]

DELETED_PREFIX = "market-relay.deleted."
_SERIES = {kind.storage.table: kind.feed for kind in STORED_KINDS.values()}
KIND_OF_TABLE = {
    name: _SERIES.get(name, BARS if name in ("ohlc", "tick_bars") else name)
    for name in MARKED_TABLES
    if name not in (COVERAGE_TABLE, SPANS_TABLE)
}
"""The tables that hold a ticker's data, and the kind that users know each by."""


@dataclass(frozen=True, slots=True)
class Deletion:
    """The record of one deletion. An empty ticker or kind, and the period 0, mean all.

    Attributes:
        start_ns, end_ns: exchange time; of bars, their start.
        at_ns: when the deletion was ordered. Rows that a client fetches later are stored again.
        imported_from: delete only the rows of this file. Such a deletion does not block new rows.
        is_done: False while some of its rows may be left.
        stored: maps each :func:`series_name` to the time ranges that had rows or coverage. Only these ranges are kept
            empty. None means the whole range, as in deletions by retention and in records of format 4.
        keep_days: for a deletion by retention, the value of that setting; 0 in format 4.
        source: delete only the rows of this source, which is not a file. This does not block new rows either.
    """

    ticker: str
    kind: str
    period_seconds: int
    start_ns: int
    end_ns: int
    at_ns: int
    imported_from: str = ""
    is_done: bool = False
    stored: Mapping[str, Sequence[Sequence[int]]] | None = None
    keep_days: int = 0
    source: str = ""

    @property
    def deleted_source(self) -> str:
        """The only source whose rows are deleted; empty for all."""
        return file_source(self.imported_from) if self.imported_from else self.source

    @property
    def is_retention(self) -> bool:
        """Whether it is the cut-off of ``keep_days``, the only deletion that is for all tickers."""
        return not self.ticker

    @property
    def tables(self) -> list[str]:
        """The tables that this deletion changes, in the order in which they are processed."""
        return [COVERAGE_TABLE, SPANS_TABLE, *(name for name in KIND_OF_TABLE if self.rows(name) is not None)]

    def text(self) -> str:
        """Return the value of the table property."""
        return json.dumps(asdict(self), separators=(",", ":"))

    def concerns(self, ticker: str, kind: str, period_seconds: int = 0) -> bool:
        """Return whether a series is among those deleted."""
        return self.ticker in ("", ticker) and self.kind in ("", kind) and self.period_seconds in (0, period_seconds)

    def deleted_range(self, period_seconds: int) -> Range:
        """Return the deleted time; of bars, the buckets that start in it."""
        bounds = (align_up_ns(one, period_seconds) if period_seconds else one for one in (self.start_ns, self.end_ns))
        return Range(*(max(0, one) for one in bounds))

    def blocked_ranges(self, kind: str, period_seconds: int = 0) -> list[Range]:
        """Return the deleted time of a series that feeds and recordings must not store again."""
        if self.stored is None:
            return [self.deleted_range(period_seconds)]
        return [Range(*bounds) for bounds in self.stored.get(series_name(kind, period_seconds), ())]

    def ends_losses(self, kind: str) -> bool:
        """Return whether the marks of a kind's lost time are deleted together with its rows."""
        return self.is_retention or (self.deleted_source in ("", FEED) and not outlives_recording(kind))

    def has_deleted_feed_row(self, ticker: str, kind: str, time_ns: int) -> bool:
        """Return whether this deletion explains why a feed's row of this time is not stored."""
        if self.deleted_source not in ("", FEED) or not self.concerns(ticker, kind):
            return False
        return self.start_ns <= time_ns < min(self.end_ns, self.at_ns)

    def preexisting_rows_filter(self, name: str) -> pc.Expression:
        """Return a filter for the rows that were stored or in flight when the deletion was ordered.

        Other rows are not deleted, so a feed may still fill time that was already missing before the deletion.
        """
        if self.stored is None or "received_ns" not in TABLE_COLUMNS[name].names:
            return pc.scalar(True)
        known = pc.field("received_ns") <= self.at_ns
        for span in self.blocked_ranges(KIND_OF_TABLE[name]):
            known |= (pc.field("time_ns") >= span.start_ns) & (pc.field("time_ns") < span.end_ns)
        return known

    def rows(self, name: str) -> pc.Expression | None:
        """Return which rows of a table in :data:`KIND_OF_TABLE` are deleted; None if none can be."""
        columns = TABLE_COLUMNS[name].names
        if self.kind not in ("", KIND_OF_TABLE[name]) or (self.period_seconds and "period_seconds" not in columns):
            return None
        if self.deleted_source and not source_conditions(name, self.deleted_source):
            return None
        if "start" in columns:
            start_us = pc.field("start").cast(pa.int64())
            found = (start_us >= -(-self.start_ns // 1_000)) & (start_us < -(-self.end_ns // 1_000))
        elif "time_ns" in columns:
            found = (pc.field("time_ns") >= self.start_ns) & (pc.field("time_ns") < self.end_ns)
        else:
            # A gap without an end has to_ns = 0.
            found = (pc.field("from_ns") >= self.start_ns) & (pc.field("to_ns") < self.end_ns)
            found &= pc.field("from_ns") < self.end_ns
        for column in ("ticker", "period_seconds"):
            if value := getattr(self, column):
                found &= pc.field(column) == value
        if self.deleted_source:
            found &= source_arrow_filter(name, self.deleted_source)
        return found


def series_name(kind: str, period_seconds: int = 0) -> str:
    """Return the name of a ticker's series, such as ``tick`` or ``ohlc:1m``."""
    return f"{kind}:{format_period(period_seconds)}" if period_seconds else kind


def deletions(properties: Mapping[str, str]) -> dict[str, Deletion]:
    """Return the records among a table's properties, by their ids."""
    found = (item for item in properties.items() if item[0].startswith(DELETED_PREFIX))
    return {name.removeprefix(DELETED_PREFIX): Deletion(**json.loads(text)) for name, text in found}


def without_blocked_rows(name: str, rows: pa.Table, properties: Mapping[str, str], *, fetched_ns: int = 0) -> pa.Table:
    """Filter rows from the event log: drop deleted rows, and simulated rows of imported tickers.

    Args:
        fetched_ns: of trades that a client asked for, when they were fetched.
    """
    rows = without_simulated(rows, properties)
    if len(rows):
        for one in deletions(properties).values():
            if one.deleted_source or fetched_ns > one.at_ns:
                continue
            if name == COVERAGE_TABLE:
                rows = subtract_from_coverage(rows, lambda row, one=one: _deleted_ranges(one, row))  # type: ignore[misc]
            elif name in KIND_OF_TABLE and (deleted := one.rows(name)) is not None:
                if "is_fetched" in rows.column_names:
                    deleted &= ~(pc.field("is_fetched") & (pc.field("fetched_at_ns") > one.at_ns))
                # Test the cheap filter first: `preexisting_rows_filter` has a term for each range, and most batches
                # have no deleted row.
                if len(rows.filter(deleted)):
                    rows = rows.filter(~(deleted & one.preexisting_rows_filter(name)))
    return rows


def is_being_deleted(name: str, rows: pa.Table, properties: Mapping[str, str], *, fetched_ns: int) -> bool:
    """Return whether an unfinished deletion, ordered before these rows were fetched, covers any of them."""
    for one in deletions(properties).values():
        if one.is_done or one.is_retention or fetched_ns <= one.at_ns:
            continue
        deleted = replace(one, imported_from="", source="").rows(name)
        if deleted is not None and len(rows.filter(deleted)):
            return True
    return False


def _deleted_ranges(deletion: Deletion, row: Mapping[str, Any]) -> Sequence[Range]:
    period = row["period_seconds"]
    is_hit = deletion.concerns(row["ticker"], BARS if period else TICK.name, period)
    return [deletion.deleted_range(period)] if is_hit and row["fetched_at_ns"] <= deletion.at_ns else []


def subtract_from_coverage(coverage: pa.Table, cut_of: Callable[[Mapping[str, Any]], Iterable[Range]]) -> pa.Table:
    """Return rows of ``market.coverage`` without the ranges that ``cut_of`` names for each."""
    rows = coverage.to_pylist()
    for row in rows:
        if cut := list(cut_of(row)):
            for name in ("covered", "provisional"):
                left = (part for span in row[name] or () for part in subtract(Range(**span), cut))
                row[name] = row[name] and [{"start_ns": part.start_ns, "end_ns": part.end_ns} for part in left]
    return pa.Table.from_pylist(rows, coverage.schema)
