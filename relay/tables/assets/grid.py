"""The values of all markets of an asset at the same times, with each one's basis and divergence. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import numpy as np

from relay.model.assets import DOLLARS
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.tables.assets.converters import conversion_rates
from relay.tables.assets.identity import FUTURE_TOLERANCE
from relay.tables.assets.markets import Flags, Floats, bar_ends
from relay.tables.assets.plan import AssetPlan
from relay.tables.assets.presence import is_inside
from relay.tables.assets.states import Readings
from relay.tables.assets.units import IN_CURRENCY, expected_kinds, in_common_units
from relay.tables.read.rows_before import Times

__all__ = ["DIVERGENCE", "AssetGrid"]

DIVERGENCE = 0.02
"""A price that is further from the median of all markets is marked."""


class AssetGrid:
    """Arrays with a row for each market and a column for each time.

    The first time is one step before the wanted ones. It only shows what has changed at the second.

    Args:
        readings: of each market of the plan.
        converter_prices: by ticker.

    Attributes:
        counts: whether the market is listed and known to trade the asset.
        basis_against: the index of the spot market that a basis is against; the number of markets for the index price.
    """

    def __init__(
        self, plan: AssetPlan, times: Times, readings: Iterable[Readings], converter_prices: Mapping[str, Floats]
    ) -> None:
        self.plan = plan
        self.times = times
        self.tickers = [market.ticker for market in plan.markets]
        self.currencies = np.array([plan.currency_of(market) for market in plan.markets])
        self.types = np.array([market.market_type for market in plan.markets])
        self.counts = np.stack([market.counts_at(times) for market in plan.markets])
        self.values: dict[str, Floats] = {}
        self._kinds = [expected_kinds(market, plan.query) for market in plan.markets]
        self._expected: dict[tuple[tuple[Kind, ...], ...], Flags] = {}
        with np.errstate(divide="ignore", invalid="ignore"):
            for index, (market, own) in enumerate(zip(plan.markets, readings, strict=True)):
                self._put(index, in_common_units(market, plan.query, times, own))
            for values in self.values.values():
                values[~(self.counts & np.isfinite(values))] = np.nan
            self.is_diverged = self._divergences(converter_prices)
            self._convert(converter_prices)
            self.basis_against = np.full(self.counts.shape, len(plan.markets), np.int32)
            self.values["basis_bps"] = self._bases()

    @property
    def combined_values(self) -> list[str]:
        """The values that are combined over markets."""
        return list(self._kinds[0])

    def is_expected(self, name: str) -> Flags:
        """Return where a market offers a value, and is recorded, fetched or imported with it."""
        kinds = tuple(own[name] for own in self._kinds)
        if kinds not in self._expected:
            flags = np.zeros_like(self.counts)
            for index, (market, own) in enumerate(zip(self.plan.markets, kinds, strict=True)):
                if any(market.is_ever_expected(kind.name) for kind in own):
                    flags[index] = self.counts[index] & market.expects(self.times, *own)
            self._expected[kinds] = flags
        return self._expected[kinds]

    def is_absent(self, name: str) -> Flags:
        """Return where an expected value is missing."""
        return np.asarray(self.is_expected(name) & np.isnan(self.values[name]))

    def _put(self, index: int, values: Readings) -> None:
        for name, own in values.items():
            if name not in self.values:
                self.values[name] = np.empty(self.counts.shape)
            self.values[name][index] = own

    def _divergences(self, converter_prices: Mapping[str, Floats]) -> Flags:
        prices = self.values["price"].copy()
        groups = []
        for index, market in enumerate(self.plan.markets):
            currency = market.name.quote
            if converters := self.plan.to_dollars.get(currency):
                prices[index] *= conversion_rates(currency, converters, converter_prices)
            groups.append(DOLLARS[0] if converters or currency in DOLLARS else currency)
        is_dated = self.types == "future"
        for group in set(groups):
            is_inside = np.array(groups) == group
            is_reference = is_inside & ~is_dated
            prices[is_inside] /= _median(prices[is_reference if is_reference.any() else is_inside])
        return np.asarray(np.abs(prices - 1) > np.where(is_dated, FUTURE_TOLERANCE, DIVERGENCE)[:, None])

    def _convert(self, converter_prices: Mapping[str, Floats]) -> None:
        for index, market in enumerate(self.plan.markets):
            if converters := self.plan.to_quote.get(market.name.quote):
                rates = conversion_rates(market.name.quote, converters, converter_prices)
                for name in IN_CURRENCY:
                    self.values[name][index] *= rates

    def _is_priced(self, index: int) -> Flags:
        """Return when a market is expected to have a price, or has one by its bars."""
        market = self.plan.markets[index]
        is_priced = market.expects(self.times, QUOTE, BOOK, TICK)
        for bars in market.bars:
            is_priced |= is_inside(bar_ends(bars), self.times) & ~np.isnan(self.values["price"][index])
        return np.asarray(is_priced & self.counts[index])

    def _bases(self) -> Floats:
        """Compare each contract with its exchange's spot market, or else the oldest one, in the same currency."""
        markets = self.plan.markets
        prices = self.values["price"]
        references = self.values["index_price"].copy()
        is_priced = {spot: self._is_priced(spot) for spot in np.flatnonzero(self.types == "spot").tolist()}
        for index in np.flatnonzero(self.types != "spot").tolist():
            own = markets[index].name
            ranks = {
                spot: (one.name.exchange == own.exchange, one.name.quote == own.quote, -one.stored.start_ns)
                for spot, one in enumerate(markets)
                if one.market_type == "spot" and self.currencies[spot] == self.currencies[index]
            }
            for spot in sorted(ranks, key=ranks.__getitem__):
                np.copyto(references[index], prices[spot], where=is_priced[spot])
                np.copyto(self.basis_against[index], spot, where=is_priced[spot])
        return np.where(references > 0, (prices / references - 1) * 10_000, np.nan)


def _median(values: Floats) -> Floats:
    """Return the median of each column's known values. ``np.nanmedian`` is slower, and warns if none is known."""
    ordered = np.sort(values, axis=0)
    counts = (~np.isnan(values)).sum(axis=0)
    columns = np.arange(values.shape[1])
    return np.asarray((ordered[(counts - 1) // 2, columns] + ordered[counts // 2, columns]) / 2)
