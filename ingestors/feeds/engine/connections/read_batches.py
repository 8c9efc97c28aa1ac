"""Collects the socket reads for which only the sink waits, so that they are processed together (decision 0070)."""

from __future__ import annotations

from collections.abc import Iterable

from relay.model.periods import SECOND_NS

__all__ = ["BATCH_NS", "ReadBatches", "TimedRead"]

TimedRead = tuple[list[bytes], int]
"""The messages of one socket read, and the wall time of their receipt."""

BATCH_NS = SECOND_NS // 4
"""How long reads are collected. The wait counts as a delay of the connection, so it is far below ``STALE_NS``."""
_MESSAGES_MAX = 128
"""No socket is read while a batch is processed, so a larger one would distort the next times of receipt."""


class ReadBatches:
    """The unprocessed reads of each connection."""

    def __init__(self) -> None:
        self._reads: dict[int, list[TimedRead]] = {}
        self._counts: dict[int, int] = {}
        """The collected messages of each connection that may collect more."""
        self._from_ns = 0
        self._until_ns = 0

    @property
    def connections(self) -> list[int]:
        """The connections that have collected reads."""
        return list(self._reads)

    def allow(self, connections: Iterable[int], wall_ns: int) -> None:
        """Let only these connections collect reads. That expires, so that no batch spans a pause or a clock step."""
        self._counts = dict.fromkeys(connections, 0)
        self._from_ns = wall_ns
        self._until_ns = wall_ns + 2 * BATCH_NS

    def keeps(self, number: int, messages: list[bytes], received_ns: int) -> bool:
        """Collect a read if it may wait. Otherwise the caller processes it, after those of :meth:`take`."""
        count = self._counts.get(number, _MESSAGES_MAX) + len(messages)
        if count >= _MESSAGES_MAX or not self._from_ns <= received_ns < self._until_ns:
            return False
        self._counts[number] = count
        if number in self._reads:
            self._reads[number].append((messages, received_ns))
        else:
            self._reads[number] = [(messages, received_ns)]
        return True

    def take(self, number: int) -> list[TimedRead] | None:
        """Remove and return a connection's reads, if it has any."""
        if number in self._counts:
            self._counts[number] = 0
        return self._reads.pop(number, None)
