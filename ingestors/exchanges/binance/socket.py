"""Binance spot streams: ``@trade``, or ``@aggTrade`` with the ids of aggregates, combined, times in microseconds."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

import msgspec

from ingestors.engine.values import Listing
from ingestors.exchanges.trade_parsing import BAD, UNREADABLE, Scale, excerpt, is_rate_error, make_trade, ticks_ns
from ingestors.feeds.engine.values import (
    BadMessage,
    FeedEvent,
    Leave,
    LiveLimits,
    LostCause,
    Refused,
    RequestRejected,
    Subscribed,
    Trades,
)
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.protocol.codes import ErrorCode

__all__ = ["LIMITS", "BinanceProtocol", "BinanceStream"]

BinanceStream = Literal["trade", "aggTrade"]

LIMITS = LiveLimits(
    tickers_max=1_024,
    # Few books share a connection, because each needs a new snapshot when the connection is lost.
    books_max=100,
    # Binance allows five messages a second, including the replies to its pings.
    messages_per_second_max=3,
    connects_max=300,
    connects_window_ns=300 * SECOND_NS,
    # The exchange pings every twenty seconds.
    silence_ns=50 * SECOND_NS,
    lifetime_ns=24 * HOUR_NS,
)
_STREAMS_PER_MESSAGE = 100


class _Event(msgspec.Struct, gc=False):
    e: str = ""
    s: str = ""
    t: int = -1
    a: int = -1
    p: str = ""
    q: str = ""
    T: int = 0
    m: bool = False


class _Error(msgspec.Struct, gc=False):
    code: int = 0
    msg: str = ""


class _Message(msgspec.Struct):
    data: _Event | None = None
    id: int | None = None
    error: _Error | None = None
    code: int | None = None
    msg: str = ""
    e: str = ""


class _Head(msgspec.Struct):
    stream: str = ""


_MESSAGES = msgspec.json.Decoder(_Message)
_HEADS = msgspec.json.Decoder(_Head)


class BinanceProtocol:
    """Implements :class:`~ingestors.feeds.engine.connections.commands.LiveProtocol`.

    Args:
        stream: ``trade``, or ``aggTrade`` where single trades are unavailable. Subclasses read other streams.
    """

    def __init__(self, *, stream: str = "trade") -> None:
        self._stream = stream
        self._is_single = stream == "trade"
        self._scales: dict[str, Scale] = {}
        self._pending_requests: dict[int, tuple[Listing, ...]] = {}
        self._to_resubscribe: list[Listing] = []
        self._request_id = 0

    @property
    def limits(self) -> LiveLimits:
        return LIMITS

    def endpoint(self, listings: Sequence[Listing]) -> str:  # noqa: ARG002 - the port's signature
        """Return the stream's path.

        Streams are subscribed by message, because only those subscriptions are confirmed.
        """
        return "/stream?timeUnit=MICROSECOND"

    def subscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        for listing in listings:
            self._scales[listing.native_symbol] = Scale.of(listing)
        return self._subscription_requests("SUBSCRIBE", listings)

    def unsubscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        for listing in listings:
            self._scales.pop(listing.native_symbol, None)
        return self._subscription_requests("UNSUBSCRIBE", listings)

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        try:
            message = _MESSAGES.decode(data)
        except UNREADABLE as error:
            return self._bad_message_events(data, error)
        event = message.data
        if event is None:
            return self._on_control_message(message)
        if event.e != self._stream:
            return _planned_shutdown_events() if event.e == "serverShutdown" else ()
        scale = self._scales.get(event.s)
        if scale is None:
            return ()
        try:
            trade = make_trade(
                scale,
                event.t if self._is_single else event.a,
                ticks_ns(event.T),
                price=event.p,
                amount=event.q,
                # m says that the buyer was the maker, so the taker sold.
                taker_buy=not event.m,
                received_ns=received_ns,
            )
        except BAD as error:
            return (BadMessage(scale.ticker, f"{error}; {excerpt(data)}"),)
        return (Trades(scale.ticker, (trade,)),)

    def on_timer(self, now_ns: int) -> list[bytes]:  # noqa: ARG002 - the port's signature
        """Ask again, one by one, for the streams of a request that was refused as a whole."""
        again = self._to_resubscribe
        self._to_resubscribe = []
        return [text for listing in again for text in self._subscription_requests("SUBSCRIBE", (listing,))]

    def _subscription_requests(self, method: str, listings: Sequence[Listing]) -> list[bytes]:
        texts = []
        for begin in range(0, len(listings), _STREAMS_PER_MESSAGE):
            part = tuple(listings[begin : begin + _STREAMS_PER_MESSAGE])
            self._request_id += 1
            if method == "SUBSCRIBE":
                self._pending_requests[self._request_id] = part
            streams = [f"{listing.native_symbol.lower()}@{self._stream}" for listing in part]
            texts.append(msgspec.json.encode({"method": method, "params": streams, "id": self._request_id}))
        return texts

    def _on_control_message(self, message: _Message) -> Sequence[FeedEvent]:
        if message.e == "serverShutdown":
            return _planned_shutdown_events()
        listings = self._pending_requests.pop(message.id, ()) if message.id is not None else ()
        # The documentation has the error's fields at the top level; in practice they are nested under ``error``.
        error = message.error if message.code is None else _Error(message.code, message.msg)
        if error is None:
            return [Subscribed(str(listing.ticker)) for listing in listings]
        if message.id is None or is_rate_error(error.msg):
            return (RequestRejected(error.msg),)
        if len(listings) > 1:
            # The error does not name the invalid stream, so retry each stream separately.
            self._to_resubscribe += listings
            return ()
        text = f"Binance refused the stream: {error.code} {error.msg}"
        return [Refused(str(listing.ticker), ErrorCode.UNKNOWN_SYMBOL, text) for listing in listings]

    def _bad_message_events(self, data: bytes, error: Exception) -> Sequence[FeedEvent]:
        try:
            stream = _HEADS.decode(data).stream
        except UNREADABLE:
            return (BadMessage("", f"unreadable message: {error}; {excerpt(data)}"),)
        symbol, _, kind = stream.partition("@")
        scale = self._scales.get(symbol.upper())
        if stream and kind != self._stream:
            return ()
        return (BadMessage("" if scale is None else scale.ticker, f"unreadable trade: {error}; {excerpt(data)}"),)


def _planned_shutdown_events() -> Sequence[FeedEvent]:
    return (Leave(LostCause.DISCONNECT, "the exchange announced a planned stop", is_planned=True),)
