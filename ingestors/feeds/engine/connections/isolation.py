"""Attributes an unusable book message to its own book, or to all books if its ticker is unknown."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ingestors.engine.values import Listing
from ingestors.feeds.engine.connections.commands import LiveProtocol, positions_of
from ingestors.feeds.engine.values import BadMessage, FeedEvent, LiveLimits

__all__ = ["FaultIsolatingProtocol"]

_HEAD_BYTES = 1_024


class FaultIsolatingProtocol:
    """Wraps a protocol so that a bad message fails only its own ticker, if its first bytes name one."""

    def __init__(self, protocol: LiveProtocol, *, bytes_max: int) -> None:
        self._protocol = protocol
        self.positions = positions_of(protocol)
        self._bytes_max = bytes_max
        self._tickers: dict[str, None] = {}

    @classmethod
    def around(cls, make_protocol: Callable[[], LiveProtocol], *, bytes_max: int) -> LiveProtocol:
        """Return a new protocol, wrapped."""
        return cls(make_protocol(), bytes_max=bytes_max)

    @property
    def limits(self) -> LiveLimits:
        return self._protocol.limits

    def endpoint(self, listings: Sequence[Listing]) -> str:
        return self._protocol.endpoint(listings)

    def subscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        self._tickers |= dict.fromkeys(str(listing.ticker) for listing in listings)
        return self._protocol.subscribe(listings)

    def unsubscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        for listing in listings:
            self._tickers.pop(str(listing.ticker), None)
        return self._protocol.unsubscribe(listings)

    def on_timer(self, now_ns: int) -> list[bytes]:
        return self._protocol.on_timer(now_ns)

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        too_large = ""
        if len(data) > self._bytes_max:
            too_large = (
                f"expected a book message of at most {self._bytes_max} bytes, got {len(data)}; "
                "raise ingestor.socket_message_bytes_max"
            )
            data = data[:_HEAD_BYTES]
        events = self._protocol.on_message(data, received_ns)
        for event in events:
            if type(event) is BadMessage:
                return [charged for one in events for charged in self._attribute_error_to_tickers(one, too_large)]
        return events

    def _attribute_error_to_tickers(self, event: FeedEvent, too_large: str) -> Sequence[FeedEvent]:
        if type(event) is not BadMessage:
            return (event,)
        tickers = [event.ticker] if event.ticker else self._tickers
        return [BadMessage(ticker, too_large or event.text, is_skipped=event.is_skipped) for ticker in tickers]
