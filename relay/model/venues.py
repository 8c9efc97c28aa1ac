"""How files name exchanges and markets. Tardis gives an exchange's spot markets and its contracts different names."""

from __future__ import annotations

import re
from datetime import date, timedelta
from decimal import Decimal

from relay.model.contracts import AmountUnit
from relay.model.tickers import Ticker

__all__ = [
    "AGGREGATE_MARK",
    "EXCHANGES_WITH_VENUES",
    "WITHOUT_FUNDING_INTERVAL",
    "WITH_NUMBERED_SIDES",
    "expiry_of",
    "has_aggregate_ids",
    "has_base_amounts",
    "is_inverse_future",
    "market_of_venue",
    "native_symbols",
    "sends_no_time",
    "tardis_venue_name",
    "usual_unit",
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
    "gate-io": ("GATE", False),
    "gate-io-futures": ("GATE", True),
    "bitget": ("BITGET", False),
    "bitget-futures": ("BITGET", True),
    "kucoin": ("KUCOIN", False),
    "kucoin-futures": ("KUCOIN", True),
    "binance-us": ("BINANCEUS", False),
    "cryptofacilities": ("KRAKENFUTURES", True),
    "mexc": ("MEXC", False),
    "mexc-futures": ("MEXC", True),
}
_SPOT_SYMBOLS = {"deribit": r"[A-Z0-9]+[_/][A-Z0-9]+", "hyperliquid": r"[^:]*[@/][^:]*"}
"""Patterns of spot symbols, for exchanges whose spot markets and contracts share one Tardis name."""
EXCHANGES_WITH_VENUES = {exchange for exchange, _ in _VENUES.values()} | set(map(str.upper, _SPOT_SYMBOLS))
_WITHOUT_TIME = {
    ("BINANCE", False, "quote"),
    ("BINANCEUS", False, "quote"),
    ("KRAKEN", False, "quote"),
    ("HYPERLIQUID", True, "derivative"),
}
"""The feeds whose messages have no exchange time, as (exchange, is a contract, data kind)."""
_WITH_CONTRACT_SIZES = ("OKX", "GATE", "KUCOIN", "MEXC")
"""The exchanges whose linear contracts each have a size of their own."""
_WITH_DOLLAR_AMOUNTS = ("BYBIT", "DERIBIT", "KRAKENFUTURES")
"""The exchanges whose inverse contracts are worth one dollar each."""
WITHOUT_FUNDING_INTERVAL = ("BITGET", "MEXC")
"""The exchanges whose derivative tickers do not state the funding interval."""
WITH_NUMBERED_SIDES = ("GATE", "GATEIO")
"""The exchanges whose files write a sale as 1 and a purchase as 2."""
_MONTHS = ("JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC")
_MONTH_CODES = "FGHJKMNQUVXZ"
_FRIDAY = 4
AGGREGATE_MARK = "0"
"""The leading zero that marks an exported trade id as that of an aggregated trade.

It does not change the id's numeric value, and no Tardis id starts with a zero.
"""


def has_aggregate_ids(venue: str) -> bool:
    """Return whether the stored trades of a venue are aggregates, while Tardis's files have its single trades."""
    return _VENUES.get(venue) == ("BINANCE", True)


def sends_no_time(ticker: Ticker, kind: str) -> bool:
    """Return whether a market's messages of a data kind lack the time of the change that they report."""
    return (ticker.exchange, bool(ticker.settle), kind) in _WITHOUT_TIME


def market_of_venue(venue: str, symbol: str) -> tuple[str, bool] | None:
    """Return the exchange of a row, and whether its market is a contract; None if that is not known."""
    if venue in _SPOT_SYMBOLS:
        return venue.upper(), not re.fullmatch(_SPOT_SYMBOLS[venue], symbol)
    return _VENUES.get(venue)


def usual_unit(ticker: Ticker) -> AmountUnit | None:
    """Return the unit of a contract's amounts in its exchange's files; None if it differs between contracts."""
    if ticker.exchange == "BINANCE" and ticker.quote == "USD" and is_inverse_future(ticker):
        return AmountUnit(Decimal(100 if ticker.base == "BTC" else 10), is_inverse=True)
    is_inverse = ticker.settle_asset == ticker.base
    if ticker.exchange in _WITH_CONTRACT_SIZES or (is_inverse and ticker.exchange not in _WITH_DOLLAR_AMOUNTS):
        return None
    return AmountUnit(is_inverse=is_inverse_future(ticker))


def is_inverse_future(ticker: Ticker) -> bool:
    """Return whether a market's amounts are fixed in the quote asset. Those of an inverse option are not."""
    is_option = (ticker.settle or "").count("-") > 1
    return ticker.settle_asset == ticker.base and not is_option


def tardis_venue_name(ticker: Ticker) -> str:
    """Return Tardis's name for a market's exchange, as in the column ``exchange``."""
    names = [name for name, market in _VENUES.items() if market == (ticker.exchange, bool(ticker.settle))]
    is_second = "-" in (ticker.settle or "") if ticker.exchange == "OKX" else ticker.settle_asset == ticker.base
    return names[-1 if is_second else 0] if names else ticker.exchange.lower()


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
    rules = {"BINANCE": _binance_symbols, "BYBIT": _bybit_symbols, "DERIBIT": _deribit_symbols, "OKX": _okx_symbols}
    return rules[ticker.exchange](ticker, expiry) if ticker.exchange in rules else ()


def _binance_symbols(ticker: Ticker, expiry: date | None) -> tuple[str, ...]:
    if is_inverse_future(ticker):
        return ()
    return (ticker.base + ticker.quote + (f"_{expiry:%y%m%d}" if expiry else ""),)


def _bybit_symbols(ticker: Ticker, expiry: date | None) -> tuple[str, ...]:
    pair = ticker.base + ticker.quote
    is_usdc = ticker.settle_asset == "USDC"
    settles_in = ticker.base if ticker.quote == "USD" else ticker.quote
    if ticker.settle and (ticker.quote not in ("USD", "USDT", "USDC") or ticker.settle_asset != settles_in):
        # The rules below would give this market the name of another contract, whose amounts have another unit.
        return ()
    if expiry is None:
        return (f"{ticker.base}PERP" if is_usdc else pair,)
    if not is_inverse_future(ticker):
        return (f"{ticker.base if is_usdc else pair}-{expiry:%d}{_MONTHS[expiry.month - 1]}{expiry:%y}",)
    # An inverse future's name has only the month, and implies expiry on that month's last Friday.
    is_last_friday = expiry.weekday() == _FRIDAY and (expiry + timedelta(days=7)).month != expiry.month
    return (f"{pair}{_MONTH_CODES[expiry.month - 1]}{expiry:%y}",) if is_last_friday else ()


def _deribit_symbols(ticker: Ticker, expiry: date | None) -> tuple[str, ...]:
    pair = ticker.base if is_inverse_future(ticker) and ticker.quote == "USD" else f"{ticker.base}_{ticker.quote}"
    if not ticker.settle:
        return (pair,)
    return (f"{pair}-{expiry.day}{_MONTHS[expiry.month - 1]}{expiry:%y}" if expiry else f"{pair}-PERPETUAL",)


def _okx_symbols(ticker: Ticker, expiry: date | None) -> tuple[str, ...]:
    pair = f"{ticker.base}-{ticker.quote}"
    if not ticker.settle:
        return (pair,)
    term = f"{expiry:%y%m%d}" if expiry else "SWAP"
    if ticker.settle_asset != "USD":
        return (f"{pair}-{term}",)
    return (f"{pair}_UM-{term}", f"{pair}_UM_XPERP-{term}") if expiry else (f"{pair}_UM-{term}",)
