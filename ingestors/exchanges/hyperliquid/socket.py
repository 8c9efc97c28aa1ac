"""Hyperliquid's subscriptions ``trades``, ``l2Book`` and ``bbo``."""

from __future__ import annotations

import re
from abc import abstractmethod
from collections.abc import Mapping, Sequence
from typing import ClassVar

import msgspec

from ingestors.exchanges.channels import ChannelProtocol, side_of
from ingestors.exchanges.quotes import make_quote
from ingestors.exchanges.trade_parsing import make_unnumbered, ticks_ns
from ingestors.feeds.engine.values import (
    BookChange,
    FeedEvent,
    LiveLimits,
    Messages,
    RequestRejected,
    Subscribed,
    Trades,
)
from relay.model.periods import SECOND_NS

__all__ = ["HyperliquidBooks", "HyperliquidFastBooks", "HyperliquidProtocol", "HyperliquidQuotes", "HyperliquidTrades"]


class _Message(msgspec.Struct, gc=False):
    channel: str
    data: msgspec.Raw = msgspec.Raw()


class _Subscription(msgspec.Struct):
    type: str
    coin: str = ""


class _Response(msgspec.Struct):
    method: str
    subscription: _Subscription


class _Trade(msgspec.Struct, gc=False):
    coin: str
    side: str
    px: str
    sz: str
    time: int
    tid: int


class _Book(msgspec.Struct, gc=False):
    coin: str
    time: int
    levels: tuple[msgspec.Raw, msgspec.Raw]


class _Level(msgspec.Struct, gc=False):
    px: msgspec.Raw
    sz: msgspec.Raw


class _Best(msgspec.Struct, gc=False):
    coin: str
    time: int
    bbo: tuple[_Level | None, _Level | None]


_LATE_MAX_MS = 30_000
_MESSAGES = msgspec.json.Decoder(_Message)
_RESPONSES = msgspec.json.Decoder(_Response)
_TRADES = msgspec.json.Decoder(list[_Trade])
_BOOKS = msgspec.json.Decoder(_Book)
_BEST = msgspec.json.Decoder(_Best)


class HyperliquidProtocol(ChannelProtocol):
    """Subscribes to one channel for many markets. An IP address may have ten connections."""

    limits = LiveLimits(
        tickers_max=1_000,
        books_max=1_000,
        connections_max=10,
        subscriptions_max=1_000,
        # The limit is 2,000 a minute for all connections of all kinds.
        messages_per_minute_max=1_900,
        messages_per_second_max=200,
        is_rate_shared=True,
        connects_max=30,
        connects_window_ns=60 * SECOND_NS,
        silence_ns=45 * SECOND_NS,
        # The lifetime is undocumented: other recorders see connections closed as "Expired" after 10,002 to 10,592 s.
        lifetime_ns=10_000 * SECOND_NS,
        polls_per_minute=6,
    )
    ping = b'{"method":"ping"}'
    ping_ns = 20 * SECOND_NS
    symbol_pattern = re.compile(rb'"coin":"([^"]*)"')
    channel: ClassVar[str]
    options: ClassVar[Mapping[str, bool]] = {}

    def __init__(self) -> None:
        super().__init__()
        self._just_subscribed: dict[str, bool] = {}

    def _requests(self, action: str, symbols: Sequence[str]) -> list[bytes]:
        subscriptions = ({"type": self.channel, "coin": symbol, **self.options} for symbol in symbols)
        return [msgspec.json.encode({"method": action, "subscription": one}) for one in subscriptions]

    def _read(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        if data.startswith(b"Websocket connection established"):
            return ()
        message = _MESSAGES.decode(data)
        if message.channel == self.channel:
            return self._events(message.data, received_ns)
        if message.channel == "error":
            text = str(message.data, "utf-8")
            return () if text.startswith('"Already') else (RequestRejected(f"Hyperliquid refused a request: {text}"),)
        if message.channel != "subscriptionResponse":
            return ()
        response = _RESPONSES.decode(message.data)
        scale = self._scales.get(response.subscription.coin)
        if scale is None or (response.method, response.subscription.type) != ("subscribe", self.channel):
            return ()
        self._just_subscribed[response.subscription.coin] = True
        return (Subscribed(scale.ticker),)

    @abstractmethod
    def _events(self, data: msgspec.Raw, received_ns: int) -> Sequence[FeedEvent]:
        """Read a message of the channel."""


class HyperliquidTrades(HyperliquidProtocol):
    """Reads trades. A subscription's first message repeats recent ones; ``tid`` is unique only with the time."""

    channel = "trades"

    def _events(self, data: msgspec.Raw, received_ns: int) -> Sequence[FeedEvent]:
        rows = _TRADES.decode(data)
        if not rows and self._just_subscribed:
            # An empty snapshot names no market, so it belongs to the last one acknowledged.
            self._just_subscribed.popitem()
        if not rows:
            return ()
        coin = rows[0].coin
        if (scale := self._scales.get(coin)) is None:
            return ()
        if any(row.coin != coin for row in rows):
            raise ValueError("expected the trades of one market in a message")
        trades = [
            make_unnumbered(
                scale,
                f"{row.time}-{row.tid}",
                ticks_ns(row.time),
                price=row.px,
                amount=row.sz,
                taker_buy=side_of(row.side, "B", "A"),
                exchange_id=str(row.tid),
                received_ns=received_ns,
            )
            for row in rows
        ]
        return (Trades(scale.ticker, trades, self._just_subscribed.pop(coin, False)),)


class HyperliquidBooks(HyperliquidProtocol):
    """Reads books. Every message is a snapshot of 20 levels, which replaces the book."""

    channel = "l2Book"
    depth = 20

    def __init__(self) -> None:
        super().__init__()
        self._newest_ms: dict[str, int] = {}

    def _events(self, data: msgspec.Raw, received_ns: int) -> Sequence[FeedEvent]:
        row = _BOOKS.decode(data)
        if (scale := self._scales.get(row.coin)) is None:
            return ()
        # Drop a snapshot that is slightly older than the previous one; only the timestamp shows that it is out of
        # order. Accept a much older one, because the previous timestamp must then have been wrong.
        if 0 < self._newest_ms.get(row.coin, 0) - row.time <= _LATE_MAX_MS:
            return ()
        self._newest_ms[row.coin] = row.time
        bids, asks = map(bytes, row.levels)
        return (BookChange(scale.ticker, bids, asks, ticks_ns(row.time), received_ns, True, depth=self.depth),)


class HyperliquidFastBooks(HyperliquidBooks):
    """Reads books of five levels, which are sent every 0.5 s instead of every 5 s."""

    options: ClassVar[Mapping[str, bool]] = {"fast": True}
    depth = 5


class HyperliquidQuotes(HyperliquidProtocol):
    """Quotes. An empty side is null."""

    channel = "bbo"

    def _events(self, data: msgspec.Raw, received_ns: int) -> Sequence[FeedEvent]:
        row = _BEST.decode(data)
        if (scale := self._scales.get(row.coin)) is None:
            return ()
        bid, ask = (None if level is None else (bytes(level.px), bytes(level.sz)) for level in row.bbo)
        quote = make_quote(scale, bid, ask, time_ns=ticks_ns(row.time), received_ns=received_ns)
        return (Messages(scale.ticker, (quote,)),)
