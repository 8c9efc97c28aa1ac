"""The gateway's one check of a published message, whether it came from a socket or from a ring."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from relay.transport.broadcast import ClientBroadcast
from relay.transport.sockets import SendOutcome, Socket, send

if TYPE_CHECKING:
    import relay_accel

__all__ = ["TopicGate"]


@dataclass(frozen=True, slots=True)
class TopicGate:
    """Checks a topic's first message in Python, then lets the native forwarder pass that topic by itself.

    Attributes:
        is_wanted: called with topic, version frame and type id.
        types_of: the type ids that may pass on a topic without another check; empty for none.
        broadcast: receives each accepted message before the publisher does.
    """

    native: relay_accel.Forwarder
    target: Socket
    is_wanted: Callable[[bytes, bytes, int], bool]
    types_of: Callable[[bytes], bytes]
    broadcast: ClientBroadcast | None

    def admit(self, topic: bytes, version: bytes, body: bytes) -> bool:
        """Publish a message if it is wanted; return whether it was sent."""
        if not body or not self.is_wanted(topic, version, body[0]):
            return False
        broadcast = self.broadcast
        if broadcast is not None:
            broadcast.offer(topic, body)
        if send(self.target, (topic, version, body)) is not SendOutcome.SENT:
            return False
        if (type_ids := self.types_of(topic)) and not (broadcast is not None and broadcast.is_converted_to_sbe(topic)):
            self.native.pass_topic(topic, type_ids, broadcast=broadcast is not None and broadcast.has(topic))
        return True
