"""The bounded buffer between the client's thread and a subscription's reader."""

from __future__ import annotations

import os
import threading
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from enum import StrEnum
from typing import Any

from relay.errors import RelayError, RetryableError
from relay.model.kinds.book.value import BookUpdate
from relay.model.kinds.kind import Record
from relay.protocol.codes import ErrorCode
from relay_client.values.bar import Bar
from relay_client.values.book import Book
from relay_client.values.feed_events import BookUnavailable, CallbackFailed, Overrun
from relay_client.values.tick import Tick
from relay_client.values.tick_runs import PackedRows

__all__ = ["BufferPolicy", "ItemBuffer"]

_CHUNK = 1_024


class BufferPolicy(StrEnum):
    """What happens when the buffer is full; the client's thread never waits.

    DROP_OLDEST and DROP_NEWEST drop items and put one :class:`Overrun` with their count in their place. RAISE ends the
    subscription with an error.
    """

    DROP_OLDEST = "drop_oldest"
    DROP_NEWEST = "drop_newest"
    RAISE = "raise"


class ItemBuffer:
    """A queue of at most ``items_max`` items. Each message of a :class:`PackedRows` counts as one item.

    Args:
        policy: what happens when the buffer is full.
        is_conflating: keep only the newest tick, bar, quote or book of each topic.
    """

    def __init__(self, items_max: int, policy: BufferPolicy, *, is_conflating: bool = False) -> None:
        self._items_max = items_max
        self._policy = policy
        self._is_conflating = is_conflating
        self._items: deque[Any] = deque()
        self._newest: dict[tuple[object, ...], Any] = {}
        self._dropped = self._size = 0
        self._items_min = 1
        self._error: RelayError | None = None
        self._is_closed = False
        self._changed = threading.Condition()
        self._pid = os.getpid()
        self._on_change: Callable[[], None] | None = None
        self._direct_callback: Callable[[Sequence[Any]], None] | None = None
        self.dropped_total = 0
        self.conflated_total = 0

    def __len__(self) -> int:
        return self._size + len(self._newest)

    @property
    def room(self) -> int:
        """How many more items fit."""
        return self._items_max - self._size

    @property
    def is_exhausted(self) -> bool:
        """Whether it is closed and empty."""
        return self._is_closed and not self._items and not self._newest

    def push(self, items: Sequence[Any]) -> bool:
        """Append items; never waits for a reader. Return whether updates of books were dropped."""
        with self._changed:
            if self._is_closed:
                return False
            if self._direct_callback is not None:
                self._direct_callback(_unpack_rows(items))
                return False
            if self._is_conflating:
                self._conflate(_unpack_rows(items))
                self._size = len(self._items)
            else:
                self._items.extend(items)
                self._size += sum(map(_message_count, items))
            over = self._size - self._items_max
            has_dropped_updates = over > 0 and self._handle_overflow(over)
            self._notify_reader()
            return has_dropped_updates

    def take(
        self, *, timeout_s: float | None = None, items_max: int = _CHUNK, keeps_runs: bool = False, items_min: int = 1
    ) -> Sequence[Any] | None:
        """Return the next items, waiting for the first; empty on timeout, None when closed and empty.

        With ``items_min``, the reader sleeps until that many have arrived, or the buffer is half full.

        Raises:
            RelayError: the error that ended the subscription, after all earlier items; or the subscription was made
                before a fork, so that no item would arrive.
        """
        # Check for a fork before locking, because a thread that held the lock at the fork would never release it.
        if self._pid != os.getpid():
            raise RelayError(
                f"this subscription was made in process {self._pid} and is used in {os.getpid()}: its data "
                "arrives only in the first; create a new client in each process"
            )
        with self._changed:
            self._items_min = min(items_min, self._items_max // 2 or 1)
            if not self._is_ready():
                self._changed.wait(timeout_s)
            self._items_min = 1
            taken = self._take(items_max)
        return taken if keeps_runs or not taken else _unpack_rows(taken)

    def on_change(self, call: Callable[[], None] | None) -> None:
        """Set a callback that runs in the client's thread when items arrive or the buffer closes."""
        self._on_change = call

    def redirect_to_callback(self, call: Callable[[Sequence[Any]], None]) -> None:
        """Stop buffering, and pass items to a callback in the client's thread.

        This call passes on what is already buffered. The callback must neither wait nor use the client.
        """
        with self._changed:
            while taken := self._take(_CHUNK):
                call(_unpack_rows(taken))
            self._direct_callback = call

    def close(self, error: RelayError | None = None) -> None:
        """Close; buffered items can still be taken. Safe to repeat, and in a forked process."""
        if self._pid != os.getpid():
            return
        with self._changed:
            if not self._is_closed:
                self._is_closed = True
                self._error = error
                if self._direct_callback is not None and error is not None:
                    self._direct_callback([CallbackFailed(str(error))])
            self._notify_reader()

    def clear(self) -> None:
        """Drop what is buffered."""
        with self._changed:
            self._items.clear()
            self._newest.clear()
            self._dropped = self._size = 0

    def _take(self, items_max: int) -> Sequence[Any] | None:
        taken: list[Any] = []
        if self._dropped and self._policy is BufferPolicy.DROP_OLDEST:
            taken.append(self._take_overrun_event())
        taken += self._pop(items_max - len(taken))
        if self._dropped and not self._items:
            taken.append(self._take_overrun_event())
        if self._newest:
            taken.extend(self._newest.values())
            self._newest.clear()
        if taken or not self._is_closed:
            return taken
        if self._error is not None:
            raise self._error
        return None

    def _pop(self, count: int, *, is_newest: bool = False) -> list[Any]:
        items = self._items
        if count >= self._size:
            popped = list(items)
            self._size = 0
            items.clear()
            return popped
        popped = []
        self._size = self._size - count
        while count > 0:
            item = items.pop() if is_newest else items.popleft()
            size = _message_count(item)
            if size > count and is_newest:
                items.append(item.part(0, size - count))
                item = item.part(size - count, size)
            elif size > count:
                items.appendleft(item.part(count, size))
                item = item.part(0, count)
            popped.append(item)
            count -= size
        return popped

    def _take_overrun_event(self) -> Overrun:
        count = self._dropped
        self._dropped = 0
        return Overrun(count)

    def _handle_overflow(self, count: int) -> bool:
        if self._policy is BufferPolicy.RAISE:
            self._is_closed = True
            self._error = RetryableError(
                f"the subscription's buffer of {self._items_max} items was full: the reader is slower than the feed; "
                "read faster, raise buffer_max, or choose another policy",
                code=ErrorCode.OVERLOADED,
            )
        dropped = self._pop(count, is_newest=self._policy is not BufferPolicy.DROP_OLDEST)
        has_updates = any(type(item) is BookUpdate for item in dropped)
        if has_updates and self._policy is BufferPolicy.DROP_OLDEST:
            # Drop the later book updates too, since they are invalid without the dropped ones.
            kept = [item for item in self._items if type(item) is not BookUpdate]
            count = count + len(self._items) - len(kept)
            self._size = self._size - len(self._items) + len(kept)
            self._items = deque(kept)
        self._dropped += count
        self.dropped_total += count
        return has_updates

    def _conflate(self, items: Iterable[Any]) -> None:
        for item in items:
            if type(item) is Book:
                self.conflated_total += (item.ticker, Book, item.depth) in self._newest
                self._newest[item.ticker, Book, item.depth] = item
            elif type(item) is BookUnavailable:
                self._newest = {key: one for key, one in self._newest.items() if key[:2] != (item.ticker, Book)}
                self._items.append(item)
            elif isinstance(item, Tick):
                key = (item.ticker, 0)
                time_ns = item.time_ns
                known = self._newest.get(key)
                self.conflated_total += known is not None
                if known is None or known.time_ns <= time_ns:
                    self._newest[key] = item
            elif isinstance(item, Bar | Record):
                topic = item.ticker, item.period_seconds if isinstance(item, Bar) else item.kind.name
                self.conflated_total += topic in self._newest
                self._newest[topic] = item
            else:
                self._items.append(item)

    def _is_ready(self) -> bool:
        return self._size >= self._items_min or bool(self._newest or self._dropped) or self._is_closed

    def _notify_reader(self) -> None:
        if self._is_ready():
            self._changed.notify_all()
        if self._on_change is not None:
            self._on_change()


def _message_count(item: object) -> int:
    return len(item) if isinstance(item, PackedRows) else 1


def _unpack_rows(items: Iterable[Any]) -> list[Any]:
    expanded: list[Any] = []
    for item in items:
        expanded += item.values() if isinstance(item, PackedRows) else (item,)
    return expanded
