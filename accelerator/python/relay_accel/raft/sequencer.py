"""A total order over the events of several streams."""

from __future__ import annotations

import time
from typing import NamedTuple

from relay_accel._native import Counter, Counters
from relay_accel._raft import SequencerHandle
from relay_accel.meter import Meter
from relay_accel.raft.errors import invalid

__all__ = ["Sequenced", "Sequencer", "StreamStatistics"]


class Sequenced(NamedTuple):
    """An event's place in the order. ``offset`` is the caller's reference to it, such as a position in a file."""

    sequence: int
    timestamp_ns: int
    stream: int
    offset: int


class StreamStatistics(NamedTuple):
    """How many events a stream has had, and the last one."""

    events: int
    last: Sequenced | None


class Sequencer:
    """Numbers events without gaps; a higher number never has an earlier timestamp. Thread-safe.

    Args:
        streams: 1 to 64.
        index_size: how many of the latest events can be looked up.
    """

    def __init__(self, streams: int = 1, *, first: int = 0, index_size: int = 65_536) -> None:
        self._handle = SequencerHandle(_checked_u64(streams), _checked_u64(first), _checked_u64(index_size))
        self._index_size, self._streams = index_size, streams
        self._ordered: Counter | None = None

    def count_into(self, counters: Counters) -> None:
        """Add the streams and their events since the last reset to the standard ``seq.*`` counters. Call it once."""
        events = sum(self.statistics(stream).events for stream in range(self._streams))
        meter = Meter(counters, ("seq.messages.ordered", "seq.streams"), lambda: (events, self._streams))
        self._ordered = meter.counter(0)

    def assign(self, stream: int = 0, *, offset: int = 0, now_ns: int | None = None) -> Sequenced:
        """Give an event the next number."""
        event = Sequenced(
            *self._handle.assign(_checked_u64(stream), offset, time.time_ns() if now_ns is None else now_ns)
        )
        if self._ordered is not None:
            self._ordered.add()
        return event

    def peek(self) -> int:
        """Return the next number."""
        return self._handle.peek()

    def reset(self, first: int = 0) -> None:
        """Start again, without statistics or index."""
        self._handle.reset(_checked_u64(first))

    def statistics(self, stream: int) -> StreamStatistics:
        """Return the statistics of one stream."""
        events, last = self._handle.statistics(_checked_u64(stream))
        return StreamStatistics(events, Sequenced(*last) if last else None)

    def lookup(self, sequence: int) -> Sequenced | None:
        """Return the event with this number, if the index holds it."""
        return next((event for event in self.range_from(sequence, 1) if event.sequence == sequence), None)

    def range_from(self, sequence: int, limit: int | None = None) -> list[Sequenced]:
        """Return the indexed events from this number on."""
        rows = self._handle.range_from(
            _checked_u64(sequence), self._index_size if limit is None else _checked_u64(limit)
        )
        return [Sequenced(*row) for row in rows]


def _checked_u64(number: int) -> int:
    if not 0 <= number < 2**64:
        raise invalid(f"expected an unsigned 64-bit number, found {number}")
    return number
