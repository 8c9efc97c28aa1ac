"""Lets the accelerator deliver in-order ticks and quotes, without a Python object for each (decision 0070)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple
from weakref import WeakValueDictionary

from relay_client.engine.feeds.feed_group import FeedGroup

if TYPE_CHECKING:
    from relay_accel import Batch
    from relay_accel._ticks import ReceiveLanes

__all__ = ["ClientLanes", "open_lanes"]


class _Lane(NamedTuple):
    native: ReceiveLanes
    topic: bytes
    owner: int

    def open(self, epoch: int, sequence: int, number: int) -> None:
        self.native.open(self.topic, self.owner, epoch, sequence, number)

    def close(self) -> int:
        return self.native.close(self.topic)


class ClientLanes:
    """The lanes of one client's topics.

    A lane's ``owner`` is the ``id()`` of its ``FeedGroup``, with the lowest bit set for quotes.
    """

    def __init__(self, native: ReceiveLanes) -> None:
        self._native = native
        self._owners: WeakValueDictionary[int, FeedGroup] = WeakValueDictionary()

    def route(self, topic: bytes, groups: Sequence[object]) -> None:
        """Set the subscriptions that receive a topic.

        A lane is used only if there is exactly one subscription, since two may expect different next messages.
        """
        (self._native.subscribe if groups else self._native.unsubscribe)(topic)
        for group in groups:
            if topic.endswith((b"|tick", b"|quote")) and isinstance(group, FeedGroup):
                self._owners[id(group)] = group
                owner = id(group) + topic.endswith(b"|quote")
                group.use_lane(topic, _Lane(self._native, topic, owner) if len(groups) == 1 else None)

    def deliver(self, records: Batch, start: int, *, skips_foreign: bool) -> int:
        """Deliver records up to the first that needs Python; return its index."""
        end, runs = self._native.take(records, start, skips_foreign)
        for owner, bodies in runs:
            self._owners[owner & ~1].deliver_lane_messages(bodies, is_quotes=bool(owner & 1))
        return end


def open_lanes() -> ClientLanes | None:
    """Return lanes, or None without the accelerator."""
    try:
        from relay_accel._ticks import ReceiveLanes
    except ImportError:
        return None
    return ClientLanes(ReceiveLanes())
