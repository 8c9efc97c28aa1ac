"""Binance's stand-in for the simulation."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from aiohttp import web

from ingestors.exchanges.binance.capture import segment_at, unified
from ingestors.exchanges.binance.settings import BinanceSettings
from ingestors.exchanges.binance.stand_in.coinm import CoinmRest
from ingestors.exchanges.binance.stand_in.payloads import native_name
from ingestors.exchanges.binance.stand_in.rest import BinanceRest
from ingestors.exchanges.binance.stand_in.sbe import KEY_HEADER, SIMULATED_KEY, BinanceSbeSession
from ingestors.exchanges.binance.stand_in.socket import BinanceSession
from ingestors.exchanges.binance.stand_in.usdm import UsdmRest, UsdmSession
from ingestors.exchanges.registry import segment_of
from ingestors.exchanges.trade_parsing import ticks_ns
from ingestors.simulation.address_guard import PublishedLimits, Rate
from ingestors.simulation.captures import captured_row
from ingestors.simulation.market_feed import MarketFeed, SocketSession
from ingestors.simulation.records import MarketSource
from ingestors.simulation.socket_values import CloseSession, SessionLimits
from ingestors.simulation.stand_in import CapturedTrade, StandIn
from relay.model.contracts import is_contract

__all__ = ["SPOT", "STAND_INS"]

_PATHS = BinanceSettings.simulated_paths
_PUBLISHED = PublishedLimits(
    handshakes=Rate(300, 300),
    streams_max=1_024,
    messages=Rate(5),
    counts_pings=True,
    life_seconds=86_400,
    too_fast=CloseSession(1008, "Too many requests"),
    too_many=CloseSession(1008, "Too many streams"),
)
"""Binance's limits, from ``web-socket-streams.md``, "WebSocket Limits"."""
_BASES = ("BTC", "ETH", "SOL", "DOGE", "PEPE", "BTTC", "MATIC", "POL")
_UNITS_NS = {"MILLISECOND": 10**6, "MICROSECOND": 10**3}


def _feeds_by_name(markets: Mapping[str, MarketSource]) -> dict[str, MarketFeed]:
    feeds = (MarketFeed(native_name(symbol), source) for symbol, source in markets.items())
    return {feed.name.lower(): feed for feed in feeds}


def _open_socket_session(
    feeds: Mapping[str, MarketFeed], limits: SessionLimits, request: web.Request
) -> SocketSession | web.Response:
    is_wrapped = "streams" not in request.match_info and request.path.endswith("/stream")
    streams = request.query.get("streams", "") if is_wrapped else request.match_info.get("streams", "")
    unit_ns = _UNITS_NS.get(request.query.get("timeUnit", "MILLISECOND").upper())
    if unit_ns is None:
        return web.json_response({"code": -1194, "msg": "Invalid time unit."}, status=400)
    is_binary = request.path.startswith(_PATHS["sbe_socket_url"])
    if is_binary and request.headers.get(KEY_HEADER) != SIMULATED_KEY:
        return web.json_response({"code": -2015, "msg": "Invalid API-key."}, status=401)
    names = [name for name in streams.split("/") if name]
    make = BinanceSbeSession if is_binary else BinanceSession
    return make(feeds, limits=limits, streams=names, is_wrapped=is_wrapped, unit_ns=unit_ns)


def _usdm_session(feeds: Mapping[str, MarketFeed], limits: SessionLimits, request: web.Request) -> SocketSession:
    streams = [name for name in request.query.get("streams", "").split("/") if name]
    return UsdmSession(feeds, limits=limits, streams=streams, is_market=request.path.endswith("/market/stream"))


def _parse_captured_usdm_trades(value: object) -> Iterator[CapturedTrade]:
    """Read captured USD-M aggregates. Each single trade becomes one aggregate; off-book trades are skipped."""
    if isinstance(value, dict) and (event := value.get("data", value)).get("X", "MARKET") == "MARKET":
        for _, row, _ in _parse_captured_trades(value):
            number = row.trade_id if event["e"] == "aggTrade" else 0
            yield unified(event["s"], is_contract=True), replace(row, trade_id=number), False


def _parse_captured_trades(value: object) -> Iterator[CapturedTrade]:
    """Read ``trade`` events, and ``aggTrade`` events with their aggregate ids."""
    if isinstance(value, dict) and (event := value.get("data", value)).get("e") in ("trade", "aggTrade"):
        number = event["t" if event["e"] == "trade" else "a"]
        row = captured_row(number, ticks_ns(event["T"]), event["p"], event["q"], taker_buy=not event["m"])
        yield unified(event["s"].partition("_")[0]), row, False


SPOT = StandIn(
    "binance",
    (*(f"{base}/USDT" for base in _BASES), "XRP/ETH"),
    BinanceRest,
    {"binance": _PATHS["socket_url"], "binance-sbe": _PATHS["sbe_socket_url"]},
    _feeds_by_name,
    _open_socket_session,
    socket_tails=("/ws", "/ws/{streams:.+}", "/stream"),
    read_captured=_parse_captured_trades,
    reads=lambda url: not segment_at(url),
    serves=lambda symbol: not is_contract(symbol),
    published=_PUBLISHED,
)
_USDM = StandIn(
    "binance-usdm",
    ("BTC/USDT:USDT", "ETH/USDT:USDT", "BTC/USDC:USDC"),
    UsdmRest,
    {"binance-usdm": _PATHS["usdm_socket_url"]},
    _feeds_by_name,
    _usdm_session,
    socket_tails=("/public/stream", "/market/stream", "/stream"),
    read_captured=_parse_captured_usdm_trades,
    reads=lambda url: segment_at(url) == "usdm",
    serves=lambda symbol: segment_of(f"{symbol}.BINANCE") == "usdm",
    published=_PUBLISHED,
)
_COINM = replace(
    _USDM,
    name="binance-coinm",
    symbols=("BTC/USD:BTC",),
    rest=CoinmRest,
    inverse_size=100,
    sockets={"binance-coinm": _PATHS["coinm_socket_url"]},
    reads=lambda url: segment_at(url) == "coinm",
    serves=lambda symbol: segment_of(f"{symbol}.BINANCE") == "coinm",
)
STAND_INS = (SPOT, _USDM, _COINM)
