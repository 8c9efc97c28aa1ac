"""The exchange registry. It names packages without importing them, so that every process can read it."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache

from relay.plugins import with_plugins

__all__ = ["registered_exchanges"]

_EXCHANGES = {
    "BINANCE": "ingestors.exchanges.binance",
    "KRAKEN": "ingestors.exchanges.kraken",
    "COINBASE": "ingestors.exchanges.coinbase",
    "OKX": "ingestors.exchanges.okx",
    "BYBIT": "ingestors.exchanges.bybit",
    "DERIBIT": "ingestors.exchanges.deribit",
    "HYPERLIQUID": "ingestors.exchanges.hyperliquid",
}


@cache
def registered_exchanges() -> Mapping[str, str]:
    """Return the package of each exchange with an adapter of its own, by the exchange's name."""
    return with_plugins("relay.exchanges", _EXCHANGES)
