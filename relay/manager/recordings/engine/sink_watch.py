"""Compares what each recorded feed has received with what the tables hold. No I/O.

The time of each feed's newest message is sampled periodically. A sample is cleared when the table has a row of that
time or a little later. A sample that stays too long shows that the feed's rows are delayed or lost somewhere.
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

__all__ = ["SinkWatch", "UnstoredFeedProblem"]

_SAMPLES_MAX = 8
_WINDOW_NS = 60 * SECOND_NS
"""How far after a sampled time the table is searched. It bounds the read if the row never arrives."""


class _Sample(NamedTuple):
    time_ns: int
    noted_ns: int


class UnstoredFeedProblem(NamedTuple):
    """Why a feed counts as not stored, and since when."""

    reason: str
    since_ns: int


@dataclass(slots=True)
class _FeedSamples:
    newest_ns: int = 0
    samples: list[_Sample] = field(default_factory=list)


class SinkWatch:
    """Checks that sampled messages of all recorded feeds reach the tables.

    Args:
        lag_max_ns: how long a sampled message may take to reach the tables.

    Attributes:
        read_error: why the tables could not be read the last time; empty if they could.
    """

    def __init__(self, lag_max_ns: int) -> None:
        self._lag_max_ns = lag_max_ns
        self._feeds: dict[str, _FeedSamples] = {}
        self._sampled: frozenset[str] = frozenset()
        self._oldest_ns = 0
        self.read_error = ""

    def overdue(self, now_ns: int) -> frozenset[str]:
        """Return the feeds that may have a sampled message that is overdue in the tables."""
        return self._sampled if now_ns - self._oldest_ns > self._lag_max_ns else frozenset()

    def note(self, newest_ns: Mapping[str, int], now_ns: int) -> None:
        """Sample the time of each recorded feed's newest message, which is 0 if the feed has reported none."""
        self._feeds = {name: self._feeds.get(name) or _FeedSamples() for name in newest_ns}
        for name, feed in self._feeds.items():
            if newest_ns[name] in (0, feed.newest_ns):
                continue
            feed.newest_ns = newest_ns[name]
            feed.samples.append(_Sample(feed.newest_ns, now_ns))
            if len(feed.samples) > _SAMPLES_MAX:
                # Keep the oldest sample, which dates the problem, and the newest ones, which show when it has ended.
                del feed.samples[1]
        self._sampled = frozenset(name for name, feed in self._feeds.items() if feed.samples)
        self._oldest_ns = min((self._feeds[name].samples[0].noted_ns for name in self._sampled), default=now_ns)

    def wanted(self) -> list[FeedRange]:
        """Return the range in which to look for the row of each sample."""
        return [_sample_search_range(name, sample) for name, feed in self._feeds.items() for sample in feed.samples]

    def found(self, stored: Iterable[FeedRange]) -> None:
        """Clear the samples whose ranges hold a row, and all earlier ones, since skipped rows are reported as holes."""
        self.read_error = ""
        having = set(stored)
        for name in self._sampled:
            feed = self._feeds[name]
            cleared = [
                index for index, sample in enumerate(feed.samples) if _sample_search_range(name, sample) in having
            ]
            if cleared:
                del feed.samples[: cleared[-1] + 1]

    def unstored(self, name: str, now_ns: int) -> UnstoredFeedProblem | None:
        """Return what is wrong with a feed's rows; None if they arrive."""
        feed = self._feeds.get(name)
        if feed is None or not feed.samples or now_ns - feed.samples[0].noted_ns <= self._lag_max_ns:
            return None
        oldest = feed.samples[0]
        if self.read_error:
            return UnstoredFeedProblem(f"whether it is stored is unknown: {self.read_error}", oldest.noted_ns)
        reason = (
            f"received, but not stored since {format_ns(oldest.time_ns)}; "
            "see the disk, the event log and the jobs in `relay status --all`"
        )
        return UnstoredFeedProblem(reason, oldest.noted_ns)


def _sample_search_range(name: str, sample: _Sample) -> FeedRange:
    ticker, kind = split_feed(name)
    return FeedRange(ticker, kind, Range(sample.time_ns, sample.time_ns + _WINDOW_NS))
