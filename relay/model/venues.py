"""What the facts of an exchange mean for one of its markets: its names in files, its unit and its trade ids."""

from __future__ import annotations

import re
from datetime import date
from decimal import Decimal

from relay.model.contracts import AmountUnit
from relay.model.exchanges import EXCHANGES, MarketGroup, facts_of
from relay.model.tickers import Ticker

__all__ = [
    "AGGREGATE_MARK",
    "EXCHANGES_WITH_VENUES",
    "exchange_of_venue",
    "expiry_of",
    "has_aggregate_ids",
    "has_base_amounts",
    "has_local_numbers",
    "is_inverse_future",
    "market_of_venue",
    "may_have_local_numbers",
    "native_symbols",
    "sends_no_time",
    "tardis_venue_name",
    "usual_unit",
]

_VENUES = {
    venue: (exchange, venue != facts.tardis.spot)
    for exchange, facts in EXCHANGES.items()
    for venue in (facts.tardis.spot, facts.tardis.contracts, facts.tardis.inverse, facts.tardis.dated)
    if venue
}
EXCHANGES_WITH_VENUES = {exchange for exchange, _ in _VENUES.values()}
AGGREGATE_MARK = "0"
"""The leading zero that marks an exported trade id as that of an aggregated trade.

It does not change the id's numeric value, and no Tardis id starts with a zero.
"""


def has_aggregate_ids(venue: str) -> bool:
    """Return whether the stored trades of a venue are aggregates, while Tardis's files have its single trades."""
    exchange, is_contract = _VENUES.get(venue, ("", False))
    return is_contract and facts_of(exchange).has_aggregated_contract_trades


def has_local_numbers(ticker: str) -> bool:
    """Return whether a market's feed is known to number its trades itself, and to keep their ids as a column."""
    return _group_of(ticker) in facts_of(ticker).local_numbers


def may_have_local_numbers(ticker: str) -> bool:
    """Return :func:`has_local_numbers`, and True for an exchange without an adapter, whose feed goes through ccxt."""
    return has_local_numbers(ticker) or ticker.rpartition(".")[2] not in EXCHANGES


def sends_no_time(ticker: Ticker, kind: str) -> bool:
    """Return whether a market's messages of a data kind lack the time of the change that they report."""
    return (_group_of(str(ticker)), kind) in facts_of(ticker.exchange).undated


def _group_of(ticker: str) -> MarketGroup:
    return "contracts" if ":" in ticker else "spot"


def exchange_of_venue(venue: str) -> str:
    """Return the exchange of one of Tardis's names, also of one such as ``okex-options`` that has no market here."""
    stem = venue.partition("-")[0]
    known = _VENUES.get(venue) or _VENUES.get(stem)
    return stem.upper() if known is None else known[0]


def market_of_venue(venue: str, symbol: str) -> tuple[str, bool] | None:
    """Return the exchange of a row, and whether its market is a contract; None if that is not known."""
    known = _VENUES.get(venue)
    if known is not None and (spot_symbols := facts_of(known[0]).tardis.spot_symbols):
        return known[0], not re.fullmatch(spot_symbols, symbol)
    return known


def usual_unit(ticker: Ticker) -> AmountUnit | None:
    """Return the unit of a contract's amounts in its exchange's files; None if it differs between contracts."""
    facts = facts_of(ticker.exchange)
    sizes = facts.inverse_sizes
    if facts.has_contract_sizes:
        return None
    if ticker.settle_asset != ticker.base:
        return AmountUnit()
    if sizes is None:
        return None
    if sizes.bitcoin == sizes.others == 1:
        return AmountUnit(is_inverse=is_inverse_future(ticker))
    if ticker.quote != "USD" or not is_inverse_future(ticker):
        return None
    return AmountUnit(Decimal(sizes.bitcoin if ticker.base == "BTC" else sizes.others), is_inverse=True)


def is_inverse_future(ticker: Ticker) -> bool:
    """Return whether a market's amounts are fixed in the quote asset. Those of an inverse option are not."""
    is_option = (ticker.settle or "").count("-") > 1
    return ticker.settle_asset == ticker.base and not is_option


def tardis_venue_name(ticker: Ticker) -> str:
    """Return Tardis's name for a market's exchange, as in the column ``exchange``."""
    names = facts_of(ticker.exchange).tardis
    if not ticker.settle:
        return names.spot or ticker.exchange.lower()
    if names.dated and "-" in ticker.settle:
        return names.dated
    if names.inverse and ticker.settle_asset == ticker.base:
        return names.inverse
    return names.contracts or ticker.exchange.lower()


def has_base_amounts(ticker: Ticker) -> bool:
    """Return whether a market's amounts are known to be in the base asset, and its prices in the quote asset."""
    if not ticker.settle:
        return True
    is_linear = ticker.settle_asset == ticker.quote and ticker.exchange in EXCHANGES_WITH_VENUES
    return is_linear and usual_unit(ticker) is not None


def expiry_of(ticker: Ticker) -> date | None:
    """Return the day on which a future expires; None for any other market."""
    found = re.fullmatch(r"[^-]+-(\d\d)(\d\d)(\d\d)", ticker.settle or "")
    try:
        return date(2000 + int(found[1]), int(found[2]), int(found[3])) if found else None
    except ValueError:
        return None


def native_symbols(ticker: Ticker) -> tuple[str, ...]:
    """Return a market's possible native symbols, the usual one first; empty if the naming rules are unknown."""
    expiry = expiry_of(ticker)
    has_other_terms = expiry is None and "-" in (ticker.settle or "")
    if has_other_terms or ticker.settle_asset not in (None, ticker.base, ticker.quote):
        return ()
    symbols = facts_of(ticker.exchange).symbols
    return () if symbols is None else symbols(ticker, expiry)
