"""The market topics that the gateway subscribes to upstream, for as long as any client subscribes to them.

Reference counting would leak: if one socket subscribes to a topic twice, only one unsubscription is reported. So the
socket is queried for remaining subscribers where libzmq supports that. Otherwise subscribers are counted, which may
keep a topic too long but never loses one.
"""

from __future__ import annotations

from itertools import islice

from relay.gateway.engine.commands import Broadcast, Command, RecheckSubscribers, UpstreamSubscription
from relay.protocol.topics import (
    DEMAND_PREFIX,
    SBE_DEMAND_PREFIX,
    has_sbe_form,
    is_broadcast_topic,
    without_broadcast_prefix,
)

__all__ = ["UpstreamTopics"]

_RECHECKS_MAX = 32


class UpstreamTopics:
    """Tracks the topics subscribed upstream, and which of them clients read by broadcast.

    A subscription to ``@X`` subscribes ``X`` upstream and has its messages broadcast. ``@@X`` does the same in SBE.

    Attributes:
        is_socket_asked: whether the loop answers :class:`RecheckSubscribers`; otherwise subscribers are counted. Set it
            before the first use.
    """

    def __init__(self, *, is_socket_asked: bool = False) -> None:
        self.is_socket_asked = is_socket_asked
        self._forwarded: set[bytes] = set()
        self._broadcast: set[bytes] = set()
        self._broadcast_sbe: set[bytes] = set()
        self._counts: dict[bytes, int] = {}
        self._still_subscribed: dict[bytes, None] = {}

    def __len__(self) -> int:
        return len(self._forwarded)

    def subscribed(self, topic: bytes) -> list[Command]:
        """Record a client's subscription; return the commands that start forwarding or broadcasting the topic."""
        wanted = without_broadcast_prefix(topic)
        commands: list[Command] = []
        if not self.is_socket_asked:
            self._counts[topic] = self._counts.get(topic, 0) + 1
        if topic.startswith(SBE_DEMAND_PREFIX):
            if has_sbe_form(wanted):
                self._broadcast_sbe.add(wanted)
                commands.append(Broadcast(wanted, on=True, is_sbe=True))
        elif topic.startswith(DEMAND_PREFIX) and wanted not in self._broadcast and is_broadcast_topic(wanted):
            self._broadcast.add(wanted)
            commands.append(Broadcast(wanted, on=True))
        if wanted not in self._forwarded:
            self._forwarded.add(wanted)
            commands.append(UpstreamSubscription(wanted, on=True))
        return commands

    def unsubscribed(self, topic: bytes) -> list[Command]:
        """Record that a client has unsubscribed or disconnected; return commands to recheck or drop the topic."""
        wanted = without_broadcast_prefix(topic)
        if wanted not in self._forwarded:
            return []
        if self.is_socket_asked:
            return [RecheckSubscribers(wanted)]
        self._counts[topic] = max(0, self._counts.get(topic, 0) - 1)
        plain, by_demand, by_sbe = (self._counts.get(name, 0) > 0 for name in _subscription_forms(wanted))
        return self.answered(wanted, is_subscribed=plain or by_demand or by_sbe, is_demanded=by_demand, is_sbe=by_sbe)

    def recheck_retained_topics(self) -> list[Command]:
        """Recheck topics that still had subscribers after a client left, least recently checked first.

        libzmq can give the queued subscription of a vanished peer to a new one, and does not report when that ends.
        """
        return [RecheckSubscribers(topic) for topic in islice(self._still_subscribed, _RECHECKS_MAX)]

    def answered(
        self, topic: bytes, *, is_subscribed: bool, is_demanded: bool = False, is_sbe: bool = False
    ) -> list[Command]:
        """Apply the result of a recheck: stop each way of delivering the topic that has no subscriber left."""
        self._still_subscribed.pop(topic, None)
        if is_subscribed and self.is_socket_asked:
            self._still_subscribed[topic] = None
        commands: list[Command] = []
        if not is_sbe and topic in self._broadcast_sbe:
            self._broadcast_sbe.discard(topic)
            commands.append(Broadcast(topic, on=False, is_sbe=True))
        if not is_demanded and topic in self._broadcast:
            self._broadcast.discard(topic)
            commands.append(Broadcast(topic, on=False))
        if not is_subscribed and topic in self._forwarded:
            self._forwarded.discard(topic)
            for name in _subscription_forms(topic):
                self._counts.pop(name, None)
            commands.append(UpstreamSubscription(topic, on=False))
        return commands


def _subscription_forms(topic: bytes) -> tuple[bytes, bytes, bytes]:
    """Return a topic's three subscription forms: plain, broadcast and SBE broadcast."""
    return topic, DEMAND_PREFIX + topic, SBE_DEMAND_PREFIX + topic
