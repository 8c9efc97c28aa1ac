"""The values that reads of the tables take and return."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from relay.model.evidence import instant_end_ns
from relay.model.ranges import Range

if TYPE_CHECKING:
    from relay.model.graded_time import GradedTime
    from relay.model.range_array import RangeArray

__all__ = [
    "CoverageRow",
    "FeedRange",
    "FeedVersion",
    "PrematureRange",
    "SeriesRange",
    "StoredSeries",
    "StoredSource",
    "holes_of",
]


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
    """The rows of a series that came from one source.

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
        span: the time from the first row to the end of the last. If an imported file's book becomes unknown before the
            file ends, the span extends to the file's end.
        size_bytes: an estimate, because a file holds several tickers.
        covered: the time that is complete; it can reach beyond ``span``.
        provisional: bars that were fetched within the settling time, and are not covered yet.
        from_ticks: complete bars that were built from live ticks. They are not covered until they are fetched.
        sources: where the rows came from, by name.
        proved, checked: the parts of ``covered`` that have these grades; see :attr:`grades`.
        incomplete: the missing time in which a book has its rows, but no known best level.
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
    proved: Sequence[Range] = ()
    checked: Sequence[Range] = ()
    incomplete: Sequence[Range] = ()

    @property
    def inner(self) -> Range:
        """The part of ``span`` in which the inventory, or an export of the whole series, can report missing time.

        Except for bars, it excludes the timestamps of the first and the last row. Those cannot be known to be complete,
        because another row may have the same timestamp.
        """
        edge_ns = 0 if self.period_seconds else 1
        start_ns = self.span.start_ns + edge_ns
        if edge_ns and self.covered and self.covered[0].start_ns == instant_end_ns(self.span.start_ns):
            # A page of trades is complete only after the whole millisecond or second of its oldest one.
            start_ns = self.covered[0].start_ns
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

    @property
    def grades(self) -> GradedTime:
        """The time between the first and the last row, by grade. Bars are at best received."""
        from relay.model.graded_time import GradedTime

        return GradedTime.of(self.inner, missing=holes_of(self), checked=self.checked, proved=self.proved)


def holes_of(series: StoredSeries) -> RangeArray:
    """Return a series' ``missing`` as arrays."""
    from relay.model.range_array import RangeArray

    return RangeArray.of(series.covered, series.provisional, series.from_ticks).holes(series.inner)


class SeriesRange(NamedTuple):
    """A range of one ticker and period."""

    ticker: str
    period_seconds: int
    within: Range


class FeedVersion(NamedTuple):
    """Tells cheaply whether a feed's evidence has changed, other than by growing at its end.

    Attributes:
        fingerprint: differs after a new run, span, gap, uncertain range or deletion. It holds only within a process.
        end_ns: the end of the newest run or span.
    """

    fingerprint: int
    end_ns: int


class FeedRange(NamedTuple):
    """A range of one ticker and data kind."""

    ticker: str
    kind: str
    within: Range
