"""Bybit WebSocket v5: ``publicTrade`` and ``orderbook``. Spot, linear and inverse markets have a path each."""

from __future__ import annotations

import re
from abc import abstractmethod
from collections.abc import Sequence
from typing import ClassVar

import msgspec

from ingestors.engine.values import Listing
from ingestors.exchanges.channels import ChannelProtocol, side_of
from ingestors.exchanges.quotes import make_quote
from ingestors.exchanges.trade_parsing import Scale, SequenceNumber, make_unnumbered, ticks_ns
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

__all__ = ["BybitBooks", "BybitFastBooks", "BybitMessage", "BybitProtocol", "BybitQuotes", "BybitTrades"]

_TOPICS_PER_MESSAGE = 10
_NAMED_TOPIC = re.compile(r"(?:topic:|\[)[\w.]*\.([\w-]+)")


class BybitMessage(msgspec.Struct, gc=False):
    """Any message, with its data still as JSON."""

    topic: str = ""
    type: str = ""
    ts: int = 0
    cts: int = 0
    data: msgspec.Raw = msgspec.Raw()
    op: str = ""
    req_id: str = ""
    success: bool = False
    ret_msg: str = ""


class _Trade(msgspec.Struct, gc=False):
    i: str
    time: int = msgspec.field(name="T")
    p: str
    v: str
    side: str = msgspec.field(name="S")
    seq: SequenceNumber | None = None
    is_block: bool | None = msgspec.field(name="BT", default=None)


class _Book(msgspec.Struct, gc=False):
    b: msgspec.Raw
    a: msgspec.Raw
    u: SequenceNumber


class _Best(msgspec.Struct, gc=False):
    b: list[tuple[msgspec.Raw, msgspec.Raw]]
    a: list[tuple[msgspec.Raw, msgspec.Raw]]
    u: SequenceNumber


_MESSAGES = msgspec.json.Decoder(BybitMessage)
_TRADES = msgspec.json.Decoder(list[_Trade])
_BOOKS = msgspec.json.Decoder(_Book)
_BEST = msgspec.json.Decoder(_Best)


class BybitProtocol(ChannelProtocol):
    """The base protocol for a connection that subscribes to one topic for many markets of one category."""

    limits = LiveLimits(
        tickers_max=200,
        books_max=100,
        messages_per_second_max=10,
        connects_max=500,
        connects_window_ns=300 * SECOND_NS,
        silence_ns=45 * SECOND_NS,
    )
    ping = b'{"op":"ping"}'
    ping_ns = 20 * SECOND_NS
    symbol_pattern = re.compile(rb'"topic":"[\w.]*\.([^".]*)"')
    topic: ClassVar[str]

    def __init__(self, category: str = "spot") -> None:
        super().__init__()
        self._category = category
        self._request_id = 0
        self._pending_requests: dict[str, Sequence[str]] = {}

    def endpoint(self, listings: Sequence[Listing]) -> str:  # noqa: ARG002 - the port's signature
        return f"/{self._category}"

    def _requests(self, action: str, symbols: Sequence[str]) -> list[bytes]:
        texts = []
        for at in range(0, len(symbols), _TOPICS_PER_MESSAGE):
            self._request_id += 1
            page = symbols[at : at + _TOPICS_PER_MESSAGE]
            if action == "subscribe":
                self._pending_requests[str(self._request_id)] = page
            topics = [f"{self.topic}.{symbol}" for symbol in page]
            texts.append(msgspec.json.encode({"req_id": str(self._request_id), "op": action, "args": topics}))
        return texts

    def _read(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        message = _MESSAGES.decode(data)
        if not message.topic:
            return self._on_subscribe_ack(message) if message.op == "subscribe" else ()
        topic, _, symbol = message.topic.rpartition(".")
        scale = self._scales.get(symbol) if topic == self.topic else None
        return () if scale is None else self._parse_events(scale, message, received_ns)

    def _on_subscribe_ack(self, message: BybitMessage) -> Sequence[FeedEvent]:
        asked = [
            self._scales[symbol] for symbol in self._pending_requests.pop(message.req_id, ()) if symbol in self._scales
        ]
        if message.success:
            return [Subscribed(scale.ticker) for scale in asked]
        text = f"Bybit refused the subscription: {message.ret_msg}"
        match = _NAMED_TOPIC.search(message.ret_msg)
        events: list[FeedEvent] = []
        if match is not None and (named := self._scales.get(match[1])) is not None:
            is_known = "already subscribed" in message.ret_msg
            events = [Subscribed(named.ticker) if is_known else Refused(named.ticker, ErrorCode.UNKNOWN_SYMBOL, text)]
        # One bad topic fails the whole request, so the others are asked for again.
        return [*events, RequestRejected(text)] if len(asked) > len(events) else events

    @abstractmethod
    def _parse_events(self, scale: Scale, message: BybitMessage, received_ns: int) -> Sequence[FeedEvent]:
        """Read a message of the topic."""


class BybitTrades(BybitProtocol):
    """Trades. Every message has the type ``snapshot``, but none repeats a trade."""

    topic = "publicTrade"

    def _parse_events(self, scale: Scale, message: BybitMessage, received_ns: int) -> Sequence[FeedEvent]:
        trades = [
            make_unnumbered(
                scale,
                row.i,
                ticks_ns(row.time),
                price=row.p,
                amount=row.v,
                taker_buy=side_of(row.side, "Buy", "Sell"),
                received_ns=received_ns,
                sequence=row.seq,
                is_block=row.is_block,
            )
            for row in _TRADES.decode(message.data)
        ]
        return (Trades(scale.ticker, trades),) if trades else ()


class BybitBooks(BybitProtocol):
    """Reads books of 200 levels. ``u`` is the message's sequence number, and a snapshot may arrive at any time."""

    topic = "orderbook.200"
    depth = 200

    def _parse_events(self, scale: Scale, message: BybitMessage, received_ns: int) -> Sequence[FeedEvent]:
        row = _BOOKS.decode(message.data)
        is_snapshot = message.type == "snapshot"
        time_ns = ticks_ns(message.cts or message.ts)
        previous = None if is_snapshot else row.u - 1
        return (
            BookChange(
                scale.ticker,
                bytes(row.b),
                bytes(row.a),
                time_ns,
                received_ns,
                is_snapshot,
                row.u,
                previous,
                depth=self.depth,
            ),
        )


class BybitFastBooks(BybitBooks):
    """Reads books of 50 levels, which are sent every 20 ms."""

    topic = "orderbook.50"
    depth = 50


class BybitQuotes(BybitProtocol):
    """Reads quotes. Each message is a snapshot; an unchanged one is repeated after 3 s with the same ``u``."""

    topic = "orderbook.1"

    def _parse_events(self, scale: Scale, message: BybitMessage, received_ns: int) -> Sequence[FeedEvent]:
        if message.type != "snapshot":
            raise ValueError(f"expected a snapshot of the best levels, got {message.type[:20]!r}")
        row = _BEST.decode(message.data)
        time_ns = ticks_ns(message.cts or message.ts)
        bid, ask = ((bytes(side[0][0]), bytes(side[0][1])) if side else None for side in (row.b, row.a))
        quote = make_quote(scale, bid, ask, time_ns=time_ns, received_ns=received_ns, sequence=row.u)
        return (Messages(scale.ticker, (quote,)),)
