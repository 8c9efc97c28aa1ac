"""Binance: builds its adapters from the settings."""

from __future__ import annotations

from ingestors.clock import Clock
from ingestors.exchanges.binance.errors import DEFAULT_LIMITS, DIALECT
from ingestors.exchanges.binance.fills import BinanceFiller
from ingestors.exchanges.binance.rest import BinanceAdapter
from ingestors.exchanges.binance.socket import BinanceProtocol
from ingestors.exchanges.binance.transport import api_key_headers, sbe_protocol
from ingestors.exchanges.definition import AdapterContext, ExchangeDefinition, LiveSide, RestSide
from ingestors.exchanges.http import HostClient
from ingestors.settings import IngestorSettings

__all__ = ["DEFINITION"]


def _open_rest(context: AdapterContext) -> RestSide:
    host = context.host(context.settings.binance_base_url, DIALECT, DEFAULT_LIMITS)
    return RestSide(BinanceAdapter(host), host)


def _open_live(settings: IngestorSettings, host: HostClient, clock: Clock) -> LiveSide:
    stream = settings.binance_stream
    filler = BinanceFiller(host, clock=clock, stream=stream)
    if settings.binance_transport == "json":
        return LiveSide(settings.binance_socket_url, lambda: BinanceProtocol(stream=stream), filler, f"json {stream}")
    make, headers = sbe_protocol(stream), api_key_headers(settings)
    return LiveSide(settings.binance_sbe_socket_url, make, filler, f"sbe {stream}", headers)


DEFINITION = ExchangeDefinition(_open_rest, _open_live)
