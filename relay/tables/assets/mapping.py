"""Decides which listings trade an asset: by the stored mapping, and by prices where that has no answer yet."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from relay.model.ranges import ALL_TIME, Range, subtract
from relay.tables.assets.identity import PriceRatios, match_markets, tracking_multiplier
from relay.tables.assets.listings import Evidence, Listing
from relay.tables.assets.markets import AssetMarket
from relay.tables.assets.stored_markets import StoredMarkets

__all__ = ["map_listings", "similar_listings"]

_SIMILAR_LETTERS_MIN = 3
"""A shorter name is part of too many others."""


def map_listings(
    stored: StoredMarkets, asset: str, tickers: Sequence[str], ratios: PriceRatios, *, is_rechecked: bool = False
) -> list[Listing]:
    """Return the listings of the markets that have an asset's name.

    Args:
        is_rechecked: compare the stored listings again, since they may have more prices now.
    """
    stated = [one for ticker in tickers for one in stored.listings[ticker] if one.evidence is Evidence.USER]
    unstated = (stored.markets[ticker] for ticker in tickers if stored.markets[ticker].evidence is not Evidence.USER)
    lives = [life for market in unstated if market.ticker not in stored.aliases for life in _lives(market)]
    known = {index: one for index, life in enumerate(lives) if (one := _stored_listing(stored, asset, life))}
    agreed = {index for index, one in known.items() if one.evidence is Evidence.PRICES}
    differed = {index: one.note for index, one in known.items() if one.evidence is Evidence.OTHER_COIN}
    if is_rechecked:
        agreed = _still_agreed(lives, agreed, ratios)
    found = match_markets(lives, ratios, agreed=agreed, differed={} if is_rechecked else differed)
    listings = []
    for index, (market, (evidence, note)) in enumerate(zip(lives, found, strict=True)):
        listing = Listing(market.ticker, asset, market.multiplier, evidence, note, life=market.life)
        # A difference stands until the prices agree, even after the rows that showed it have been deleted.
        is_still_other = index in differed and bool(agreed) and evidence is not Evidence.PRICES
        listings.append(
            listing._replace(evidence=Evidence.OTHER_COIN, note=differed[index]) if is_still_other else listing
        )
    return [*stated, *listings]


def similar_listings(
    stored: StoredMarkets, asset: str, listings: Sequence[Listing], ratios: PriceRatios
) -> Iterator[Listing]:
    """Yield the markets whose name contains the asset's, and whose price follows it."""
    members = [stored.markets[one.ticker] for one in listings if one.counts]
    names = stored.tickers_with_longer_name(asset)
    if not (names and members) or len(asset) < _SIMILAR_LETTERS_MIN:
        return
    member = max(members, key=lambda one: (one.market_type != "future", _priced_ns(one)))
    for market in map(stored.markets.__getitem__, names):
        if market.evidence is not Evidence.USER and (factor := tracking_multiplier(market, member, ratios)):
            multiplier = market.multiplier * factor
            note = (
                f"its name differs, but its price follows that of {member.ticker}; if it is the same coin, run "
                f"`relay data set-asset {market.ticker} {asset} --multiplier {multiplier:.10g}`"
            )
            yield Listing(market.ticker, asset, multiplier, Evidence.SIMILAR_NAME, note)


def _still_agreed(lives: Sequence[AssetMarket], agreed: set[int], ratios: PriceRatios) -> set[int]:
    """Return the markets whose agreement the stored prices do not refute. Deleted prices refute nothing."""
    indices = sorted(agreed)
    found = match_markets([lives[index] for index in indices], ratios)
    kept = {index for index, (evidence, _) in zip(indices, found, strict=True) if evidence is not Evidence.OTHER_COIN}
    return kept if kept == agreed or len(kept) > 1 else set()


def _lives(market: AssetMarket) -> list[AssetMarket]:
    """Return a market once for each of its listings that has rows. An exchange may give a ticker to a new coin."""
    if not market.unlisted:
        return [market]
    lives = [one for one in subtract(ALL_TIME, market.unlisted) if _overlap(one, market.stored)]
    return [replace(market, life=one) for one in lives] or [market]


def _stored_listing(stored: StoredMarkets, asset: str, market: AssetMarket) -> Listing | None:
    """A listing's end may have become known since it was stored, so only its start is compared."""
    key = asset, market.multiplier, market.life.start_ns
    own = (one for one in stored.listings[market.ticker] if (one.asset, one.multiplier, one.life.start_ns) == key)
    return next(own, None)


def _overlap(one: Range, other: Range) -> bool:
    return one.start_ns < other.end_ns and other.start_ns < one.end_ns


def _priced_ns(market: AssetMarket) -> int:
    return max((ranges.length_ns for ranges in market.priced.values()), default=0)
