"""Coinbase's stand-in for the simulation."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from ingestors.exchanges.coinbase.advanced.stand_in.rest import CoinbaseAdvancedRest
from ingestors.exchanges.coinbase.advanced.stand_in.socket import CoinbaseAdvancedSession
from ingestors.exchanges.coinbase.settings import CoinbaseSettings
from ingestors.exchanges.coinbase.socket import is_bought
from ingestors.exchanges.coinbase.stand_in.rest import CoinbaseRest
from ingestors.exchanges.coinbase.stand_in.socket import CoinbaseSession
from ingestors.simulation.address_guard import PublishedLimits, Rate
from ingestors.simulation.captures import captured_row
from ingestors.simulation.market_feed import MarketFeed
from ingestors.simulation.records import MarketSource
from ingestors.simulation.stand_in import CapturedTrade, StandIn
from relay.model.times import parse_iso_ns

__all__ = ["STAND_INS"]

_PATHS = CoinbaseSettings.simulated_paths
_PUBLISHED = PublishedLimits(
    handshakes=Rate(8, burst=20),
    address_messages=Rate(8, burst=20),
    counts_pings=True,
    books_max=30,
    subscribe_within_seconds=5,
    too_fast=b'{"type":"error","message":"rate limit exceeded"}',
    too_many=b'{"type":"error","message":"too many L2 streams requested in a single session"}',
)
"""From Coinbase's page "Rate Limits". It omits whether pings are counted; users report 16 to 31 books at most."""
_SYMBOLS = ("BTC/USD", "ETH/USD", "SOL/USD", "XRP/USD", "DOGE/USD", "SHIB/USD", "BTC/USDC")


def _feeds_by_name(markets: Mapping[str, MarketSource]) -> dict[str, MarketFeed]:
    feeds = (MarketFeed(symbol.replace("/", "-"), source) for symbol, source in markets.items())
    return {feed.name: feed for feed in feeds}


def _parse_captured_trades(value: object) -> Iterator[CapturedTrade]:
    if isinstance(value, dict) and value.get("type") in ("match", "last_match"):
        buys = value["side"] == "sell"  # Coinbase sends the maker's side
        time_ns = parse_iso_ns(value["time"])
        row = captured_row(value["trade_id"], time_ns, value["price"], value["size"], taker_buy=buys)
        yield value["product_id"].replace("-", "/"), row, value["type"] == "last_match"


def _parse_captured_advanced_trades(value: object) -> Iterator[CapturedTrade]:
    if isinstance(value, dict) and value.get("channel") == "market_trades":
        for event in value.get("events", ()):
            for one in event.get("trades", ()):
                time_ns = parse_iso_ns(one["time"])
                buys = is_bought(one["side"])
                row = captured_row(int(one["trade_id"]), time_ns, one["price"], one["size"], taker_buy=buys)
                yield one["product_id"].replace("-", "/"), row, event.get("type") == "snapshot"


STAND_INS = (
    StandIn(
        "coinbase",
        _SYMBOLS,
        CoinbaseRest,
        {"coinbase": _PATHS["socket_url"]},
        _feeds_by_name,
        lambda feeds, limits, _: CoinbaseSession(feeds, limits=limits),
        read_captured=_parse_captured_trades,
        published=_PUBLISHED,
    ),
    StandIn(
        "coinbase-advanced",
        _SYMBOLS,
        CoinbaseAdvancedRest,
        {"coinbase-advanced": _PATHS["advanced_socket_url"]},
        _feeds_by_name,
        lambda feeds, limits, _: CoinbaseAdvancedSession(feeds, limits=limits),
        read_captured=_parse_captured_advanced_trades,
        published=_PUBLISHED,
    ),
)
