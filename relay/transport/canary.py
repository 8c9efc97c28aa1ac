"""Tests whether a manual XPUB's topic has a subscriber: our own peer subscribes, and sees if the topic count grows.

The subscribe option applies to the peer that was read last. So our peer, the canary, first sends a marker subscription,
and the test runs right after that has been read.
"""

from __future__ import annotations

import zmq

from relay.transport.sockets import Context, Socket, SocketKind, open_socket

__all__ = ["SubscriptionCanary"]

_MARKER_TOPIC = b"\xffcanary"
_ENDPOINT = "inproc://subscription-canary"


class SubscriptionCanary:
    """An in-process subscriber of an XPUB, used to test whether a topic has other subscribers.

    Args:
        xpub: an XPUB in manual mode, already bound to its public endpoint.
    """

    def __init__(self, context: Context, xpub: Socket) -> None:
        self._xpub = xpub
        self._is_marker_pending = False
        self.is_supported = _supports_topics_count(xpub)
        xpub.bind(_ENDPOINT)
        self._peer = open_socket(context, SocketKind.XSUB, connect=[_ENDPOINT])

    def ask(self) -> None:
        """Send the marker subscription whose arrival allows :meth:`is_subscribed`, unless one is in flight."""
        if not self._is_marker_pending:
            self._is_marker_pending = True
            self._peer.send(b"\x01" + _MARKER_TOPIC)

    def is_mark(self, frames: list[bytes]) -> bool:
        """Return whether a message of the XPUB is the canary's; then :meth:`is_subscribed` may be called at once."""
        if len(frames) != 1 or frames[0][1:] != _MARKER_TOPIC:
            return False
        if frames[0][:1] == b"\x01":
            self._is_marker_pending = False
            self._peer.send(b"\x00" + _MARKER_TOPIC)
        return frames[0][:1] == b"\x01"

    def is_echo(self, frames: list[bytes]) -> bool:
        """Return whether a message is the canary's unsubscription of its marker, which can be ignored."""
        return len(frames) == 1 and frames[0] == b"\x00" + _MARKER_TOPIC

    def is_subscribed(self, topic: bytes) -> bool:
        """Return whether another peer subscribes to a topic. Valid only right after the canary's marker was read."""
        before = self._xpub.getsockopt(zmq.TOPICS_COUNT)
        self._xpub.setsockopt(zmq.SUBSCRIBE, topic)
        after = self._xpub.getsockopt(zmq.TOPICS_COUNT)
        self._xpub.setsockopt(zmq.UNSUBSCRIBE, topic)
        return bool(after == before)

    def close(self) -> None:
        """Close the peer."""
        self._peer.close(0)


def _supports_topics_count(xpub: Socket) -> bool:
    """Return whether libzmq supports ``TOPICS_COUNT``."""
    try:
        xpub.getsockopt(zmq.TOPICS_COUNT)
    except zmq.ZMQError, AttributeError:
        return False
    return True
