"""The base session for exchanges that ignore pings and do not announce shutdowns."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ingestors.simulation.books.stream import BookStream
from ingestors.simulation.market_feed import MarketFeed, SocketSession
from ingestors.simulation.records import BookStep
from ingestors.simulation.socket_values import Moment, SessionLimits, ToSend

__all__ = ["PlainSession"]


class PlainSession(SocketSession):
    """Base class of a simulated WebSocket session.

    Args:
        feeds: by the name that the exchange uses.
    """

    def __init__(self, feeds: Mapping[str, MarketFeed], *, limits: SessionLimits) -> None:
        self._feeds = feeds
        self._limits = limits

    def ponged(self, payload: bytes, moment: Moment) -> Sequence[ToSend]:  # noqa: ARG002 - the port's signature
        """Ignore the pong."""
        return ()

    def pinged(self, moment: Moment) -> Sequence[ToSend]:  # noqa: ARG002 - the port's signature
        """Ignore the ping."""
        return ()

    def notice(self, kind: str, moment: Moment) -> Sequence[bytes]:  # noqa: ARG002 - the port's signature
        """Send nothing, like an exchange that announces neither shutdowns nor maintenance."""
        return ()

    def booked(self, stream: BookStream, step: BookStep, moment: Moment) -> Sequence[bytes]:  # noqa: ARG002
        """Send nothing, like an exchange without books."""
        return ()

    def left(self) -> None:
        """Unsubscribe from every market."""
        for feed in self._feeds.values():
            feed.leave(self)
            feed.book.leave(self)
