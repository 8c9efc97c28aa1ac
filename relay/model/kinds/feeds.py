"""Which feeds can exist, as far as the ticker and the kind alone decide it."""

from __future__ import annotations

from relay.model.contracts import is_contract
from relay.model.kinds.registry import KINDS, kind_word

__all__ = ["feed_fault", "market_fault", "unserved_text"]


def market_fault(ticker: str, kind: str) -> str:
    """Return why a ticker or a pattern can never have a kind, or empty text."""
    if kind in KINDS and KINDS[kind].of_contracts and not is_contract(ticker):
        return f"expected a contract such as BTC/USDT:USDT.BINANCE for the kind {kind}, got the spot market {ticker}"
    return ""


def feed_fault(ticker: str, kind: str) -> str:
    """Return why a ticker or a pattern can never have a live feed of a kind, or empty text."""
    if kind in KINDS and KINDS[kind].no_feed:
        return f"expected a kind with a live feed, got {kind}; {KINDS[kind].no_feed}"
    return market_fault(ticker, kind)


def unserved_text(ticker: str, kind: str, reason: str) -> str:
    """Return the error text for a data kind that the exchange does not serve for a market."""
    return f"expected a kind that the exchange serves for {ticker}, got {kind_word(kind)}: {reason}"
