"""What readers of the tables need: the manager decides from it, the SDK reads bars through it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, Protocol

from relay.model.ranges import Range
from relay.protocol.v1 import market_pb2

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.model.range_array import RangeArray

__all__ = ["CoverageRow", "FeedRange", "PrematureRange", "SeriesRange", "StoredSeries", "TableReader", "holes_of"]


@dataclass(frozen=True, slots=True)
class CoverageRow:
    """One row of ``market.coverage``: what one batch of one attempt brought.

    Attributes:
        status: name of ``OHLCBatch.Status``.
        covered: ranges that this batch covered, united.
        rows: bars in the batch.
        source: exchange and way ("BINANCE rest klines", "KRAKEN rest trades", "… rolled up from 60 s").
        fetched_at_ns: when the exchange answered.
        provisional: ranges that were fetched within the settling time, and so are not covered.
    """

    job_id: str
    attempt: int
    batch_index: int
    is_last: bool
    status: str
    ticker: str
    period_seconds: int
    covered: tuple[Range, ...]
    rows: int
    total_rows: int
    source: str
    fetched_at_ns: int
    error_code: str
    error_message: str
    provisional: tuple[Range, ...] = ()
    settling_seconds: int = 0


@dataclass(frozen=True, slots=True)
class PrematureRange:
    """Whole bars that count as covered although the exchange could still change them when they were fetched."""

    ticker: str
    period_seconds: int
    span: Range
    settles_ns: int


@dataclass(frozen=True, slots=True)
class StoredSource:
    """What one source has given of a series.

    Attributes:
        name: ``feed``, ``api``, ``archive:NAME``, ``file:NAME``, or ``unknown`` for some rows from before 0.4.0.
        ranges: from the first to the last row of each run of consecutive numbers. Rows without those make one range.
    """

    name: str
    rows: int
    ranges: Sequence[Range]


@dataclass(frozen=True, slots=True)
class StoredSeries:
    """What is stored of one ticker and data kind, or of one period of its bars.

    Attributes:
        kind: a data kind such as "tick", or "ohlc" for bars, which have a ``period_seconds`` above 0.
        span: from the first row to the end of the last, or of an imported file whose book is lost before it ends.
        size_bytes: an estimate, because a file holds several tickers.
        covered: the time that is proved to be stored in full; it can reach beyond ``span``.
        provisional: bars that were fetched within the settling time, and are not covered yet.
        from_ticks: complete bars that were built from live ticks. They are not covered until they are fetched.
        sources: where the rows came from, by name.
    """

    ticker: str
    kind: str
    period_seconds: int
    span: Range
    rows: int
    size_bytes: int
    covered: Sequence[Range]
    provisional: Sequence[Range] = ()
    from_ticks: Sequence[Range] = ()
    sources: tuple[StoredSource, ...] = ()

    @property
    def inner(self) -> Range:
        """The part of ``span`` that can be missing, for the inventory and for an export of the whole series.

        Nothing proves the instants of the first and the last row, because another row may share them.
        """
        edge_ns = 0 if self.period_seconds else 1
        start_ns = self.span.start_ns + edge_ns
        return Range(start_ns, max(start_ns, self.span.end_ns - edge_ns))

    @property
    def missing(self) -> list[Range]:
        """The time between the first and the last row that is not in ``covered``, ``provisional`` or ``from_ticks``."""
        return list(holes_of(self))

    @property
    def completeness(self) -> float:
        """The share of ``span`` that is not missing, from 0 to 1."""
        missing_ns = holes_of(self).length_ns
        return 1 - missing_ns / max(1, self.span.end_ns - self.span.start_ns)


def holes_of(series: StoredSeries) -> RangeArray:
    """Return a series' ``missing`` as arrays."""
    from relay.model.range_array import RangeArray

    return RangeArray.of(series.covered, series.provisional, series.from_ticks).holes(series.inner)


class SeriesRange(NamedTuple):
    """A range of one ticker and period."""

    ticker: str
    period_seconds: int
    within: Range


class FeedRange(NamedTuple):
    """A range of one ticker and data kind."""

    ticker: str
    kind: str
    within: Range


class TableReader(Protocol):
    """Reads of the three tables. Coverage is read first, then bars: covered implies visible.

    Every method raises ``RetryableError`` while the catalog or the store is unavailable.
    """

    @property
    def catalog_changes(self) -> int:
        """How often the catalog's file was found deleted or replaced under the reader."""

    def coverage(self, ticker: str, period_seconds: int, *, within: Range) -> Sequence[Range]:
        """Return which parts of ``within`` have been fetched, united and ascending."""

    def job_coverage(self, job_ids: Sequence[str]) -> Sequence[CoverageRow]:
        """Return all coverage rows of the jobs, in one scan."""

    def premature_ranges(self, *, settling_seconds: int | None = None) -> Sequence[PrematureRange]:
        """Return covered ranges that were only ever fetched within the settling time, newest first.

        Args:
            settling_seconds: judge all rows by this time. By default only rows of format version 1 are judged, each
                by its exchange's default settling time.
        """

    def log_reached(self, cluster_id: str, topic_id: str) -> Mapping[int, int]:
        """Return up to which offset of each partition of a history log every batch is in ``market.coverage``.

        A partition that is left out is not known to have been read. A log with another identity gives no offsets.
        """

    def deleted_of(self, wanted: Sequence[SeriesRange | FeedRange]) -> Sequence[Sequence[Range]]:
        """Return what of each range of bars or of a data kind was deleted or has expired."""
        return [() for _ in wanted]

    def proved_of(self, wanted: Sequence[FeedRange]) -> Sequence[Sequence[Range]]:
        """Return what of each range the evidence rule proves to be stored in full."""
        return [() for _ in wanted]

    def follow_proved(self, wanted: Sequence[FeedRange]) -> Sequence[Sequence[Range]]:
        """Return :meth:`proved_of` for a caller that keeps asking about ranges that grow."""
        return self.proved_of(wanted)

    def having_rows(self, wanted: Sequence[FeedRange]) -> Sequence[FeedRange]:  # noqa: ARG002
        """Return the ranges that hold a row, or held a deleted one. A reader that cannot tell vouches for none."""
        return []

    def imported_markets(self) -> frozenset[str]:
        """Return the tickers that have imported rows."""
        return frozenset()

    def imported_tickers(self) -> frozenset[str]:
        """Return the tickers that are no longer simulated because they were imported."""
        return frozenset()

    def bars_snapshot_id(self) -> int:
        """Return the current snapshot of ``market.ohlc``; 0 when it has none yet."""

    def coverage_of(self, wanted: Sequence[SeriesRange]) -> Sequence[Sequence[Range]]:
        """Return :meth:`coverage` of each; a reader that can do so overrides this with one scan."""
        return [self.coverage(ticker, period, within=within) for ticker, period, within in wanted]

    def count_bars_of(self, wanted: Sequence[SeriesRange]) -> Sequence[int]:
        """Return :meth:`count_bars` of each range. A reader may override this with one scan."""
        return [self.count_bars(ticker, period, within=within) for ticker, period, within in wanted]

    def count_bars(self, ticker: str, period_seconds: int, *, within: Range) -> int:
        """Return how many bars start within a range."""

    def nth_bar_start_ns(self, ticker: str, period_seconds: int, *, within: Range, n: int) -> int | None:
        """Return the start of the n-th bar (from 1) in a range, or None when there are fewer."""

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

    def markets(
        self, *, ticker: str = "", exchange: str = "", text: str = "", limit: int = 100
    ) -> tuple[Sequence[market_pb2.Market], int]:
        """Return markets that match, and the snapshot id of ``market.symbol_metadata``."""
