"""Which asset a market's name claims to trade, and how many coins its prices are for."""

from __future__ import annotations

import re
from typing import Literal, NamedTuple

from relay.errors import PeerError, SettingsError
from relay.model.exchanges import facts_of
from relay.model.tickers import ASSET_ALIASES, Ticker, parse_ticker, upper_case
from relay.protocol.codes import ErrorCode

__all__ = [
    "DOLLARS",
    "AssetName",
    "MarketType",
    "asset_of",
    "asset_of_market",
    "checked_asset",
    "is_asset_name",
    "market_type_of",
]

DOLLARS = ("USDT", "USD", "USDC", "FDUSD")
"""Currencies that are near enough to each other to tell two coins apart. No returned price assumes their parity."""
MarketType = Literal["spot", "perpetual", "future", "option"]

_FORMS = (
    re.compile(r"(?P<count>10{2,9})(?P<asset>[^\W\d_].*)"),
    # Only from 1000 on, because NAS100 is an index.
    re.compile(r"(?P<asset>[A-Z]{3,})(?P<count>10{3,9})"),
    re.compile(r"(?P<count>1M)(?P<asset>[A-Z]{3,})"),
)
_KILO = re.compile(r"k[A-Z]{2,}")
"""A native symbol such as ``kPEPE``. In a ticker's upper case it could not be told from ``KAVA``."""


class AssetName(NamedTuple):
    """An asset, and how many of its coins one unit of a market's base is."""

    asset: str
    multiplier: int = 1


def asset_of(base: str, native_symbol: str = "") -> AssetName:
    """Return what a market's base stands for: ``1000PEPE`` is 1,000 PEPE."""
    if _KILO.fullmatch(native_symbol) and native_symbol.upper() == base:
        return AssetName(base[1:], 1_000)
    for form in _FORMS:
        if found := form.fullmatch(base):
            return AssetName(found["asset"], int(found["count"].replace("M", "000000")))
    return AssetName(ASSET_ALIASES.get(base, base))


def asset_of_market(ticker: str, native_symbol: str = "") -> AssetName:
    """Return what a market trades. An exchange may have a name of its own for a coin."""
    name = parse_ticker(ticker)
    facts = facts_of(ticker)
    written = asset_of(name.base, native_symbol)
    usual = facts.assets.get(written.asset) or (name.settle and facts.contract_assets.get(written.asset))
    if not usual:
        return written
    asset, multiplier = asset_of(usual)
    return AssetName(asset, multiplier * written.multiplier)


def checked_asset(text: object, name: str = "asset") -> str:
    """Return the asset that a user has named, in any case, without a multiplier."""
    base = upper_case(text.strip()) if isinstance(text, str) else ""
    try:
        return asset_of(parse_ticker(f"{base}/USD.X").base).asset
    except PeerError:
        raise SettingsError(
            f"{name}: expected a name such as BTC or USDT, without an exchange, got {text!a:.80}",
            code=ErrorCode.INVALID_TICKER,
        ) from None


def is_asset_name(name: object) -> bool:
    """Return whether a user's name for markets has the form of an asset, and so is neither a ticker nor a pattern."""
    if not isinstance(name, str) or not set(name).isdisjoint("/*.:|"):
        return False
    try:
        checked_asset(name)
    except SettingsError:
        return False
    return True


def market_type_of(ticker: Ticker) -> MarketType:
    """Return the type of market that a ticker's form shows."""
    if ticker.settle is None:
        return "spot"
    if "-" not in ticker.settle:
        return "perpetual"
    return "future" if ticker.settle.count("-") == 1 else "option"
