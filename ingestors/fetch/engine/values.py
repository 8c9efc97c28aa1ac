"""What the readers of candles and trades ask for, count and deliver."""

from __future__ import annotations

from dataclasses import dataclass

from ingestors.engine.values import FetchedBar
from relay.model.ranges import Range

__all__ = ["BarsWanted", "ReadCounts", "Settled"]


@dataclass(frozen=True, slots=True)
class BarsWanted:
    """One candle request: bars of ``period_seconds`` that start in ``window``, at most ``rows_max``."""

    period_seconds: int
    window: Range
    rows_max: int


@dataclass(slots=True)
class ReadCounts:
    """Counts of the anomalies in the answers."""

    off_grid: int = 0
    doubled: int = 0
    outside: int = 0
    quarantined: int = 0
    empty_answers: int = 0
    gaps: int = 0
    unproven: int = 0
    rounded: int = 0


@dataclass(frozen=True, slots=True)
class Settled:
    """A stretch of time for which no further request can add anything.

    Attributes:
        bars: ascending, one a bucket.
        bad: reason by bucket start; those buckets are not proven.
        covered: the parts of ``span`` that are known to be complete.
        unplaced: problems that belong to no single bucket, such as rows without a time or unconfirmed gaps.
    """

    span: Range
    bars: tuple[FetchedBar, ...]
    bad: dict[int, str]
    covered: tuple[Range, ...]
    unplaced: tuple[str, ...] = ()
