"""The exchange registry: which folder serves which exchange name."""

from __future__ import annotations

from ingestors.exchanges import binance, ccxt, coinbase, coinbase_advanced, kraken
from ingestors.exchanges.definition import ExchangeDefinition
from ingestors.settings import IngestorSettings

__all__ = ["definition_of"]


def definition_of(name: str, settings: IngestorSettings) -> ExchangeDefinition:
    """Return the definition that serves an exchange; ccxt takes every name without a built-in adapter."""
    built_in = {
        "BINANCE": binance.DEFINITION,
        "KRAKEN": kraken.DEFINITION,
        "COINBASE": coinbase.DEFINITION if settings.coinbase_api == "exchange" else coinbase_advanced.DEFINITION,
    }
    return built_in.get(name, ccxt.DEFINITION)
