"""Binance: builds its adapters from the settings."""

from __future__ import annotations

from functools import partial

from ingestors.engine.feeds.ordering import Rising
from ingestors.exchanges.binance.archive import ARCHIVE_URL, BinanceArchive
from ingestors.exchanges.binance.books import BinanceBookProtocol, BinanceQuoteProtocol, fetch_snapshot
from ingestors.exchanges.binance.errors import DEFAULT_LIMITS, DIALECT
from ingestors.exchanges.binance.fills import MARKET_DATA_HOST, BinanceFiller
from ingestors.exchanges.binance.rest import BinanceAdapter
from ingestors.exchanges.binance.settings import BinanceSettings
from ingestors.exchanges.binance.socket import BinanceProtocol
from ingestors.exchanges.binance.transport import api_key_headers, sbe_protocol
from ingestors.exchanges.binance.usdm.definition import USDM
from ingestors.exchanges.binance.usdm.rest import SEGMENT
from ingestors.exchanges.definition import (
    AdapterContext,
    BookSync,
    ConsecutiveIds,
    ExchangeDefinition,
    LiveSide,
    PastSide,
    RestSide,
)
from ingestors.exchanges.http import HostClient, transport_for
from ingestors.exchanges.settings import ExchangeConfig
from relay.protocol.settling import SettlingTimes

__all__ = ["DEFINITION"]


def _open_rest(context: AdapterContext[BinanceSettings]) -> RestSide:
    fallback_url = _own_url(context.config, "fallback_url", f"https://{MARKET_DATA_HOST}")
    host = context.host("base_url", DIALECT, DEFAULT_LIMITS, fallback_url=fallback_url)
    return RestSide(BinanceAdapter(host), host.gate, host)


def _open_past(context: AdapterContext[BinanceSettings], host: HostClient) -> PastSide:
    config, stream = context.config, context.config.own.stream
    filler, url = BinanceFiller(host, clock=context.clock, stream=stream), _own_url(config, "archive_url", ARCHIVE_URL)
    if not url:
        return PastSide(filler)
    transport, url = context.transport or transport_for(url, config.proxy_url), f"{url.rstrip('/')}/data/spot"
    folder = config.download_folder
    return PastSide(filler, BinanceArchive(url, transport, stream=stream, folder=folder, counters=context.counters))


def _own_url(config: ExchangeConfig[BinanceSettings], key: str, default: str) -> str:
    if (url := getattr(config.own, key)) is not None:
        return config.url(key) if url else ""
    # Another base URL may be another market (Binance.US, a test net), whose data must not be mixed with this one's.
    is_default = config.url("base_url").rstrip("/") == BinanceSettings().base_url
    return default if is_default else ""


def _open_ticks(context: AdapterContext[BinanceSettings], host: HostClient) -> LiveSide:
    own = context.config.own
    stream = own.stream
    filler = BinanceFiller(host, clock=context.clock, stream=stream)
    if own.transport == "json":
        return LiveSide(
            "socket_url",
            lambda: BinanceProtocol(stream=stream),
            ConsecutiveIds(filler, f"binance {stream}"),
            f"json {stream}",
        )
    return LiveSide(
        "sbe_socket_url", sbe_protocol(stream), ConsecutiveIds(filler), f"sbe {stream}", api_key_headers(own)
    )


def _open_books(context: AdapterContext[BinanceSettings], host: HostClient) -> LiveSide:
    fetch = partial(fetch_snapshot, host, context.clock, context.config.own.book_depth)
    return LiveSide("socket_url", BinanceBookProtocol, BookSync(fetch), "json depth")


def _open_quotes(_context: AdapterContext[BinanceSettings], _host: HostClient) -> LiveSide:
    return LiveSide("socket_url", BinanceQuoteProtocol, Rising, "json bookTicker")


DEFINITION = ExchangeDefinition(
    BinanceSettings,
    _open_rest,
    live={"tick": _open_ticks, "book": _open_books, "quote": _open_quotes},
    settling=SettlingTimes(300, 60),
    historical_slots=3,
    open_past=_open_past,
    segments={SEGMENT: USDM},
    segment_of=lambda ticker: SEGMENT if ticker.settle else "",
)
