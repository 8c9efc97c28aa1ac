"""OKX WebSocket v5: ``trades-all``, ``books`` and ``bbo-tbt``. ``trades`` aggregates, so it is not used."""

from __future__ import annotations

import re
from abc import abstractmethod
from collections import deque
from collections.abc import Sequence
from typing import ClassVar

import msgspec

from ingestors.exchanges.channels import ChannelProtocol, side_of
from ingestors.exchanges.quotes import make_quote
from ingestors.exchanges.trade_parsing import Scale, SequenceNumber, make_trade, ticks_ns
from ingestors.feeds.engine.values import (
    BookChange,
    FeedEvent,
    Leave,
    LiveLimits,
    LostCause,
    Messages,
    Refused,
    RequestRejected,
    Subscribed,
    Trades,
)
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.protocol.codes import ErrorCode

__all__ = ["OkxBooks", "OkxMessage", "OkxProtocol", "OkxQuotes", "OkxTrades"]

_SYMBOLS_PER_MESSAGE = 100
_HOURLY_REQUESTS_MAX = 450
"""A connection is replaced after this many requests in an hour. OKX allows 480 subscribes and unsubscribes."""
_UNKNOWN_MARKET = re.compile(r"instId:([\w-]+)")


class _Argument(msgspec.Struct, gc=False, rename="camel"):
    channel: str = ""
    inst_id: str = ""
    inst_type: str = ""


class OkxMessage(msgspec.Struct, gc=False):
    """Any message, with its data still as JSON."""

    arg: _Argument | None = None
    data: msgspec.Raw = msgspec.Raw()
    action: str = ""
    event: str = ""
    code: str = ""
    msg: str = ""


class _Trade(msgspec.Struct, gc=False, rename="camel"):
    trade_id: int
    px: str
    sz: str
    side: str
    ts: int


class _Book(msgspec.Struct, gc=False, rename="camel"):
    bids: msgspec.Raw
    asks: msgspec.Raw
    ts: int
    seq_id: SequenceNumber | None = None
    prev_seq_id: int | None = None


class _Best(msgspec.Struct, gc=False, rename="camel"):
    bids: list[list[msgspec.Raw]]
    asks: list[list[msgspec.Raw]]
    ts: int
    seq_id: SequenceNumber | None = None


_MESSAGES = msgspec.json.Decoder(OkxMessage)
_TRADES = msgspec.json.Decoder(list[_Trade], strict=False)
_BOOKS = msgspec.json.Decoder(list[_Book], strict=False)
_BEST = msgspec.json.Decoder(list[_Best], strict=False)


class OkxProtocol(ChannelProtocol):
    """The base protocol for a connection that subscribes to one channel for many markets."""

    limits = LiveLimits(
        tickers_max=200,
        # OKX's page "Order book channel" recommends fewer than 30 books of this depth per connection.
        books_max=29,
        messages_per_second_max=3,
        connects_max=3,
        connects_window_ns=SECOND_NS,
        silence_ns=30 * SECOND_NS,
    )
    ping = b"ping"
    ping_ns = 10 * SECOND_NS
    symbol_pattern = re.compile(rb'"instId":"([^"]*)"')
    channel: ClassVar[str]

    def __init__(self) -> None:
        super().__init__()
        self._request_times_ns: deque[int] = deque()
        self._now_ns = 0

    def on_timer(self, now_ns: int) -> list[bytes]:
        self._now_ns = now_ns
        while self._request_times_ns and 0 < self._request_times_ns[0] < now_ns - HOUR_NS:
            self._request_times_ns.popleft()
        return super().on_timer(now_ns)

    def _arguments(self, symbol: str) -> list[dict[str, str]]:
        return [{"channel": self.channel, "instId": symbol}]

    def _requests(self, action: str, symbols: Sequence[str]) -> list[bytes]:
        arguments = [argument for symbol in symbols for argument in self._arguments(symbol)]
        pages = [arguments[at : at + _SYMBOLS_PER_MESSAGE] for at in range(0, len(arguments), _SYMBOLS_PER_MESSAGE)]
        self._request_times_ns.extend([max(self._now_ns, 1)] * len(pages))
        return [msgspec.json.encode({"op": action, "args": page}) for page in pages]

    def _read(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        if data == b"pong":
            return ()
        message = _MESSAGES.decode(data)
        if message.event or message.arg is None:
            return self._on_event(message)
        return self._on_data(message.arg.channel, message.arg.inst_id, message, received_ns)

    def _on_data(self, channel: str, symbol: str, message: OkxMessage, received_ns: int) -> Sequence[FeedEvent]:
        scale = self._scales.get(symbol) if channel == self.channel else None
        return () if scale is None else self._events(scale, message, received_ns)

    @abstractmethod
    def _events(self, scale: Scale, message: OkxMessage, received_ns: int) -> Sequence[FeedEvent]:
        """Read a message of the channel."""

    def _symbols_of(self, name: str) -> list[str]:
        """Return the subscribed markets that are affected if OKX refuses the instrument ``name``."""
        return [name] if name in self._scales else []

    def _on_event(self, message: OkxMessage) -> Sequence[FeedEvent]:
        if message.event == "notice":
            return (Leave(LostCause.DISCONNECT, f"OKX: {message.msg}", is_planned=True),)
        if message.event == "error":
            match = _UNKNOWN_MARKET.search(message.msg) if message.code == "60018" else None
            text = f"OKX refused the subscription: {message.code} {message.msg}"
            scales = [self._scales[symbol] for symbol in self._symbols_of(match[1])] if match else []
            refusals = [Refused(scale.ticker, ErrorCode.UNKNOWN_SYMBOL, text) for scale in scales]
            return refusals or (RequestRejected(text),)
        events: list[FeedEvent] = []
        is_ours = message.event == "subscribe" and message.arg is not None and message.arg.channel == self.channel
        if is_ours and message.arg is not None and (scale := self._scales.get(message.arg.inst_id)):
            events.append(Subscribed(scale.ticker))
        if len(self._request_times_ns) >= _HOURLY_REQUESTS_MAX:
            events.append(Leave(LostCause.DISCONNECT, "the connection's requests are used up", is_planned=True))
        return events


class OkxTrades(OkxProtocol):
    """Single trades with consecutive ids."""

    channel = "trades-all"

    def _events(self, scale: Scale, message: OkxMessage, received_ns: int) -> Sequence[FeedEvent]:
        trades = [
            make_trade(
                scale,
                row.trade_id,
                ticks_ns(row.ts),
                price=row.px,
                amount=row.sz,
                taker_buy=side_of(row.side, "buy", "sell"),
                received_ns=received_ns,
            )
            for row in _TRADES.decode(message.data)
        ]
        return (Trades(scale.ticker, trades),) if trades else ()


class OkxBooks(OkxProtocol):
    """Reads books of 400 levels. ``checksum`` is always 0; ``prevSeqId`` links updates, even if ``seqId`` decreases."""

    channel = "books"
    needs_sequence = True

    def _events(self, scale: Scale, message: OkxMessage, received_ns: int) -> Sequence[FeedEvent]:
        is_snapshot = message.action == "snapshot"
        rows = _BOOKS.decode(message.data)
        if self.needs_sequence and any(row.seq_id is None or row.prev_seq_id is None for row in rows):
            raise ValueError("expected seqId and prevSeqId")
        return [
            BookChange(
                scale.ticker,
                bytes(row.bids),
                bytes(row.asks),
                ticks_ns(row.ts),
                received_ns,
                is_snapshot,
                row.seq_id,
                None if is_snapshot else row.prev_seq_id,
                depth=400,
            )
            for row in rows
        ]


class OkxQuotes(OkxProtocol):
    """Reads quotes, which are sent at most every 10 ms."""

    channel = "bbo-tbt"

    def _events(self, scale: Scale, message: OkxMessage, received_ns: int) -> Sequence[FeedEvent]:
        quotes = []
        for row in _BEST.decode(message.data):
            bid, ask = ((bytes(side[0][0]), bytes(side[0][1])) if side else None for side in (row.bids, row.asks))
            time_ns = ticks_ns(row.ts)
            quotes.append(make_quote(scale, bid, ask, time_ns=time_ns, received_ns=received_ns, sequence=row.seq_id))
        return (Messages(scale.ticker, quotes),)
