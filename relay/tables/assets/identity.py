"""Decides by their prices which markets of one name trade the same asset. It reads through a function.

Two markets are compared when both first have a price, so neither a call's start nor a later divergence changes that.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from itertools import combinations

from relay.model.periods import DAY_NS, SECOND_NS
from relay.model.ranges import Range, subtract_all
from relay.model.times import format_ns
from relay.tables.assets.markets import AssetMarket

__all__ = ["FUTURE_TOLERANCE", "match_markets"]

PriceRatio = Callable[[AssetMarket, AssetMarket, int], float]
"""Returns the first market's price of a coin over the second's at a time; NaN if that is not known."""

FUTURE_TOLERANCE = 0.25
"""How far the price of a dated future may be from the others."""
_TOLERANCE = 0.05
_OFFSETS_S = (0, 10, 60, 600, 3_600, 6 * 3_600, *(86_400 * 2**power for power in range(12)))
"""When a pair is compared, from its first common time on. A new market's first prices can be far off."""
_FINAL_NS = DAY_NS
"""A difference is final after this time, so that the prices of two coins may cross later."""


def match_markets(
    markets: Sequence[AssetMarket], ratio: PriceRatio, span: Range, included: Collection[str] = ()
) -> tuple[list[AssetMarket], dict[str, str]]:
    """Return the markets of the asset, and why each other one is left out.

    Of several coins with one name, the asset is the one on most exchanges. ``included`` markets need no agreement.
    """
    by_age = sorted(markets, key=lambda market: (market.stored.start_ns, market.ticker))
    groups = _Groups([market for market in by_age if market.ticker not in included])
    groups.compare(ratio, span.end_ns)
    members, left_out = groups.choose(span)
    members += [market for market in by_age if market.ticker in included]
    return sorted(members, key=lambda market: market.ticker), left_out


class _Groups:
    """Sets of markets whose prices have agreed. A market is its index, and lower ones are older."""

    def __init__(self, markets: Sequence[AssetMarket]) -> None:
        self._markets = markets
        self._groups = [frozenset([index]) for index in range(len(markets))]
        self._since_ns = [0] * len(markets)
        self._differences: dict[tuple[int, int], tuple[int, float]] = {}

    def compare(self, ratio: PriceRatio, end_ns: int) -> None:
        markets = self._markets
        pairs = combinations(range(len(markets)), 2)
        for time_ns, older, newer in heapq.merge(*(self._comparisons(*pair, end_ns) for pair in pairs)):
            if len(self._groups[older]) == len(markets):
                return
            if newer in self._groups[older] or self._have_differed(older, newer, time_ns - _FINAL_NS):
                continue
            is_dated = "future" in (markets[older].market_type, markets[newer].market_type)
            # A future's wide tolerance must not join two coins that are each near its price.
            if is_dated and self._has_undated(older) and self._has_undated(newer):
                continue
            found = ratio(markets[newer], markets[older], time_ns)
            if abs(found - 1) <= (FUTURE_TOLERANCE if is_dated else _TOLERANCE):
                self._unite(older, newer, time_ns)
            elif not math.isnan(found):
                self._differences.setdefault((newer, older), (time_ns, found))
                self._differences.setdefault((older, newer), (time_ns, 1 / found))

    def choose(self, span: Range) -> tuple[list[AssetMarket], dict[str, str]]:
        markets = self._markets
        chosen = max(self._groups, key=lambda group: self._rank(group, span), default=frozenset[int]())
        members = [replace(markets[index], since_ns=self._since_ns[index]) for index in chosen]
        others = [index for index in range(len(markets)) if index not in chosen]
        return members, {markets[index].ticker: self._reason(index, chosen) for index in others}

    def _comparisons(self, older: int, newer: int, end_ns: int) -> Iterator[tuple[int, int, int]]:
        priced = self._markets[older].priced
        common = subtract_all(priced, subtract_all(priced, self._markets[newer].priced))
        offsets = iter(_OFFSETS_S)
        due_ns = common[0].start_ns + next(offsets) if common else 0
        for span in common:
            # Whole seconds let the pairs share their reads.
            while (time_ns := -(-max(due_ns, span.start_ns) // SECOND_NS) * SECOND_NS) < min(span.end_ns, end_ns):
                yield time_ns, older, newer
                if (offset_s := next(offsets, None)) is None:
                    return
                due_ns = time_ns + offset_s * SECOND_NS

    def _has_undated(self, index: int) -> bool:
        return any(self._markets[one].market_type != "future" for one in self._groups[index])

    def _have_differed(self, one: int, other: int, before_ns: int) -> bool:
        return any(
            time_ns < before_ns and first in self._groups[one] and second in self._groups[other]
            for (first, second), (time_ns, _) in self._differences.items()
        )

    def _unite(self, one: int, other: int, time_ns: int) -> None:
        joining = min(self._groups[one], self._groups[other], key=lambda group: (len(group), -min(group)))
        united = self._groups[one] | self._groups[other]
        if self._is_unproved(joining, united - joining, time_ns):
            for index in joining:
                self._since_ns[index] = time_ns
        for index in united:
            self._groups[index] = united

    def _is_unproved(self, joining: frozenset[int], others: frozenset[int], time_ns: int) -> bool:
        """Return whether a group counts only from this agreement on.

        The oldest market, and markets that have agreed with each other, keep their past, unless they opened far off.
        """
        if len(joining) == 1 and min(joining) > min(others):
            return True
        is_new = self._markets[min(joining)].stored.start_ns >= time_ns - _FINAL_NS
        return is_new and self._have_differed(min(joining), min(others), time_ns)

    def _rank(self, group: frozenset[int], span: Range) -> tuple[bool, int, int, bool, int]:
        markets = [self._markets[index] for index in group]
        # Markets without rows in the range still outrank a known namesake, or an outage would swap the coin.
        has_namesake = any(first in group and second not in group for first, second in self._differences)
        is_present = has_namesake or any(market.stored.end_ns > span.start_ns for market in markets)
        exchanges = {market.name.exchange for market in markets}
        return is_present, len(exchanges), len(markets), any(market.priced for market in markets), -min(group)

    def _reason(self, index: int, chosen: frozenset[int]) -> str:
        for other in sorted(chosen):
            if (index, other) in self._differences:
                time_ns, ratio = self._differences[index, other]
                return (
                    f"its price was {ratio:.4g} times that of {self._markets[other].ticker} at {format_ns(time_ns)}, "
                    "so it is another coin or has another multiplier"
                )
        return (
            "its price could not be compared; that needs prices of the same time, and for another currency a stored "
            "market that converts it"
        )
