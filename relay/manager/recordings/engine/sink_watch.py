"""Compares what each recorded feed has received with what the tables hold. No I/O.

The time of a feed's newest message is noted now and then, as a mark. A mark is cleared when the table has a row of that
time or a little later. One that stays too long shows that the rows do not arrive, wherever they are held up or lost.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.protocol.topics import split_feed
from relay.tables.port import FeedRange

__all__ = ["SinkWatch", "Unstored"]

_MARKS_MAX = 8
_WINDOW_NS = 60 * SECOND_NS
"""Bounds the read for a mark whose row will never come."""


class _Mark(NamedTuple):
    time_ns: int
    noted_ns: int


class Unstored(NamedTuple):
    """Why a feed counts as not stored, and since when."""

    reason: str
    since_ns: int


@dataclass(slots=True)
class _Feed:
    newest_ns: int = 0
    marks: list[_Mark] = field(default_factory=list)


class SinkWatch:
    """The marks of all recorded feeds.

    Args:
        lag_max_ns: a mark that is older is a problem.

    Attributes:
        read_error: why the tables could not be read the last time; empty if they could.
    """

    def __init__(self, lag_max_ns: int) -> None:
        self._lag_max_ns = lag_max_ns
        self._feeds: dict[str, _Feed] = {}
        self._marked: frozenset[str] = frozenset()
        self._oldest_ns = 0
        self.read_error = ""

    def overdue(self, now_ns: int) -> frozenset[str]:
        """Return the feeds that may have too old a mark."""
        return self._marked if now_ns - self._oldest_ns > self._lag_max_ns else frozenset()

    def note(self, newest_ns: Mapping[str, int], now_ns: int) -> None:
        """Add a mark for each recorded feed, given the time of its newest message (0 if it has reported none)."""
        self._feeds = {name: self._feeds.get(name) or _Feed() for name in newest_ns}
        for name, feed in self._feeds.items():
            if newest_ns[name] in (0, feed.newest_ns):
                continue
            feed.newest_ns = newest_ns[name]
            feed.marks.append(_Mark(feed.newest_ns, now_ns))
            if len(feed.marks) > _MARKS_MAX:
                # The oldest dates the problem, and the newest ones show when it has ended.
                del feed.marks[1]
        self._marked = frozenset(name for name, feed in self._feeds.items() if feed.marks)
        self._oldest_ns = min((self._feeds[name].marks[0].noted_ns for name in self._marked), default=now_ns)

    def wanted(self) -> list[FeedRange]:
        """Return where to look for a row of each mark."""
        return [_range_of(name, mark) for name, feed in self._feeds.items() for mark in feed.marks]

    def found(self, stored: Iterable[FeedRange]) -> None:
        """Clear the marks whose ranges hold a row, and all earlier marks, since skipped rows are reported as holes."""
        self.read_error = ""
        having = set(stored)
        for name in self._marked:
            feed = self._feeds[name]
            cleared = [index for index, mark in enumerate(feed.marks) if _range_of(name, mark) in having]
            if cleared:
                del feed.marks[: cleared[-1] + 1]

    def unstored(self, name: str, now_ns: int) -> Unstored | None:
        """Return what is wrong with a feed's rows; None if they arrive."""
        feed = self._feeds.get(name)
        if feed is None or not feed.marks or now_ns - feed.marks[0].noted_ns <= self._lag_max_ns:
            return None
        oldest = feed.marks[0]
        if self.read_error:
            return Unstored(f"whether it is stored is unknown: {self.read_error}", oldest.noted_ns)
        reason = (
            f"received, but not stored since {format_ns(oldest.time_ns)}; "
            "see the disk, the event log and the jobs in `relay status --all`"
        )
        return Unstored(reason, oldest.noted_ns)


def _range_of(name: str, mark: _Mark) -> FeedRange:
    ticker, kind = split_feed(name)
    return FeedRange(ticker, kind, Range(mark.time_ns, mark.time_ns + _WINDOW_NS))
