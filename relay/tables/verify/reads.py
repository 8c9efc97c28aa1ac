"""The reads that checks and samples of one market need, from the tables themselves or through a reader."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING

import pyarrow as pa

from relay.model.books.withdrawals import ReadPage
from relay.model.evidence import find_consecutive_runs, unrefuted_spans
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.ranges import Range, intersect
from relay.tables.port import TableReader
from relay.tables.read.exchange_clock import ExchangeClock
from relay.tables.read.missing import Evidence, proved_time
from relay.tables.read.quote_joins import QuoteLookup, QuoteSources
from relay.tables.read.rows_before import Times, last_rows_before
from relay.tables.rows.correction_marks import CorrectionMark, marks_in

if TYPE_CHECKING:
    from relay.tables.read.series_snapshot import SeriesSnapshot

__all__ = ["PAGE_ROWS", "MarketReads"]

PAGE_ROWS = 250_000


class MarketReads:
    """Reads one market page by page. One thread at a time.

    Args:
        snapshots: the opened tables by kind, to share them with the reads of other markets.
    """

    def __init__(
        self, tables: TableReader, ticker: str, snapshots: dict[str, SeriesSnapshot | None] | None = None
    ) -> None:
        self.tables = tables
        self.ticker = ticker
        self._snapshots = {} if snapshots is None else snapshots
        self.marks: dict[str, list[CorrectionMark]] = {}
        """By kind, the corrections in the range of the last :meth:`proved`."""

    def reader(self, kind: Kind) -> ReadPage:
        """Return the function that reads a range's first page."""
        return partial(self._page, kind)

    def pages(self, kind: Kind, within: Range, names: Sequence[str] | None = None) -> Iterator[pa.Table]:
        """Yield the pages of a range that have rows."""
        columns = None if names is None else _schema_for_columns(kind, names)
        while within:
            rows, end_ns = self._page(kind, within, columns)
            within = Range(end_ns, within.end_ns)
            if len(rows):
                yield rows

    def proved(self, kind: Kind, within: Range) -> list[Range]:
        """Return the parts of a range that are stored in full."""
        tables = self.tables
        spans = tables.read_spans(kind, self.ticker, within=within)
        self.marks[kind.name] = marks_in(spans, within)
        claims = unrefuted_spans(spans, tables.read_gaps(self.ticker)) if len(spans) else []
        runs, _ = tables.read_runs(kind, self.ticker, within=within)
        near = find_consecutive_runs(tables.read_neighbors(kind, self.ticker, within=within), kind.storage.number)
        uncertain_ranges = (
            tables.read_uncertain_ranges(kind, self.ticker, within=within) if kind.rule.rebuilding else None
        )
        # Drop the cached snapshot, so that later reads see rows that are at least as new as this evidence.
        self._snapshots.pop(kind.name, None)
        return intersect(
            within, proved_time(kind, Evidence([*runs, *near], claims, self.reader(kind), uncertain_ranges), within)
        )

    def quote_sources(self, proved: list[Range]) -> QuoteSources:
        """Return the sources from which best prices are looked up, given the time whose quotes are proved."""
        books = self.reader(BOOK)
        lookup = QuoteLookup(partial(self.rows_before, QUOTE), proved)
        return QuoteSources(lookup, ExchangeClock(self.reader(TICK), books, self.reader(QUOTE)), books)

    def rows_before(self, kind: Kind, within: Range, times: Times, names: Sequence[str]) -> tuple[pa.Table, int]:
        """Like :meth:`SeriesSnapshot.before`, also through a reader."""
        if (snapshot := self._snapshot(kind)) is not None:
            return snapshot.before(self.ticker, within, times, PAGE_ROWS, _schema_for_columns(kind, names))
        page, end_ns = self._page(kind, within, _schema_for_columns(kind, names))
        return last_rows_before(page, times, end_ns), end_ns

    def _page(self, kind: Kind, within: Range, columns: pa.Schema | None) -> tuple[pa.Table, int]:
        if (snapshot := self._snapshot(kind)) is None:
            return self.tables.read_page(kind, self.ticker, within=within, rows=PAGE_ROWS, columns=columns)
        return snapshot.page(self.ticker, within, PAGE_ROWS, columns)

    def _snapshot(self, kind: Kind) -> SeriesSnapshot | None:
        if kind.name not in self._snapshots:
            self._snapshots[kind.name] = self.tables.snapshot(kind)
        return self._snapshots[kind.name]


def _schema_for_columns(kind: Kind, names: Sequence[str]) -> pa.Schema:
    return pa.schema(map(kind.storage.columns.field, names))
