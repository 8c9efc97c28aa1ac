"""Finds the trades that the log has lost: ids that a feed has passed, but that neither came nor lie in a gap.

A feed's ids are consecutive, so this works for every kind of loss. Offsets would not do: a log that has lost its tail
assigns them again, and a jump in them does not say whose records are gone.
"""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple

import msgspec

from relay.model.intervals import IntervalSet

__all__ = ["GapNotice", "GapStatus", "HoleFinder", "IdGap"]

_SPANS_MAX = 256


class GapStatus(Enum):
    """The state that a gap message reports."""

    OPEN = "OPEN"
    FILLED = "FILLED"
    UNFILLABLE = "UNFILLABLE"


class GapNotice(NamedTuple):
    """A gap message: inclusive trade numbers, None where unknown, and the times of the neighbouring trades.

    ``to_ns`` of an OPEN one without a last number means nothing.
    """

    state: GapStatus
    first: int | None
    last: int | None
    from_ns: int
    to_ns: int


class IdGap(NamedTuple):
    """Trades that the log has lost: inclusive ids, and times that enclose them."""

    first: int
    last: int
    from_ns: int
    to_ns: int


class HoleFinder(msgspec.Struct, omit_defaults=True):
    """Finds the lost trades of one ticker. The argument ``seen`` of its methods holds the ids that have arrived.

    Attributes:
        floor: ids up to it are from before the first record that was read; None until that is known.
        checked, checked_ns: the id up to which holes were looked for, and the ticker's time then.
        declared, given_up: ids of gap messages, and those among them that are UNFILLABLE.
    """

    floor: int | None = None
    checked: int = -1
    checked_ns: int = 0
    declared: list[tuple[int, int]] = msgspec.field(default_factory=list)
    given_up: list[tuple[int, int]] = msgspec.field(default_factory=list)

    def on_gap(self, gap: GapNotice, seen: IntervalSet) -> list[IdGap]:
        """Take a gap message; return what is missing of a gap that it reports as filled."""
        if gap.last is None:
            if gap.first is not None and self.floor is not None and gap.first <= self.checked:
                # Another attempt goes over these ids again, and declares their gaps again.
                self.checked = max(gap.first - 1, self.floor)
                self.checked_ns = gap.from_ns or self.checked_ns
                self.declared = [(first, min(last, self.checked)) for first, last in self.declared if first < gap.first]
            return []
        if gap.first is None:
            self.floor = gap.last
            self.checked = gap.last
            self.checked_ns = gap.to_ns
            return []
        self.declared = _with(self.declared, gap.first, gap.last)
        if gap.state is GapStatus.FILLED:
            return self.missing_of(IdGap(gap.first, gap.last, gap.from_ns, gap.to_ns), seen)
        if gap.state is GapStatus.UNFILLABLE:
            self.given_up = _with(self.given_up, gap.first, gap.last)
        return []

    def on_progress(self, last: int, time_ns: int, seen: IntervalSet) -> list[IdGap]:
        """Return the ids up to ``last`` that are missing, although the feed has logged them or declared a gap."""
        if self.floor is None:
            self.floor = self.checked = last
        absent = _absent(self.checked + 1, last, seen, [*self.declared, *self.given_up])
        found = _hull(absent, min(self.checked_ns, time_ns), time_ns)
        if last >= self.checked:
            self.checked = last
            self.checked_ns = max(self.checked_ns, time_ns)
            self.declared = self.declared and [span for span in self.declared if span[1] > last]
        return found

    def missing_of(self, gap: IdGap, seen: IntervalSet) -> list[IdGap]:
        """Return what is missing of a gap that no feed works on any more."""
        first = gap.last + 1 if self.floor is None else max(gap.first, self.floor + 1)
        return _hull(_absent(first, gap.last, seen, self.given_up), gap.from_ns, gap.to_ns)

    def is_settled(self, first: int, last: int, seen: IntervalSet) -> bool:
        """Return whether every id of a range has come or was given up."""
        return not _absent(first, last, seen, self.given_up)


def _absent(first: int, last: int, seen: IntervalSet, excused: list[tuple[int, int]]) -> list[tuple[int, int]]:
    absent = seen.absent(first, last) if first <= last else []
    others = IntervalSet(excused if absent else ())
    return [part for span in absent for part in others.absent(*span)]


def _hull(spans: list[tuple[int, int]], from_ns: int, to_ns: int) -> list[IdGap]:
    return [IdGap(spans[0][0], spans[-1][1], from_ns, to_ns)] if spans else []


def _with(spans: list[tuple[int, int]], first: int, last: int) -> list[tuple[int, int]]:
    return IntervalSet([*spans, (first, last)]).spans[-_SPANS_MAX:] if first <= last else spans
