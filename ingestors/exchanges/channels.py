"""The base protocol for exchanges that name each subscription by a channel and a symbol."""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import ClassVar

from ingestors.engine.values import Listing
from ingestors.exchanges.trade_parsing import BAD, UNREADABLE, Scale, excerpt
from ingestors.feeds.engine.values import BadMessage, FeedEvent, LiveLimits, Messages, Subscribed

__all__ = ["ChannelProtocol", "side_of"]


class ChannelProtocol(ABC):
    """Implements ``LiveProtocol``. A message is read whole or not at all.

    Attributes:
        ping, ping_ns: the message that keeps a connection open, and how often it is sent.
        symbol_pattern: finds the symbol near the start of a message that cannot be read.
    """

    limits: ClassVar[LiveLimits]
    ping: ClassVar[bytes]
    ping_ns: ClassVar[int]
    symbol_pattern: ClassVar[re.Pattern[bytes]]

    def __init__(self) -> None:
        self._scales: dict[str, Scale] = {}
        self._silent: set[str] = set()
        self._pinged_ns: int | None = None

    def endpoint(self, listings: Sequence[Listing]) -> str:  # noqa: ARG002 - the port's signature
        return ""

    def subscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        self._scales.update((listing.socket_symbol, Scale.of(listing)) for listing in listings)
        self._silent.update(str(listing.ticker) for listing in listings)
        return self._requests("subscribe", [listing.socket_symbol for listing in listings])

    def unsubscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        for listing in listings:
            self._scales.pop(listing.socket_symbol, None)
            self._silent.discard(str(listing.ticker))
        return self._requests("unsubscribe", [listing.socket_symbol for listing in listings])

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        try:
            events = self._read(data, received_ns)
        except (*UNREADABLE, *BAD, LookupError) as error:
            match = self.symbol_pattern.search(data, 0, 1_024)
            scale = self._scales.get(match[1].decode(errors="replace")) if match else None
            return (BadMessage(scale.ticker if scale else "", f"unreadable message: {error}; {excerpt(data)}"),)
        first = events[0] if self._silent and events else None
        if type(first) is Messages and first.ticker in self._silent:
            # Treat a market's first data as the confirmation of its subscription. The exchange may send the current
            # state before the real confirmation, and does not send it again.
            self._silent.discard(first.ticker)
            return [Subscribed(first.ticker), *events]
        return events

    def on_timer(self, now_ns: int) -> list[bytes]:
        if self._pinged_ns is None:
            self._pinged_ns = now_ns
        if now_ns - self._pinged_ns < self.ping_ns:
            return []
        self._pinged_ns = now_ns
        return [self.ping]

    @abstractmethod
    def _requests(self, action: str, symbols: Sequence[str]) -> list[bytes]:
        """Return the messages for "subscribe" or "unsubscribe"."""

    @abstractmethod
    def _read(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        """Return the events of a message; raise if any part of it is invalid."""


def side_of(text: str, buy: str, sell: str) -> bool:
    """Return whether a side is the word for buying.

    Raises:
        ValueError: ``text`` equals neither ``buy`` nor ``sell``.
    """
    if text != buy and text != sell:  # noqa: PLR1714 - called for every trade
        raise ValueError(f"expected the side {buy} or {sell}, got {text[:20]!r}")
    return text == buy
