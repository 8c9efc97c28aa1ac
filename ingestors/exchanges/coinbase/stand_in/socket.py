"""Coinbase Exchange WebSocket feed: ``matches``, ``level2_batch`` and ``heartbeat``; the side is the maker's."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from ingestors.simulation.books.stream import BookStream, level_texts
from ingestors.simulation.market_feed import MarketFeed
from ingestors.simulation.plain_session import PlainSession
from ingestors.simulation.records import BookStep, SimulatedTrade
from ingestors.simulation.socket_values import CloseSession, Moment, SessionLimits, ToSend
from ingestors.simulation.trade_texts import iso_microseconds, iso_texts, number_writer, order_id, sequence_of
from relay.model.periods import MILLISECOND_NS

__all__ = ["CoinbaseSession"]

_CHANNELS = ("matches", "level2_batch", "heartbeat")
_PRICE_PLACES = 2
_SIZE_PLACES = 8


class CoinbaseSession(PlainSession):
    """One connection.

    Args:
        feeds: by product id.
    """

    def __init__(self, feeds: Mapping[str, MarketFeed], *, limits: SessionLimits) -> None:
        super().__init__(feeds, limits=limits)
        self._products: dict[str, dict[str, None]] = {channel: {} for channel in _CHANNELS}
        self._opened_ns = 0
        self._heartbeat_ns = 0
        self._has_subscribed = False

    def opened(self, moment: Moment) -> Sequence[ToSend]:
        """Send nothing: the client has five seconds to subscribe."""
        self._opened_ns = moment.wall_ns
        return ()

    def received(self, text: bytes, moment: Moment) -> Sequence[ToSend]:
        """Answer ``subscribe`` and ``unsubscribe`` with ``subscriptions``, all else with ``error``."""
        try:
            asked = msgspec.json.decode(text)
        except msgspec.DecodeError:
            asked = None
        kind = asked.get("type") if isinstance(asked, dict) else None
        if not isinstance(asked, dict) or kind not in ("subscribe", "unsubscribe"):
            return [_encode_error("Malformed JSON" if kind is None else "Invalid type", str(kind))]
        wanted = _products_by_channel(asked)
        if not wanted:
            return [_encode_error("Failed to subscribe", "channels and product_ids must be given")]
        for channel, products in wanted.items():
            if channel not in _CHANNELS:
                return [_encode_error("Failed to subscribe", f"{channel} is not a valid channel")]
            for product in products:
                if product not in self._feeds or not self._feeds[product].is_listed(moment.now_ns):
                    return [_encode_error("Failed to subscribe", f"{product} is not a valid product")]
        if kind == "unsubscribe":
            self._unsubscribe(wanted)
            return [self._encode_subscriptions()]
        return self._subscribe(wanted, moment)

    def turned(self, moment: Moment) -> Sequence[ToSend]:
        """Return each product's heartbeat every second, or close the connection if it has not subscribed in time."""
        if not self._has_subscribed:
            late = moment.wall_ns - self._opened_ns >= self._limits.subscribe_within_ms * MILLISECOND_NS
            return [CloseSession(1000, "subscribe timeout")] if late else ()
        if moment.wall_ns - self._heartbeat_ns < self._limits.heartbeat_ms * MILLISECOND_NS:
            return ()
        self._heartbeat_ns = moment.wall_ns
        return [self._encode_heartbeat(product, moment) for product in self._products["heartbeat"]]

    def traded(self, feed: MarketFeed, trades: Sequence[SimulatedTrade], moment: Moment) -> Sequence[bytes]:  # noqa: ARG002
        """Return a ``match`` for each trade."""
        return _match_messages(feed, trades, "match")

    def snapshot(self, feed: MarketFeed, trades: Sequence[SimulatedTrade], moment: Moment) -> Sequence[bytes]:  # noqa: ARG002
        """Return the newest trade as ``last_match``."""
        return _match_messages(feed, trades[-1:], "last_match")

    def booked(self, stream: BookStream, step: BookStep, moment: Moment) -> Sequence[bytes]:  # noqa: ARG002
        """Return a ``snapshot`` or an ``l2update``."""
        head = f'"product_id":"{stream.name}"'
        tail = f'"time":"{iso_microseconds(step.time_ns)}"'
        if step.is_snapshot:
            bids, asks = level_texts(step.best(), '%s["%s","%s"]')
            return [f'{{"type":"snapshot",{head},"asks":[{asks}],"bids":[{bids}],{tail}}}'.encode()]
        changes = ",".join(filter(None, level_texts(step, '["%s","%s","%s"]', sides=("buy", "sell"))))
        return [f'{{"type":"l2update",{head},"changes":[{changes}],{tail}}}'.encode()]

    def _subscribe(self, wanted: Mapping[str, Sequence[str]], moment: Moment) -> Sequence[ToSend]:
        self._has_subscribed = True
        repeats: list[ToSend] = []
        for product in wanted.get("matches", ()):
            feed = self._feeds[product]
            feed.join(self, now_ns=moment.now_ns)
            repeats += self.snapshot(feed, feed.newest(1), moment)
        for product in wanted.get("level2_batch", ()):
            stream = self._feeds[product].book
            stream.join(self, now_ns=moment.now_ns)
            repeats += self.booked(stream, stream.state, moment)
        for channel, products in wanted.items():
            self._products[channel].update(dict.fromkeys(products))
        return [self._encode_subscriptions(), *repeats]

    def _unsubscribe(self, wanted: Mapping[str, Sequence[str]]) -> None:
        for channel, products in wanted.items():
            for product in products:
                self._products[channel].pop(product, None)
                if channel == "matches":
                    self._feeds[product].leave(self)
                elif channel == "level2_batch":
                    self._feeds[product].book.leave(self)

    def _encode_subscriptions(self) -> bytes:
        channels = [
            {"name": channel, "product_ids": list(products), "account_ids": None}
            for channel, products in self._products.items()
            if products
        ]
        return msgspec.json.encode({"type": "subscriptions", "channels": channels})

    def _encode_heartbeat(self, product: str, moment: Moment) -> bytes:
        feed = self._feeds[product]
        if feed.sessions:
            newest = feed.newest(1)
        else:
            end = feed.source.position_at(moment.now_ns + 1)
            newest = feed.source.trades(max(end - 1, 0), end)
        last_id = newest[-1].trade_id if newest else 0
        return msgspec.json.encode(
            {
                "type": "heartbeat",
                "sequence": sequence_of(last_id),
                "last_trade_id": last_id,
                "product_id": product,
                "time": iso_microseconds(moment.now_ns),
            }
        )


def _products_by_channel(asked: Mapping[str, object]) -> dict[str, list[str]]:
    """Return the requested products by channel. A channel's own ``product_ids`` override the message's."""
    channels = asked.get("channels")
    everywhere = _string_items(asked.get("product_ids"))
    wanted: dict[str, list[str]] = {}
    if isinstance(channels, list):
        for channel in channels:
            if isinstance(channel, str):
                wanted[channel] = everywhere
            elif isinstance(channel, dict) and isinstance(channel.get("name"), str):
                wanted[channel["name"]] = _string_items(channel.get("product_ids")) or everywhere
    return wanted if all(wanted.values()) else {}


def _string_items(value: object) -> list[str]:
    return [name for name in value if isinstance(name, str)] if isinstance(value, list) else []


def _match_messages(feed: MarketFeed, trades: Sequence[SimulatedTrade], kind: str) -> list[bytes]:
    listing = feed.source.listing
    product = feed.name
    price = number_writer(listing.price_decimals, _PRICE_PLACES)
    size = number_writer(listing.size_decimals, _SIZE_PLACES)
    texts = []
    for trade, time in zip(trades, iso_texts(trades), strict=True):
        number = trade.trade_id
        maker = order_id(number, listing, role=0)
        taker = order_id(number, listing, role=1)
        texts.append(
            f'{{"type":"{kind}","trade_id":{number},"maker_order_id":"{maker}","taker_order_id":"{taker}",'
            f'"side":"{"sell" if trade.taker_buy else "buy"}","size":"{size(trade.size_units)}",'
            f'"price":"{price(trade.price_units)}","product_id":"{product}",'
            f'"sequence":{sequence_of(number)},"time":"{time}"}}'.encode()
        )
    return texts


def _encode_error(message: str, reason: str) -> bytes:
    return msgspec.json.encode({"type": "error", "message": message, "reason": reason})
