"""The joiner: the stage that lets one stream continue another attempt's at its cut (decision 0085).

A joiner buffers recent messages until the cut is known. The message and book joiners build on this module.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from ingestors.feeds.engine.values import BadMessage, Disconnected, SocketEvent, Stalled, Trades
from relay.protocol.deadlines import HOLD_NS

__all__ = ["JoinPoint", "RecentMessages", "TradeJoiner"]

_ITEMS_MAX = 50_000


class RecentMessages[T]:
    """A bounded buffer of the recent messages of one uninterrupted subscription.

    Attributes:
        interruptions: how often the buffer was cleared.
        dropped: the newest item that was evicted for its age or to make room.
    """

    def __init__(self) -> None:
        self._items: deque[tuple[int, T]] = deque()
        self.interruptions = 0
        self.dropped: T | None = None

    def add(self, item: T, now_ns: int) -> None:
        """Buffer an item, and evict those beyond the limits of age and count."""
        items = self._items
        items.append((now_ns, item))
        while len(items) > _ITEMS_MAX or now_ns - items[0][0] > HOLD_NS:
            _, self.dropped = items.popleft()

    def clear(self) -> None:
        """Drop all items and count an interruption."""
        self._items.clear()
        self.interruptions += 1

    def take(self) -> list[T]:
        """Return the items, oldest first, and forget them."""
        items = [item for _, item in self._items]
        self._items.clear()
        return items


class JoinPoint:
    """Finds the predecessor's last message in the successor's stream, which may be ahead of it or behind.

    Args:
        until: no message of the predecessor has a higher time or sequence.
        last: the identity of the predecessor's last message.

    Attributes:
        is_matched: the predecessor's last message was found.
    """

    def __init__(self, until: int, last: object) -> None:
        self._until = until
        self._last = last
        self._is_passed = False
        self._has_skipped = False
        self.is_matched = False

    def is_behind(self, position: int, identity: object) -> bool:
        """Advance by the stream's next message; return whether the predecessor has already delivered it."""
        if identity == self._last:
            self.is_matched = self._is_passed = True
            return True
        self._is_passed |= position > self._until
        return not self._is_passed

    def events_after(self, events: Sequence[tuple[int, object]]) -> list[int]:
        """Return the indexes of the new events in a frame, given each event's position and identity.

        Events such as liquidations may be equal, or out of the order of their times. A cut lies at a frame's end.
        """
        matches = [index for index, (_, identity) in enumerate(events) if identity == self._last]
        if matches:
            self.is_matched = self._is_passed = True
            return list(range(matches[-1] + 1, len(events)))
        later = [index for index, (position, _) in enumerate(events) if position > self._until]
        self._has_skipped |= len(later) < len(events)
        self._is_passed = bool(later)
        return later

    @property
    def may_have_lost(self) -> bool:
        """Whether events were skipped without finding the predecessor's last one, so that some may have been new."""
        return self._has_skipped and not self.is_matched

    @property
    def is_passed(self) -> bool:
        """Whether every further message is new."""
        return self._is_passed


class TradeJoiner:
    """Buffers a shadow's trades in arrival order. The trade engine later finds the cut by their ids."""

    def __init__(self) -> None:
        self._held: RecentMessages[Trades] | None = None

    @property
    def interruptions(self) -> int:
        """How often the held trades were dropped, because some after them may be missing."""
        return 0 if self._held is None else self._held.interruptions

    def hold(self) -> None:
        """Hold trades from now on."""
        self._held = RecentMessages()

    def takes(self, event: SocketEvent, now_ns: int) -> bool:
        """Buffer a shadow's trades; return False for an event that the caller must pass to the engine."""
        if self._held is None:
            return False
        if isinstance(event, Trades):
            self._held.add(event, now_ns)
            return True
        if isinstance(event, Disconnected | Stalled | BadMessage):
            self._held.clear()
        return False

    def holds_all_after(self, time_ns: int, last_ids: Sequence[str]) -> bool:
        """Return whether no trade was evicted that follows another attempt's last ones."""
        dropped = None if self._held is None else self._held.dropped
        if dropped is None or not dropped.trades:
            return True
        newest = dropped.trades[-1]
        return newest.time_ns < time_ns or newest.native_id in last_ids

    def release(self) -> list[Trades]:
        """Stop buffering, and return the buffered trades."""
        held = self._held or RecentMessages()
        self._held = None
        return held.take()
