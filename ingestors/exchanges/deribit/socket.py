"""Deribit's JSON-RPC subscriptions: ``trades``, ``book`` and ``quote``. Numbers are parsed as text, not as floats."""

from __future__ import annotations

import re
from abc import abstractmethod
from collections.abc import Sequence
from typing import ClassVar

import msgspec

from ingestors.exchanges.channels import ChannelProtocol, side_of
from ingestors.exchanges.quotes import make_quote
from ingestors.exchanges.trade_parsing import Scale, SequenceNumber, make_trade, ticks_ns
from ingestors.feeds.engine.values import (
    BookChange,
    FeedEvent,
    LiveLimits,
    Messages,
    Refused,
    RequestRejected,
    Subscribed,
    Trades,
)
from relay.model.periods import SECOND_NS
from relay.protocol.codes import ErrorCode

__all__ = ["DeribitBooks", "DeribitProtocol", "DeribitQuotes", "DeribitTrades"]

_SYMBOLS_PER_MESSAGE = 100
_NULL = msgspec.Raw(b"null")


class _Notification(msgspec.Struct, gc=False):
    channel: str = ""
    data: msgspec.Raw = msgspec.Raw()


class _Error(msgspec.Struct):
    code: int = 0
    message: str = ""


class _Message(msgspec.Struct, gc=False):
    params: _Notification | None = None
    id: int | None = None
    result: msgspec.Raw = msgspec.Raw()
    error: _Error | None = None


class _Trade(msgspec.Struct, gc=False):
    trade_seq: int
    timestamp: int
    price: msgspec.Raw
    amount: msgspec.Raw
    direction: str
    block_trade_id: str | int | None = None


class _Book(msgspec.Struct, gc=False):
    timestamp: int
    change_id: SequenceNumber
    bids: msgspec.Raw
    asks: msgspec.Raw
    type: str
    prev_change_id: SequenceNumber | None = None


class _Quote(msgspec.Struct, gc=False):
    timestamp: int
    best_bid_price: msgspec.Raw = _NULL
    best_bid_amount: msgspec.Raw = _NULL
    best_ask_price: msgspec.Raw = _NULL
    best_ask_amount: msgspec.Raw = _NULL


_MESSAGES = msgspec.json.Decoder(_Message)
_CHANNELS = msgspec.json.Decoder(list[str])
_TRADES = msgspec.json.Decoder(list[_Trade])
_BOOKS = msgspec.json.Decoder(_Book)
_QUOTES = msgspec.json.Decoder(_Quote)


class DeribitProtocol(ChannelProtocol):
    """Subscribes to one channel for many markets, at 100 ms because the interval ``raw`` needs an API key."""

    limits = LiveLimits(
        tickers_max=200,
        books_max=32,
        connections_max=32,
        messages_per_second_max=3,
        connects_max=30,
        connects_window_ns=60 * SECOND_NS,
        silence_ns=30 * SECOND_NS,
    )
    ping = b'{"jsonrpc":"2.0","id":0,"method":"public/test","params":{}}'
    ping_ns = 10 * SECOND_NS
    symbol_pattern = re.compile(rb'"channel":"\w+\.([^".]*)[".]')
    channel: ClassVar[str]
    interval: ClassVar[str] = ".100ms"

    def __init__(self) -> None:
        super().__init__()
        self._request_id = 0
        self._subscribing: dict[int | None, Sequence[str]] = {}

    def _requests(self, action: str, symbols: Sequence[str]) -> list[bytes]:
        texts = []
        for at in range(0, len(symbols), _SYMBOLS_PER_MESSAGE):
            self._request_id += 1
            channels = [f"{self.channel}.{symbol}{self.interval}" for symbol in symbols[at : at + _SYMBOLS_PER_MESSAGE]]
            if action == "subscribe":
                self._subscribing[self._request_id] = channels
            request = {"jsonrpc": "2.0", "id": self._request_id, "method": f"public/{action}"}
            texts.append(msgspec.json.encode(request | {"params": {"channels": channels}}))
        return texts

    def _read(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        message = _MESSAGES.decode(data)
        if message.params is not None:
            scale = self._scale_of(message.params.channel)
            return () if scale is None else self._events(scale, message.params.data, received_ns)
        if message.error is not None:
            self._subscribing.pop(message.id, None)
            return (RequestRejected(f"Deribit refused a request: {message.error.code} {message.error.message}"),)
        if message.id not in self._subscribing:
            return ()
        # The result leaves out the channels that do not exist.
        served = set(_CHANNELS.decode(message.result))
        events: list[FeedEvent] = []
        for channel in self._subscribing.pop(message.id):
            if (scale := self._scale_of(channel)) is None:
                continue
            if channel in served:
                events.append(Subscribed(scale.ticker))
            else:
                events.append(Refused(scale.ticker, ErrorCode.NOT_IMPLEMENTED, f"Deribit has no channel {channel}"))
        return events

    def _scale_of(self, channel: str) -> Scale | None:
        name, _, rest = channel.partition(".")
        return self._scales.get(rest.partition(".")[0]) if name == self.channel else None

    @abstractmethod
    def _events(self, scale: Scale, data: msgspec.Raw, received_ns: int) -> Sequence[FeedEvent]:
        """Read a notification of the channel."""


class DeribitTrades(DeribitProtocol):
    """Reads trades. ``trade_seq`` is consecutive per instrument, whereas ``trade_id`` spans a whole currency."""

    channel = "trades"

    def _events(self, scale: Scale, data: msgspec.Raw, received_ns: int) -> Sequence[FeedEvent]:
        trades = [
            make_trade(
                scale,
                row.trade_seq,
                ticks_ns(row.timestamp),
                price=str(row.price, "ascii"),
                amount=str(row.amount, "ascii"),
                taker_buy=side_of(row.direction, "buy", "sell"),
                is_block=True if row.block_trade_id else None,
                received_ns=received_ns,
            )
            for row in _TRADES.decode(data)
        ]
        return (Trades(scale.ticker, trades),) if trades else ()


class DeribitBooks(DeribitProtocol):
    """Reads books at full depth."""

    channel = "book"

    def _events(self, scale: Scale, data: msgspec.Raw, received_ns: int) -> Sequence[FeedEvent]:
        row = _BOOKS.decode(data)
        is_snapshot = row.type == "snapshot"
        if not is_snapshot and row.prev_change_id is None:
            raise ValueError("expected prev_change_id in a change")
        bids = bytes(row.bids)
        asks = bytes(row.asks)
        time_ns = ticks_ns(row.timestamp)
        previous = None if is_snapshot else row.prev_change_id
        return (BookChange(scale.ticker, bids, asks, time_ns, received_ns, is_snapshot, row.change_id, previous),)


class DeribitQuotes(DeribitProtocol):
    """Quotes. An empty side has the price null or 0."""

    channel = "quote"
    interval = ""

    def _events(self, scale: Scale, data: msgspec.Raw, received_ns: int) -> Sequence[FeedEvent]:
        row = _QUOTES.decode(data)
        bid, ask = (
            None if bytes(price) in (b"null", b"0", b"0.0") else (bytes(price), bytes(amount))
            for price, amount in ((row.best_bid_price, row.best_bid_amount), (row.best_ask_price, row.best_ask_amount))
        )
        quote = make_quote(scale, bid, ask, time_ns=ticks_ns(row.timestamp), received_ns=received_ns)
        return (Messages(scale.ticker, (quote,)),)
