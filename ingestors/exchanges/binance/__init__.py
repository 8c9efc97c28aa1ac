"""Binance: builds its adapters from the settings."""

from __future__ import annotations

from ingestors.clock import Clock
from ingestors.exchanges.binance.errors import DEFAULT_LIMITS, DIALECT
from ingestors.exchanges.binance.fills import MARKET_DATA_HOST, BinanceFiller
from ingestors.exchanges.binance.rest import BinanceAdapter
from ingestors.exchanges.binance.socket import BinanceProtocol
from ingestors.exchanges.binance.transport import api_key_headers, sbe_protocol
from ingestors.exchanges.definition import AdapterContext, ExchangeDefinition, LiveSide, RestSide
from ingestors.exchanges.http import HostClient
from ingestors.settings import IngestorSettings

__all__ = ["DEFINITION"]


def _open_rest(context: AdapterContext) -> RestSide:
    host = context.host("binance_base_url", DIALECT, DEFAULT_LIMITS, fallback_url=_fallback_url(context.settings))
    return RestSide(BinanceAdapter(host), host.gate, host)


def _fallback_url(settings: IngestorSettings) -> str:
    if settings.binance_fallback_url is not None:
        return settings.binance_fallback_url
    # Another base URL may be another market (Binance.US, a test net), whose data must not be mixed with this one's.
    is_default = settings.binance_base_url.rstrip("/") == IngestorSettings.model_fields["binance_base_url"].default
    return f"https://{MARKET_DATA_HOST}" if is_default else ""


def _open_live(settings: IngestorSettings, host: HostClient, clock: Clock) -> LiveSide:
    stream = settings.binance_stream
    filler = BinanceFiller(host, clock=clock, stream=stream)
    if settings.binance_transport == "json":
        return LiveSide(
            "binance_socket_url",
            lambda: BinanceProtocol(stream=stream),
            filler,
            f"json {stream}",
            dialect=f"binance {stream}",
        )
    make, headers = sbe_protocol(stream), api_key_headers(settings)
    return LiveSide("binance_sbe_socket_url", make, filler, f"sbe {stream}", headers)


DEFINITION = ExchangeDefinition(_open_rest, _open_live)
