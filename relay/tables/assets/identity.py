"""Decides by their prices which listings of one name trade the same asset. It reads through a function.

All stored prices count, whatever a call's range, and the result holds for a listing's whole life.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import combinations, product
from typing import NamedTuple

import numpy as np

from relay.model.range_array import RangeArray
from relay.model.ranges import ALL_TIME
from relay.model.times import format_ns
from relay.tables.assets.listings import Evidence
from relay.tables.assets.markets import AssetMarket, Floats
from relay.tables.assets.presence import is_inside
from relay.tables.read.rows_before import Times

__all__ = ["FUTURE_TOLERANCE", "PriceRatios", "match_markets", "tracking_multiplier"]

PriceRatios = Callable[[AssetMarket, AssetMarket, Times], Floats]
"""Returns the first market's price of a coin over the second's at ascending times; NaN where that is not known."""

FUTURE_TOLERANCE = 0.25
"""How far the price of a dated future may be from the others."""
_TOLERANCE = 0.05
_SAMPLES = 32
_FIRST_SAMPLES = 3
_LASTING_SAMPLES = 3
_LASTING_SHARE = 1 / 3
"""Markets that have differed are one coin if they agree at consecutive times, and at this share of all."""
_TRACKING_TOLERANCE = 0.02
_TRACKING_SHARE = 0.9
_MULTIPLIERS = (1, 1e3, 1e6, 1e-3, 1e-6)


class _CommonTime(NamedTuple):
    """Two markets both have a price at the multiples of a step in some ranges."""

    ranges: RangeArray
    step_ns: int

    def times(self, count: int) -> Times:
        """Return up to so many evenly spread times."""
        starts = self.ranges.starts
        lengths = self.ranges.ends - starts
        reached = lengths.cumsum()
        offsets = ((np.arange(count) + 0.5) / count * reached[-1]).astype(np.int64)
        places = reached.searchsorted(offsets, "right")
        inner = (self.ranges.ends[places] - reached[places] + offsets) // self.step_ns * self.step_ns
        times = np.unique(np.where(inner < starts[places], inner + self.step_ns, inner))
        return np.asarray(times[is_inside(self.ranges, times)])


class _Difference(NamedTuple):
    ratio: float
    time_ns: int


def match_markets(
    markets: Sequence[AssetMarket],
    ratios: PriceRatios,
    *,
    agreed: Collection[int] = (),
    differed: Mapping[int, str] | None = None,
) -> list[tuple[Evidence, str]]:
    """Return each market's evidence, and the reason if it is another coin.

    Of several coins with one name, the asset is the one on most exchanges. A market that cannot be compared with it
    counts by its name.

    Args:
        agreed: the indices of the markets that are known to be one coin.
        differed: by index, the reasons of those that are known to be another.
    """
    groups = _Groups(markets, agreed, (differed or {}) if agreed else {})
    groups.compare(ratios)
    return groups.conclude()


def tracking_multiplier(market: AssetMarket, member: AssetMarket, ratios: PriceRatios) -> float | None:
    """Return the factor by which a market's price follows that of an asset's member, if there is one."""
    for common in _common_times(market, member)[:1]:
        for count in (1, _SAMPLES):
            found = ratios(market, member, common.times(count))
            found = found[~np.isnan(found)]
            shares = {one: np.abs(found / one - 1) <= _TRACKING_TOLERANCE for one in _MULTIPLIERS}
            tracking = [one for one, is_near in shares.items() if is_near.sum() >= _TRACKING_SHARE * len(found)]
            if not tracking:
                return None
        if len(found) >= _LASTING_SAMPLES:
            return tracking[0]
    return None


class _Groups:
    """Sets of markets whose prices agree. A market is its index."""

    def __init__(self, markets: Sequence[AssetMarket], agreed: Collection[int], differed: Mapping[int, str]) -> None:
        self._markets = markets
        self._agreed = frozenset(agreed)
        self._decided = self._agreed | differed.keys()
        self._groups = [self._agreed if index in agreed else frozenset([index]) for index in range(len(markets))]
        self._reasons = {(index, other): text for index, text in differed.items() for other in agreed}
        """Why the first market of each pair is not the second one's coin."""

    def compare(self, ratios: PriceRatios) -> None:
        markets = self._markets
        pairs = (pair for pair in combinations(range(len(markets)), 2) if not self._decided.issuperset(pair))
        commons = {(one, other): _common_times(markets[one], markets[other]) for one, other in pairs}
        commons = {pair: own for pair, own in commons.items() if own}
        # Futures come last, and the longest common time is the best evidence.
        for one, other in sorted(commons, key=lambda pair: (self._has_dated(pair), -commons[pair][0].ranges.length_ns)):
            if other in self._groups[one] or self._have_differed(self._groups[one], self._groups[other]):
                continue
            is_dated = self._has_dated((one, other))
            # A future's wide tolerance must not join two coins that are each near its price.
            if is_dated and self._has_undated(one) and self._has_undated(other):
                continue
            tolerance = FUTURE_TOLERANCE if is_dated else _TOLERANCE
            self._note(one, other, _compare(markets[one], markets[other], commons[one, other], ratios, tolerance))

    def conclude(self) -> list[tuple[Evidence, str]]:
        ranked = list(set(self._groups))
        if len(ranked) > 1:
            ranked.sort(key=self._rank, reverse=True)
        members = frozenset[int]()
        for group in ranked:
            if not self._have_differed(group, members):
                members |= group
        proved = ranked[0] if ranked and (len(ranked[0]) > 1 or ranked[0] == self._agreed) else frozenset()
        return [
            (Evidence.PRICES if index in proved else Evidence.NAME, "")
            if index in members
            else (Evidence.OTHER_COIN, self._reason(index, members))
            for index in range(len(self._markets))
        ]

    def _note(self, one: int, other: int, result: _Difference | bool) -> None:
        if isinstance(result, _Difference):
            for first, second, ratio in ((one, other, result.ratio), (other, one, 1 / result.ratio)):
                self._reasons[first, second] = (
                    f"its price was {ratio:.4g} times that of {self._markets[second].ticker} at "
                    f"{format_ns(result.time_ns)}, so it is another coin or has another multiplier"
                )
        elif result:
            united = self._groups[one] | self._groups[other]
            for index in united:
                self._groups[index] = united

    def _has_dated(self, indices: Sequence[int]) -> bool:
        return any(self._markets[index].market_type == "future" for index in indices)

    def _has_undated(self, index: int) -> bool:
        return any(self._markets[one].market_type != "future" for one in self._groups[index])

    def _have_differed(self, some: frozenset[int], others: frozenset[int]) -> bool:
        return any(
            (one in some and other in others) or (one in others and other in some) for one, other in self._reasons
        )

    def _rank(self, group: frozenset[int]) -> tuple[int, int, int, int]:
        markets = [self._markets[index] for index in group]
        oldest_ns = min(max(market.stored.start_ns, market.life.start_ns) for market in markets)
        return len({market.name.exchange for market in markets}), len(markets), -oldest_ns, -min(group)

    def _reason(self, index: int, members: frozenset[int]) -> str:
        own = [text for (one, other), text in self._reasons.items() if one == index and other in members]
        peers = sorted(self._markets[one].ticker for one in self._groups[index] if one != index)
        if own or not peers:
            return own[0] if own else "its price has differed from those of the asset's markets"
        return f"its price agrees with that of {peers[0]}, which is another coin"


def _common_times(one: AssetMarket, other: AssetMarket) -> list[_CommonTime]:
    """Return when both markets have a price, the longest time first."""
    found = [
        _CommonTime(own.without(theirs.holes(ALL_TIME)), math.lcm(own_step_ns, their_step_ns))
        for (own_step_ns, own), (their_step_ns, theirs) in product(one.priced.items(), other.priced.items())
    ]
    return sorted((common for common in found if common.ranges), key=lambda common: -common.ranges.length_ns)


def _compare(
    one: AssetMarket, other: AssetMarket, commons: Sequence[_CommonTime], ratios: PriceRatios, tolerance: float
) -> _Difference | bool:
    """Return how two markets differ; else whether they agree. If they do at a few times, no more are read."""
    for common in commons:
        first = ratios(one, other, common.times(_FIRST_SAMPLES))
        if len(first) and (np.abs(first - 1) <= tolerance).all():
            return True
        times = common.times(_SAMPLES)
        found = ratios(one, other, times)
        if (is_known := ~np.isnan(found)).any():
            agrees = np.abs(found[is_known] - 1) <= tolerance
            if agrees.all() or _is_lasting(agrees):
                return True
            last = np.flatnonzero(is_known)[~agrees][-1]
            return _Difference(float(found[last]), int(times[last]))
    return False


def _is_lasting(agrees: np.ndarray) -> bool:
    has_run = np.convolve(agrees, np.ones(_LASTING_SAMPLES, np.int64)).max() == _LASTING_SAMPLES
    return bool(has_run and agrees.mean() >= _LASTING_SHARE)
