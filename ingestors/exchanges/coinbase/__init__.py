"""Coinbase Exchange: builds its adapters from the settings."""

from __future__ import annotations

from ingestors.clock import Clock
from ingestors.exchanges.coinbase.errors import DEFAULT_LIMITS, DIALECT
from ingestors.exchanges.coinbase.fills import CoinbaseFiller
from ingestors.exchanges.coinbase.rest import CoinbaseAdapter
from ingestors.exchanges.coinbase.socket import CoinbaseProtocol
from ingestors.exchanges.definition import AdapterContext, ExchangeDefinition, LiveSide, RestSide
from ingestors.exchanges.http import HostClient
from ingestors.settings import IngestorSettings

__all__ = ["DEFINITION"]


def _open_rest(context: AdapterContext) -> RestSide:
    host = context.host("coinbase_base_url", DIALECT, DEFAULT_LIMITS)
    return RestSide(CoinbaseAdapter(host), host.gate, host)


def _open_live(_settings: IngestorSettings, host: HostClient, clock: Clock) -> LiveSide:
    return LiveSide("coinbase_socket_url", CoinbaseProtocol, CoinbaseFiller(host, clock=clock), dialect="coinbase")


DEFINITION = ExchangeDefinition(_open_rest, _open_live)
