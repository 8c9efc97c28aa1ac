"""Coinbase Exchange feed: ``matches`` with the maker's side, ``heartbeat`` as proof that nothing is missing."""

from __future__ import annotations

import re
from collections.abc import Sequence

import msgspec

from ingestors.engine.values import Listing
from ingestors.exchanges.coinbase.refusals import RefusedProductFinder
from ingestors.exchanges.trade_parsing import BAD, UNREADABLE, IsoTimes, Scale, excerpt, is_rate_error, make_trade
from ingestors.feeds.engine.values import (
    BadMessage,
    FeedEvent,
    LatestTrade,
    LiveLimits,
    Refused,
    RequestRejected,
    Subscribed,
    Trades,
)
from relay.model.periods import SECOND_NS
from relay.protocol.codes import ErrorCode

__all__ = ["LIMITS", "CoinbaseProtocol", "is_bought", "pop_refused_products"]

LIMITS = LiveLimits(
    tickers_max=100,
    # The limit is undocumented; 32 books are refused with "too many L2 streams".
    books_max=16,
    # Coinbase allows eight messages a second per IP address; the margin covers messages that arrive bunched.
    messages_per_second_max=6,
    is_rate_shared=True,
    connects_max=8,
    connects_window_ns=SECOND_NS,
    # Every product has a heartbeat each second.
    silence_ns=10 * SECOND_NS,
    subscribe_within_ns=5 * SECOND_NS,
)
_PRODUCT = re.compile(r"\w+-\w+")


class _Channel(msgspec.Struct):
    name: str = ""
    product_ids: list[str] = []


class _Message(msgspec.Struct):
    type: str = ""
    product_id: str = ""
    trade_id: int = -1
    side: str = ""
    size: str = ""
    price: str = ""
    time: str = ""
    sequence: int | None = None
    last_trade_id: int = 0
    message: str = ""
    reason: str = ""
    channels: list[_Channel] | None = None


class _Head(msgspec.Struct):
    type: str = ""
    product_id: str = ""


_MESSAGES = msgspec.json.Decoder(_Message)
_HEADS = msgspec.json.Decoder(_Head)


class CoinbaseProtocol:
    """Implements :class:`~ingestors.feeds.engine.connections.commands.LiveProtocol`."""

    _channel = "matches"
    _confirming: tuple[str, ...] = ("matches",)
    """The channel's names in the answer to a subscription."""

    def __init__(self) -> None:
        self._scales: dict[str, Scale] = {}
        self._pending: dict[str, Listing] = {}
        self._unnamed_refusals = RefusedProductFinder(self._pending)
        self._to_resubscribe: list[Listing] = []
        self._times = IsoTimes()

    @property
    def limits(self) -> LiveLimits:
        return LIMITS

    def endpoint(self, listings: Sequence[Listing]) -> str:  # noqa: ARG002 - the port's signature
        return ""

    def subscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        for listing in listings:
            self._scales[listing.native_symbol] = Scale.of(listing)
            self._pending[listing.native_symbol] = listing
        return [self._encode_subscription_request("subscribe", listings)]

    def unsubscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        for listing in listings:
            self._scales.pop(listing.native_symbol, None)
            self._pending.pop(listing.native_symbol, None)
        self._to_resubscribe = [one for one in self._to_resubscribe if one not in listings]
        return [self._encode_subscription_request("unsubscribe", listings)]

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        try:
            message = _MESSAGES.decode(data)
        except UNREADABLE as error:
            return self._bad_message_events(data, error)
        kind = message.type
        if kind in ("match", "last_match"):
            return self._trade(message, received_ns)
        if kind == "heartbeat":
            return self._parse_heartbeat(message)
        if kind == "subscriptions":
            return self._on_subscribe_ack(message)
        return self._on_subscription_refused(message) if kind == "error" else ()

    def on_timer(self, now_ns: int) -> list[bytes]:  # noqa: ARG002 - the port's signature
        """Resubscribe the products whose request was refused because of another product."""
        again = self._to_resubscribe
        self._to_resubscribe = []
        return (
            self.subscribe(again)
            if again
            else [self._encode_subscription_request("subscribe", [one]) for one in self._unnamed_refusals.take_due()]
        )

    def _encode_subscription_request(self, kind: str, listings: Sequence[Listing]) -> bytes:
        products = [listing.native_symbol for listing in listings]
        return msgspec.json.encode({"type": kind, "product_ids": products, "channels": (self._channel, "heartbeat")})

    def _trade(self, message: _Message, received_ns: int) -> Sequence[FeedEvent]:
        scale = self._scales.get(message.product_id)
        if scale is None:
            return ()
        try:
            trade = make_trade(
                scale,
                message.trade_id,
                self._times.ns(message.time),
                price=message.price,
                amount=message.size,
                taker_buy=is_bought(message.side),
                received_ns=received_ns,
                sequence=message.sequence,
            )
        except BAD as error:
            return (BadMessage(scale.ticker, f"{error}; trade {message.trade_id}"),)
        # ``last_match`` repeats the last trade before the subscription.
        return (Trades(scale.ticker, (trade,), message.type == "last_match"),)

    def _parse_heartbeat(self, message: _Message) -> Sequence[FeedEvent]:
        scale = self._scales.get(message.product_id)
        if scale is None or message.last_trade_id <= 0:
            return ()
        try:
            return (LatestTrade(scale.ticker, message.last_trade_id, self._times.ns(message.time)),)
        except BAD as error:
            return (BadMessage("", f"unreadable heartbeat: {error}"),)

    def _on_subscribe_ack(self, message: _Message) -> Sequence[FeedEvent]:
        names = [
            name
            for channel in message.channels or ()
            if channel.name in self._confirming
            for name in channel.product_ids
        ]
        confirmed = [listing for name in names if (listing := self._pending.pop(name, None)) is not None]
        refused = self._unnamed_refusals.on_confirmed() if confirmed else []
        return [*(Subscribed(str(listing.ticker)) for listing in confirmed), *refused]

    def _on_subscription_refused(self, message: _Message) -> Sequence[FeedEvent]:
        text = f"Coinbase refused the subscription: {message.message}: {message.reason}"
        named = [] if is_rate_error(text) else pop_refused_products(text, self._pending)
        if not named and not is_rate_error(text):
            return self._unnamed_refusals.on_error(text)
        self._unnamed_refusals.reset()
        if not named:
            return (RequestRejected(text),)
        # The whole request was refused, so its other products must be subscribed again.
        self._to_resubscribe += self._pending.values()
        self._pending.clear()
        for listing in named:
            self._scales.pop(listing.native_symbol, None)
        return [Refused(str(listing.ticker), ErrorCode.UNKNOWN_SYMBOL, text) for listing in named]

    def _bad_message_events(self, data: bytes, error: Exception) -> Sequence[FeedEvent]:
        try:
            head = _HEADS.decode(data)
        except UNREADABLE:
            return (BadMessage("", f"unreadable message: {error}; {excerpt(data)}"),)
        scale = self._scales.get(head.product_id)
        is_trade = scale is not None and head.type in ("match", "last_match")
        return (
            BadMessage(scale.ticker if is_trade and scale else "", f"unreadable message: {error}; {excerpt(data)}"),
        )


def is_bought(maker_side: str) -> bool:
    """Return whether the taker bought, given the maker's side in upper or lower case.

    Raises:
        ValueError: the side is neither buy nor sell.
    """
    side = maker_side.lower()
    if side not in ("buy", "sell"):
        raise ValueError(f"expected side buy or sell, got {maker_side[:20]!r}")
    return side == "sell"


def pop_refused_products(text: str, pending: dict[str, Listing]) -> list[Listing]:
    """Remove and return the pending products that a refusal names."""
    return [listing for name in _PRODUCT.findall(text) if (listing := pending.pop(name, None)) is not None]
