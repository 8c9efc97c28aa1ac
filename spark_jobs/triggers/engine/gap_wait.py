"""How the triggers of one ticker wait for its open gaps, and which of their events are late because of that."""

from __future__ import annotations

import msgspec

from relay.model.intervals import IntervalSet
from spark_jobs.bars.engine.gaps import GapTimeline
from spark_jobs.bars.engine.values import FILL_WAIT_NS, BarTrade, GapNotice, GapStatus

__all__ = ["GapWait"]

_LATE_SPANS_MAX = 16


class GapWait(msgspec.Struct, omit_defaults=True):
    """The saved state of how one ticker's triggers wait for its open gaps to be filled.

    Attributes:
        filled: by the first id of each open gap, its next missing id and the time up to which it is filled.
        late: spans of time, both ends included, whose events were held back.
        is_connected: whether the feed has been up since the last heartbeat.
        is_broken: records were lost since the last heartbeat that advanced the ticker's time.
    """

    filled: dict[int, tuple[int, int]] = msgspec.field(default_factory=dict)
    late: list[tuple[int, int]] = msgspec.field(default_factory=list)
    is_connected: bool = False
    is_broken: bool = False

    def track_gaps(self, gaps: GapTimeline) -> None:
        """Start tracking the fills of newly opened gaps, and stop tracking those of closed gaps."""
        self.filled = {gap.first: self.filled.get(gap.first, (gap.first, gap.from_ns)) for gap in gaps.pending_fills}

    def on_trade(self, trade: BarTrade) -> None:
        """Track the progress of a fill. It arrives in id order, so its trades need not wait for the gap to close."""
        for first, (wanted, _) in self.filled.items():
            if trade.number == wanted:
                self.filled[first] = wanted + 1, trade.time_ns

    def limit_ns(self, reached_ns: int) -> int:
        """Return the time before which no trade is still expected."""
        return min([reached_ns, *(time_ns for _, time_ns in self.filled.values())])

    def overdue(self, gaps: GapTimeline, reached_ns: int) -> list[GapNotice]:
        """Return an UNFILLABLE notice for each gap that has not been filled within ``FILL_WAIT_NS``."""
        return [
            GapNotice(GapStatus.UNFILLABLE, gap.first, gap.last, gap.from_ns, gap.to_ns)
            for gap in gaps.pending_fills
            if gap.last is not None and reached_ns > gap.to_ns + FILL_WAIT_NS
        ]

    def mark_late(self, from_ns: int, to_ns: int) -> None:
        """Record that the events between two times are late."""
        if from_ns <= to_ns:
            self.late = IntervalSet([*self.late, (from_ns, to_ns)]).spans[-_LATE_SPANS_MAX:]

    def is_late(self, time_ns: int) -> bool:
        """Return whether a gap has held back the events of a time."""
        return any(from_ns <= time_ns <= to_ns for from_ns, to_ns in self.late)
