"""Reads the subscriptions of a gateway without keys, and recovers from stray messages (decision 0060)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from relay.gateway.engine.commands import Command
from relay.gateway.engine.router import GatewayEngine
from relay.transport import Socket, SubscriptionCanary, receive
from relay.transport.connections import receive_and_disconnect

__all__ = ["SubscriptionQueue", "is_stray"]


def is_stray(frames: list[bytes]) -> bool:
    """Return whether a message of an XPUB is neither a subscription nor an unsubscription.

    libzmq queues a peer for each subscription, but takes one off for each message. After a stray one, accepting a
    subscription would therefore give the topic to a different peer, until the queue is empty.
    """
    return len(frames) != 1 or frames[0][:1] not in (b"\x00", b"\x01")


class SubscriptionQueue:
    """Peers whose messages wait behind a stray one are disconnected; libzmq reconnects and subscribes again."""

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
            if is_stray(frames):
                self._is_misaligned = True
                self._engine.on_subscription(frames)
            elif not self._is_misaligned:
                yield from handle(frames)
            elif not self._canary.is_mark(frames) and frames[0][0] == 0:
                yield from self._engine.on_subscription(frames)[2]
            if self._is_misaligned and not self._xpub.poll(0):
                self._is_misaligned = False
                # Only now: a canary mark that is repeated at once would keep the queue from ever emptying.
                self._canary.ask()
