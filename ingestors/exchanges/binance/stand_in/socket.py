"""Binance spot WebSocket streams: trades, books and quotes, raw or wrapped, with their control messages."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from typing import ClassVar

import msgspec

from ingestors.exchanges.binance.stand_in.books import BOOK_STREAMS, book_event
from ingestors.exchanges.binance.stand_in.payloads import AGGREGATE_OFFSET, PLACES
from ingestors.simulation.books.stream import BookStream
from ingestors.simulation.market_feed import MarketFeed, SocketSession
from ingestors.simulation.records import BookStep, SimulatedTrade
from ingestors.simulation.socket_values import CloseSession, Moment, Ping, SessionLimits, ToSend
from ingestors.simulation.trade_texts import number_writer
from relay.model.periods import MILLISECOND_NS, SECOND_NS

__all__ = ["BinanceSession"]

_KINDS = ("trade", "aggTrade")
_METHODS = "SUBSCRIBE, UNSUBSCRIBE, LIST_SUBSCRIPTIONS, SET_PROPERTY, GET_PROPERTY"
_POLICY = 1008
_GOING_AWAY = 1001


class BinanceSession(SocketSession):
    """One connection.

    A stream of an unknown symbol is accepted and stays silent, as at the real exchange.

    Args:
        feeds: by lower-case symbol.
        streams: the streams that the URL subscribes to.
        is_wrapped: whether each event is wrapped in ``{stream, data}``.
        unit_ns: the unit of timestamps; microseconds if the client requests them.
    """

    book_streams: ClassVar[tuple[str, ...]] = BOOK_STREAMS
    aggregate_offset: ClassVar[int] = AGGREGATE_OFFSET

    def __init__(
        self,
        feeds: Mapping[str, MarketFeed],
        *,
        limits: SessionLimits,
        streams: Sequence[str] = (),
        is_wrapped: bool = False,
        unit_ns: int = MILLISECOND_NS,
    ) -> None:
        self._feeds = feeds
        self._limits = limits
        self._url_streams = streams
        self._is_wrapped = is_wrapped
        self._unit_ns = unit_ns
        self._streams: dict[str, None] = {}
        self._arrivals: deque[int] = deque()
        self._opened_ns = 0
        self._pinged_ns = 0
        self._pong_pending_since_ns: int | None = None
        self._ping = b""

    def opened(self, moment: Moment) -> Sequence[ToSend]:
        """Subscribe to the streams named in the URL."""
        self._opened_ns = self._pinged_ns = moment.wall_ns
        if len(self._url_streams) > self._limits.binance_streams_max:
            return [CloseSession(_POLICY, "Too many streams")]
        self._subscribe(self._url_streams, moment)
        return []

    def received(self, text: bytes, moment: Moment) -> Sequence[ToSend]:
        """Answer a control message."""
        return self._enforce_message_rate(moment) or [self._handle_control_message(text, moment)]

    def ponged(self, payload: bytes, moment: Moment) -> Sequence[ToSend]:
        """Accept a pong that repeats the last ping. Unsolicited pongs count as messages too."""
        if payload == self._ping:
            self._pong_pending_since_ns = None
        return self._enforce_message_rate(moment)

    def pinged(self, moment: Moment) -> Sequence[ToSend]:
        """Count a ping against the message rate limit."""
        return self._enforce_message_rate(moment)

    def turned(self, moment: Moment) -> Sequence[ToSend]:
        """Return the next ping, or close a connection that is too old or does not answer."""
        limits = self._limits
        wall_ns = moment.wall_ns
        if wall_ns - self._opened_ns >= limits.life_ms * MILLISECOND_NS:
            return [CloseSession(_GOING_AWAY, "24 hours are over")]
        waits = self._pong_pending_since_ns
        if waits is not None and wall_ns - waits >= limits.pong_within_ms * MILLISECOND_NS:
            return [CloseSession(_POLICY, "Pong timeout")]
        if wall_ns - self._pinged_ns < limits.ping_ms * MILLISECOND_NS:
            return []
        self._pinged_ns = wall_ns
        self._ping = str(wall_ns // MILLISECOND_NS).encode()
        if waits is None:
            self._pong_pending_since_ns = wall_ns
        return [Ping(self._ping)]

    def traded(self, feed: MarketFeed, trades: Sequence[SimulatedTrade], moment: Moment) -> Sequence[bytes]:
        """Return an event for each trade and subscribed stream."""
        low = feed.name.lower()
        texts: list[bytes] = []
        for kind in _KINDS:
            stream = f"{low}@{kind}"
            if stream in self._streams:
                texts += self._encode_trade_events(feed, trades, stream, moment)
        return texts

    def snapshot(self, feed: MarketFeed, trades: Sequence[SimulatedTrade], moment: Moment) -> Sequence[bytes]:
        """Return the trades as ordinary events, because Binance has no trade snapshots."""
        return self.traded(feed, trades, moment)

    def booked(self, stream: BookStream, step: BookStep, moment: Moment) -> Sequence[bytes]:  # noqa: ARG002
        """Return an event for each subscribed stream."""
        texts = []
        for kind in self.book_streams:
            name = f"{stream.name.lower()}@{kind}"
            if name in self._streams and (event := book_event(kind, stream, step, unit_ns=self._unit_ns)):
                texts.append((f'{{"stream":"{name}","data":{event}}}' if self._is_wrapped else event).encode())
        return texts

    def notice(self, kind: str, moment: Moment) -> Sequence[bytes]:
        """Return ``serverShutdown``."""
        if kind != "shutdown":
            return []
        event = {"e": "serverShutdown", "E": moment.now_ns // self._unit_ns}
        return [msgspec.json.encode({"stream": "!serverShutdown", "data": event} if self._is_wrapped else event)]

    def has_stream(self, name: str) -> bool:
        """Return whether a stream is subscribed."""
        return name in self._streams

    def left(self) -> None:
        """Unsubscribe from every market."""
        for feed in self._feeds.values():
            feed.leave(self)
            feed.book.leave(self)

    def _encode_trade_events(
        self, feed: MarketFeed, trades: Sequence[SimulatedTrade], stream: str, moment: Moment
    ) -> list[bytes]:
        listing = feed.source.listing
        unit_ns = self._unit_ns
        price = number_writer(listing.price_decimals, PLACES)
        size = number_writer(listing.size_decimals, PLACES)
        is_trade = stream.endswith("@trade")
        head = f'{{"e":"{"trade" if is_trade else "aggTrade"}","E":{moment.now_ns // unit_ns},"s":"{feed.name}",'
        head += '"t":' if is_trade else '"a":'
        tail = '"M":true}'
        if self._is_wrapped:
            head = f'{{"stream":"{stream}","data":{head}'
            tail = f"{tail}}}"
        texts = []
        for trade in trades:
            number = trade.trade_id if is_trade else trade.trade_id + self.aggregate_offset
            own = "" if is_trade else f'"f":{trade.trade_id},"l":{trade.trade_id},'
            maker = "false" if trade.taker_buy else "true"
            texts.append(
                f'{head}{number},"p":"{price(trade.price_units)}","q":"{size(trade.size_units)}",'
                f'{own}"T":{trade.time_ns // unit_ns},"m":{maker},{tail}'.encode()
            )
        return texts

    def _enforce_message_rate(self, moment: Moment) -> list[ToSend]:
        arrivals = self._arrivals
        arrivals.append(moment.wall_ns)
        while arrivals[0] <= moment.wall_ns - SECOND_NS:
            arrivals.popleft()
        return (
            [CloseSession(_POLICY, "Too many requests")]
            if len(arrivals) > self._limits.binance_messages_per_second
            else []
        )

    def _handle_control_message(self, text: bytes, moment: Moment) -> ToSend:
        try:
            asked = msgspec.json.decode(text)
        except msgspec.DecodeError:
            return _encode_error(3, "Invalid JSON: expected value at line 1 column 1", None)
        wrong = _request_error(asked)
        if wrong is not None:
            return _encode_error(*wrong)
        number = asked.get("id")
        method = asked["method"]
        streams = asked.get("params")
        if method == "LIST_SUBSCRIPTIONS":
            return msgspec.json.encode({"result": list(self._streams), "id": number})
        if method == "UNSUBSCRIBE":
            self._unsubscribe(streams)
        elif len({*self._streams, *streams}) > self._limits.binance_streams_max:
            return CloseSession(_POLICY, "Too many streams")
        else:
            self._subscribe(streams, moment)
        return msgspec.json.encode({"result": None, "id": number})

    def _subscribe(self, streams: Sequence[str], moment: Moment) -> None:
        for name in streams:
            self._streams[name] = None
            feed = self._feeds.get(name.partition("@")[0])
            if feed is not None and name.partition("@")[2] in _KINDS:
                feed.join(self, now_ns=moment.now_ns)
            elif feed is not None and name.partition("@")[2] in self.book_streams:
                feed.book.join(self, now_ns=moment.now_ns)

    def _unsubscribe(self, streams: Sequence[str]) -> None:
        for name in streams:
            self._streams.pop(name, None)
            symbol = name.partition("@")[0]
            feed = self._feeds.get(symbol)
            if feed is not None and not any(f"{symbol}@{kind}" in self._streams for kind in _KINDS):
                feed.leave(self)
            if feed is not None and not any(f"{symbol}@{kind}" in self._streams for kind in self.book_streams):
                feed.book.leave(self)


def _request_error(asked: object) -> tuple[int, str, int | None] | None:
    """Return the error code and text for an invalid control message, or None."""
    if not isinstance(asked, dict):
        return 2, "Invalid request: property name must be a string", None
    number = asked.get("id")
    method = asked.get("method")
    streams = asked.get("params")
    if number is not None and (isinstance(number, bool) or not isinstance(number, int) or number < 0):
        return 2, "Invalid request: request ID must be an unsigned integer", None
    if method not in ("SUBSCRIBE", "UNSUBSCRIBE", "LIST_SUBSCRIPTIONS"):
        return 2, f"Invalid request: unknown variant {method}, expected one of {_METHODS}", number
    if method != "LIST_SUBSCRIPTIONS":
        if not isinstance(streams, list) or not all(isinstance(name, str) for name in streams):
            return 1, "Invalid value type: expected a list of stream names", number
        if not all("@" in name and " " not in name for name in streams):
            return 2, "Invalid request: invalid stream", number
    return None


def _encode_error(code: int, text: str, number: int | None) -> bytes:
    return msgspec.json.encode({"error": {"code": code, "msg": text}, "id": number})
