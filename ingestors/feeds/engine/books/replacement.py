"""Switches a book to a replacement connection, whether that is ahead of the old one or behind it."""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from ingestors.feeds.engine.books.buffer import BUFFERED_MAX
from ingestors.feeds.engine.values import BookChange
from relay.model.books.journal import BookJournal
from relay.protocol.deadlines import REPLACED_NS

__all__ = ["BufferResult", "ReplacementMessages"]


class BufferResult(NamedTuple):
    """The result of offering a replacement connection's message to the buffer.

    Attributes:
        is_consumed: the message needs no more handling.
        book: a snapshot and its deltas, which replace the book now; else empty.
    """

    is_consumed: bool
    book: tuple[BookChange, ...] = ()


class ReplacementMessages:
    """The messages of a second connection that cannot be applied yet.

    With REST snapshots, both connections share one sequence, and deltas that are ahead wait for the book. Otherwise the
    new connection begins with a snapshot, which waits while it is older than the book, so that time never goes back.
    """

    def __init__(self) -> None:
        self._waiting: deque[BookChange] = deque()

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def clear(self) -> None:
        """Drop all buffered messages."""
        self._waiting.clear()

    def buffer_future_delta(self, delta: BookChange) -> None:
        """Keep a delta that the book has not reached yet."""
        self._waiting.append(delta)
        if len(self._waiting) > BUFFERED_MAX:
            self._waiting.popleft()

    def pop_applicable_delta(self, sequence: int) -> BookChange | None:
        """Return the next delta that was ahead, if a book at this sequence has reached it."""
        if not self._waiting or self._waiting[0].is_snapshot or (self._waiting[0].previous or 0) > sequence:
            return None
        return self._waiting.popleft()

    def buffer_if_behind(self, change: BookChange, journal: BookJournal) -> BufferResult:
        """Buffer a replacement connection's snapshot and deltas until they have caught up with the book."""
        waiting = self._waiting
        waited_ns = max(0, journal.received_ns - change.received_ns)
        lag_ns = journal.time_ns - change.time_ns
        is_older = 0 < lag_ns <= REPLACED_NS + waited_ns or (lag_ns == 0 and _may_be_earlier(change, journal))
        is_late = is_older and journal.is_dated and change.received_ns - journal.received_ns <= REPLACED_NS
        if change.is_snapshot:
            waiting.clear()
            if is_late:
                waiting.append(change)
            return BufferResult(is_late)
        if not waiting or change.connection != waiting[0].connection:
            return BufferResult(is_consumed=False)
        is_consumed = lag_ns > 0 or (lag_ns == 0 and (change.sequence or 0) <= (journal.sequence or 0))
        if is_consumed:
            waiting.append(change)
        if is_late and len(waiting) <= BUFFERED_MAX:
            return BufferResult(is_consumed)
        book = tuple(waiting)
        waiting.clear()
        book[0].time_ns = journal.time_ns
        book[0].received_ns = journal.received_ns
        return BufferResult(is_consumed, book)


def _may_be_earlier(change: BookChange, journal: BookJournal) -> bool:
    """Return whether the book may have applied later updates than a message that has the book's timestamp."""
    if change.sequence is None or journal.sequence is None:
        return not change.is_snapshot
    return change.sequence < journal.sequence
