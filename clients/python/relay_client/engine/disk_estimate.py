"""Estimates how many bytes a day a recording adds to the tables. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import TYPE_CHECKING, NamedTuple

from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.periods import DAY_SECONDS
from relay.model.ranges import Range, intersect, length_ns

if TYPE_CHECKING:
    from relay.tables.port import StoredSeries

__all__ = ["BYTES_PER_TRADE", "Estimate", "EstimateSource", "EstimatedSeries", "estimates"]


_MEASURED_NS_MIN = 600 * 10**9
"""The least stored time to extrapolate from. For less, file overhead dominates the size."""
_BAR_BYTES = 24
"""Stored bytes per row, measured on real data; docs/sizing.md has the figures."""
BYTES_PER_TRADE = {TICK.name: 17, QUOTE.name: 50, BOOK.name: 60}
"""By kind, the stored bytes for each trade of a market, measured on Binance's BTC/USDT.

Quieter markets have up to tens of times as many quotes and changed levels for each trade.
"""


class EstimatedSeries(NamedTuple):
    """One ticker's data kind, or one period of its bars."""

    ticker: str
    kind: str
    period_seconds: int = 0


class EstimateSource(StrEnum):
    """The source of an estimate."""

    STORED = "measured on what is stored"
    TRADE_COUNT = "from the exchange's count of trades in 24 hours"
    TYPICAL = "a guess from the count of trades, which is low for quiet markets"
    PERIOD = "from the number of bars"


@dataclass(frozen=True, slots=True)
class Estimate:
    """The growth of one series."""

    bytes_per_day: int
    basis: EstimateSource


def estimates(
    wanted: Iterable[EstimatedSeries], stored: Iterable[StoredSeries], within: Range, trades_per_day: Mapping[str, int]
) -> dict[EstimatedSeries, Estimate]:
    """Return an estimate for each series that has data to base it on.

    Each estimate scales with the market's own activity, since markets differ a thousandfold.

    Args:
        stored: the inventory of the time ``within``.
        trades_per_day: by ticker.
    """
    known = {EstimatedSeries(one.ticker, one.kind, one.period_seconds): one for one in stored}
    found = {}
    for series in wanted:
        if series.period_seconds:
            found[series] = Estimate(_BAR_BYTES * DAY_SECONDS // series.period_seconds, EstimateSource.PERIOD)
        elif series in known and (measured := _measured_bytes_per_day(known[series], within)) is not None:
            found[series] = Estimate(measured, EstimateSource.STORED)
        elif series.kind in BYTES_PER_TRADE and series.ticker in trades_per_day:
            basis = EstimateSource.TRADE_COUNT if series.kind == TICK.name else EstimateSource.TYPICAL
            found[series] = Estimate(BYTES_PER_TRADE[series.kind] * trades_per_day[series.ticker], basis)
    return found


def _measured_bytes_per_day(stored: StoredSeries, within: Range) -> int | None:
    """Return the stored bytes per day of complete time. Holes are excluded, since they would lower the rate."""
    covered_ns = length_ns(intersect(within, stored.covered))
    if covered_ns < _MEASURED_NS_MIN:
        return None
    return stored.size_bytes * DAY_SECONDS * 10**9 // covered_ns
