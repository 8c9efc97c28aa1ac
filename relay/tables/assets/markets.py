"""A stored market with what a comparison must know of it: its series, its contract size and when it is expected."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

import numpy as np
import numpy.typing as npt

from relay.model.assets import MarketType, market_type_of
from relay.model.exchanges import EXCHANGES
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, DERIVATIVE, FUNDING, LIQUIDATION, MARK, OPEN_INTEREST, QUOTE, TICK
from relay.model.lives import unlisted_periods
from relay.model.periods import DAY_NS, SECOND_NS
from relay.model.range_array import RangeArray
from relay.model.ranges import ALL_TIME, Range
from relay.model.scaled import INT64_MAX
from relay.model.tickers import Ticker, parse_ticker
from relay.model.venues import usual_unit
from relay.protocol.v1.market_pb2 import Market
from relay.tables.assets.listings import Evidence
from relay.tables.assets.presence import RecordingChange, expected_time, extent_of, is_inside, recorded_time
from relay.tables.read.rows_before import Times
from relay.tables.values import StoredSeries

__all__ = ["COMPARED_KINDS", "STEADY_KINDS", "AssetMarket", "Flags", "Floats", "bar_ends", "unknown_values"]

Floats = npt.NDArray[np.float64]
"""Values at some times, with NaN where one is not known."""
Flags = npt.NDArray[np.bool_]

_PRICED_KINDS = (QUOTE, BOOK, DERIVATIVE, MARK, TICK)
COMPARED_KINDS = (*_PRICED_KINDS, OPEN_INTEREST, FUNDING, LIQUIDATION)
STEADY_KINDS = frozenset(kind.name for kind in (QUOTE, BOOK, DERIVATIVE, TICK))
"""A recording of these is missing if it has no row at all. Liquidations are rare, and not all exchanges have a past."""


def unknown_values(count: int) -> Floats:
    """Return so many unknown values."""
    return np.full(count, np.nan)


def bar_ends(bars: StoredSeries) -> RangeArray:
    """Return the time from the end of the first bar of each stored range to that of its last."""
    stored = RangeArray.of(bars.covered, bars.provisional, bars.from_ticks).united()
    return RangeArray(stored.starts + bars.period_seconds * SECOND_NS, stored.ends + 1).united()


@dataclass(frozen=True)
class AssetMarket:
    """One market.

    Attributes:
        series: what is stored, by the name of its kind.
        multiplier: the coins that one unit of its base is.
        sizes: each contract size with the time from which the market list has shown it.
        unlisted: the times after a delisting or an expiry, and those in which its ticker named another coin.
        listed_ns: when the exchange first listed it; 0 if that is not stated.
        bars: its stored periods of bars.
        changes: by kind, when its recordings began and ended.
        evidence: why it counts for the asset.
        life: the only listing whose prices are compared.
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
    bars: Sequence[StoredSeries] = ()
    changes: Mapping[str, Sequence[RecordingChange]] = field(default_factory=dict)
    evidence: Evidence = Evidence.NAME
    life: Range = ALL_TIME
    has_open_interest: bool = True
    size_verdicts: Mapping[float, bool] = field(default_factory=dict)
    earlier_jump: str = ""
    last_funding: tuple[float, float] = (np.nan, np.nan)
    listed_ns: int = 0

    def listed_as(self, states: Sequence[Market], multiplier: float) -> AssetMarket:
        """Return it with the facts of its states in the market list, oldest first."""
        name = self.name
        sizes: list[tuple[int, float]] = []
        for state in states:
            if state.contract_size and (not sizes or sizes[-1][1] != float(state.contract_size)):
                sizes.append((state.valid_from, float(state.contract_size)))
        if name.settle is None:
            sizes = [(0, 1.0)]
        elif not sizes and name.exchange in EXCHANGES and (unit := usual_unit(name)) is not None:
            sizes = [(0, float(unit.size))]
        # Rows from before the stated listing are kept: they are of a life that the list no longer shows.
        absences = [one.span for one in unlisted_periods(states)]
        unlisted = [span for span in absences if span.start_ns]
        listed_ns = next((span.end_ns for span in absences if not span.start_ns), 0)
        return replace(self, multiplier=multiplier, sizes=sizes, unlisted=unlisted, listed_ns=listed_ns)

    @cached_property
    def name(self) -> Ticker:
        """The parts of its ticker."""
        return parse_ticker(self.ticker)

    @property
    def market_type(self) -> MarketType:
        """Spot, perpetual or future."""
        return market_type_of(self.name)

    @cached_property
    def priced(self) -> dict[int, RangeArray]:
        """The time of its life that has prices, by the step whose multiples have one."""
        stored = (self.series[kind.name].covered for kind in _PRICED_KINDS if kind.name in self.series)
        found = {SECOND_NS: RangeArray.of(*stored)}
        for bars in self.bars:
            step_ns = bars.period_seconds * SECOND_NS
            if not DAY_NS % step_ns:
                found[step_ns] = RangeArray.of(found.get(step_ns, ()), bar_ends(bars))
        return {step_ns: own for step_ns, ranges in found.items() if (own := ranges.inside(self.life))}

    @cached_property
    def stored(self) -> Range:
        """The time from its first row or complete range to its last. Without any, the start of its recording."""
        spans = list(map(extent_of, (*self.series.values(), *self.bars)))
        spans = spans or [Range(own[-1].time_ns, own[-1].time_ns + 1) for own in self.changes.values()]
        return Range(min(span.start_ns for span in spans), max(span.end_ns for span in spans))

    @cached_property
    def present(self) -> RangeArray:
        """The listed time in which it has rows or is expected to."""
        stored = (series.covered for series in self.series.values())
        return RangeArray.of(*self._expected.values(), *stored, *map(bar_ends, self.bars)).without(self.unlisted)

    @property
    def has_all_early_funding(self) -> bool:
        """Whether its settlements are stored from its listing on, so that it has paid nothing before the first."""
        covered = self.series[FUNDING.name].covered if FUNDING.name in self.series else ()
        return bool(self.listed_ns and covered) and covered[0].start_ns == self.listed_ns

    @property
    def funded(self) -> Sequence[Range]:
        """The time whose settlements are all stored."""
        covered = self.series[FUNDING.name].covered
        return [Range(0, covered[0].end_ns), *covered[1:]] if self.has_all_early_funding else covered

    def first_ns(self, *kinds: Kind) -> int:
        """Return since when one of some kinds is stored; the end of time if none is."""
        starts = [extent_of(self.series[kind.name]).start_ns for kind in kinds if kind.name in self.series]
        return min(starts, default=INT64_MAX)

    def counts_at(self, times: Times) -> Flags:
        """Return when it is a listed market of the asset."""
        # Mostly a recording covers all the times, and uniting the ranges of all kinds can be spared.
        if not self.unlisted and any(is_inside(ranges, times).all() for ranges in self._expected.values()):
            return np.ones(len(times), np.bool_)
        return is_inside(self.present, times)

    def expects(self, times: Times, *kinds: Kind) -> Flags:
        """Return when one of some kinds is recorded, fetched or imported."""
        flags = np.zeros(len(times), np.bool_)
        for kind in kinds:
            if kind.name in self._expected:
                flags |= is_inside(self._expected[kind.name], times)
        return flags

    def is_ever_expected(self, kind: str) -> bool:
        """Return whether a kind has other rows than those of a subscription."""
        return bool(self._expected.get(kind))

    def sizes_at(self, times: Times) -> Floats:
        """Return the listed contract size. The oldest one also holds for the time before it was seen."""
        sizes = np.full(len(times), self.sizes[0][1] if self.sizes else np.nan)
        for from_ns, size in self.sizes[1:]:
            sizes[times >= from_ns] = size
        return sizes

    @cached_property
    def _expected(self) -> dict[str, RangeArray]:
        found = {kind: RangeArray.of(recorded_time(own)) for kind, own in self.changes.items() if kind in STEADY_KINDS}
        return found | {kind: expected_time(one, self.changes.get(kind, ())) for kind, one in self.series.items()}
