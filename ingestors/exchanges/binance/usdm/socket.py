"""Binance USD-M's streams. Books and quotes are below ``/public``, and all others below ``/market``."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, ClassVar, Literal

import msgspec

from ingestors.engine.values import Listing
from ingestors.exchanges.binance.books import NonTradeStreamProtocol
from ingestors.exchanges.binance.socket import LIMITS, BinanceProtocol
from ingestors.exchanges.derivatives import make_derivative, make_liquidation
from ingestors.exchanges.quotes import make_quote
from ingestors.exchanges.trade_parsing import BAD, UNREADABLE, Scale, SequenceNumber, ticks_ns
from ingestors.feeds.engine.values import BookChange, FeedEvent, LiveLimits, Messages
from relay.model.periods import SECOND_NS

__all__ = ["UsdmBooks", "UsdmFastBooks", "UsdmLiquidations", "UsdmMarks", "UsdmQuotes", "UsdmTrades"]

_LIMITS = replace(LIMITS, silence_ns=200 * SECOND_NS, polls_per_minute=10)
"""USD-M's limits, which differ from spot's because it pings every three minutes and a trade poll weighs 20."""


class _Wrapped[T](msgspec.Struct, gc=False):
    data: T


class _Depth(msgspec.Struct, gc=False):
    s: str
    T: int
    u: SequenceNumber
    pu: SequenceNumber
    b: msgspec.Raw
    a: msgspec.Raw


class _Ticker(msgspec.Struct, gc=False):
    s: str
    T: int
    u: SequenceNumber
    b: msgspec.Raw
    B: msgspec.Raw
    a: msgspec.Raw
    A: msgspec.Raw


class _Mark(msgspec.Struct, gc=False):
    e: Literal["markPriceUpdate"]
    s: str
    E: int
    p: str
    i: str = ""
    r: str = ""
    T: int = 0


class _Order(msgspec.Struct, gc=False):
    s: str
    S: Literal["BUY", "SELL"]
    ap: str
    z: str
    T: int


class _ForceOrder(msgspec.Struct, gc=False):
    o: _Order

    @property
    def s(self) -> str:
        return self.o.s


class UsdmTrades(BinanceProtocol):
    """Aggregates, which never include the insurance fund's trades."""

    def __init__(self) -> None:
        super().__init__(stream="aggTrade")

    @property
    def limits(self) -> LiveLimits:
        return _LIMITS

    def endpoint(self, listings: Sequence[Listing]) -> str:  # noqa: ARG002 - the port's signature
        return "/market/stream"


class _UsdmStreamProtocol(NonTradeStreamProtocol):
    name: ClassVar[str]
    path: ClassVar[str] = "/market/stream"
    decoder: ClassVar[msgspec.json.Decoder[Any]]

    def __init__(self) -> None:
        super().__init__(stream=self.name)

    @property
    def limits(self) -> LiveLimits:
        return _LIMITS

    def endpoint(self, listings: Sequence[Listing]) -> str:  # noqa: ARG002 - the port's signature
        return self.path

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        try:
            event = self.decoder.decode(data).data
            scale = self._scales.get(event.s)
            return () if scale is None else (self._read(event, scale, received_ns),)
        except (*UNREADABLE, *BAD) as error:
            return self._declined(data, received_ns, error)

    def _read(self, event: Any, scale: Scale, received_ns: int) -> FeedEvent:
        raise NotImplementedError


class UsdmBooks(_UsdmStreamProtocol):
    """Book deltas. Each names its predecessor in ``pu``."""

    name = "depth@100ms"
    path = "/public/stream"
    decoder = msgspec.json.Decoder(_Wrapped[_Depth])

    def _read(self, event: _Depth, scale: Scale, received_ns: int) -> FeedEvent:
        bids = bytes(event.b)
        asks = bytes(event.a)
        time_ns = ticks_ns(event.T)
        return BookChange(scale.ticker, bids, asks, time_ns, received_ns, sequence=event.u, previous=event.pu)


class UsdmFastBooks(UsdmBooks):
    """Book deltas in real time instead of every 100 ms. Binance does not document this stream."""

    name = "depth@0ms"


class UsdmQuotes(_UsdmStreamProtocol):
    """Reads USD-M quotes, which have the exchange's time, unlike spot quotes."""

    name = "bookTicker"
    path = "/public/stream"
    decoder = msgspec.json.Decoder(_Wrapped[_Ticker])

    def _read(self, event: _Ticker, scale: Scale, received_ns: int) -> FeedEvent:
        bid = (bytes(event.b), bytes(event.B))
        ask = (bytes(event.a), bytes(event.A))
        quote = make_quote(scale, bid, ask, time_ns=ticks_ns(event.T), received_ns=received_ns, sequence=event.u)
        return Messages(scale.ticker, (quote,))


class UsdmMarks(_UsdmStreamProtocol):
    """Mark price, index price and funding, each second. A dated contract has no funding time."""

    name = "markPrice@1s"
    decoder = msgspec.json.Decoder(_Wrapped[_Mark])

    def _read(self, event: _Mark, scale: Scale, received_ns: int) -> FeedEvent:
        message = make_derivative(
            scale.ticker,
            time_ns=ticks_ns(event.E),
            received_ns=received_ns,
            mark_price=event.p,
            index_price=event.i,
            funding_rate=event.r if event.T else "",
            funding_time_ns=event.T and ticks_ns(event.T),
        )
        return Messages(scale.ticker, (message,))


class UsdmLiquidations(_UsdmStreamProtocol):
    """Liquidations, at most one a second. ``S`` is the side of the order that closed the position."""

    name = "forceOrder"
    decoder = msgspec.json.Decoder(_Wrapped[_ForceOrder])

    def _read(self, event: _ForceOrder, scale: Scale, received_ns: int) -> FeedEvent:
        order = event.o
        message = make_liquidation(
            scale.ticker,
            time_ns=ticks_ns(order.T),
            received_ns=received_ns,
            price=order.ap,
            amount=order.z,
            is_long=order.S == "SELL",
            is_sample=True,
        )
        return Messages(scale.ticker, (message,))
