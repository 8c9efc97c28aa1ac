"""Tardis's names of exchanges. It gives an exchange's spot markets and its contracts different ones."""

from __future__ import annotations

import re

from relay.protocol.contracts import AmountUnit
from relay.protocol.tickers import Ticker

__all__ = [
    "AGGREGATE_MARK",
    "EXCHANGES_WITH_VENUES",
    "has_aggregate_ids",
    "is_inverse_future",
    "market_of_venue",
    "usual_unit",
    "venue_of",
]

_VENUES = {
    "binance": ("BINANCE", False),
    "binance-futures": ("BINANCE", True),
    "binance-delivery": ("BINANCE", True),
    "okex": ("OKX", False),
    "okex-swap": ("OKX", True),
    "okex-futures": ("OKX", True),
    "bybit-spot": ("BYBIT", False),
    "bybit": ("BYBIT", True),
}
_SPOT_SYMBOLS = {"deribit": r"[A-Z0-9]+[_/][A-Z0-9]+", "hyperliquid": r"[^:]*[@/][^:]*"}
"""These have one name, so the symbol decides."""
EXCHANGES_WITH_VENUES = {exchange for exchange, _ in _VENUES.values()} | set(map(str.upper, _SPOT_SYMBOLS))
AGGREGATE_MARK = "0"
"""The prefix of an aggregated trade's exported id. It leaves the number unchanged, and no Tardis id has it."""


def has_aggregate_ids(venue: str) -> bool:
    """Return whether the stored trades of a venue are aggregates, while Tardis's files have its single trades."""
    return _VENUES.get(venue) == ("BINANCE", True)


def market_of_venue(venue: str, symbol: str) -> tuple[str, bool] | None:
    """Return the exchange of a row, and whether its market is a contract; None if that is not known."""
    if venue in _SPOT_SYMBOLS:
        return venue.upper(), not re.fullmatch(_SPOT_SYMBOLS[venue], symbol)
    return _VENUES.get(venue)


def usual_unit(ticker: Ticker) -> AmountUnit | None:
    """Return what the amounts of a contract count in its exchange's files; None where each has a size of its own."""
    is_inverse = ticker.settle_asset == ticker.base
    if ticker.exchange == "OKX" or (is_inverse and ticker.exchange not in ("BYBIT", "DERIBIT")):
        return None
    return AmountUnit(is_inverse=is_inverse_future(ticker))


def is_inverse_future(ticker: Ticker) -> bool:
    """Return whether a market's amounts are fixed in the quote asset. Those of an inverse option are not."""
    is_option = (ticker.settle or "").count("-") > 1
    return ticker.settle_asset == ticker.base and not is_option


def venue_of(ticker: Ticker) -> str:
    """Return what the column ``exchange`` has for a market."""
    names = [name for name, market in _VENUES.items() if market == (ticker.exchange, bool(ticker.settle))]
    is_second = "-" in (ticker.settle or "") if ticker.exchange == "OKX" else ticker.settle_asset == ticker.base
    return names[-1 if is_second else 0] if names else ticker.exchange.lower()
