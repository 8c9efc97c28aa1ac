"""Finds the stored markets of an asset, and those that convert their currencies."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import numpy as np

from relay.errors import PeerError
from relay.model.assets import DOLLARS, asset_of_market
from relay.model.exchanges import EXCHANGES
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import DERIVATIVE
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range, intersect, subtract_all
from relay.model.tickers import parse_ticker
from relay.model.times import TIME_NS_MAX, format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.market_pb2 import Market
from relay.tables.assets.identity import match_markets
from relay.tables.assets.markets import AssetMarket, Floats, group_series, unknown_values
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.sizes import with_checked_sizes, with_earlier_jump
from relay.tables.assets.states import StateSampler, first_known
from relay.tables.port import TableReader
from relay.tables.read.rows_before import Times
from relay.tables.rows.deleted import deletions
from relay.tables.values import StoredSeries
from relay.tables.verify.reads import MarketReads

if TYPE_CHECKING:
    from relay.tables.read.series_snapshot import SeriesSnapshot

__all__ = [
    "AssetPlan",
    "AssetReads",
    "conversion_rates",
    "match_stored",
    "plan_asset",
    "plan_live_asset",
    "without_deleted_time",
]

_Converters = Mapping[str, Sequence[AssetMarket]]


@dataclass(frozen=True, slots=True)
class AssetPlan:
    """The markets to sample.

    Attributes:
        left_out: by ticker, why a stored market of that name does not count.
        to_quote: by currency, the markets that convert it to the query's, in the order in which they are asked.
        to_dollars: the same for comparing prices.
    """

    query: AssetQuery
    markets: Sequence[AssetMarket]
    left_out: Mapping[str, str]
    to_quote: _Converters
    to_dollars: _Converters

    @property
    def converters(self) -> dict[str, AssetMarket]:
        """All converting markets, by ticker."""
        return {one.ticker: one for some in (*self.to_quote.values(), *self.to_dollars.values()) for one in some}

    @property
    def stored(self) -> Range:
        """The time from the markets' first row to their last."""
        spans = [market.stored for market in self.markets]
        return Range(min(span.start_ns for span in spans), max(span.end_ns for span in spans))

    def currency_of(self, market: AssetMarket) -> str:
        """Return the currency of a market's prices in the result."""
        return self.query.quote if market.name.quote in self.to_quote else market.name.quote


class AssetReads:
    """Reads many markets from one version of each table."""

    def __init__(self, tables: TableReader) -> None:
        self.tables = tables
        self._snapshots: dict[str, SeriesSnapshot | None] = {}

    def cache_groups(self, *kinds: Kind) -> bool:
        """Open the newest version of some kinds' tables, and decode a row group once for all its markets.

        Returns:
            Whether their tables are read directly. Several threads may then read different markets.
        """
        for kind in kinds:
            snapshot = self._snapshots[kind.name] = self.tables.snapshot(kind)
            if snapshot is None:
                return False
            snapshot.cache_groups()
        return True

    def may_have_deletions(self, market: AssetMarket, span: Range) -> bool:
        """Return whether the tables read so far record a deletion in a range. A reader process does not tell."""
        for kind, snapshot in self._snapshots.items():
            if snapshot is None:
                return True
            own = [one for one in deletions(snapshot.properties).values() if one.concerns(market.ticker, kind)]
            if intersect(span, [one.deleted_range(0) for one in own]):
                return True
        return False

    def of(self, market: AssetMarket) -> MarketReads:
        """Return the reads of one market."""
        return MarketReads(self.tables, market.ticker, self._snapshots)

    def sampler(self, market: AssetMarket, clock: str) -> StateSampler:
        """Return a new sampler of one market."""
        return StateSampler(self.of(market), market, clock)


def plan_asset(tables: TableReader, query: AssetQuery, span: Range) -> AssetPlan:
    """Return the markets of an asset, by what was stored before a range's end.

    Raises:
        PeerError: UNKNOWN_SYMBOL, if there is none.
    """
    found = _inventory(tables, query)
    stored = {
        ticker: series
        for ticker, series in group_series(found, span.end_ns).items()
        if query.is_allowed(ticker) and (ticker in query.include or _may_trade(ticker, query.asset))
    }
    if unknown := query.include.keys() - {one.ticker for one in found if query.is_allowed(one.ticker)}:
        raise PeerError(
            f"include: expected a stored market, got {min(unknown)}; `relay data list` shows them",
            code=ErrorCode.UNKNOWN_SYMBOL,
        )
    reads = AssetReads(tables)
    plan = match_stored(reads, query, stored, {ticker: tables.market_changes(ticker) for ticker in stored}, span)
    if not plan.markets:
        advice = "exclude fewer" if plan.left_out else _advice_without_rows(query, found)
        raise PeerError(
            f"expected a market of {query.asset} that is stored before the range's end, found none; {advice}",
            code=ErrorCode.UNKNOWN_SYMBOL,
        )
    markets = [with_checked_sizes(tables, _with_offered_interest(reads, market), found) for market in plan.markets]
    markets = [with_earlier_jump(reads.sampler(market, "stored"), market, span.start_ns) for market in markets]
    return replace(plan, markets=markets)


def plan_live_asset(tables: TableReader, query: AssetQuery, now_ns: int) -> AssetPlan:
    """Like :func:`plan_asset`, for the present."""
    plan = plan_asset(tables, query, Range(now_ns - 60 * MINUTE_NS, now_ns))
    reads = AssetReads(tables)
    markets = [with_earlier_jump(reads.sampler(market, "stored"), market, now_ns) for market in plan.markets]
    return replace(plan, markets=[_with_last_funding(reads, market) for market in markets])


def without_deleted_time(reads: AssetReads, plan: AssetPlan, span: Range) -> AssetPlan:
    """Return the plan without the time of a range that has been deleted since it was made; else the plan itself."""
    if not any(reads.may_have_deletions(market, span) for market in plan.markets):
        return plan
    covered = {(one.ticker, one.kind): one.covered for one in _inventory(reads.tables, plan.query)}
    markets = []
    for market in plan.markets:
        series = dict(market.series)
        for kind, one in market.series.items():
            lost = subtract_all(one.covered, covered.get((market.ticker, kind), ()))
            if intersect(span, lost):
                series[kind] = replace(one, covered=subtract_all(one.covered, lost))
        markets.append(replace(market, series=series))
    return plan if markets == plan.markets else replace(plan, markets=markets)


def match_stored(
    reads: AssetReads,
    query: AssetQuery,
    stored: Mapping[str, Mapping[str, StoredSeries]],
    states: Mapping[str, Sequence[Market]],
    span: Range,
) -> AssetPlan:
    """Return the plan for some stored markets, given their states in the market list."""
    candidates = []
    left_out = {}
    for ticker, series in stored.items():
        listed = states[ticker][-1] if states[ticker] else Market()
        name = asset_of_market(ticker, listed.native_symbol)
        if name.asset != query.asset and ticker not in query.include:
            continue
        if query.is_excluded(ticker):
            left_out[ticker] = "it is excluded"
        elif listed.alias_of in stored and not query.is_excluded(listed.alias_of):
            left_out[ticker] = f"it is another name of {listed.alias_of}"
        else:
            multiplier = query.include.get(ticker, name.multiplier)
            candidates.append(AssetMarket.of(ticker, series, states[ticker], multiplier))
    currencies = {market.name.quote for market in candidates}
    to_dollars = _find_converters(reads.tables, query, currencies, DOLLARS, span)
    to_quote = _find_converters(reads.tables, query, currencies, [query.quote], span) if query.quote else {}
    markets, unmatched = match_markets(candidates, _PriceRatios(reads, to_dollars), span, query.include)
    return AssetPlan(query, markets, left_out | unmatched, to_quote, to_dollars)


def conversion_rates(currency: str, converters: Sequence[AssetMarket], prices: Mapping[str, Floats]) -> Floats:
    """Return what a unit of a currency is worth, by the first converting market that has a price."""
    rates = unknown_values(1)
    for market in converters:
        own = prices[market.ticker]
        rates = first_known(rates, own if market.name.base == currency else 1 / own)
    return rates


class _PriceRatios:
    """Compares two markets' prices of a coin, and reads each price once."""

    def __init__(self, reads: AssetReads, to_dollars: _Converters) -> None:
        self._reads = reads
        self._to_dollars = to_dollars
        self._prices: dict[tuple[str, int], Floats] = {}

    def __call__(self, one: AssetMarket, other: AssetMarket, time_ns: int) -> float:
        ratio = other.multiplier / one.multiplier
        if one.name.quote != other.name.quote:
            ratio *= self._dollars(one.name.quote, time_ns) / self._dollars(other.name.quote, time_ns)
        if np.isnan(ratio):
            return ratio
        return float(ratio * self._price(one, time_ns)[0] / self._price(other, time_ns)[0])

    def _dollars(self, currency: str, time_ns: int) -> float:
        if currency in DOLLARS:
            return 1
        converters = self._to_dollars.get(currency, ())
        prices = {market.ticker: self._price(market, time_ns) for market in converters}
        return float(conversion_rates(currency, converters, prices)[0])

    def _price(self, market: AssetMarket, time_ns: int) -> Floats:
        key = market.ticker, time_ns
        if key not in self._prices:
            self._prices[key] = self._reads.sampler(market, "stored").prices(np.array([time_ns]))
        return self._prices[key]


def _advice_without_rows(query: AssetQuery, found: Sequence[StoredSeries]) -> str:
    starts = [
        AssetMarket(ticker, series).stored.start_ns
        for ticker, series in group_series(found, TIME_NS_MAX).items()
        if query.is_allowed(ticker) and _may_trade(ticker, query.asset)
    ]
    if starts:
        return f"its first rows are of {format_ns(min(starts))}"
    asset = query.asset
    return f"if `relay symbols {asset}` finds it, rows come minutes after `relay record add {asset}`"


def _inventory(tables: TableReader, query: AssetQuery) -> list[StoredSeries]:
    return [one for pattern in (f"*{query.asset}*/*", *query.include) for one in tables.inventory(pattern)]


def _may_trade(ticker: str, asset: str) -> bool:
    return asset_of_market(ticker).asset == asset or parse_ticker(ticker).base == f"K{asset}"


def _find_converters(
    tables: TableReader, query: AssetQuery, currencies: set[str], targets: Sequence[str], span: Range
) -> _Converters:
    """Return the stored spot markets between each currency and a target, oldest first."""
    target = targets[0] if len(targets) == 1 else "*USD*"
    found = {}
    for currency in currencies - set(targets):
        stored = [*tables.inventory(f"{currency}/{target}.*"), *tables.inventory(f"{target}/{currency}.*")]
        markets = [AssetMarket(*pair) for pair in group_series(stored, span.end_ns).items()]
        markets = [one for one in markets if one.market_type == "spot" and query.is_allowed(one.ticker)]
        if markets := [one for one in markets if one.name.base in targets or one.name.quote in targets]:
            found[currency] = sorted(markets, key=lambda market: (market.stored.start_ns, market.ticker))
    return found


def _with_last_funding(reads: AssetReads, market: AssetMarket) -> AssetMarket:
    if DERIVATIVE.name not in market.series:
        return market
    # The time of the last row itself may not be proved complete.
    last = reads.sampler(market, "stored").contract(np.array([market.series[DERIVATIVE.name].span.end_ns - 2]))
    return replace(market, last_funding=(last["funding_time_ns"][0], last["funding_interval_seconds"][0]))


def _with_offered_interest(reads: AssetReads, market: AssetMarket) -> AssetMarket:
    """Find out whether an exchange without an adapter sends open interest. All with one do."""
    if market.name.exchange in EXCHANGES or DERIVATIVE.name not in market.series:
        return market
    stored = market.series[DERIVATIVE.name].span
    times: Times = np.sort([stored.start_ns, stored.start_ns + 5 * MINUTE_NS, stored.end_ns - 1])
    values = reads.sampler(market, "stored").last_rows(DERIVATIVE, ["open_interest"], times)["open_interest"]
    return replace(market, has_open_interest=not np.isnan(values).all())
