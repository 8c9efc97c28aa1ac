"""Compares what each recorded feed has received with what the tables hold. No I/O.

The time of each feed's newest message is sampled periodically. A sample is cleared when the table has a row of that
time or a little later. A sample that stays too long shows that the feed's rows are delayed or lost somewhere.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import islice
from typing import NamedTuple

from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.protocol.topics import feed_name, split_feed
from relay.tables.port import FeedRange

__all__ = ["SinkWatch", "UnstoredFeedProblem"]

_SAMPLES_MAX = 8
_SAMPLED_AT_ONCE = 3_000
"""More feeds take turns. A sink or a partition that stops shows in any such share."""
_WINDOW_NS = 60 * SECOND_NS
"""How far after a sampled time the table is searched. It bounds the read if the row never arrives."""


class _Sample(NamedTuple):
    searched: FeedRange
    noted_ns: int


class UnstoredFeedProblem(NamedTuple):
    """Why a feed counts as not stored, and since when."""

    reason: str
    since_ns: int


class SinkWatch:
    """Checks that sampled messages of all recorded feeds reach the tables.

    Args:
        lag_max_ns: how long a sampled message may take to reach the tables.

    Attributes:
        read_error: why the tables could not be read the last time; empty if they could.
    """

    def __init__(self, lag_max_ns: int) -> None:
        self._lag_max_ns = lag_max_ns
        self._newest_ns: dict[str, int] = {}
        self._waiting: dict[str, None] = {}
        """The feeds that have had a message since their last sample, the longest waiting first."""
        self._sampled: dict[str, list[_Sample]] = {}
        self._oldest_ns = 0
        self.read_error = ""

    def overdue(self, now_ns: int) -> frozenset[str]:
        """Return the feeds with a sampled message that is overdue in the tables."""
        due_ns = now_ns - self._lag_max_ns
        if self._oldest_ns >= due_ns:
            return frozenset()
        return frozenset(name for name, samples in self._sampled.items() if samples[0].noted_ns < due_ns)

    def note(self, newest_ns: Mapping[str, int], now_ns: int) -> None:
        """Sample the time of each recorded feed's newest message, which is 0 if the feed has reported none."""
        self._sampled = {name: samples for name, samples in self._sampled.items() if name in newest_ns}
        self._oldest_ns = min((samples[0].noted_ns for samples in self._sampled.values()), default=now_ns)
        self._newest_ns = {name: time_ns for name, time_ns in self._newest_ns.items() if name in newest_ns}
        self._waiting |= {name: None for name, ns in newest_ns.items() if ns and ns != self._newest_ns.get(name)}
        for name in list(islice(self._waiting, _SAMPLED_AT_ONCE)):
            del self._waiting[name]
            if not (time_ns := newest_ns.get(name)):
                continue
            self._newest_ns[name] = time_ns
            samples = self._sampled.setdefault(name, [])
            samples.append(_Sample(FeedRange(*split_feed(name), Range(time_ns, time_ns + _WINDOW_NS)), now_ns))
            if len(samples) > _SAMPLES_MAX:
                # Keep the oldest sample, which dates the problem, and the newest ones, which show when it has ended.
                del samples[1]

    def wanted(self) -> list[FeedRange]:
        """Return the range in which to look for the row of each sample."""
        return [sample.searched for samples in self._sampled.values() for sample in samples]

    def found(self, stored: Iterable[FeedRange]) -> None:
        """Clear the samples whose ranges hold a row, and all earlier ones, since skipped rows are reported as holes."""
        self.read_error = ""
        for searched in stored:
            name = feed_name(searched.ticker, searched.kind)
            samples = self._sampled.get(name, [])
            for index, sample in enumerate(samples):
                if sample.searched == searched:
                    del samples[: index + 1]
                    break
            if not samples:
                self._sampled.pop(name, None)

    def unstored(self, name: str, now_ns: int) -> UnstoredFeedProblem | None:
        """Return what is wrong with a feed's rows; None if they arrive."""
        samples = self._sampled.get(name)
        if not samples or now_ns - samples[0].noted_ns <= self._lag_max_ns:
            return None
        oldest = samples[0]
        if self.read_error:
            return UnstoredFeedProblem(f"whether it is stored is unknown: {self.read_error}", oldest.noted_ns)
        reason = (
            f"received, but not stored since {format_ns(oldest.searched.within.start_ns)}; "
            "see the disk, the event log and the jobs in `relay status --all`"
        )
        return UnstoredFeedProblem(reason, oldest.noted_ns)
