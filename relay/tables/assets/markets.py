"""A stored market with what a comparison must know of it: its series, its contract size and when it was listed."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

import numpy as np
import numpy.typing as npt

from relay.model.assets import MarketType, market_type_of
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, DERIVATIVE, FUNDING, LIQUIDATION, MARK, OPEN_INTEREST, QUOTE, TICK
from relay.model.lives import unlisted_periods
from relay.model.ranges import Range, union
from relay.model.scaled import INT64_MAX
from relay.model.tickers import Ticker, parse_ticker
from relay.model.venues import usual_unit
from relay.protocol.v1.market_pb2 import Market
from relay.tables.read.rows_before import Times
from relay.tables.values import StoredSeries

__all__ = ["AssetMarket", "Flags", "Floats", "group_series", "unknown_values"]

Floats = npt.NDArray[np.float64]
"""Values at some times, with NaN where one is not known."""
Flags = npt.NDArray[np.bool_]

_PRICED_KINDS = (QUOTE, BOOK, DERIVATIVE, MARK, TICK)
_KIND_NAMES = frozenset(kind.name for kind in (*_PRICED_KINDS, OPEN_INTEREST, FUNDING, LIQUIDATION))


def unknown_values(count: int) -> Floats:
    """Return so many unknown values."""
    return np.full(count, np.nan)


@dataclass(frozen=True)
class AssetMarket:
    """One market.

    Attributes:
        series: what is stored, by the name of its kind.
        multiplier: the coins that one unit of its base is.
        sizes: each contract size with the time from which the market list has shown it.
        unlisted: the times after a delisting or an expiry.
        since_ns: when its price had agreed with that of the asset's other markets.
        has_open_interest: its derivative tickers are meant to have it.
        size_verdicts: by listed size, whether the exchange's candles confirm it. Unchecked sizes are not in it.
        earlier_jump: the doubt of a jump of its open interest in the day before the range.
        last_funding: for the live form, the last stored time of the next settlement, and its interval in seconds.
    """

    ticker: str
    series: Mapping[str, StoredSeries]
    multiplier: float = 1
    sizes: Sequence[tuple[int, float]] = ()
    unlisted: Sequence[Range] = ()
    since_ns: int = 0
    has_open_interest: bool = True
    size_verdicts: Mapping[float, bool] = field(default_factory=dict)
    earlier_jump: str = ""
    last_funding: tuple[float, float] = (np.nan, np.nan)

    @classmethod
    def of(
        cls, ticker: str, series: Mapping[str, StoredSeries], states: Sequence[Market], multiplier: float
    ) -> AssetMarket:
        """Build it from its states in the market list, oldest first."""
        name = parse_ticker(ticker)
        sizes: list[tuple[int, float]] = []
        for state in states:
            if state.contract_size and (not sizes or sizes[-1][1] != float(state.contract_size)):
                sizes.append((state.valid_from, float(state.contract_size)))
        if name.settle is None:
            sizes = [(0, 1.0)]
        elif not sizes and (unit := usual_unit(name)) is not None:
            sizes = [(0, float(unit.size))]
        # Rows from before the stated listing are kept: they are of a life that the list no longer shows.
        unlisted = [one.span for one in unlisted_periods(states) if one.span.start_ns]
        return cls(ticker, series, multiplier, sizes, unlisted)

    @cached_property
    def name(self) -> Ticker:
        """The parts of its ticker."""
        return parse_ticker(self.ticker)

    @property
    def market_type(self) -> MarketType:
        """Spot, perpetual or future."""
        return market_type_of(self.name)

    @cached_property
    def priced(self) -> list[Range]:
        """The time in which some kind with prices is complete."""
        stored = [self.series[kind.name] for kind in _PRICED_KINDS if kind.name in self.series]
        return union(span for series in stored for span in series.covered)

    @cached_property
    def stored(self) -> Range:
        """The time from its first row or complete range to its last."""
        spans = list(map(_extent, self.series.values()))
        return Range(min(span.start_ns for span in spans), max(span.end_ns for span in spans))

    def first_ns(self, *kinds: Kind) -> int:
        """Return since when one of some kinds is stored; the end of time if none is."""
        starts = [_extent(self.series[kind.name]).start_ns for kind in kinds if kind.name in self.series]
        return min(starts, default=INT64_MAX)

    def counts_at(self, times: Times) -> Flags:
        """Return when it is a listed market of the asset."""
        counts = times >= max(self.since_ns, self.stored.start_ns)
        for span in self.unlisted:
            counts &= (times < span.start_ns) | (times >= span.end_ns)
        return counts

    def sizes_at(self, times: Times) -> Floats:
        """Return the listed contract size. The oldest one also holds for the time before it was seen."""
        sizes = np.full(len(times), self.sizes[0][1] if self.sizes else np.nan)
        for from_ns, size in self.sizes[1:]:
            sizes[times >= from_ns] = size
        return sizes


def group_series(stored: Iterable[StoredSeries], end_ns: int) -> dict[str, dict[str, StoredSeries]]:
    """Return the series that a comparison reads and that begin before a time, by ticker and kind."""
    grouped: defaultdict[str, dict[str, StoredSeries]] = defaultdict(dict)
    for series in stored:
        is_read = series.kind in _KIND_NAMES and market_type_of(parse_ticker(series.ticker)) != "option"
        if is_read and _extent(series).start_ns < end_ns:
            grouped[series.ticker][series.kind] = series
    return dict(grouped)


def _extent(series: StoredSeries) -> Range:
    if not series.covered:
        return series.span
    start_ns = min(series.span.start_ns, series.covered[0].start_ns)
    return Range(start_ns, max(series.span.end_ns, series.covered[-1].end_ns))
