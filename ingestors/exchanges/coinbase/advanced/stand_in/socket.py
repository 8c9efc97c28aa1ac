"""Coinbase Advanced Trade WebSocket: ``market_trades`` newest first with the maker's side, ``level2``, ``heartbeats``.

``sequence_num`` numbers all messages of the connection, across channels.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from ingestors.simulation.books.stream import BookStream, level_texts
from ingestors.simulation.market_feed import MarketFeed
from ingestors.simulation.plain_session import PlainSession
from ingestors.simulation.records import BookStep, SimulatedTrade
from ingestors.simulation.socket_values import CloseSession, Moment, SessionLimits, ToSend
from ingestors.simulation.trade_texts import iso_microseconds, iso_texts, number_writer
from relay.model.periods import MILLISECOND_NS, SECOND_NS
from relay.model.times import format_ns

__all__ = ["CoinbaseAdvancedSession"]

_TRADES = "market_trades"
_BOOKS = "level2"
_HEARTBEATS = "heartbeats"
_BOOKS_MAX = 30
_MESSAGE_TRADES_MAX = 100


class CoinbaseAdvancedSession(PlainSession):
    """One connection.

    Args:
        feeds: by product id.
    """

    def __init__(self, feeds: Mapping[str, MarketFeed], *, limits: SessionLimits) -> None:
        super().__init__(feeds, limits=limits)
        self._products: dict[str, None] = {}
        self._books: dict[str, None] = {}
        self._heartbeats = 0
        self._wants_heartbeats = False
        self._has_subscribed = False
        self._opened_ns = self._sent_ns = self._heartbeat_ns = 0
        self._sequence = 0

    def opened(self, moment: Moment) -> Sequence[ToSend]:
        """Send nothing: the client has five seconds to subscribe."""
        self._opened_ns = self._sent_ns = moment.wall_ns
        return ()

    def received(self, text: bytes, moment: Moment) -> Sequence[ToSend]:
        """Answer with snapshots and ``subscriptions``, or with ``error``."""
        try:
            asked = msgspec.json.decode(text)
        except msgspec.DecodeError:
            return [_encode_error("failure to parse message")]
        if not isinstance(asked, dict) or asked.get("type") not in ("subscribe", "unsubscribe"):
            return [_encode_error("type is required and must be subscribe or unsubscribe")]
        channel = asked.get("channel")
        products = asked.get("product_ids") or []
        if channel not in (_TRADES, _BOOKS, _HEARTBEATS) or not isinstance(products, list):
            return [_encode_error(f"channel {channel} is not supported")]
        unknown = [name for name in products if not self._is_known(name, moment)]
        if unknown or (channel != _HEARTBEATS and not products):
            return [
                _encode_error(
                    f"{', '.join(map(str, unknown))} is not a valid product_id" if unknown else "no product_ids"
                )
            ]
        if asked["type"] == "unsubscribe":
            return self._unsubscribe(channel, products, moment)
        self._has_subscribed = True
        self._sent_ns = moment.wall_ns
        return self._subscribe(channel, products, moment)

    def turned(self, moment: Moment) -> Sequence[ToSend]:
        """Return a heartbeat every second, or close a connection that is idle or has not subscribed in time."""
        wall_ns = moment.wall_ns
        if not self._has_subscribed:
            late = wall_ns - self._opened_ns >= self._limits.subscribe_within_ms * MILLISECOND_NS
            return [CloseSession(1000, "subscribe timeout")] if late else ()
        if not self._wants_heartbeats:
            idle = wall_ns - self._sent_ns >= self._limits.idle_ms * MILLISECOND_NS
            return [CloseSession(1000, "idle")] if idle else ()
        if wall_ns - self._heartbeat_ns < self._limits.heartbeat_ms * MILLISECOND_NS:
            return ()
        self._heartbeat_ns = wall_ns
        self._heartbeats += 1
        event = {"current_time": _format_go_time(moment.now_ns), "heartbeat_counter": str(self._heartbeats)}
        return [self._encode_message(_HEARTBEATS, [event], moment)]

    def traded(self, feed: MarketFeed, trades: Sequence[SimulatedTrade], moment: Moment) -> Sequence[bytes]:
        """Return updates of at most a hundred trades each, newest first inside a message."""
        pages = (trades[n : n + _MESSAGE_TRADES_MAX] for n in range(0, len(trades), _MESSAGE_TRADES_MAX))
        return [self._encode_message(_TRADES, [_encode_trades_event(feed, page, "update")], moment) for page in pages]

    def snapshot(self, feed: MarketFeed, trades: Sequence[SimulatedTrade], moment: Moment) -> Sequence[bytes]:
        """Return one snapshot message."""
        return [self._encode_message(_TRADES, [_encode_trades_event(feed, trades, "snapshot")], moment)]

    def booked(self, stream: BookStream, step: BookStep, moment: Moment) -> Sequence[bytes]:
        """Return one ``l2_data`` message."""
        listing = stream.market.listing
        time = iso_microseconds(step.time_ns)
        product = (listing.alias_of or listing.symbol).replace("/", "-")
        if product != stream.name and product in self._books and not step.is_snapshot:
            return ()
        form = f'{{"side":"%s","event_time":"{time}","price_level":"%s","new_quantity":"%s"}}'
        updates = ",".join(filter(None, level_texts(step.best(), form, (-1, -1), sides=("bid", "offer"))))
        kind = "snapshot" if step.is_snapshot else "update"
        event = msgspec.Raw(f'{{"type":"{kind}","product_id":"{product}","updates":[{updates}]}}'.encode())
        return [self._encode_message("l2_data", [event], moment)]

    def _is_known(self, name: object, moment: Moment) -> bool:
        return isinstance(name, str) and name in self._feeds and self._feeds[name].is_listed(moment.now_ns)

    def _subscribe(self, channel: str, products: Sequence[str], moment: Moment) -> list[ToSend]:
        if channel == _HEARTBEATS:
            self._wants_heartbeats = True
            return [self._encode_subscriptions(moment)]
        if channel == _BOOKS and len({*self._books, *products}) > _BOOKS_MAX:
            return [_encode_error("too many L2 streams requested in a single session")]
        answers: list[ToSend] = []
        for name in products:
            feed = self._feeds[name]
            if channel == _BOOKS:
                feed.book.join(self, now_ns=moment.now_ns)
                self._books[name] = None
                answers += self.booked(feed.book, feed.book.state, moment)
                continue
            feed.join(self, now_ns=moment.now_ns)
            self._products[name] = None
            answers += self.snapshot(feed, feed.newest(self._limits.snapshot_trades), moment)
        return [*answers, self._encode_subscriptions(moment)]

    def _unsubscribe(self, channel: str, products: Sequence[str], moment: Moment) -> list[ToSend]:
        if channel == _HEARTBEATS:
            self._wants_heartbeats = False
        if channel == _TRADES:
            for name in products:
                self._products.pop(name, None)
                self._feeds[name].leave(self)
        if channel == _BOOKS:
            for name in products:
                self._books.pop(name, None)
                self._feeds[name].book.leave(self)
        return [self._encode_subscriptions(moment)]

    def _encode_subscriptions(self, moment: Moment) -> bytes:
        channels: dict[str, object] = {_TRADES: list(self._products)} if self._products else {}
        if self._books:
            channels[_BOOKS] = list(self._books)
        if self._wants_heartbeats:
            channels[_HEARTBEATS] = [_HEARTBEATS]
        return self._encode_message("subscriptions", [{"subscriptions": channels}], moment)

    def _encode_message(self, channel: str, events: Sequence[object], moment: Moment) -> bytes:
        message = {
            "channel": channel,
            "client_id": "",
            "timestamp": _iso_nanoseconds(moment.now_ns),
            "sequence_num": self._sequence,
            "events": events,
        }
        self._sequence += 1
        self._sent_ns = moment.wall_ns
        return msgspec.json.encode(message)


def _encode_trades_event(feed: MarketFeed, trades: Sequence[SimulatedTrade], kind: str) -> msgspec.Raw:
    listing = feed.source.listing
    product = (listing.alias_of or listing.symbol).replace("/", "-")  # an alias's trades carry the main product's id
    price = number_writer(listing.price_decimals, is_shortest=True)
    size = number_writer(listing.size_decimals, is_shortest=True)
    rows = [
        f'{{"product_id":"{product}","trade_id":"{trade.trade_id}","price":"{price(trade.price_units)}",'
        f'"size":"{size(trade.size_units)}","time":"{time}","side":"{"SELL" if trade.taker_buy else "BUY"}"}}'
        for trade, time in zip(trades, iso_texts(trades), strict=True)
    ]
    return msgspec.Raw(f'{{"type":"{kind}","trades":[{",".join(reversed(rows))}]}}'.encode())


def _iso_nanoseconds(time_ns: int) -> str:
    seconds, rest = divmod(time_ns, SECOND_NS)
    return f"{format_ns(seconds * SECOND_NS)[:-1]}.{rest:09d}Z"


def _format_go_time(time_ns: int) -> str:
    text = _iso_nanoseconds(time_ns)
    return f"{text[:10]} {text[11:-1]} +0000 UTC m=+{time_ns // SECOND_NS % 10**6}.{time_ns % SECOND_NS:09d}"


def _encode_error(message: str) -> bytes:
    return msgspec.json.encode({"type": "error", "message": message})
