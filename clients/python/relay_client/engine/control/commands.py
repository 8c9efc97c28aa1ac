"""The commands that the client's engine gives its loop, and the engine's timeouts."""

from __future__ import annotations

from dataclasses import dataclass

from google.protobuf.message import Message

from relay.errors import RelayError
from relay.model.periods import MILLISECOND_NS
from relay.protocol.backoff import backoff_ns

__all__ = [
    "CloseBroadcast",
    "Command",
    "EndFeeds",
    "Fail",
    "OpenBroadcast",
    "ReadBroadcast",
    "Reconnect",
    "RelayAway",
    "Resolve",
    "Send",
    "SessionTimes",
    "Subscribe",
    "SubscriptionsConfirmed",
    "Unsubscribe",
]


@dataclass(frozen=True, slots=True)
class Send:
    """Send a message on the request socket. If that is not possible now, call the engine's ``on_unsent``."""

    correlation: int
    message: Message


@dataclass(frozen=True, slots=True)
class Subscribe:
    """Subscribe to a topic."""

    topic: bytes


@dataclass(frozen=True, slots=True)
class Unsubscribe:
    """Unsubscribe from a topic."""

    topic: bytes


@dataclass(frozen=True, slots=True)
class Reconnect:
    """Close both sockets and open new ones; the subscriptions follow as commands."""


@dataclass(frozen=True, slots=True)
class Resolve:
    """Complete the future that ``key`` identifies with a result."""

    key: int
    message: Message


@dataclass(frozen=True, slots=True)
class Fail:
    """Complete the future that ``key`` identifies with an error."""

    key: int
    error: RelayError


@dataclass(frozen=True, slots=True)
class SubscriptionsConfirmed:
    """Report confirmed subscriptions to the feeds. With ``was_interrupted``, messages may be lost."""

    was_interrupted: bool


@dataclass(frozen=True, slots=True)
class RelayAway:
    """Notify the feeds that the gateway's heartbeats have timed out."""


@dataclass(frozen=True, slots=True)
class OpenBroadcast:
    """Open the gateway's broadcast, then call the engine's ``on_broadcast_opened`` or ``on_broadcast_refused``.

    Attributes:
        name, host_id: as the relay reported them.
        relay_epoch: of the relay that reported them.
        is_sbe: whether to request SBE, which both the client and the relay must support.
        transport: ``shm``, or ``udp`` with the group as ``name`` (empty for unicast) and its source as ``host_id``.
        topics: patterns of the topics that the broadcast carries; empty if it carries all topics.
    """

    name: str
    host_id: str
    relay_epoch: int
    is_sbe: bool = False
    transport: str = "shm"
    topics: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ReadBroadcast:
    """Start reading the broadcast from where it was opened, now that the socket has delivered all earlier messages."""


@dataclass(frozen=True, slots=True)
class CloseBroadcast:
    """Drain the relay's broadcast and close it."""


@dataclass(frozen=True, slots=True)
class EndFeeds:
    """End all subscriptions of market data with an error, or only those of one topic."""

    error: RelayError
    topic: bytes = b""


Command = (
    Send
    | Subscribe
    | Unsubscribe
    | Resolve
    | Fail
    | Reconnect
    | SubscriptionsConfirmed
    | RelayAway
    | OpenBroadcast
    | ReadBroadcast
    | CloseBroadcast
    | EndFeeds
)


@dataclass(frozen=True, slots=True)
class SessionTimes:
    """The timeouts, retry delays and request window of a client's session.

    Attributes:
        reply_ns: time after which an unanswered message counts as lost.
        heartbeat_ns: silence after which the connection is reopened.
        status_ns: how often the status of a pending history request is polled.
        backoff_ns, backoff_max_ns: wait after "try again", doubled each time.
        unsent_ns: wait after a message that could not go out (not connected yet).
        window: most requests in flight, so that a batch is not taken for a flood; 0 for no limit.
    """

    reply_ns: int = 2_000 * MILLISECOND_NS
    heartbeat_ns: int = 3_000 * MILLISECOND_NS
    status_ns: int = 10_000 * MILLISECOND_NS
    backoff_ns: int = 250 * MILLISECOND_NS
    backoff_max_ns: int = 5_000 * MILLISECOND_NS
    unsent_ns: int = 20 * MILLISECOND_NS
    window: int = 0

    def backoff(self, failures: int) -> int:
        """Return the wait after this many failures in a row (1 for the first)."""
        return backoff_ns(self.backoff_ns, failures - 1, max_ns=self.backoff_max_ns)
