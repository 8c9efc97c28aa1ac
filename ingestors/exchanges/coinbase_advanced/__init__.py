"""Coinbase Advanced Trade: builds its adapters from the settings."""

from __future__ import annotations

from ingestors.clock import Clock
from ingestors.exchanges.coinbase_advanced.errors import DEFAULT_LIMITS, DIALECT
from ingestors.exchanges.coinbase_advanced.fills import CoinbaseAdvancedFiller
from ingestors.exchanges.coinbase_advanced.rest import CoinbaseAdvancedAdapter
from ingestors.exchanges.coinbase_advanced.socket import CoinbaseAdvancedProtocol
from ingestors.exchanges.definition import AdapterContext, ExchangeDefinition, LiveSide, RestSide
from ingestors.exchanges.http import HostClient
from ingestors.settings import IngestorSettings

__all__ = ["DEFINITION"]


def _open_rest(context: AdapterContext) -> RestSide:
    host = context.host("coinbase_advanced_base_url", DIALECT, DEFAULT_LIMITS)
    return RestSide(CoinbaseAdvancedAdapter(host), host.gate, host)


def _open_live(_settings: IngestorSettings, host: HostClient, clock: Clock) -> LiveSide:
    return LiveSide("coinbase_advanced_socket_url", CoinbaseAdvancedProtocol, CoinbaseAdvancedFiller(host, clock=clock))


DEFINITION = ExchangeDefinition(_open_rest, _open_live)
