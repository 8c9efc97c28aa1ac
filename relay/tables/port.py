"""The reads of the tables. Each is declared here once, with its arguments, access scope, paging and result.

``LocalTableReader`` overrides a declared read with its query. The SDK's remote call, and the reader process's access
check and reply, are derived from the declaration.
"""

# A declared read gets its body from ``served``.
# mypy: disable-error-code="empty-body"

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from relay.model.periods import DAY_NS, MINUTE_NS
from relay.model.ranges import Range, subtract
from relay.protocol.v1.market_pb2 import Market
from relay.protocol.v1.read_pb2 import ReadRequest
from relay.tables.check_results import CheckResult
from relay.tables.values import (
    CoverageRow,
    FeedRange,
    FeedVersion,
    PrematureRange,
    SeriesRange,
    StoredSeries,
    StoredSource,
    holes_of,
)
from relay.tables.wire import results
from relay.tables.wire.arguments import ArgumentCodec, request_field_codec
from relay.tables.wire.declaration import PageBy, ReadSender, TickerScope, served

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.model.evidence import Run
    from relay.model.kinds.kind import Kind
    from relay.tables.read.series_snapshot import SeriesSnapshot
    from relay.tables.rows.coverage import SeriesCoverage

__all__ = [
    "LAST_ROWS_NS_MAX",
    "SETTLEMENTS_NS_MAX",
    "SUMMARIZED_TICKERS_A_READ",
    "TICKERS_A_READ",
    "CoverageRow",
    "FeedRange",
    "FeedVersion",
    "PrematureRange",
    "SeriesRange",
    "StoredSeries",
    "StoredSource",
    "TableReader",
    "holes_of",
]

TICKERS_A_READ = 1_000
SUMMARIZED_TICKERS_A_READ = 20
LAST_ROWS_NS_MAX = 2 * MINUTE_NS
SETTLEMENTS_NS_MAX = 8 * DAY_NS
"""The limits of the reads of several tickers, whose results have no pages."""

_LIMIT_OR_ZERO = ArgumentCodec(lambda limit: {"limit": limit}, lambda request: request.limit)


class TableReader(ReadSender):
    """Reads the tables, directly or through a reader process.

    Read coverage before bars: the bars of a covered range are then certain to be visible.

    Every method raises ``RetryableError`` while the catalog or the store is unavailable.
    """

    # Bars and their coverage

    @served(ReadRequest.BARS, results.AsTable(), page_by=PageBy.BARS, when=lambda request: request.at_snapshot_id != 0)
    def read_bars(
        self,
        ticker: str,
        period_seconds: int,
        *,
        within: Range,
        limit: int | None = None,
        snapshot_id: int | None = None,
    ) -> pa.Table:
        """Return bars ascending by start (columns in ``relay.tables.schema``), at the snapshot or a descendant."""

    @served(
        ReadRequest.BARS, results.AsBarsAtHead(), page_by=PageBy.BARS, when=lambda request: request.at_snapshot_id == 0
    )
    def read_bars_since(
        self,
        ticker: str,
        period_seconds: int,
        *,
        within: Range,
        limit: int | None = None,
        snapshot_ids: Sequence[int] = (),
    ) -> tuple[pa.Table, int, Sequence[int]]:
        """Read bars at the head, which should descend from each of the given snapshots.

        Returns:
            Bars ascending by start; the head's snapshot id (0 without one); given snapshots that are not among its
            ancestors: not visible yet, or expired.
        """

    @served(ReadRequest.BAR_COUNT, results.AsCount(), page_by=PageBy.BAR_STARTS)
    def count_bars(self, ticker: str, period_seconds: int, *, within: Range) -> int:
        """Return how many bars start within a range."""

    @served(ReadRequest.SNAPSHOT, results.AsSnapshotId(), scope=TickerScope.NONE)
    def bars_snapshot_id(self) -> int:
        """Return the current snapshot of ``market.ohlc``; 0 when it has none yet."""

    @served(ReadRequest.DISAGREEMENTS, results.AsSortedBars(), page_by=PageBy.BARS_OF_ALL_PERIODS)
    def disagreements(self, ticker: str, *, within: Range) -> pa.Table:
        """Return the complete bars made from ticks, of any period, that differ from the fetched bar that was kept."""

    @served(ReadRequest.COVERAGE, results.AsSeriesCoverage())
    def series_coverage(self, ticker: str, period_seconds: int, *, within: Range) -> SeriesCoverage:
        """Return the covered and the provisional parts of a range, from one scan."""

    @served(ReadRequest.STORED_PERIODS, results.AsPeriods())
    def stored_periods(self, ticker: str, *, within: Range) -> list[int]:
        """Return the periods of the bars that cover part of a range."""

    @served(ReadRequest.JOB_COVERAGE, results.AsCoverageRows(), scope=TickerScope.ALL)
    def job_coverage(self, job_ids: Sequence[str]) -> Sequence[CoverageRow]:
        """Return all coverage rows of the jobs, in one scan."""

    @served(
        ReadRequest.PREMATURE_RANGES,
        results.AsPrematureRanges(),
        scope=TickerScope.ALL,
        when=lambda request: not request.unproven,
    )
    def premature_ranges(self, *, settling_seconds: int | None = None) -> Sequence[PrematureRange]:
        """Return covered ranges that were only ever fetched within the settling time, newest first.

        Args:
            settling_seconds: judge all rows by this time. By default only rows of format version 1 are judged, each
                by its exchange's default settling time.
        """

    @served(
        ReadRequest.PREMATURE_RANGES,
        results.AsPrematureRanges(),
        scope=TickerScope.ALL,
        when=lambda request: request.unproven,
        constants={"unproven": True},
    )
    def unproven_ranges(self) -> Sequence[PrematureRange]:
        """Return ranges that formats 1 to 3 stored as empty without a bar on both sides, newest first."""

    @served(ReadRequest.LOG_REACHED, results.AsOffsets(), scope=TickerScope.ALL)
    def log_reached(self, cluster_id: str, topic_id: str) -> Mapping[int, int]:
        """Return, by history log partition, the offset up to which all batches are in ``market.coverage``.

        A partition that is left out is not known to have been read. A log with another identity gives no offsets.
        """

    # Rows of feeds, and the evidence that they are complete

    @served(ReadRequest.TICKS, results.AsTicks(), page_by=PageBy.ROWS)
    def read_ticks(self, ticker: str, *, within: Range, limit: int | None = None) -> pa.Table:
        """Return :meth:`read_records` of a ticker's trades."""

    @served(ReadRequest.RECORDS, results.AsTable(), page_by=PageBy.ROWS)
    def _all_pages(self, kind: Kind, ticker: str, *, within: Range) -> pa.Table:
        """Return all of a ticker's rows in a range, with the columns that the reader process's release has."""

    @served(ReadRequest.RECORDS, results.AsPage(), page_by=PageBy.ROWS)
    def _first_page(
        self, kind: Kind, ticker: str, *, within: Range, rows: int, names: Sequence[str]
    ) -> tuple[pa.Table, int]:
        """Like :meth:`read_page`, but with the columns that the reader process's release has."""

    @served(ReadRequest.TICK_NUMBERS, results.AsTable(), page_by=PageBy.ROW_NUMBERS)
    def read_numbers(self, kind: Kind, ticker: str, *, within: Range) -> pa.Table:
        """Return only the number and ``time_ns`` of a ticker's rows."""

    @served(ReadRequest.RUNS, results.AsRuns())
    def read_runs(self, kind: Kind, ticker: str, *, within: Range) -> tuple[list[Run], int]:
        """Return the runs of consecutive numbers in a range, and how many rows have no number."""

    @served(ReadRequest.NEIGHBORS, results.AsTable())
    def read_neighbors(self, kind: Kind, ticker: str, *, within: Range) -> pa.Table:
        """Return the number and ``time_ns`` of the rows next to a range."""

    @served(ReadRequest.NEIGHBORS, results.AsCheckedRanges())
    def read_checked(self, kind: Kind, ticker: str, *, within: Range) -> list[Range]:
        """Return the parts of a range in which a book's holes are known without rebuilding it."""

    @served(ReadRequest.SPANS, results.AsTable())
    def read_spans(self, kind: Kind, ticker: str, *, within: Range) -> pa.Table:
        """Return the spans that touch a range."""

    @served(ReadRequest.GAPS, results.AsTable())
    def read_gaps(self, ticker: str) -> pa.Table:
        """Return a ticker's gap messages in log order."""

    @served(ReadRequest.BOOK_INCOMPLETE, results.AsRanges(), if_unsupported=lambda _: [])
    def read_incomplete(self, ticker: str, *, within: Range) -> list[Range]:
        """Return the time in which a stored book's best levels are not known."""

    @served(ReadRequest.BOOK_REPEATS, results.AsRanges(), if_unsupported=lambda _: [])
    def read_repeats(self, ticker: str, *, within: Range) -> list[Range]:
        """Return the ranges of row numbers of a book's rows that an overlapping run duplicates."""

    # Markets, inventory and verification

    @served(
        ReadRequest.MARKETS,
        results.AsMarketsAtSnapshot(),
        scope=TickerScope.ONE_OR_ALL,
        codecs={"limit": _LIMIT_OR_ZERO},
    )
    def markets(
        self, *, ticker: str = "", exchange: str = "", text: str = "", limit: int = 100
    ) -> tuple[Sequence[Market], int]:
        """Return markets that match, and the snapshot id of ``market.symbol_metadata``."""

    @served(ReadRequest.MARKET_CHANGES, results.AsMarkets())
    def market_changes(self, ticker: str) -> Sequence[Market]:
        """Return what was known of a market, each state since its ``valid_from``, oldest first."""

    @served(ReadRequest.MARKETS_AT, results.AsMarkets(), scope=TickerScope.ALLOWED)
    def markets_at(self, at_ns: int, *, exchange: str = "") -> Sequence[Market]:
        """Return each market's first state and its last one up to a time, oldest first."""

    @served(ReadRequest.IS_STORED, results.AsFlag("is_stored"))
    def is_stored(self, ticker: str) -> bool:
        """Return whether any table holds a row of a ticker."""

    @served(ReadRequest.IS_STORED, results.AsFlag("is_imported"))
    def is_imported(self, ticker: str) -> bool:
        """Return whether an import has removed all simulated rows of a ticker."""

    @served(
        ReadRequest.INVENTORY,
        results.AsInventory(),
        scope=TickerScope.ALLOWED,
        codecs={"kind": request_field_codec("data_kind")},
    )
    def inventory(
        self, pattern: str, *, kind: str = "", since_ns: int = 0, with_grades: bool = False
    ) -> list[StoredSeries]:
        """Return what is stored of the tickers that match a pattern. Without grades, all complete time is received."""

    @served(
        ReadRequest.FILES, results.AsCheckResults(), scope=TickerScope.SEVERAL, if_unsupported=results.unchecked_files
    )
    def check_data_files(self, kind: Kind, tickers: Sequence[str], *, within: Range) -> list[CheckResult]:
        """Check the files that hold a range, and return one result for each ticker."""

    @served(
        ReadRequest.VERDICTS,
        results.AsTable(),
        scope=TickerScope.ALLOWED,
        page_by=PageBy.VERDICTS,
        if_unsupported=results.no_verdicts,
    )
    def read_verdicts(self, pattern: str, *, within: Range, verdict: str = "", names: Sequence[str] = ()) -> pa.Table:
        """Return the stored verdicts of the days that touch a range; ``names`` selects columns."""

    # Comparisons of an asset's markets

    @served(ReadRequest.ASSETS, results.AsTable(), scope=TickerScope.ALLOWED, if_unsupported=results.no_listings)
    def read_asset_mapping(self) -> pa.Table:
        """Return the rows of ``market.assets``."""

    @served(ReadRequest.RECORDED, results.AsTable(), scope=TickerScope.ALLOWED, if_unsupported=results.no_changes)
    def read_recording_changes(self) -> pa.Table:
        """Return the rows of ``market.recorded``, oldest first."""

    @served(ReadRequest.MINUTES, results.AsTable(), scope=TickerScope.SEVERAL, if_unsupported=results.no_minutes)
    def read_minutes(self, tickers: Sequence[str], period_seconds: int, *, within: Range) -> pa.Table:
        """Return a week's summaries whose data files are unchanged, in whole days and at the end of each period."""

    @served(ReadRequest.MARKET_CHANGES_OF, results.AsMarkets(), scope=TickerScope.SEVERAL)
    def market_changes_of(self, tickers: Sequence[str]) -> Sequence[Market]:
        """Return :meth:`market_changes` of some markets, from one scan."""

    @served(ReadRequest.LAST_ROWS_OF, results.AsTable(), scope=TickerScope.SEVERAL)
    def read_last_rows_of(self, kind: Kind, tickers: Sequence[str], *, within: Range, names: Sequence[str]) -> pa.Table:
        """Return each ticker's last row of a short range. ``names`` must include the ticker, number and time."""

    @served(ReadRequest.SETTLEMENTS_OF, results.AsTable(), scope=TickerScope.SEVERAL)
    def read_settlements_of(self, tickers: Sequence[str], *, within: Range) -> pa.Table:
        """Return the funding of some tickers, by ticker and time."""

    @served(ReadRequest.BARS_OF, results.AsTable(), scope=TickerScope.SEVERAL)
    def read_bars_of(self, tickers: Sequence[str], period_seconds: int, *, within: Range) -> pa.Table:
        """Return the bars of some tickers by ticker and start, from one scan."""

    # Reads that are composed of those above. The local reader overrides them where it can scan less.

    def coverage(self, ticker: str, period_seconds: int, *, within: Range) -> Sequence[Range]:
        """Return which parts of ``within`` have been fetched, united and ascending."""
        return list(self.series_coverage(ticker, period_seconds, within=within).covered)

    def coverage_of(self, wanted: Sequence[SeriesRange]) -> Sequence[Sequence[Range]]:
        """Return :meth:`coverage` of each range."""
        return [self.coverage(ticker, period, within=within) for ticker, period, within in wanted]

    def count_bars_of(self, wanted: Sequence[SeriesRange]) -> Sequence[int]:
        """Return :meth:`count_bars` of each range."""
        return [self.count_bars(ticker, period, within=within) for ticker, period, within in wanted]

    def nth_bar_start_ns(self, ticker: str, period_seconds: int, *, within: Range, n: int) -> int | None:
        """Return the start of the n-th bar (from 1) in a range, or None when there are fewer."""
        bars = self.read_bars(ticker, period_seconds, within=within, limit=n)
        return int(bars["start"][n - 1].value) * 1000 if len(bars) == n else None

    def read_records(self, kind: Kind, tickers: Sequence[str], *, within: Range) -> pa.Table:
        """Return the rows with an exchange time in a range, ascending by ticker, time and number."""
        parts = [self._all_pages(kind, ticker, within=within) for ticker in sorted(tickers)]
        return _conform_to_schema(_concat_tables(parts), kind.storage.columns)

    def read_page(
        self, kind: Kind, ticker: str, *, within: Range, rows: int, columns: pa.Schema | None = None
    ) -> tuple[pa.Table, int]:
        """Return about ``rows`` rows from the start of a range, and the time at which the next page begins."""
        page, end_ns = self._first_page(kind, ticker, within=within, rows=rows, names=columns.names if columns else ())
        return _conform_to_schema(page, columns or kind.storage.columns), end_ns

    def read_uncertain_ranges(self, kind: Kind, ticker: str, *, within: Range) -> list[Range]:
        """Return the ranges in which a book must be rebuilt to find its holes."""
        return subtract(within, self.read_checked(kind, ticker, within=within))

    def read_spans_of(self, kind: Kind, tickers: Sequence[str], *, within: Range) -> pa.Table:
        """Return the spans of several tickers that touch a range."""
        return _concat_tables([self.read_spans(kind, ticker, within=within) for ticker in tickers])

    def read_gaps_of(self, tickers: Sequence[str]) -> pa.Table:
        """Return the gap messages of some tickers, each ticker's in log order."""
        return _concat_tables([self.read_gaps(ticker) for ticker in tickers])

    # Only the local reader can answer these. The defaults mean "not known".

    @property
    def catalog_changes(self) -> int:
        """How often the catalog's file was found deleted or replaced under the reader."""
        return 0

    def snapshot(self, kind: Kind) -> SeriesSnapshot | None:
        """Return the newest version of a kind's table, or None if the tables are read through a reader process."""

    def prepare(self, kind: Kind, ticker: str, *, within: Range) -> None:
        """Prefetch what a report on a range needs. A reader process does so by itself."""

    def deleted_of(self, wanted: Sequence[SeriesRange | FeedRange]) -> Sequence[Sequence[Range]]:
        """Return the parts of each range that were deleted or have expired."""
        return [() for _ in wanted]

    def proved_of(self, wanted: Sequence[FeedRange]) -> Sequence[Sequence[Range]]:
        """Return the parts of each range that are proved to be complete."""
        return [() for _ in wanted]

    def cached_complete_parts(self, wanted: Sequence[FeedRange]) -> Sequence[Sequence[Range]]:
        """Return :meth:`proved_of` for a caller that keeps asking about ranges that grow."""
        return self.proved_of(wanted)

    def feed_versions(self, kind: str, *, since_ns: int) -> Mapping[str, FeedVersion]:  # noqa: ARG002
        """Return the version of each ticker's evidence from a midnight on, where the summaries can tell it."""
        return {}

    def having_rows(self, wanted: Sequence[FeedRange]) -> Sequence[FeedRange]:  # noqa: ARG002
        """Return the wanted ranges that contain a row, or did before a deletion. A remote reader returns none."""
        return []

    def imported_markets(self) -> frozenset[str]:
        """Return the tickers that have imported rows."""
        return frozenset()

    def imported_tickers(self) -> frozenset[str]:
        """Return the tickers that are no longer simulated because they were imported."""
        return frozenset()


def _concat_tables(parts: Sequence[pa.Table]) -> pa.Table:
    import pyarrow as pa

    return pa.concat_tables(parts)


def _conform_to_schema(rows: pa.Table, columns: pa.Schema) -> pa.Table:
    from relay.tables.schema import conform_to_schema

    return conform_to_schema(rows, columns)
