"""What an exchange's WebSocket side is made of: limits, and a session's inputs and commands."""

from __future__ import annotations

from dataclasses import dataclass, field

from ingestors.released import add_aliases

__all__ = ["ABRUPT", "Binary", "CloseSession", "Moment", "Ping", "SessionLimits", "ToSend"]

ABRUPT = 1006
"""The close code that clients report for a connection that ends without a close frame. It is never sent."""


@dataclass(frozen=True, slots=True)
class SessionLimits:
    """Bounds of the simulated exchanges' sockets; times in milliseconds of real time.

    Attributes:
        binance_streams_max: subscriptions on a connection.
        binance_messages_per_second: the limit on incoming messages, pings and pongs; exceeding it closes the
            connection.
        connects_max, connects_window_ms: handshakes from one address, at every exchange; 429 beyond.
        life_ms: Binance closes a connection this old.
        ping_ms, pong_within_ms: Binance's pings and how long it waits for an answer.
        subscribe_within_ms: both Coinbase interfaces close a connection without a subscription.
        idle_ms: Coinbase Advanced closes a connection that has had nothing to send for so long.
        heartbeat_ms: the interval of Kraken's idle heartbeats and of Coinbase's heartbeat channels.
        snapshot_trades: newest trades that a snapshot repeats.
        unsent_bytes_max: a slow client is disconnected when its send buffer exceeds this.
        are_published: each exchange also enforces its own published limits, as if all clients had one address.
    """

    binance_streams_max: int = 1_024
    binance_messages_per_second: int = 5
    connects_max: int = 300
    connects_window_ms: int = 300_000
    life_ms: int = 86_400_000
    ping_ms: int = 20_000
    pong_within_ms: int = 60_000
    subscribe_within_ms: int = 5_000
    idle_ms: int = 90_000
    heartbeat_ms: int = 1_000
    snapshot_trades: int = 50
    unsent_bytes_max: int = 64 * 2**20
    are_published: bool = False


@dataclass(frozen=True, slots=True)
class Moment:
    """The current time on the simulated and on the real clock.

    Attributes:
        now_ns: the exchange's time, which determines the existing trades and the messages' timestamps.
        wall_ns: the real time, which rate limits and heartbeats use.
    """

    now_ns: int
    wall_ns: int


@dataclass(frozen=True, slots=True)
class CloseSession:
    """End the connection with a code; :data:`ABRUPT` drops it."""

    code: int = 1000
    reason: str = ""


class Binary(bytes):
    """A message that goes out in a binary frame."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class Ping:
    """Send a ping frame."""

    payload: bytes = field(default=b"")


ToSend = bytes | Ping | CloseSession
"""An item that a session sends: a message (text unless it is :class:`Binary`), a ping or a close."""


add_aliases(globals())
