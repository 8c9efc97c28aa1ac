"""Finds the stored markets of an asset, and those that convert their currencies."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np

from relay.errors import PeerError
from relay.model.assets import asset_of
from relay.model.exchanges import EXCHANGES
from relay.model.kinds.registry import DERIVATIVE, FUNDING, MARK
from relay.model.periods import DAY_NS, MINUTE_NS
from relay.model.range_array import RangeArray
from relay.model.ranges import Range, intersect, subtract_all
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode
from relay.tables.assets.converters import ConverterFinder, Converters
from relay.tables.assets.listings import Evidence, Listing
from relay.tables.assets.mapping import map_listings, similar_listings
from relay.tables.assets.markets import AssetMarket
from relay.tables.assets.presence import bridged
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.reads import AssetReads
from relay.tables.assets.sizes import with_checked_sizes, with_earlier_jump
from relay.tables.assets.stored_markets import StoredMarkets, inventory_of, read_all_markets, read_markets_of
from relay.tables.port import TableReader
from relay.tables.read.rows_before import Times

__all__ = [
    "AssetPlan",
    "AssetReads",
    "current_listings",
    "plan_all_assets",
    "plan_asset",
    "plan_live_asset",
    "with_checked_units",
    "without_deleted_time",
]

_UNFOLLOWED_KINDS = (FUNDING.name, MARK.name)


@dataclass(frozen=True, slots=True)
class AssetPlan:
    """The markets to sample.

    Attributes:
        left_out: by ticker, why a stored market of that name does not count.
        to_quote: by currency, the markets that convert it to the query's.
        to_dollars: the same for comparing prices.
    """

    query: AssetQuery
    markets: Sequence[AssetMarket]
    left_out: Mapping[str, str]
    to_quote: Converters
    to_dollars: Converters

    @property
    def converters(self) -> dict[str, AssetMarket]:
        """All converting markets, by ticker."""
        return {one.ticker: one for some in (*self.to_quote.values(), *self.to_dollars.values()) for one in some}

    @property
    def present(self) -> RangeArray:
        """The time in which some market has rows or is expected to, with the gaps of less than a day."""
        return bridged(RangeArray.of(*(market.present for market in self.markets)), DAY_NS)

    def stored_parts(self, within: Range) -> list[Range]:
        """Return the parts of a range that are present, up to the markets' last row."""
        end_ns = min(within.end_ns, max(market.stored.end_ns for market in self.markets) + 1)
        return list(self.present.inside(Range(within.start_ns, end_ns)))

    def currency_of(self, market: AssetMarket) -> str:
        """Return the currency of a market's prices in the result."""
        return self.query.quote if market.name.quote in self.to_quote else market.name.quote


def plan_asset(tables: TableReader, query: AssetQuery, span: Range) -> AssetPlan:
    """Return the markets of an asset that are stored before a range's end.

    Raises:
        PeerError: UNKNOWN_SYMBOL, if there is none.
    """
    stored = read_markets_of(tables, query)
    if (asset := _usual_name(stored, query.asset)) != query.asset:
        query = replace(query, asset=asset)
        stored = read_markets_of(tables, query)
    if unknown := query.include.keys() - stored.markets.keys():
        raise PeerError(
            f"include: expected a stored market, got {min(unknown)}; `relay data list` shows them",
            code=ErrorCode.UNKNOWN_SYMBOL,
        )
    reads = AssetReads(tables)
    converters = ConverterFinder(reads, query)
    tickers = stored.tickers_by_asset().get(asset, [])
    listings = map_listings(stored, asset, tickers, converters.price_ratios)
    listings += similar_listings(stored, asset, listings, converters.price_ratios)
    plan = _plan(query, stored, tickers, listings, converters, span.end_ns)
    if not plan.markets:
        raise PeerError(
            f"expected a market of {asset} that is stored by that time, found none; "
            f"{_advice_without_markets(query, stored, listings)}",
            code=ErrorCode.UNKNOWN_SYMBOL,
        )
    return with_checked_units(reads, plan, span)


def plan_all_assets(reads: AssetReads, template: AssetQuery, span: Range) -> list[AssetPlan]:
    """Return a plan for each stored asset, without the checks of its units. The template's asset is ignored."""
    stored = read_all_markets(reads.tables, template)
    converters = ConverterFinder(reads, template, stored.markets)
    similar: dict[str, list[Listing]] = {}
    for listing in (one for ticker in stored.markets for one in stored.listings[ticker]):
        if listing.evidence is Evidence.SIMILAR_NAME and stored.markets[listing.ticker].evidence is not Evidence.USER:
            similar.setdefault(listing.asset, []).append(listing)
    plans = []
    for asset, tickers in stored.tickers_by_asset().items():
        listings = [*map_listings(stored, asset, tickers, converters.price_ratios), *similar.get(asset, ())]
        plans.append(_plan(replace(template, asset=asset), stored, tickers, listings, converters, span.end_ns))
    return [plan for plan in plans if plan.markets]


def current_listings(tables: TableReader, asset: str = "") -> list[Listing]:
    """Return the mapping of one asset or of all, with what is not stored yet."""
    query = AssetQuery(asset)
    stored = read_markets_of(tables, query) if asset else read_all_markets(tables, query)
    ratios = ConverterFinder(AssetReads(tables), query, None if asset else stored.markets).price_ratios
    found = []
    for name, tickers in stored.tickers_by_asset().items():
        if asset in ("", name):
            listings = map_listings(stored, name, tickers, ratios)
            found += [*listings, *similar_listings(stored, name, listings, ratios)]
    return found


def with_checked_units(reads: AssetReads, plan: AssetPlan, span: Range) -> AssetPlan:
    """Return a plan whose contract sizes and open interests have been checked."""
    markets = [with_checked_sizes(reads.tables, _with_offered_interest(reads, market)) for market in plan.markets]
    markets = [with_earlier_jump(reads.sampler(market, "stored"), market, span.start_ns) for market in markets]
    return replace(plan, markets=markets)


def plan_live_asset(tables: TableReader, query: AssetQuery, now_ns: int) -> AssetPlan:
    """Like :func:`plan_asset`, for the present. All stored kinds are expected from now on."""
    plan = plan_asset(tables, query, Range(now_ns - 60 * MINUTE_NS, now_ns))
    reads = AssetReads(tables)
    markets = [with_earlier_jump(reads.sampler(market, "stored"), market, now_ns) for market in plan.markets]
    markets = [_with_last_funding(reads, market) for market in markets]
    kinds = [[kind for kind in market.series if kind not in _UNFOLLOWED_KINDS] for market in markets]
    recorded = [list(filter(market.is_ever_expected, own)) for market, own in zip(markets, kinds, strict=True)]
    pairs = zip(markets, recorded if any(recorded) else kinds, strict=True)
    if not (followed := [_followed(market, own) for market, own in pairs if own]):
        raise PeerError(
            f"expected a market of {query.asset} with a stored feed, found only fetched ones; "
            f"run `relay record add {query.asset}`, and wait two minutes",
            code=ErrorCode.UNKNOWN_SYMBOL,
        )
    return replace(plan, markets=followed)


def without_deleted_time(reads: AssetReads, plan: AssetPlan, span: Range) -> AssetPlan:
    """Return the plan without the time of a range that has been deleted since it was made; else the plan itself."""
    if not any(reads.may_have_deletions(market, span) for market in plan.markets):
        return plan
    found = inventory_of(reads.tables, plan.query.asset, (market.ticker for market in plan.markets))
    covered = {(one.ticker, one.kind): one.covered for one in found}
    markets = []
    for market in plan.markets:
        series = dict(market.series)
        for kind, one in market.series.items():
            lost = subtract_all(one.covered, covered.get((market.ticker, kind), ()))
            if intersect(span, lost):
                series[kind] = replace(one, covered=subtract_all(one.covered, lost))
        markets.append(replace(market, series=series))
    return plan if markets == plan.markets else replace(plan, markets=markets)


def _plan(
    query: AssetQuery,
    stored: StoredMarkets,
    tickers: Iterable[str],
    listings: Sequence[Listing],
    converters: ConverterFinder,
    end_ns: int,
) -> AssetPlan:
    """Apply a call's corrections to the mapping."""
    by_ticker: dict[str, list[Listing]] = {ticker: [] for ticker in (*tickers, *query.include)}
    for listing in listings:
        by_ticker.setdefault(listing.ticker, []).append(listing)
    markets = []
    left_out = {}
    for ticker, own in sorted(by_ticker.items()):
        market = stored.markets[ticker]
        usual = stored.aliases.get(ticker)
        if market.stored.start_ns >= end_ns:
            continue
        if query.is_excluded(ticker):
            left_out[ticker] = "it is excluded"
        elif usual and not query.is_excluded(usual):
            left_out[ticker] = f"it is another name of {usual}"
        elif ticker in query.include:
            markets.append(replace(market, multiplier=query.include[ticker], evidence=Evidence.USER))
        else:
            others = [one for one in own if not one.counts]
            if len(others) < len(own) or not own:
                evidence = next((one.evidence for one in reversed(own) if one.counts), Evidence.NAME)
                unlisted = [*market.unlisted, *(one.life for one in others)]
                markets.append(replace(market, evidence=evidence, unlisted=unlisted))
            if others:
                left_out[ticker] = _reason(others[-1], is_whole=len(others) == len(own))
    currencies = {market.name.quote for market in markets}
    to_quote = converters.find(currencies, (query.quote,)) if query.quote else {}
    return AssetPlan(query, markets, left_out, to_quote, converters.find(currencies))


def _reason(listing: Listing, *, is_whole: bool) -> str:
    if is_whole:
        return listing.note
    if listing.life.start_ns:
        return f"since its listing at {format_ns(listing.life.start_ns)}, {listing.note}"
    return f"until its delisting at {format_ns(listing.life.end_ns)}, {listing.note}"


def _usual_name(stored: StoredMarkets, asset: str) -> str:
    """Return the asset that is meant by an exchange's own name for it, such as LUNA2."""
    if asset in stored.assets.values():
        return asset
    named = (own for ticker, own in stored.assets.items() if asset_of(ticker.partition("/")[0]).asset == asset)
    return next(named, asset)


def _advice_without_markets(query: AssetQuery, stored: StoredMarkets, listings: Sequence[Listing]) -> str:
    members = [one.ticker for one in listings if one.counts]
    if starts := [stored.markets[ticker].stored.start_ns for ticker in members if not query.is_excluded(ticker)]:
        return f"its first rows are of {format_ns(min(starts))}"
    if members:
        return "exclude fewer"
    asset = query.asset
    return f"if `relay symbols {asset}` finds it, rows come minutes after `relay record add {asset}`"


def _followed(market: AssetMarket, kinds: Sequence[str]) -> AssetMarket:
    """Return a market as if some kinds had been recorded since their first row, and no others."""
    return replace(market, series={kind: replace(market.series[kind], sources=()) for kind in kinds}, changes={})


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
