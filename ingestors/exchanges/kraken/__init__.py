"""Kraken: builds its adapters from the settings."""

from __future__ import annotations

from ingestors.clock import Clock
from ingestors.exchanges.definition import AdapterContext, ExchangeDefinition, LiveSide, RestSide
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.kraken.errors import DEFAULT_LIMITS, DIALECT
from ingestors.exchanges.kraken.fills import KrakenFiller
from ingestors.exchanges.kraken.rest import KrakenAdapter
from ingestors.exchanges.kraken.socket import KrakenProtocol, socket_symbol
from ingestors.settings import IngestorSettings

__all__ = ["DEFINITION"]


def _open_rest(context: AdapterContext) -> RestSide:
    host = context.host("kraken_base_url", DIALECT, DEFAULT_LIMITS)
    return RestSide(KrakenAdapter(host), host.gate, host)


def _open_live(_settings: IngestorSettings, host: HostClient, clock: Clock) -> LiveSide:
    return LiveSide(
        "kraken_socket_url", KrakenProtocol, KrakenFiller(host, clock=clock), dialect="kraken", symbol_of=socket_symbol
    )


DEFINITION = ExchangeDefinition(_open_rest, _open_live)
