"""How exchanges name a spot market, a perpetual or a future. Each function returns the usual symbol first."""

from __future__ import annotations

from datetime import date, timedelta

from relay.model.tickers import Ticker

__all__ = [
    "binance_symbols",
    "bybit_symbols",
    "deribit_symbols",
    "krakenfutures_symbols",
    "okx_symbols",
    "upbit_symbols",
]

_MONTHS = ("JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC")
_MONTH_CODES = "FGHJKMNQUVXZ"
_FRIDAY = 4


def binance_symbols(ticker: Ticker, expiry: date | None) -> tuple[str, ...]:
    if ticker.settle_asset == ticker.base:
        return ()
    return (ticker.base + ticker.quote + (f"_{expiry:%y%m%d}" if expiry else ""),)


def bybit_symbols(ticker: Ticker, expiry: date | None) -> tuple[str, ...]:
    pair = ticker.base + ticker.quote
    is_usdc = ticker.settle_asset == "USDC"
    settles_in = ticker.base if ticker.quote == "USD" else ticker.quote
    if ticker.settle and (ticker.quote not in ("USD", "USDT", "USDC") or ticker.settle_asset != settles_in):
        # The rules below would give this market the name of another contract, whose amounts have another unit.
        return ()
    if expiry is None:
        return (f"{ticker.base}PERP" if is_usdc else pair,)
    if ticker.settle_asset != ticker.base:
        return (f"{ticker.base if is_usdc else pair}-{expiry:%d}{_MONTHS[expiry.month - 1]}{expiry:%y}",)
    # An inverse future's name has only the month, and implies expiry on that month's last Friday.
    is_last_friday = expiry.weekday() == _FRIDAY and (expiry + timedelta(days=7)).month != expiry.month
    return (f"{pair}{_MONTH_CODES[expiry.month - 1]}{expiry:%y}",) if is_last_friday else ()


def deribit_symbols(ticker: Ticker, expiry: date | None) -> tuple[str, ...]:
    pair = (
        ticker.base if ticker.settle_asset == ticker.base and ticker.quote == "USD" else f"{ticker.base}_{ticker.quote}"
    )
    if not ticker.settle:
        return (pair,)
    return (f"{pair}-{expiry.day}{_MONTHS[expiry.month - 1]}{expiry:%y}" if expiry else f"{pair}-PERPETUAL",)


def okx_symbols(ticker: Ticker, expiry: date | None) -> tuple[str, ...]:
    pair = f"{ticker.base}-{ticker.quote}"
    if not ticker.settle:
        return (pair,)
    term = f"{expiry:%y%m%d}" if expiry else "SWAP"
    if ticker.settle_asset != "USD":
        return (f"{pair}-{term}",)
    return (f"{pair}_UM-{term}", f"{pair}_UM_XPERP-{term}") if expiry else (f"{pair}_UM-{term}",)


def krakenfutures_symbols(ticker: Ticker, expiry: date | None) -> tuple[str, ...]:
    if not ticker.settle:
        return ()
    pair = ("XBT" if ticker.base == "BTC" else ticker.base) + ticker.quote
    margin = "I" if ticker.settle_asset == ticker.base else "F"
    return (f"F{margin}_{pair}_{expiry:%y%m%d}" if expiry else f"P{margin}_{pair}",)


def upbit_symbols(ticker: Ticker, _expiry: date | None) -> tuple[str, ...]:
    return () if ticker.settle else (f"{ticker.quote}-{ticker.base}",)
