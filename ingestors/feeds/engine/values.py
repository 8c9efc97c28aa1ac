"""Values of the live feed: what sockets deliver, and what a ticker's feed asks for. Exact integers only."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Any

import msgspec

from ingestors.feeds.engine.freshness import ConnectionFreshness
from relay.model.books.levels import PriceLevels

__all__ = [
    "BadMessage",
    "BookChange",
    "Connected",
    "ConnectionAssigned",
    "Disconnected",
    "FeedEvent",
    "LatestTrade",
    "Leave",
    "LiveLimits",
    "LiveTrade",
    "LostCause",
    "Messages",
    "PolledTrades",
    "Refused",
    "Replaced",
    "RequestRejected",
    "SocketEvent",
    "Stalled",
    "Subscribed",
    "TradeMark",
    "Trades",
]

TradeMark = tuple[int, int]
"""A trade's id and its exchange time."""


class LiveTrade(msgspec.Struct, frozen=True, gc=False):
    """One trade as a socket or a REST page sent it; a struct because it is made for every trade.

    Attributes:
        number: the exchange's trade id, contiguous within a market.
        time_ns: exchange time.
        price: units of 10^-price_decimals.
        amount: units of 10^-amount_decimals.
        taker_buy: whether the buyer was the taker.
        received_ns: wall clock before parsing.
        sequence: the exchange's own sequence, when it sends one.
        native_id: the exchange's id, if its ids do not count up. Until the feed numbers such a trade, ``number`` is
            its time in microseconds.
        exchange_id: of such a trade, the id as the exchange writes it, which ``native_id`` may extend to be unique.
        is_block: whether it was agreed outside the book; None where the exchange does not say.
    """

    number: int
    time_ns: int
    price: int
    amount: int
    price_decimals: int
    amount_decimals: int
    taker_buy: bool
    received_ns: int
    sequence: int | None = None
    native_id: str = ""
    exchange_id: str = ""
    is_block: bool | None = None


class LostCause(Enum):
    """Why trades may be missing; the names are those of the wire."""

    DISCONNECT = "DISCONNECT"
    SEQUENCE = "SEQUENCE"
    SILENCE = "SILENCE"
    DROPPED = "DROPPED"


@dataclass(frozen=True, slots=True)
class Trades:
    """Trades of one ticker in the order they came; a snapshot repeats what may be known already."""

    ticker: str
    trades: Sequence[LiveTrade]
    is_snapshot: bool = False


@dataclass(frozen=True, slots=True)
class Messages:
    """Protobuf messages of a kind other than ticks, in the order they came. The feed sets ``number`` and ``stamp``.

    Attributes:
        was_held: the messages were buffered during a connection switch, and duplicates may have been dropped.
        are_timely: the buffered messages' own connection was fresh, so their times of receipt are right.
        are_new: the connection overlaps no other, so the messages cannot be duplicates.
    """

    ticker: str
    messages: Sequence[Any]
    was_held: bool = field(default=False, compare=False)
    are_timely: bool = field(default=False, compare=False)
    are_new: bool = field(default=False, compare=False)


class BookChange(msgspec.Struct, gc=False):
    """One book message of an exchange, with its levels still as JSON.

    Attributes:
        bids, asks: see ``PriceLevels.apply_json``.
        time_ns: the exchange's time. Only a snapshot may have 0.
        sequence: the exchange's number of the book after it, if there is one.
        previous: the number of the book that a delta follows. It also applies to any book between the two numbers.
        depth: the number of levels, if the feed has only the best ones. Levels beyond it are dropped as unknown.
        limit: the most levels that a snapshot has on a side. A side with this many is truncated.
        verify: is given the levels after the change and ``checksum``, and returns whether they agree.
        connection: set by the connection plan; a later connection has a higher number.
    """

    ticker: str
    bids: bytes
    asks: bytes | None
    time_ns: int
    received_ns: int
    is_snapshot: bool = False
    sequence: int | None = None
    previous: int | None = None
    depth: int = 0
    limit: int = 0
    verify: Callable[[PriceLevels, int], bool] | None = None
    checksum: int = 0
    connection: int = 0


@dataclass(frozen=True, slots=True)
class LatestTrade:
    """The exchange says that the newest trade up to ``time_ns`` is ``last_number``."""

    ticker: str
    last_number: int
    time_ns: int


@dataclass(frozen=True, slots=True)
class PolledTrades:
    """The recent trades that REST has returned for a silent market, without a gap between them and oldest first."""

    ticker: str
    trades: Sequence[LiveTrade]


@dataclass(frozen=True, slots=True)
class Subscribed:
    """The exchange confirmed the subscription of a ticker."""

    ticker: str


@dataclass(frozen=True, slots=True)
class Refused:
    """The exchange refused a subscription for good: an unknown market, or a blocked location."""

    ticker: str
    code: str
    text: str


@dataclass(frozen=True, slots=True)
class BadMessage:
    """An invalid trade or other message, which is never emitted. The ticker is empty if it is unknown.

    Attributes:
        is_kept: only a field is missing, and the rest of the message was emitted. The ticker is then empty.
        is_skipped: the message never arrived, as the next one's number shows. That is no change of the format.
    """

    ticker: str
    text: str
    is_kept: bool = False
    is_skipped: bool = False


@dataclass(frozen=True, slots=True)
class Leave:
    """The connection is to be replaced: lost messages, a planned stop, or maintenance.

    Attributes:
        cause: the cause to report in the tickers' gaps.
        text: the reason, for the process log.
        is_planned: the connection still works, so the next one is opened before this one is closed.
        wait_ns: how long to wait before reconnecting.
    """

    cause: LostCause
    text: str
    is_planned: bool = False
    wait_ns: int = 0


@dataclass(frozen=True, slots=True)
class RequestRejected:
    """The exchange rejected a message without blaming a market, usually for its rate; the connection still works."""

    text: str


FeedEvent = RequestRejected | Trades | BookChange | Messages | LatestTrade | Subscribed | Refused | BadMessage | Leave
"""What a protocol reads out of one message."""


@dataclass(frozen=True, slots=True)
class Connected:
    """A ticker is subscribed on a working connection (again)."""

    ticker: str


@dataclass(frozen=True, slots=True)
class ConnectionAssigned:
    """Names the connection whose freshness decides from now on whether a ticker's state is published.

    Attributes:
        is_continued: the last connection was late, and has been read up to where this one began.
    """

    ticker: str
    freshness: ConnectionFreshness
    is_continued: bool = False


@dataclass(frozen=True, slots=True)
class Disconnected:
    """A ticker has no connection now; trades from here on may be missed."""

    ticker: str
    cause: LostCause


@dataclass(frozen=True, slots=True)
class Stalled:
    """A ticker's channel has been silent although its connection is up, beyond the watchdog's bound."""

    ticker: str


@dataclass(frozen=True, slots=True)
class Replaced:
    """A second connection has confirmed a ticker's trades. The first one may have been mute without being noticed."""

    ticker: str


_LinkEvent = Connected | ConnectionAssigned | Replaced | Disconnected | Stalled
SocketEvent = Trades | BookChange | Messages | LatestTrade | PolledTrades | Refused | BadMessage | _LinkEvent
"""Events for a ticker's feed."""


@dataclass(frozen=True, slots=True)
class LiveLimits:
    """An exchange's bounds on its sockets; times in nanoseconds.

    Attributes:
        tickers_max: subscriptions on one connection.
        messages_per_second_max: the limit on messages sent on one connection.
        connects_max, connects_window_ns: new connections per address. A tenth is left to other programs.
        lifetime_ns: age at which the exchange closes a connection, which is replaced earlier. None if unknown.
        silence_ns: no frame of any kind for so long means that the connection is dead.
        subscribe_within_ns: the exchange closes a connection that has not subscribed in this time. None for no limit.
        is_rate_shared: ``messages_per_second_max`` holds for an address, of all kinds and segments together.
        polls_per_minute: REST requests that checking on silent markets may take.
        connections_max, subscriptions_max: for an address, of all kinds and segments together. None for no bound.
        books_max: the most books on one connection, where a snapshot delays every book behind it.
        messages_per_minute_max: a further limit for the address, if ``is_rate_shared``.
        ping_within_ns: the exchange expects a ping frame this often, even on a busy connection. None if it does not.
        replaces_subscriptions: a request names all of a connection's markets, so only the newest need be sent.
    """

    tickers_max: int
    messages_per_second_max: int
    connects_max: int
    connects_window_ns: int
    silence_ns: int
    lifetime_ns: int | None = None
    subscribe_within_ns: int | None = None
    is_rate_shared: bool = False
    polls_per_minute: int = 60
    connections_max: int | None = None
    subscriptions_max: int | None = None
    books_max: int = 16
    messages_per_minute_max: int | None = None
    ping_within_ns: int | None = None
    replaces_subscriptions: bool = False
