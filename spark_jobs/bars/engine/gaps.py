"""The gaps of one ticker's feed: the open ones, and the time ranges that are lost for good."""

from __future__ import annotations

import msgspec

from relay.model.gaps import GapIds
from relay.model.intervals import IntervalSet
from spark_jobs.bars.engine.values import GapNotice, GapStatus, IdGap

__all__ = ["ENDLESS_NS", "GapTimeline", "OpenGap"]

ENDLESS_NS = 2**63 - 1
"""Later than any time."""


class OpenGap(msgspec.Struct, frozen=True):
    """A gap that is not closed yet. ``last`` is None for an interruption, whose end is not known yet."""

    first: int
    last: int | None
    from_ns: int
    to_ns: int

    @property
    def ids(self) -> GapIds:
        """The gap's first and last trade id, for matching it with gap messages."""
        return GapIds(self.first, self.last)


class GapTimeline(msgspec.Struct):
    """A ticker's gaps, built from notices in log order. Times are inclusive: those of the trades around a gap.

    A notice whose start time is 0 (its attempt knows no earlier trade) starts at the newest trade known here.
    """

    open: list[OpenGap] = msgspec.field(default_factory=list)
    lost: list[tuple[int, int]] = msgspec.field(default_factory=list)
    known_from_ns: int = 0
    """The time of the earliest trade that was seen or that borders a gap; 0 before the first."""
    newest_ns: int = 0
    """The time of the newest trade that was seen or that borders a gap."""
    holes: list[IdGap] = msgspec.field(default_factory=list)
    """Trades that the log has lost and that are not refetched yet. Like open gaps, they delay final bars."""
    overdue: list[IdGap] = msgspec.field(default_factory=list)
    """Holes whose wait has timed out. Their bars are incomplete until the trades arrive."""

    @property
    def pending_fills(self) -> list[OpenGap | IdGap]:
        """The open gaps and holes whose trades may still arrive."""
        return [*self.open, *self.holes]

    def begin(self, time_ns: int) -> None:
        """Extend the known time range to include a trade's time. A time of 0 is ignored."""
        if time_ns == 0:
            return
        if self.known_from_ns == 0 or time_ns < self.known_from_ns:
            self.known_from_ns = time_ns
        self.newest_ns = max(self.newest_ns, time_ns)

    def apply(self, gap: GapNotice) -> tuple[int, int] | None:
        """Apply a notice; return the time range whose buckets it affects, or None."""
        ids = GapIds.of(gap.first, gap.last)
        from_ns = gap.from_ns or self.newest_ns
        self.begin(gap.from_ns)
        if gap.state is GapStatus.OPEN:
            return self._add_open_gap(
                OpenGap(ids.first, ids.last, from_ns, ENDLESS_NS if gap.last is None else gap.to_ns)
            )
        self.begin(gap.to_ns)
        closed = self._gaps_closed_by(ids)
        self.open = [gap_ for gap_ in self.open if gap_ not in closed]
        begins = [gap_.from_ns for gap_ in closed]
        changed_ns = min([from_ns if gap.from_ns else gap.to_ns, *begins])
        if gap.state is GapStatus.UNFILLABLE:
            own = [gap_.from_ns for gap_ in closed if gap.from_ns == 0 or gap.first is None]
            self.mark_missing(min([gap.from_ns or gap.to_ns, *own]), gap.to_ns)
        return changed_ns, max(gap.to_ns, changed_ns)

    def _add_open_gap(self, opened: OpenGap) -> tuple[int, int] | None:
        """Add an open gap. An interruption replaces the open gaps that reach its first id or go beyond it."""
        if opened.last is not None:
            if opened not in self.open:
                self.open.append(opened)
            return None
        replaced = [gap for gap in self.open if opened.ids.replaces(gap.ids)]
        behind = [gap.from_ns for gap in replaced if gap.first >= opened.first]
        opened = msgspec.structs.replace(opened, from_ns=min([opened.from_ns, *behind]))
        self.open = [*(gap for gap in self.open if gap not in replaced), opened]
        before_ns = min((gap.from_ns for gap in replaced), default=opened.from_ns)
        return (before_ns, opened.from_ns) if before_ns < opened.from_ns else None

    def begin_attempt(self) -> tuple[int, int] | None:
        """Drop the gaps that precede a new attempt's interruption. All earlier trades are logged or given up.

        The previous attempt can no longer close the gaps that it opened. Returns the time range whose buckets are
        affected, or None.
        """
        if not self.open or self.open[-1].last is not None:
            return None
        ended = self.open[:-1]
        del self.open[:-1]
        return (min(gap.from_ns for gap in ended), max(gap.to_ns for gap in ended)) if ended else None

    def _gaps_closed_by(self, ids: GapIds) -> list[OpenGap]:
        is_of_open_gap = any(ids.is_part_of(gap.ids) for gap in self.open)
        return [gap for gap in self.open if ids.closes(gap.ids, is_of_open_gap=is_of_open_gap)]

    def is_open(self, start_ns: int, end_ns: int) -> bool:
        """Return whether trades of [start, end) may still be missing."""
        return any(gap.from_ns < end_ns and gap.to_ns >= start_ns for gap in self.pending_fills)

    def is_incomplete(self, start_ns: int, end_ns: int) -> bool:
        """Return whether part of [start, end) was not seen, as far as is known now."""
        if start_ns < self.known_from_ns or self.is_open(start_ns, end_ns):
            return True
        spans = [*self.lost, *((hole.from_ns, hole.to_ns) for hole in self.overdue)]
        return any(from_ns < end_ns and to_ns >= start_ns for from_ns, to_ns in spans)

    def forget(self, before_ns: int) -> None:
        """Drop the lost ranges that end before a time."""
        if self.lost and self.lost[0][1] < before_ns:
            self.lost = [span for span in self.lost if span[1] >= before_ns]

    def mark_missing(self, from_ns: int, to_ns: int) -> None:
        """Record that trades between two times are missing for good."""
        self.lost = IntervalSet([*self.lost, (min(from_ns, to_ns), max(from_ns, to_ns))]).spans
