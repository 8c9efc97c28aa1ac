"""Checks of a market list beyond its busiest market: the names, and the markets that are least like the others."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable

from ingestors.doctor.findings import REPORT, FindingStatus, ok, warning
from ingestors.engine.values import Listing, ListingStatus
from ingestors.exchanges.market_list import Listings
from relay.model.tickers import ASSET_ALIASES

__all__ = ["check_ticker_names", "unusual_markets"]

_OWN_NAMES = {usual: own for own, usual in ASSET_ALIASES.items()}
_SHOWN_MAX = 3


def check_ticker_names(listings: Listings) -> FindingStatus:
    """Compare each ticker's base asset with the exchange's own id of the market, where that id spells assets."""
    spelled = [one for one in listings.values() if not one.alias_of and any(map(str.isalpha, one.exchange_id))]
    odd = [f"{one.ticker} is {one.exchange_id}" for one in spelled if not _id_contains_base_asset(one)]
    text = f"{len(spelled) - len(odd)} of {len(listings)} tickers have the base asset of the exchange's id"
    if findings := [*listings.notes, *odd]:
        remedy = f"check that these are the markets you mean; if a name is wrong, {REPORT}"
        return warning(f"{text}; {len(findings)} differ: {'; '.join(findings[:_SHOWN_MAX])}", remedy)
    return ok(text)


def unusual_markets(listings: Iterable[Listing], busy: Listing) -> list[Listing]:
    """Pick one active market of each type to check: the one whose exchange id has the rarest pattern.

    ``busy`` is excluded, because it is checked separately.
    """
    by_type: defaultdict[tuple[object, ...], list[Listing]] = defaultdict(list)
    for one in listings:
        if one.status is ListingStatus.ACTIVE and not one.alias_of and one.native_symbol != busy.native_symbol:
            by_type[one.segment, one.expires_ns is None, one.has_dated_funding, one.unserved].append(one)
    return [_listing_with_rarest_id_pattern(same) for same in by_type.values()]


def _listing_with_rarest_id_pattern(listings: list[Listing]) -> Listing:
    counts = Counter(map(_id_pattern, listings))
    return min(listings, key=lambda one: (counts[_id_pattern(one)], one.exchange_id))


def _id_pattern(listing: Listing) -> str:
    """Return an id with each run of capitals and digits as ``A``: ``BTC-USD_UM-SWAP`` is ``A-A_A-A``."""
    return re.sub(r"[a-z]+", "a", re.sub(r"[A-Z0-9]+", "A", listing.exchange_id))


def _id_contains_base_asset(listing: Listing) -> bool:
    base = listing.ticker.base
    market_id = _normalize_name(listing.exchange_id)
    return _normalize_name(base) in market_id or _OWN_NAMES.get(base, base) in market_id


def _normalize_name(name: str) -> str:
    return re.sub(r"[\W_]", "", name.upper())
