"""Kraken's stand-in for the simulation."""

from __future__ import annotations

from collections.abc import Iterator

from ingestors.exchanges.kraken.settings import KrakenSettings
from ingestors.exchanges.kraken.stand_in.rest import KrakenRest
from ingestors.exchanges.kraken.stand_in.socket import KrakenSession
from ingestors.simulation.address_guard import PublishedLimits, Rate
from ingestors.simulation.captures import captured_row
from ingestors.simulation.market_feed import MarketFeed
from ingestors.simulation.stand_in import CapturedTrade, StandIn
from relay.model.periods import SECOND_NS
from relay.model.tickers import ASSET_ALIASES
from relay.model.times import parse_iso_ns

__all__ = ["STAND_INS"]

_PATHS = KrakenSettings.simulated_paths
_PUBLISHED = PublishedLimits(handshakes=Rate(150, 600), ban_seconds=600)
"""Kraken's limits, from its guide "Spot Websockets Introduction"."""
_SYMBOLS = ("BTC/USDT", "ETH/USDT", "SOL/USDT", "XRP/ETH", "BTC/USD", "ETH/USD", "SOL/USD", "XRP/USD", "DOGE/USD")


def _parse_captured_trades(value: object) -> Iterator[CapturedTrade]:
    """Read the trades of WebSocket version 2, and those of version 1, which have no ids."""
    if isinstance(value, dict) and value.get("channel") == "trade":
        for one in value.get("data", ()):
            price = str(one["price"])
            size = str(one["qty"])
            time_ns = parse_iso_ns(one["timestamp"])
            row = captured_row(one["trade_id"], time_ns, price, size, taker_buy=one["side"] == "buy")
            yield one["symbol"], row, value.get("type") == "snapshot"
    elif isinstance(value, list) and value[-2] == "trade":
        symbol = "/".join(ASSET_ALIASES.get(asset, asset) for asset in value[-1].split("/"))
        for price, size, time, side, *_ in value[1]:
            yield symbol, captured_row(0, _seconds_text_to_ns(time), price, size, taker_buy=side == "b"), False


def _seconds_text_to_ns(text: str) -> int:
    whole, _, fraction = text.partition(".")
    return int(whole) * SECOND_NS + int(fraction.ljust(9, "0")[:9])


STAND_INS = (
    StandIn(
        "kraken",
        _SYMBOLS,
        KrakenRest,
        {"kraken": _PATHS["socket_url"]},
        lambda markets: {symbol: MarketFeed(symbol, source) for symbol, source in markets.items()},
        lambda feeds, limits, _: KrakenSession(feeds, limits=limits),
        read_captured=_parse_captured_trades,
        published=_PUBLISHED,
    ),
)
