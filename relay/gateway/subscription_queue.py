"""Reads the subscriptions of a gateway without keys, and recovers from stray messages (decision 0060)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from relay.gateway.engine.commands import Command
from relay.gateway.engine.router import GatewayEngine
from relay.transport import Socket, SubscriptionCanary, receive
from relay.transport.connections import receive_and_disconnect

__all__ = ["SubscriptionQueue", "is_non_subscription"]


def is_non_subscription(frames: list[bytes]) -> bool:
    """Return whether a message of an XPUB is neither a subscription nor an unsubscription.

    libzmq queues the sender of each subscription, but dequeues one for every message. After a stray message, accepting
    a subscription would therefore apply it to the wrong peer, until the queue is empty.
    """
    return len(frames) != 1 or frames[0][:1] not in (b"\x00", b"\x01")


class SubscriptionQueue:
    """Reads the XPUB's subscriptions, and recovers from messages that are not subscriptions.

    Peers whose messages are queued behind such a message are disconnected; libzmq reconnects and resubscribes them.
    """

    def __init__(self, xpub: Socket, endpoint: str, canary: SubscriptionCanary, engine: GatewayEngine) -> None:
        self._xpub = xpub
        self._endpoint = endpoint
        self._canary = canary
        self._engine = engine
        self._is_misaligned = False

    def take(self, handle: Callable[[list[bytes]], Iterable[Command]], turns: Iterable[object]) -> Iterator[Command]:
        """Yield the commands for the waiting subscriptions; ``handle`` puts one into force."""
        for _ in turns:
            frames = receive_and_disconnect(self._xpub, self._endpoint) if self._is_misaligned else receive(self._xpub)
            if frames is None:
                return
            if is_non_subscription(frames):
                self._is_misaligned = True
                self._engine.on_subscription(frames)
            elif not self._is_misaligned:
                yield from handle(frames)
            elif not self._canary.is_mark(frames) and frames[0][0] == 0:
                yield from self._engine.on_subscription(frames)[2]
            if self._is_misaligned and not self._xpub.poll(0):
                self._is_misaligned = False
                # Ask the in-process test subscriber (the canary) for its marker subscription only once the queue is
                # empty. Asking again at once would keep the queue from emptying.
                self._canary.ask()
