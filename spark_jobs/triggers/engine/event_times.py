"""The times of a source's events, shared by all multi-source triggers that need to know which event came next."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from typing import Protocol

from spark_jobs.triggers.engine.values import MatcherOutput, MatchItem

__all__ = ["EventTimes", "EventTimesReader"]


class EventTimesReader(Protocol):
    """A multi-source trigger that looks up the event times of its sources."""

    trigger_id: str

    @property
    def frontier_ns(self) -> int:
        """The trigger no longer needs event times before this time."""

    def force(self, frontier_ns: int, out: list[MatcherOutput]) -> None:
        """Advance to a time without waiting for lagging sources."""


class EventTimes:
    """The times of one source's evaluated events, ascending, from the position of its slowest reader to now.

    While it waits for its slowest source, a multi-source trigger queues only the events that meet a condition, and
    looks up the other events here. So an event's cost does not depend on how many strict sequences it may break.

    Args:
        times: the list in the source's saved state, which is modified in place.
        key: the source's event kind, ticker and, for bars, period. It orders events of different sources at equal
            times.
        times_max: the most times that are kept. Beyond that, readers are forced past the oldest quarter.
    """

    def __init__(self, times: list[int], key: tuple[int | str, ...], *, times_max: int, counts: Counter[str]) -> None:
        self._times = times
        self._key = key
        self._times_max = times_max
        self._counts = counts
        self._readers: dict[str, EventTimesReader] = {}

    def add(self, reader: EventTimesReader) -> None:
        """Register a reader, so that the times which it may look up are kept."""
        self._readers[reader.trigger_id] = reader

    def remove(self, reader: EventTimesReader) -> None:
        """Remove a reader, and drop the times that only it needed."""
        if self._readers.pop(reader.trigger_id, None) is not None:
            self.trim()

    def append(self, time_ns: int, out: list[MatcherOutput]) -> None:
        """Append an event's time. Times must not decrease."""
        if not self._readers:
            return
        self._times.append(time_ns)
        if len(self._times) > self._times_max:
            # Force readers no further than this event, because others with the same time may not have arrived yet.
            limit_ns = min(self._times[len(self._times) // 4] + 1, time_ns)
            for reader in [f for f in self._readers.values() if f.frontier_ns < limit_ns]:
                self._counts["forced"] += 1
                reader.force(limit_ns, out)
            self.trim()

    def trim(self) -> None:
        """Drop the times that no reader needs any more."""
        slowest_ns = min((reader.frontier_ns for reader in self._readers.values()), default=None)
        place = len(self._times) if slowest_ns is None else bisect_left(self._times, slowest_ns)
        del self._times[:place]

    def first_event_ns_between(self, after: MatchItem | int, before: MatchItem | int, count: int) -> int | None:
        """Return the time of the first event after one event and before another; None when there is none.

        Args:
            after: the lower bound, either an event (exclusive) or a time (inclusive).
            before: the exclusive upper bound, either an event or a time.
            count: the number of the source's evaluated events, which is the ordinal of the last time kept here.
        """
        place = self._index_of(after, count, is_behind=True)
        return self._times[place] if place < self._index_of(before, count, is_behind=False) else None

    def _index_of(self, limit: MatchItem | int, count: int, *, is_behind: bool) -> int:
        """Return the index of the first event at or after a limit; with ``is_behind``, strictly after an event."""
        times = self._times
        if isinstance(limit, int):
            return bisect_left(times, limit)
        theirs = limit[1 : 1 + len(self._key)]
        if theirs == self._key:
            return min(max(len(times) - 1 - (count - limit.ordinal) + is_behind, 0), len(times))
        return bisect_left(times, limit.time_ns) if self._key > theirs else bisect_right(times, limit.time_ns)
