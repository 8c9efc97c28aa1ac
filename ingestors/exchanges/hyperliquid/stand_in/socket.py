"""Hyperliquid's subscriptions. Trades begin with recent ones, and every book message is a snapshot."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal

import msgspec

from ingestors.exchanges.hyperliquid.stand_in.rest import trade_row
from ingestors.simulation.books.stream import level_texts
from ingestors.simulation.channel_session import ChannelSession, asked_object
from ingestors.simulation.market_feed import MarketFeed
from ingestors.simulation.plain_rest import StateTexts, TradeTexts
from ingestors.simulation.records import BookStep
from ingestors.simulation.socket_values import Moment, ToSend
from relay.model.periods import MILLISECOND_NS

__all__ = ["HyperliquidSession"]

_KINDS = {"trades": "tick", "l2Book": "book", "bbo": "quote", "activeAssetCtx": "derivative"}
_LEVEL = '%s{"px":"%s","sz":"%s","n":1}'
_REPEATED_TRADES = 30


class HyperliquidSession(ChannelSession):
    """One connection."""

    depth = 20

    def received(self, text: bytes, moment: Moment) -> Sequence[ToSend]:
        """Answer a client's request."""
        asked = asked_object(text)
        method = asked.get("method")
        wanted = asked.get("subscription")
        if method == "ping":
            return [b'{"channel":"pong"}']
        wanted = wanted if isinstance(wanted, dict) and method in ("subscribe", "unsubscribe") else {}
        kind = _KINDS.get(str(wanted.get("type")))
        feed = self._feed(wanted.get("coin"), moment)
        if kind is None or feed is None:
            return [msgspec.json.encode({"channel": "error", "data": "Invalid subscription"})]
        if kind == "book":
            self.depth = 5 if wanted.get("fast") else 20
        first = self._follow(kind, feed, moment, is_on=method == "subscribe")
        if kind == "tick" and method == "subscribe":
            first += self.traded(feed, feed.newest(_REPEATED_TRADES), moment)
        return [msgspec.json.encode({"channel": "subscriptionResponse", "data": asked}), *first]

    def _trades(self, feed: MarketFeed, trades: Sequence[TradeTexts], moment: Moment) -> list[bytes]:  # noqa: ARG002
        rows = [trade_row(feed.name, trade) for trade in trades]
        return [msgspec.json.encode({"channel": "trades", "data": rows})]

    def _state(self, name: str, state: StateTexts) -> list[bytes]:
        context = {"markPx": state.price, "oraclePx": state.price, "funding": state.rate}
        data = {"coin": name, "ctx": context | {"openInterest": str(2 * Decimal(state.open_interest))}}
        return [msgspec.json.encode({"channel": "activeAssetCtx", "data": data})]

    def _book(self, name: str, sent: BookStep, view: BookStep) -> bytes:  # noqa: ARG002 - the base's signature
        bids, asks = level_texts(view, _LEVEL)
        return _encode_levels_message("l2Book", name, view, f'"levels":[[{bids}],[{asks}]]')

    def _quote(self, name: str, best: BookStep) -> bytes:
        bid, ask = level_texts(best, _LEVEL)
        return _encode_levels_message("bbo", name, best, f'"bbo":[{bid or "null"},{ask or "null"}]')


def _encode_levels_message(channel: str, name: str, step: BookStep, levels: str) -> bytes:
    time_ms = step.time_ns // MILLISECOND_NS
    return f'{{"channel":"{channel}","data":{{"coin":"{name}","time":{time_ms},{levels}}}}}'.encode()
