"""The stored spot markets that convert currencies, and the ratios of prices that they make comparable."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

import numpy as np

from relay.model.assets import DOLLARS
from relay.tables.assets.markets import AssetMarket, Floats, unknown_values
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.reads import AssetReads
from relay.tables.assets.states import first_known
from relay.tables.assets.stored_markets import group_markets
from relay.tables.read.rows_before import Times

__all__ = ["ConverterFinder", "Converters", "conversion_rates"]

Converters = Mapping[str, Sequence[AssetMarket]]
"""By currency, the markets that convert it, in the order in which they are asked."""


class ConverterFinder:
    """Looks for the markets of each currency once.

    Args:
        known: all stored markets, if the caller has them.
    """

    def __init__(self, reads: AssetReads, query: AssetQuery, known: Mapping[str, AssetMarket] | None = None) -> None:
        self._reads = reads
        self._query = query
        self._known = known
        self._found: dict[tuple[str, Sequence[str]], list[AssetMarket]] = {}

    def find(self, currencies: Iterable[str], targets: tuple[str, ...] = DOLLARS) -> Converters:
        """Return the spot markets between each currency and a target, oldest first."""
        found = {currency: self._markets(currency, targets) for currency in set(currencies) - set(targets)}
        return {currency: markets for currency, markets in found.items() if markets}

    def price_ratios(self, one: AssetMarket, other: AssetMarket, times: Times) -> Floats:
        """Return the first market's price of a coin over the second's."""
        ratios = np.full(len(times), other.multiplier / one.multiplier)
        if one.name.quote != other.name.quote:
            ratios *= self._dollars(one.name.quote, times) / self._dollars(other.name.quote, times)
        for market, power in ((one, 1), (other, -1)):
            places = np.flatnonzero(~np.isnan(ratios))
            ratios[places] *= self._prices(market, times[places]) ** power
        return ratios

    def _dollars(self, currency: str, times: Times) -> Floats:
        if currency in DOLLARS:
            return np.ones(1)
        converters = self._markets(currency, DOLLARS)
        return conversion_rates(currency, converters, {one.ticker: self._prices(one, times) for one in converters})

    def _prices(self, market: AssetMarket, times: Times) -> Floats:
        return self._reads.sampler(market, "stored").prices(times)

    def _markets(self, currency: str, targets: tuple[str, ...]) -> list[AssetMarket]:
        if (currency, targets) not in self._found:
            markets = [
                market
                for market in self._candidates(currency, targets).values()
                if market.market_type == "spot"
                and self._query.is_allowed(market.ticker)
                and any({market.name.base, market.name.quote} == {currency, target} for target in targets)
            ]
            self._found[currency, targets] = sorted(markets, key=lambda one: (one.stored.start_ns, one.ticker))
        return self._found[currency, targets]

    def _candidates(self, currency: str, targets: tuple[str, ...]) -> Mapping[str, AssetMarket]:
        if self._known is not None:
            return self._known
        target = targets[0] if len(targets) == 1 else "*USD*"
        patterns = (f"{currency}/{target}.*", f"{target}/{currency}.*")
        return group_markets(one for pattern in patterns for one in self._reads.tables.inventory(pattern))


def conversion_rates(currency: str, converters: Sequence[AssetMarket], prices: Mapping[str, Floats]) -> Floats:
    """Return what a unit of a currency is worth, by the first converting market that has a price."""
    rates = unknown_values(1)
    for market in converters:
        own = prices[market.ticker]
        rates = first_known(rates, own if market.name.base == currency else 1 / own)
    return rates
