"""Reads of what live feeds and imports of trades have stored."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import pyarrow as pa

from relay.model.evidence import LOSS_NUMBER, Run, Span, unrefuted_spans
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, KINDS, QUOTE, TICK
from relay.model.ranges import Range, intersect, subtract, subtract_all, union
from relay.protocol.recordings import BARS
from relay.tables.catalog import open_table, storage_errors
from relay.tables.commits.scan_cache import read_cached
from relay.tables.filters import multi_ticker_spans_filter, tickers_filter
from relay.tables.iceberg.files import is_local
from relay.tables.iceberg.parallel import map_in_parallel
from relay.tables.read.best_levels import incomplete_time
from relay.tables.read.book_proofs import duplicate_row_numbers
from relay.tables.read.catalog_file import FollowedCatalog
from relay.tables.read.completeness_cache import CompletenessCache
from relay.tables.read.damage import FileVerdict, check_files_in_range
from relay.tables.read.inventory import feed_versions, inventory, proved_of
from relay.tables.read.missing import missing, read_evidence
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.read.summary_reads import holds_ticker
from relay.tables.rows.deleted import deletions
from relay.tables.rows.imported import ImportMark, import_marks
from relay.tables.schema import (
    GAPS_COLUMNS,
    GAPS_TABLE,
    OHLC_TABLE,
    SERIES_TABLES,
    SPANS_COLUMNS,
    SPANS_TABLE,
    SYMBOL_TABLE,
)
from relay.tables.values import FeedRange, FeedVersion, StoredSeries

__all__ = ["FeedReads"]


class FeedReads:
    """The part of ``LocalTableReader`` that reads feeds and their evidence. ``TableReader`` documents the reads."""

    def __init__(self, catalog: FollowedCatalog) -> None:
        self._catalog = catalog
        self._proofs = CompletenessCache()

    def has_rows(self, name: str, ticker: str) -> bool:
        """Return whether a table holds any row of a ticker."""
        with storage_errors(f"reading market.{name}"):
            table = open_table(self._catalog.current(), name)
            return table is not None and holds_ticker(table, ticker)

    def is_stored(self, ticker: str) -> bool:
        return any(self.has_rows(name, ticker) for name in (SYMBOL_TABLE, OHLC_TABLE, *SERIES_TABLES))

    def is_imported(self, ticker: str) -> bool:
        with storage_errors("reading market.ohlc"):
            table = open_table(self._catalog.current(), OHLC_TABLE)
        return table is not None and import_marks(table.properties).get(ticker, ImportMark()).is_clean

    def inventory(
        self,
        pattern: str,
        *,
        kind: str = "",
        since_ns: int = 0,
        with_grades: bool = False,
        allowed: Sequence[str] = ("*",),
    ) -> list[StoredSeries]:
        catalog = self._catalog.current()
        return inventory(catalog, pattern, kind=kind, since_ns=since_ns, with_grades=with_grades, allowed=allowed)

    def check_files(self, kind: str, ticker: str | None, *, within: Range) -> list[FileVerdict]:
        """Check each file of a data kind or of bars that may hold rows of a range, and of a ticker or any.

        The verdicts ascend by time. A file that maintenance removes meanwhile does not count as lost.
        """
        name = OHLC_TABLE if kind == BARS else KINDS[kind].storage.table
        with storage_errors(f"checking the files of market.{name}"):
            table = open_table(self._catalog.current(), name)
            return [] if table is None else check_files_in_range(table, [ticker] if ticker else [], within)

    def having_rows(self, wanted: Sequence[FeedRange]) -> list[FeedRange]:
        """Return the wanted ranges that contain a row, or whose first row was deleted on purpose."""
        found = []
        for kind in sorted({one.kind for one in wanted}):
            asked = [(one.ticker, one.within) for one in wanted if one.kind == kind]
            snapshot = self.snapshot(KINDS[kind])
            held = snapshot.having_rows(asked)
            for deletion in deletions(snapshot.properties).values():
                held.update(
                    one for one in set(asked) - held if deletion.has_deleted_feed_row(one[0], kind, one[1].start_ns)
                )
            found += [FeedRange(ticker, kind, within) for ticker, within in held]
        return found

    def proved_of(self, wanted: Sequence[FeedRange]) -> list[Sequence[Range]]:
        """See :func:`relay.tables.read.inventory.proved_of`."""
        return [list(one) for one in proved_of(self._catalog.current(), wanted)]

    def feed_versions(self, kind: str, *, since_ns: int) -> dict[str, FeedVersion]:
        return feed_versions(self._catalog.current(), KINDS[kind], since_ns)

    def cached_complete_parts(self, wanted: Sequence[FeedRange]) -> Sequence[Sequence[Range]]:
        """Like :meth:`proved_of`, but cached, for a caller that keeps asking about growing ranges."""
        return self._proofs.proved_of(self._catalog.current(), wanted)

    def missing(self, kind: Kind, ticker: str, *, within: Range) -> list[Range]:
        """See :func:`relay.tables.read.missing.missing`."""
        spans = self.unrefuted_spans(kind, ticker, within=within)
        return missing(kind, read_evidence(self.snapshot(kind), kind, ticker, within, spans), within)

    def missing_by_marks(self, kind: Kind, ticker: str, *, within: Range) -> list[Range]:
        """Return the time that is marked as lost, and that the stored rows would prove without those marks."""
        spans = self.unrefuted_spans(kind, ticker, within=within)
        lost = intersect(within, union(Range(one.start_ns, one.end_ns) for one in spans if one.last == LOSS_NUMBER))
        if not lost:
            return []
        others = [one for one in spans if one.last != LOSS_NUMBER]
        evidence = read_evidence(self.snapshot(kind), kind, ticker, within, others)
        return subtract_all(lost, missing(kind, evidence, within))

    def unrefuted_spans(self, kind: Kind, ticker: str, *, within: Range) -> list[Span]:
        """Return the spans that touch a range and that no gap refutes."""
        spans = self.read_spans(kind, ticker, within=within)
        return unrefuted_spans(spans, self.read_gaps_of([ticker] if kind.rule.has_gaps else []))

    def snapshot(self, kind: Kind) -> SeriesSnapshot:
        """Return the newest version of a kind's table."""
        with storage_errors(f"reading market.{kind.storage.table}"):
            return SeriesSnapshot(open_table(self._catalog.current(), kind.storage.table), kind.storage)

    def prepare(self, kind: Kind, ticker: str, *, within: Range) -> None:
        """Prefetch in parallel what a report on a range needs from an object store.

        Its spans, gaps and rows must be read in this order, and each of them takes several round trips.
        """
        catalog = self._catalog.current()
        if catalog is None:
            return
        warehouse = catalog.properties.get("warehouse", "")
        if is_local(warehouse):
            return
        reads: list[Callable[[], object]] = [
            lambda: self.snapshot(kind).prepare(ticker, within),
            lambda: self.read_spans(kind, ticker, within=within),
        ]
        if kind.rule.has_gaps:
            reads.append(lambda: self.read_gaps(ticker))
        map_in_parallel(lambda read: read(), reads, location=warehouse)

    def read_records(self, kind: Kind, tickers: Sequence[str], *, within: Range) -> pa.Table:
        return self.snapshot(kind).read_many(tickers, within)

    def read_page(
        self, kind: Kind, ticker: str, *, within: Range, rows: int, columns: pa.Schema | None = None
    ) -> tuple[pa.Table, int]:
        return self.snapshot(kind).page(ticker, within, rows, columns)

    def read_numbers(self, kind: Kind, ticker: str, *, within: Range) -> pa.Table:
        return self.snapshot(kind).read(ticker, within, kind.storage.number_columns)

    def read_runs(self, kind: Kind, ticker: str, *, within: Range) -> tuple[list[Run], int]:
        return self.snapshot(kind).runs(ticker, within)

    def read_neighbors(self, kind: Kind, ticker: str, *, within: Range) -> pa.Table:
        return self.snapshot(kind).neighbors(ticker, within)

    def read_uncertain_ranges(self, kind: Kind, ticker: str, *, within: Range) -> list[Range]:
        return self.snapshot(kind).uncertain_ranges(kind, within).of(ticker)

    def read_checked(self, kind: Kind, ticker: str, *, within: Range) -> list[Range]:
        return subtract(within, self.read_uncertain_ranges(kind, ticker, within=within))

    def read_incomplete(self, ticker: str, *, within: Range) -> list[Range]:
        books = self.snapshot(BOOK)
        uncertain_ranges = books.uncertain_ranges(BOOK, within)
        return incomplete_time(
            books,
            lambda: self.snapshot(QUOTE),
            ticker,
            uncertain_ranges,
            others=uncertain_ranges.unchecked_time(ticker),
            list_runs=lambda: books.summarized_runs(ticker, uncertain_ranges.around).get(ticker, []),
        )

    def read_repeats(self, ticker: str, *, within: Range) -> list[Range]:
        return duplicate_row_numbers(self.snapshot(BOOK), ticker, within).get(ticker, [])

    def read_spans(self, kind: Kind, ticker: str, *, within: Range) -> pa.Table:
        return self.read_spans_of(kind, [ticker], within=within)

    def read_spans_of(self, kind: Kind, tickers: Sequence[str], *, within: Range) -> pa.Table:
        with storage_errors("reading market.spans"):
            table = open_table(self._catalog.current(), SPANS_TABLE)
            if table is None or not within:
                return SPANS_COLUMNS.empty_table()
            return read_cached(table, multi_ticker_spans_filter(tickers, kind.name, within), SPANS_COLUMNS)

    def read_ticks(self, ticker: str, *, within: Range, limit: int | None = None) -> pa.Table:
        return self.read_records(TICK, [ticker], within=within).slice(0, limit)

    def read_ticks_of(self, tickers: Sequence[str], *, within: Range) -> pa.Table:
        """Return :meth:`read_records` of the ticks of some tickers."""
        return self.read_records(TICK, tickers, within=within)

    def read_gaps(self, ticker: str) -> pa.Table:
        return self.read_gaps_of([ticker])

    def read_gaps_of(self, tickers: Sequence[str]) -> pa.Table:
        with storage_errors("reading market.gaps"):
            table = open_table(self._catalog.current(), GAPS_TABLE)
            if table is None or not tickers:
                return GAPS_COLUMNS.empty_table()
            gaps = read_cached(table, tickers_filter(tickers), GAPS_COLUMNS)
        return gaps.sort_by([("log_partition", "ascending"), ("log_offset", "ascending")])
