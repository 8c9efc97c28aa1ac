"""Finds which markets and data kinds have rows on which days."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

import numpy as np

from relay.errors import PeerError
from relay.model.kinds.registry import KINDS
from relay.model.periods import DAY_NS
from relay.model.ranges import Range, intersect, subtract, union
from relay.model.sources import FEED
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode
from relay.tables.check_results import Difference
from relay.tables.port import TableReader
from relay.tables.values import StoredSeries
from relay.tables.verify.reads import MarketReads

__all__ = ["MarketDay", "days_of", "plan_days", "plausible_time", "unmatched_error"]

_FIRST_FEED_NS = 1_262_304_000 * 10**9
"""The start of 2010. An earlier time has a wrong unit: milliseconds that are read as microseconds give 1970."""


@dataclass(frozen=True, slots=True)
class MarketDay:
    """A market's part of a UTC day.

    Attributes:
        kinds: those that have rows in it.
        misdated: by kind, a row that a feed received in this time and dated far outside it.
        extents: by kind, the time from the series' first row to its last, on whatever days.
        skipped: kinds that only serve as witnesses, because their stored verdicts are still valid.
    """

    ticker: str
    span: Range
    kinds: frozenset[str]
    misdated: Mapping[str, Difference] = field(default_factory=dict)
    extents: Mapping[str, Range] = field(default_factory=dict)
    skipped: frozenset[str] = frozenset()


def plan_days(tables: TableReader, stored: Iterable[StoredSeries], span: Range, *, now_ns: int) -> list[MarketDay]:
    """Return the days of a range on which the series have rows, by day and ticker."""
    kinds = defaultdict[tuple[Range, str], set[str]](set)
    misdated = defaultdict[tuple[Range, str], dict[str, Difference]](dict)
    extents = defaultdict[str, dict[str, Range]](dict)
    for series in (one for one in stored if one.kind in KINDS):
        extents[series.ticker][series.kind] = series.span
        ranges = union(one for source in series.sources for one in source.ranges) or [series.span]
        for day in days_of(span, ranges):
            kinds[day, series.ticker].add(series.kind)
        for difference in _misdated_row_differences(tables, series, span, now_ns):
            [day] = days_of(span, [Range(difference.time_ns, difference.time_ns + 1)])
            kinds[day, series.ticker].add(series.kind)
            misdated[day, series.ticker].setdefault(series.kind, difference)
    return [
        MarketDay(ticker, day, frozenset(kinds[day, ticker]), misdated=misdated[day, ticker], extents=extents[ticker])
        for day, ticker in sorted(kinds)
    ]


def days_of(span: Range, stored: Iterable[Range]) -> list[Range]:
    """Return the part of the span in each UTC day that the stored time reaches."""
    both = intersect(span, stored)
    starts = {at for one in both for at in range(one.start_ns // DAY_NS * DAY_NS, one.end_ns, DAY_NS)}
    return [day for at in sorted(starts) for day in intersect(span, [Range(at, at + DAY_NS)])]


def unmatched_error(pattern: str) -> PeerError:
    """Return the error for a pattern of which nothing is stored."""
    text = f"expected {pattern} to match a stored ticker, found none; `relay data list` shows what is stored"
    return PeerError(text, code=ErrorCode.UNKNOWN_SYMBOL)


def plausible_time(now_ns: int) -> Range:
    """Return the time outside of which a feed's row is misdated."""
    return Range(_FIRST_FEED_NS, now_ns + DAY_NS)


def _misdated_row_differences(
    tables: TableReader, series: StoredSeries, span: Range, now_ns: int
) -> Iterator[Difference]:
    """Yield a difference for rows that a feed received in the span, but whose time is in a wrong unit.

    Such rows are stored far outside the span, so the other checks never read them.
    """
    plausible = plausible_time(now_ns)
    fed = (one for source in series.sources if source.name == FEED for one in source.ranges)
    reads = MarketReads(tables, series.ticker)
    for wrong in (part for one in fed for part in subtract(one, [plausible])):
        for page in reads.pages(KINDS[series.kind], wrong, ("time_ns", "received_ns")):
            received = page["received_ns"].to_numpy()
            times = page["time_ns"].to_numpy()
            is_far = np.abs(received - times) > DAY_NS
            places = np.flatnonzero(
                is_far & (received >= max(span.start_ns, _FIRST_FEED_NS)) & (received < span.end_ns)
            )
            for at in places[np.unique(received[places] // DAY_NS, return_index=True)[1]].tolist():
                received_ns = int(received[at])
                yield Difference(
                    received_ns, "time", format_ns(int(times[at])), f"received at {format_ns(received_ns)}"
                )
