"""Coinbase Advanced Trade socket: ``market_trades`` newest first, one sequence a connection, ``heartbeats``."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from ingestors.engine.values import Listing
from ingestors.exchanges.coinbase.refusals import RefusedProductFinder
from ingestors.exchanges.coinbase.socket import is_bought, pop_refused_products
from ingestors.exchanges.trade_parsing import (
    BAD,
    UNREADABLE,
    IsoTimes,
    Scale,
    decoded_each,
    excerpt,
    is_rate_error,
    make_trade,
)
from ingestors.feeds.engine.values import (
    BadMessage,
    FeedEvent,
    Leave,
    LiveLimits,
    LiveTrade,
    LostCause,
    Refused,
    RequestRejected,
    Subscribed,
    Trades,
)
from relay.model.periods import SECOND_NS
from relay.protocol.codes import ErrorCode

__all__ = ["LIMITS", "CoinbaseAdvancedProtocol"]

LIMITS = LiveLimits(
    tickers_max=100,
    # The limit is undocumented; 32 books are refused with "too many L2 streams".
    books_max=16,
    # Coinbase allows eight messages a second per IP address; the margin covers messages that arrive bunched.
    messages_per_second_max=6,
    is_rate_shared=True,
    connects_max=8,
    connects_window_ns=SECOND_NS,
    silence_ns=10 * SECOND_NS,
    subscribe_within_ns=5 * SECOND_NS,
)
_TRADES = "market_trades"


class _Row(msgspec.Struct, gc=False):
    product_id: str
    trade_id: str
    price: str
    size: str
    time: str
    side: str


class _Event(msgspec.Struct):
    type: str = ""
    trades: list[_Row] = []
    subscriptions: dict[str, list[str]] | None = None


class _Message(msgspec.Struct):
    channel: str = ""
    sequence_num: int | None = None
    events: list[_Event] = []
    type: str = ""
    message: str = ""


class _EventWithRawTrades(msgspec.Struct):
    type: str = ""
    trades: list[msgspec.Raw] = []


class _MessageWithRawTrades(msgspec.Struct):
    channel: str = ""
    sequence_num: int | None = None
    events: list[_EventWithRawTrades] = []


_MESSAGES = msgspec.json.Decoder(_Message)
_LOOSE = msgspec.json.Decoder(_MessageWithRawTrades)
_ROWS = msgspec.json.Decoder(_Row)


class CoinbaseAdvancedProtocol:
    """Implements :class:`~ingestors.feeds.engine.connections.commands.LiveProtocol`.

    Products that share one book (``BTC-USDC`` and ``BTC-USD``) may be answered under the other's name.
    """

    _channel = _TRADES

    def __init__(self) -> None:
        self._scales: dict[str, dict[str, Scale]] = {}
        self._pending: dict[str, Listing] = {}
        self._unnamed_refusals = RefusedProductFinder(self._pending)
        self._to_unsubscribe: dict[str, Listing] = {}
        self._to_resubscribe: list[Listing] = []
        self._sequence: int | None = None
        self._wants_heartbeats = True
        self._times = IsoTimes()

    @property
    def limits(self) -> LiveLimits:
        return LIMITS

    def endpoint(self, listings: Sequence[Listing]) -> str:  # noqa: ARG002 - the port's signature
        return ""

    def subscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        """Subscribe to the products and to heartbeats, without which a quiet connection is closed."""
        for listing in listings:
            self._pending[listing.native_symbol] = listing
            for name in _product_ids(listing):
                self._scales.setdefault(name, {})[listing.native_symbol] = Scale.of(listing)
        return [_encode_subscription_request("subscribe", self._channel, listings), *self._due_heartbeat_requests()]

    def unsubscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        for listing in listings:
            self._remove_listing(listing)
            self._to_unsubscribe[listing.native_symbol] = listing
        self._to_resubscribe = [one for one in self._to_resubscribe if one not in listings]
        # Unsubscribing one name of a shared book may end the other too, so wait until neither is needed.
        unused = [
            one
            for one in self._to_unsubscribe.values()
            if not any(self._scales.get(name) for name in _product_ids(one))
        ]
        for listing in unused:
            del self._to_unsubscribe[listing.native_symbol]
        return [_encode_subscription_request("unsubscribe", self._channel, unused)] if unused else []

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        """Return a message's events. An older sequence number is ignored, and a gap ends the connection."""
        bad: list[BadMessage] = []
        try:
            message = _MESSAGES.decode(data)
        except UNREADABLE as error:
            loose = self._decode_per_trade(data, bad)
            if loose is None:
                return (BadMessage("", f"unreadable message: {error}; {excerpt(data)}"),)
            message = loose
        if message.type == "error":
            return self._on_subscription_refused(message)
        lost = 0
        if message.sequence_num is not None:
            expected = message.sequence_num if self._sequence is None else self._sequence + 1
            if message.sequence_num < expected:
                return ()
            lost = message.sequence_num - expected
            self._sequence = message.sequence_num
        events: list[FeedEvent] = []
        if message.channel == _TRADES == self._channel:
            for event in message.events:
                self._parse_trades(event, received_ns, events)
        elif message.channel == "subscriptions":
            events += self._on_subscribe_ack(message)
        events += bad
        if lost:
            text = f"{lost} messages are missing before sequence {message.sequence_num}"
            events.append(Leave(LostCause.SEQUENCE, text))
        return events

    def on_timer(self, now_ns: int) -> list[bytes]:  # noqa: ARG002 - the port's signature
        """Resubscribe the products whose request was refused because of another product, and the heartbeats."""
        again = self._to_resubscribe
        self._to_resubscribe = []
        if again:
            return self.subscribe(again)
        alone = [
            _encode_subscription_request("subscribe", self._channel, [listing])
            for listing in self._unnamed_refusals.take_due()
        ]
        return alone + self._due_heartbeat_requests() if self._scales else []

    def _due_heartbeat_requests(self) -> list[bytes]:
        is_wanted = self._wants_heartbeats
        self._wants_heartbeats = False
        return [_encode_subscription_request("subscribe", "heartbeats", ())] if is_wanted else []

    def _parse_trades(self, event: _Event, received_ns: int, events: list[FeedEvent]) -> None:
        by_ticker: dict[str, list[LiveTrade]] = {}
        for row in reversed(event.trades):
            for scale in self._scales.get(row.product_id, {}).values():
                try:
                    trade = self._trade(row, scale, received_ns)
                except BAD as error:
                    events.append(BadMessage(scale.ticker, f"{error}; trade {row.trade_id[:20]}"))
                    continue
                trades = by_ticker.get(scale.ticker)
                if trades is None:
                    by_ticker[scale.ticker] = [trade]
                else:
                    trades.append(trade)
        is_snapshot = event.type == "snapshot"
        events += [Trades(ticker, trades, is_snapshot) for ticker, trades in by_ticker.items()]

    def _trade(self, row: _Row, scale: Scale, received_ns: int) -> LiveTrade:
        number = row.trade_id
        if not (number.isascii() and number.isdigit() and len(number) <= 19):
            raise ValueError(f"expected a trade id, got {number[:20]!r}")
        return make_trade(
            scale,
            int(number),
            self._times.ns(row.time),
            price=row.price,
            amount=row.size,
            taker_buy=is_bought(row.side),
            received_ns=received_ns,
        )

    def _on_subscribe_ack(self, message: _Message) -> Sequence[FeedEvent]:
        named = {name for event in message.events for name in (event.subscriptions or {}).get(self._channel, ())}
        confirmed = [listing for listing in self._pending.values() if named.intersection(_product_ids(listing))]
        for listing in confirmed:
            del self._pending[listing.native_symbol]
        refused = self._unnamed_refusals.on_confirmed() if confirmed else []
        return [*(Subscribed(str(listing.ticker)) for listing in confirmed), *refused]

    def _on_subscription_refused(self, message: _Message) -> Sequence[FeedEvent]:
        text = f"Coinbase refused the subscription: {message.message}"
        named = [] if is_rate_error(text) else pop_refused_products(text, self._pending)
        if self._pending and not named and not is_rate_error(text):
            events = self._unnamed_refusals.on_error(text)
            self._wants_heartbeats |= any(isinstance(event, RequestRejected) for event in events)
            return events
        self._unnamed_refusals.reset()
        if not named:
            self._wants_heartbeats = True
            return (RequestRejected(text),)
        self._to_resubscribe += self._pending.values()
        self._pending.clear()
        for listing in named:
            self._remove_listing(listing)
        return [Refused(str(listing.ticker), ErrorCode.UNKNOWN_SYMBOL, text) for listing in named]

    def _remove_listing(self, listing: Listing) -> None:
        self._pending.pop(listing.native_symbol, None)
        for name in _product_ids(listing):
            self._scales.get(name, {}).pop(listing.native_symbol, None)

    def _decode_per_trade(self, data: bytes, bad: list[BadMessage]) -> _Message | None:
        """Read a message trade by trade, so that a bad trade loses neither the others nor the sequence number."""
        try:
            loose = _LOOSE.decode(data)
        except UNREADABLE:
            return None
        events = [_Event(event.type, decoded_each(event.trades, _ROWS, ticker="", bad=bad)) for event in loose.events]
        return _Message(loose.channel, loose.sequence_num, events)


def _product_ids(listing: Listing) -> tuple[str, ...]:
    """Return the product ids under which a listing's trades may come."""
    if listing.alias_of is None:
        return (listing.native_symbol,)
    return listing.native_symbol, listing.alias_of.rpartition(".")[0].replace("/", "-")


def _encode_subscription_request(kind: str, channel: str, listings: Sequence[Listing]) -> bytes:
    request: dict[str, object] = {"type": kind, "channel": channel}
    if listings:
        request["product_ids"] = [listing.native_symbol for listing in listings]
    return msgspec.json.encode(request)
