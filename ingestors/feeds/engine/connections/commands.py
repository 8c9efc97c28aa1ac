"""What the connection plan asks its driver to do, and its bounds."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from ingestors.engine.values import Listing
from ingestors.feeds.engine.values import FeedEvent, LiveLimits, RequestRejected, SocketEvent
from relay.model.periods import SECOND_NS

__all__ = [
    "CloseSocket",
    "LiveProtocol",
    "OpenSocket",
    "PlanCommand",
    "PlanRules",
    "PollLatest",
    "SendPing",
    "SendText",
    "positions_of",
]


class LiveProtocol(Protocol):
    """One connection's side of an exchange's protocol: messages and time in, events and messages out; no socket.

    Whatever the bytes, nothing is raised: a trade that is invalid is a ``BadMessage`` of its ticker, a message that
    cannot be read a ``BadMessage`` of the ticker "", and kinds of messages that were not asked for are ignored.
    """

    @property
    def limits(self) -> LiveLimits:
        """The exchange's WebSocket limits."""

    def endpoint(self, listings: Sequence[Listing]) -> str:
        """Return path and query below the base URL."""

    def subscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        """Return the messages that subscribe markets."""

    def unsubscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        """Return the messages that end subscriptions."""

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        """Read a message; ``received_ns`` is the wall clock when it came."""

    def on_timer(self, now_ns: int) -> list[bytes]:
        """Return the messages that are due; ``now_ns`` is monotonic."""


def positions_of(protocol: LiveProtocol) -> dict[str, int] | None:
    """Return a protocol's last count or position of each ticker, if it checks the next message against that.

    For Kraken's books, it is the decimals of the checksum.

    Lanes take such a message only if they can make the same check, and update the entry.
    """
    return getattr(protocol, "positions", None)


@dataclass(frozen=True, slots=True)
class PlanRules:
    """The limits and timeouts of the connection plan, in nanoseconds.

    Attributes:
        tickers_max: subscriptions on one connection, when the exchange allows more.
        retry_first_ns: the longest wait before the first retry.
        retry_ns, retry_max_ns: wait before the second retry, doubled up to the bound.
        settled_ns: the age of a connection at which its failure count is reset.
        refused_ns: pause of all connections when the exchange refused one and named no time, doubled up to
            ``retry_max_ns``.
        open_ns: the timeout for connecting. The driver's own timeout is shorter, and gives a better error message.
        overlap_ns: how long both connections of a hand-over run after the new one has confirmed everything.
        confirm_ns: a subscription that is not confirmed within this is stalled.
        stall_ns: silence of a ticker after evidence of newer trades that makes it stalled.
        poll_ns, poll_max_ns: silence of a ticker after which the exchange is asked, doubled up to the bound.
        sweep_ns: how often tickers are checked.
        tracks_freshness: the connections carry states, such as books, which are published only while they are fresh.
        has_local_numbers: the connections carry trades without consecutive ids, so no id reveals a loss.
        has_books: the connections carry the kind "book".
        has_quotes_from_books: they carry the updates of books, of which only the quotes are wanted.
        has_positions: they carry quotes that each connection counts, so none may be dropped unread.
    """

    tickers_max: int = 200
    retry_first_ns: int = SECOND_NS // 10
    retry_ns: int = SECOND_NS
    retry_max_ns: int = 60 * SECOND_NS
    settled_ns: int = 60 * SECOND_NS
    refused_ns: int = 5 * SECOND_NS
    open_ns: int = 90 * SECOND_NS
    overlap_ns: int = 2 * SECOND_NS
    confirm_ns: int = 10 * SECOND_NS
    stall_ns: int = 10 * SECOND_NS
    poll_ns: int = 60 * SECOND_NS
    poll_max_ns: int = 600 * SECOND_NS
    sweep_ns: int = SECOND_NS // 2
    tracks_freshness: bool = False
    has_local_numbers: bool = False
    has_books: bool = False
    has_quotes_from_books: bool = False
    has_positions: bool = False


@dataclass(frozen=True, slots=True)
class OpenSocket:
    """Open a socket, and report the result to ``on_opened`` or ``on_open_failed``."""

    connection: int
    path: str


@dataclass(frozen=True, slots=True)
class CloseSocket:
    """Close a connection, or stop connecting; no further event follows."""

    connection: int
    text: str


@dataclass(frozen=True, slots=True)
class SendText:
    """Send a text message."""

    connection: int
    data: bytes


@dataclass(frozen=True, slots=True)
class SendPing:
    """Send a ping frame, and report the answer to ``on_pong`` with the same number."""

    connection: int
    number: int = 0


@dataclass(frozen=True, slots=True)
class PollLatest:
    """Fetch a silent market's newest trade id, and report it to ``on_poll``."""

    listing: Listing
    polls: int = 0
    """The market's polls since its last trade. The market with the fewest is polled first."""


PlanCommand = OpenSocket | CloseSocket | SendText | SendPing | PollLatest | RequestRejected | SocketEvent
"""A command for the driver. An event in this list means: deliver it to the ticker's feed."""
