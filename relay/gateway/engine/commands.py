"""What the gateway's engine asks its loop to do."""

from __future__ import annotations

from dataclasses import dataclass

__all__ = [
    "Broadcast",
    "Command",
    "Publish",
    "RecheckSubscribers",
    "SendToClient",
    "SendToManager",
    "ServeUnicast",
    "UpstreamSubscription",
]


@dataclass(frozen=True, slots=True)
class SendToClient:
    """Send on the client ROUTER: routing frames, version, body."""

    frames: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class SendToManager:
    """Send on the DEALER; when its queue is full or nobody is there, send ``otherwise`` to the client."""

    frames: tuple[bytes, ...]
    otherwise: SendToClient


@dataclass(frozen=True, slots=True)
class Publish:
    """Send on the client XPUB: topic, version, body."""

    frames: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class UpstreamSubscription:
    """Subscribe (or unsubscribe) a topic at the publishers, or only at the manager."""

    topic: bytes
    on: bool
    is_for_manager: bool = False


@dataclass(frozen=True, slots=True)
class Broadcast:
    """Start or stop writing a topic's messages to the clients' shared-memory broadcast.

    Attributes:
        is_sbe: encode the messages in SBE. The command is repeated for every SBE subscription, so that a new reader
            learns the ticker's number.
    """

    topic: bytes
    on: bool
    is_sbe: bool = False


@dataclass(frozen=True, slots=True)
class RecheckSubscribers:
    """Check whether a topic still has subscribers: over TCP, by broadcast (``@``) or by SBE broadcast (``@@``).

    The loop passes the answer to ``on_subscription_checked``.
    """

    topic: bytes


@dataclass(frozen=True, slots=True)
class ServeUnicast:
    """Stream these topics, or all if there are none, to a UDP port of the client whose request is being handled."""

    port: int
    topics: tuple[bytes, ...]


Command = ServeUnicast | SendToClient | SendToManager | Publish | UpstreamSubscription | Broadcast | RecheckSubscribers
