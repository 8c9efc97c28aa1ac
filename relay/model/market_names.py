"""Markets by the names that people and exchanges use: ``BTCUSDT``, ``btc-usd``, ``XBT/USD``, ``XXBTZUSD``."""

from __future__ import annotations

import re
from collections.abc import Iterable
from difflib import get_close_matches
from itertools import combinations

from relay.model.tickers import ASSET_ALIASES, TICKER_BYTES_MAX, Ticker

__all__ = ["did_you_mean_hint", "identifies_market", "is_name_of_market", "is_respelling", "matches_search"]

_NATIVE_ASSET_NAMES = {usual: own for own, usual in ASSET_ALIASES.items()}


def is_name_of_market(name: str, ticker: Ticker) -> bool:
    """Return whether a name means a ticker's market; it may name the ticker's exchange, but no other."""
    return _normalize_name(name).removesuffix(_normalize_name(ticker.exchange)).removeprefix(
        _normalize_name(ticker.exchange)
    ) in {pair + settle for pair in _pair_spellings(ticker.base, ticker.quote) for settle in ("", ticker.settle or "")}


def identifies_market(native_symbol: str, ticker: str) -> bool:
    """Return whether a stored native symbol identifies a market. Early releases stored ccxt's unified symbol."""
    return native_symbol not in ("", ticker.rpartition(".")[0])


def is_respelling(old: str, new: str, ticker: str) -> bool:
    """Return whether two native symbols are two spellings of a spot market's assets, as after a change of API.

    For example, ``TON2USD`` is not a spelling of ``TON/USD``. The result is always False for a contract, because
    several contracts have the same assets.
    """
    symbol = ticker.rpartition(".")[0]
    if ":" in symbol:
        return False
    base, _, quote = symbol.partition("/")
    pairs = {*_pair_spellings(base, quote), *_pair_spellings(quote, base)}
    return all(not pairs.isdisjoint(_adjacent_word_joins(native)) for native in (old, new))


def matches_search(text: str, ticker: str, native_symbol: str) -> bool:
    """Return whether a search text is part of a ticker, or another name of its market or of one of its assets."""
    if text.upper() in ticker:
        return True
    symbol, _, exchange = ticker.rpartition(".")
    base, _, quote = symbol.partition("/")
    plain = _normalize_name(text)
    is_native = bool(plain) and plain == _normalize_name(native_symbol)
    return (
        is_native or ASSET_ALIASES.get(plain) in (base, quote) or is_name_of_market(text, Ticker(base, quote, exchange))
    )


def did_you_mean_hint(text: str, tickers: Iterable[str]) -> str:
    """Return ``; did you mean …?`` with the nearest tickers, or nothing if none is near."""
    usual = re.sub("|".join(ASSET_ALIASES), lambda found: ASSET_ALIASES[found[0]], text[:TICKER_BYTES_MAX].upper())
    by_symbol: dict[str, list[str]] = {}
    for ticker in sorted(tickers):
        by_symbol.setdefault(_normalize_name(ticker.rpartition(".")[0]), []).append(ticker)
    symbol = _normalize_name(usual.rpartition(".")[0] or usual)
    nearest = [symbol] if symbol in by_symbol else get_close_matches(symbol, by_symbol, cutoff=0.7)
    found = [ticker for name in nearest for ticker in by_symbol[name]][:3]
    return f"; did you mean {' or '.join(found)}?" if found else ""


def _normalize_name(name: str) -> str:
    return re.sub(r"[\W_]", "", name[: 2 * TICKER_BYTES_MAX].upper())


def _pair_spellings(base: str, quote: str) -> tuple[str, ...]:
    own_base, own_quote = (_normalize_name(_NATIVE_ASSET_NAMES.get(asset, asset)) for asset in (base, quote))
    return _normalize_name(base + quote), own_base + own_quote, f"X{own_base}Z{own_quote}", f"X{own_base}X{own_quote}"


def _adjacent_word_joins(native_symbol: str) -> set[str]:
    """Return all joins of adjacent words: ``a_b`` gives A, B and AB. The ``t`` of Bitfinex's ``tBTCUSD`` is dropped."""
    words = re.split(r"[\W_]+", re.sub(r"^t(?=[A-Z])", "", native_symbol[:TICKER_BYTES_MAX]).upper())
    return {"".join(words[start:end]) for start, end in combinations(range(len(words) + 1), 2)}
