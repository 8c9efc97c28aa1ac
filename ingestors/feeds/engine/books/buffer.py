"""The deltas that wait for a snapshot from REST."""

from __future__ import annotations

from collections import deque

from ingestors.feeds.engine.values import BookChange

__all__ = ["BUFFERED_MAX", "DeltaBuffer"]

BUFFERED_MAX = 10_000
_BUFFERED_BYTES_MAX = 16 * 2**20


class DeltaBuffer:
    """A bounded buffer of deltas. When full it drops the oldest, so a newer snapshot is needed."""

    def __init__(self) -> None:
        self._deltas: deque[BookChange] = deque()
        self._bytes = 0

    def add(self, change: BookChange) -> None:
        """Buffer a delta."""
        self._deltas.append(change)
        self._bytes += _size(change)
        while len(self._deltas) > BUFFERED_MAX or self._bytes > _BUFFERED_BYTES_MAX:
            self._drop_oldest()

    def after(self, sequence: int) -> list[BookChange]:
        """Return the deltas that end after a sequence number, ascending."""
        later = [change for change in self._deltas if (change.sequence or 0) > sequence]
        return sorted(later, key=lambda change: change.sequence or 0)

    def drop_older(self, since_ns: int) -> None:
        """Drop the deltas received before a time, except the newest, which is needed to detect a stale snapshot."""
        while len(self._deltas) > 1 and self._deltas[0].received_ns < since_ns:
            self._drop_oldest()

    def clear(self) -> None:
        """Drop all buffered deltas."""
        self._deltas.clear()
        self._bytes = 0

    def _drop_oldest(self) -> None:
        self._bytes -= _size(self._deltas.popleft())


def _size(change: BookChange) -> int:
    return len(change.bids) + len(change.asks or b"")
