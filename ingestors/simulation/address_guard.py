"""The limits that an exchange publishes for the sockets of one address, and their enforcement. No I/O."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

from ingestors.simulation.limits import CallBucket, SlidingWindow
from ingestors.simulation.socket_values import ABRUPT, CloseSession, ToSend
from relay.model.periods import SECOND_NS

__all__ = ["AddressGuard", "PublishedLimits", "Rate"]


class Rate(NamedTuple):
    """At most ``number`` in ``seconds``; with ``burst``, a token bucket of that size that refills at this rate."""

    number: int
    seconds: int = 1
    burst: int = 0


@dataclass(frozen=True, slots=True)
class PublishedLimits:
    """An exchange's published limits; None where it has none. They are independent of the adapter's, to test those.

    Attributes:
        ban_seconds: the length of the ban for exceeding the handshake rate.
        connections_max, subscriptions_max, address_messages: the limits per IP address.
        streams_max, books_max, messages: the limits per connection.
        counts_pings: whether ping frames and the text ``ping`` count towards the message rate.
        life_seconds: a connection is closed at this age.
        too_fast, too_many: the answers to a message beyond a rate, and to a subscription beyond a limit.
    """

    handshakes: Rate | None = None
    ban_seconds: int = 0
    connections_max: int | None = None
    subscriptions_max: int | None = None
    address_messages: Rate | None = None
    streams_max: int | None = None
    books_max: int | None = None
    messages: Rate | None = None
    counts_pings: bool = False
    subscribe_within_seconds: int | None = None
    life_seconds: int | None = None
    too_fast: ToSend = field(default=CloseSession(ABRUPT))
    too_many: ToSend = field(default=CloseSession(ABRUPT))


class _RateLimiter:
    def __init__(self, rate: Rate | None) -> None:
        self._window = None if rate is None else SlidingWindow(weight_max=rate.number, seconds=rate.seconds)
        self._bucket = None
        if rate is not None and rate.burst:
            self._bucket = CallBucket(per_second=rate.number // rate.seconds, burst=rate.burst)

    def take(self, wall_ns: int) -> bool:
        if self._bucket is not None:
            return self._bucket.take(wall_ns=wall_ns)
        return self._window is None or self._window.take(1, wall_ns=wall_ns)


@dataclass(slots=True)
class _Connection:
    opened_ns: int
    messages: _RateLimiter
    streams: int = 0
    has_subscribed: bool = False


class AddressGuard:
    """Enforces the limits for one IP address. Each method returns the exchange's refusal, or None.

    Attributes:
        refusals: how often each limit was exceeded, by its name.
    """

    def __init__(self, limits: PublishedLimits) -> None:
        self._limits = limits
        self._handshakes = _RateLimiter(limits.handshakes)
        self._messages = _RateLimiter(limits.address_messages)
        self._connections: dict[object, _Connection] = {}
        self._banned_until_ns = 0
        self.refusals = Counter[str]()

    def on_handshake(self, wall_ns: int) -> int | None:
        """Apply the limits to a handshake; return the HTTP status of its refusal, or None."""
        limits = self._limits
        if wall_ns < self._banned_until_ns:
            name = "ban"
        elif not self._handshakes.take(wall_ns):
            name = "handshakes"
            self._banned_until_ns = wall_ns + limits.ban_seconds * SECOND_NS
        elif limits.connections_max is not None and len(self._connections) >= limits.connections_max:
            name = "connections"
        else:
            return None
        self.refusals[name] += 1
        return 429

    def add(self, key: object, wall_ns: int) -> None:
        """Start tracking a newly opened connection."""
        self._connections[key] = _Connection(wall_ns, _RateLimiter(self._limits.messages))

    def remove(self, key: object) -> None:
        """Stop tracking a closed connection."""
        self._connections.pop(key, None)

    def on_message(self, key: object, wall_ns: int, *, is_ping: bool = False) -> ToSend | None:
        """Apply the message rate limits to a client's message; return the refusal, or None."""
        if is_ping and not self._limits.counts_pings:
            return None
        if self._connections[key].messages.take(wall_ns) and self._messages.take(wall_ns):
            return None
        self.refusals["messages"] += 1
        return self._limits.too_fast

    def on_subscriptions(self, key: object, *, streams: int, books: int) -> ToSend | None:
        """Check a connection's new totals of subscriptions and books; return the refusal, or None."""
        limits = self._limits
        connection = self._connections[key]
        total = streams + sum(one.streams for one in self._connections.values() if one is not connection)
        counts = {
            "streams": (streams, limits.streams_max),
            "books": (books, limits.books_max),
            "subscriptions": (total, limits.subscriptions_max),
        }
        for name, (count, most) in counts.items():
            if most is not None and count > most:
                self.refusals[name] += 1
                return limits.too_many
        connection.streams = streams
        connection.has_subscribed |= streams > 0
        return None

    def on_timer(self, key: object, wall_ns: int) -> CloseSession | None:
        """Close a connection that is too old, or has not subscribed in time."""
        limits = self._limits
        connection = self._connections[key]
        age_seconds = (wall_ns - connection.opened_ns) // SECOND_NS
        if limits.life_seconds is not None and age_seconds >= limits.life_seconds:
            self.refusals["lifetime"] += 1
            return CloseSession(1000, "Expired")
        within_seconds = limits.subscribe_within_seconds
        if within_seconds is not None and not connection.has_subscribed and age_seconds >= within_seconds:
            self.refusals["unsubscribed"] += 1
            return CloseSession(ABRUPT)
        return None
