"""The times of a source's events, shared by all multi-source triggers that need to know which event came next."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from typing import Protocol

from spark_jobs.triggers.engine.values import MatcherOutput, MatchItem

__all__ = ["EventTimes", "EventTimesReader"]


class EventTimesReader(Protocol):
    """A trigger that follows a trail."""

    trigger_id: str

    @property
    def frontier_ns(self) -> int:
        """The time before which the trigger looks nothing up."""

    def force(self, frontier_ns: int, out: list[MatcherOutput]) -> None:
        """Advance to a time without waiting for lagging sources."""


class EventTimes:
    """Times of one source's evaluated events, ascending: from where its slowest follower is, up to now.

    A multi-source trigger queues only its hits while it waits for the slowest source, and looks up the events between
    them here. So an event costs the same however many strict sequences it may break.

    Args:
        times: of the state; taken over and changed.
        key: kind, ticker and, of bars, period: where the source's events sort among others of their time.
        times_max: above it, readers are advanced past the oldest quarter.
    """

    def __init__(self, times: list[int], key: tuple[int | str, ...], *, times_max: int, counts: Counter[str]) -> None:
        self._times = times
        self._key = key
        self._times_max = times_max
        self._counts = counts
        self._followers: dict[str, EventTimesReader] = {}

    def add(self, follower: EventTimesReader) -> None:
        """Add a follower, and keep the times that it may look up."""
        self._followers[follower.trigger_id] = follower

    def remove(self, follower: EventTimesReader) -> None:
        """Remove a follower, and drop the times that only it needed."""
        if self._followers.pop(follower.trigger_id, None) is not None:
            self.trim()

    def note(self, time_ns: int, out: list[MatcherOutput]) -> None:
        """Append an event's time. Times must not decrease."""
        if not self._followers:
            return
        self._times.append(time_ns)
        if len(self._times) > self._times_max:
            # No further than this event: others of its time may not have come yet.
            limit_ns = min(self._times[len(self._times) // 4] + 1, time_ns)
            for follower in [f for f in self._followers.values() if f.frontier_ns < limit_ns]:
                self._counts["forced"] += 1
                follower.force(limit_ns, out)
            self.trim()

    def trim(self) -> None:
        """Forget what no follower looks up any more."""
        slowest_ns = min((follower.frontier_ns for follower in self._followers.values()), default=None)
        place = len(self._times) if slowest_ns is None else bisect_left(self._times, slowest_ns)
        del self._times[:place]

    def first_between(self, after: MatchItem | int, before: MatchItem | int, count: int) -> int | None:
        """Return the time of the first event after one event and before another; None when there is none.

        Args:
            after: an event, or a time from which on events count.
            before: an event, or a time from which on they do not.
            count: how many events of the source were evaluated; the last of them is the trail's last.
        """
        place = self._place(after, count, is_behind=True)
        return self._times[place] if place < self._place(before, count, is_behind=False) else None

    def _place(self, limit: MatchItem | int, count: int, *, is_behind: bool) -> int:
        """Return the index of the first event at or after a limit; with ``is_behind``, strictly after an event."""
        times = self._times
        if isinstance(limit, int):
            return bisect_left(times, limit)
        theirs = limit[1 : 1 + len(self._key)]
        if theirs == self._key:
            return min(max(len(times) - 1 - (count - limit.ordinal) + is_behind, 0), len(times))
        return bisect_left(times, limit.time_ns) if self._key > theirs else bisect_right(times, limit.time_ns)
