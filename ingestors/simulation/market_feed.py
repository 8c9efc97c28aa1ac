"""One market as an exchange's sockets send it: the position in its trades, its subscribers, and counts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Protocol

from ingestors.simulation.books.stream import BookSession, BookStream
from ingestors.simulation.records import MarketSource, SimulatedTrade
from ingestors.simulation.socket_values import Moment, ToSend

__all__ = ["FeedCounts", "MarketFeed", "SocketSession"]


@dataclass(slots=True)
class FeedCounts:
    """Counters of a market's trades since the simulation started, over all connections.

    Attributes:
        due: the trades that occurred while a client was subscribed.
        dropped, doubled, reordered, spoiled, muted: the trades affected by each kind of fault.
        first_id, last_id: the ids of the first and last trade in ``due``; 0 before the first.
    """

    due: int = 0
    dropped: int = 0
    doubled: int = 0
    reordered: int = 0
    spoiled: int = 0
    muted: int = 0
    first_id: int = 0
    last_id: int = 0


@dataclass(slots=True)
class MarketFeed:
    """A market on the sockets of one exchange.

    The position moves only while somebody is subscribed. A snapshot ends at the position, so that it and the
    updates after it leave nothing out.

    Attributes:
        name: the exchange's symbol (``BTCUSDT``, ``BTC/USD``, ``BTC-USD``).
        source: the market that REST serves as well.
        position: the index of the next trade to send.
        sessions: the subscribed sessions.
        counts: the counters of sent and faulted trades.
    """

    name: str
    source: MarketSource
    position: int = 0
    sessions: dict[SocketSession, None] = field(default_factory=dict)
    counts: FeedCounts = field(default_factory=FeedCounts)
    book: BookStream = field(init=False)

    def __post_init__(self) -> None:
        self.book = BookStream(self.name, self.source)

    def join(self, session: SocketSession, *, now_ns: int) -> None:
        """Subscribe a session. The first subscriber moves the position past all existing trades."""
        if not self.sessions:
            self.position = self.source.position_at(now_ns + 1)
        self.sessions[session] = None

    def leave(self, session: SocketSession) -> None:
        """Unsubscribe a session."""
        self.sessions.pop(session, None)

    def is_listed(self, now_ns: int) -> bool:
        """Return whether the market exists at a time."""
        return self.source.listing.listed_ns <= now_ns

    def newest(self, count: int) -> list[SimulatedTrade]:
        """Return the last ``count`` trades that were sent, oldest first."""
        return self.source.trades(max(self.position - count, 0), self.position)

    def advance(self, now_ns: int, *, count_max: int) -> Sequence[SimulatedTrade]:
        """Return the new trades since the last call, at most ``count_max``, and advance past them."""
        end = self.source.position_at(now_ns + 1)
        if end <= self.position:
            return ()
        trades = self.source.trades(self.position, min(end, self.position + count_max))
        self.position += len(trades)
        if trades:
            counts = self.counts
            counts.due += len(trades)
            counts.first_id = counts.first_id or trades[0].trade_id
            counts.last_id = trades[-1].trade_id
        return trades


class SocketSession(BookSession, Protocol):
    """The exchange's side of one connection, without I/O: it gets messages and the time, and returns messages."""

    def opened(self, moment: Moment) -> Sequence[ToSend]:
        """Return the messages to send when the connection opens."""

    def received(self, text: bytes, moment: Moment) -> Sequence[ToSend]:
        """Return the answers to a message of the client."""

    def ponged(self, payload: bytes, moment: Moment) -> Sequence[ToSend]:
        """Handle the answer to a ping."""

    def pinged(self, moment: Moment) -> Sequence[ToSend]:
        """Apply the rate limit to a client's ping. The connection itself sends the pong."""

    def turned(self, moment: Moment) -> Sequence[ToSend]:
        """Return the heartbeats, pings and closes that are due. Called often."""

    def traded(self, feed: MarketFeed, trades: Sequence[SimulatedTrade], moment: Moment) -> Sequence[bytes]:
        """Return the messages that carry trades of a subscribed market, oldest first."""

    def snapshot(self, feed: MarketFeed, trades: Sequence[SimulatedTrade], moment: Moment) -> Sequence[bytes]:
        """Return the messages that repeat known trades of a subscribed market, as after subscribing."""

    def notice(self, kind: str, moment: Moment) -> Sequence[bytes]:
        """Return the exchange's message for ``shutdown``, ``maintenance`` or ``online``, if it has one."""

    def left(self) -> None:
        """End all subscriptions, because the connection is gone."""
