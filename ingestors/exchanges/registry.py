"""Loads the definition of an exchange from its package; the names are in ``relay.config.exchanges``."""

from __future__ import annotations

from importlib import import_module
from typing import Any

from ingestors.exchanges import ccxt
from ingestors.exchanges.definition import ExchangeDefinition
from relay.config.exchanges import registered_exchanges
from relay.errors import PeerError
from relay.model.tickers import parse_ticker

__all__ = ["definition_of", "segment_name", "segment_of"]


def definition_of(name: str) -> ExchangeDefinition[Any]:
    """Return an exchange's definition, or the generic ccxt definition if the name is not registered."""
    package = registered_exchanges().get(name)
    return ccxt.DEFINITION if package is None else import_module(package).DEFINITION


def segment_of(ticker: str) -> str:
    """Return the segment that serves a ticker; empty for the exchange's main one, and for a malformed ticker."""
    try:
        parsed = parse_ticker(ticker)
    except PeerError:
        return ""
    return definition_of(parsed.exchange).segment_of(parsed)


def segment_name(ticker: str) -> str:
    """Return ``EXCHANGE``, or ``EXCHANGE:segment``."""
    exchange = ticker.rpartition(".")[2]
    segment = segment_of(ticker)
    return f"{exchange}:{segment}" if segment else exchange
