"""Finds trades that the log has lost: ids below a feed's progress that are neither logged nor in a declared gap.

A feed's ids are consecutive, so they reveal every kind of loss. Offsets do not: a log that has lost its tail assigns
them again, and a jump in offsets does not show which ticker's records are gone.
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

    ``to_ns`` is undefined for an OPEN gap without a last number.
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
        floor: ids up to this one precede the first record read, and are not checked; None until it is known.
        checked, checked_ns: the highest id that has been checked for holes, and the exchange time at that check.
        declared, given_up: the id ranges of all gap messages, and of the UNFILLABLE ones.
    """

    floor: int | None = None
    checked: int = -1
    checked_ns: int = 0
    declared: list[tuple[int, int]] = msgspec.field(default_factory=list)
    given_up: list[tuple[int, int]] = msgspec.field(default_factory=list)

    def on_gap(self, gap: GapNotice, seen: IntervalSet) -> list[IdGap]:
        """Apply a gap message. If it reports a gap as filled, return the gap's ids that have still not arrived."""
        if gap.last is None:
            if gap.first is not None and self.floor is not None and gap.first <= self.checked:
                # Rewind the check, because a new attempt delivers these ids and declares their gaps again.
                self.checked = max(gap.first - 1, self.floor)
                self.checked_ns = gap.from_ns or self.checked_ns
                self.declared = [(first, min(last, self.checked)) for first, last in self.declared if first < gap.first]
            return []
        if gap.first is None:
            self.floor = gap.last
            self.checked = gap.last
            self.checked_ns = gap.to_ns
            return []
        self.declared = _with_span(self.declared, gap.first, gap.last)
        if gap.state is GapStatus.FILLED:
            return self.missing_of(IdGap(gap.first, gap.last, gap.from_ns, gap.to_ns), seen)
        if gap.state is GapStatus.UNFILLABLE:
            self.given_up = _with_span(self.given_up, gap.first, gap.last)
        return []

    def on_progress(self, last: int, time_ns: int, seen: IntervalSet) -> list[IdGap]:
        """Return the ids up to the feed's position ``last`` that have not arrived and are in no declared gap."""
        if self.floor is None:
            self.floor = self.checked = last
        found = []
        if last > self.checked:
            absent = _missing_id_ranges(self.checked + 1, last, seen, [*self.declared, *self.given_up])
            found = _enclosing_gap(absent, min(self.checked_ns, time_ns), time_ns)
        if last >= self.checked:
            self.checked = last
            self.checked_ns = max(self.checked_ns, time_ns)
            self.declared = self.declared and [span for span in self.declared if span[1] > last]
        return found

    def missing_of(self, gap: IdGap, seen: IntervalSet) -> list[IdGap]:
        """Return the ids of a closed or abandoned gap that have neither arrived nor been declared unfillable."""
        first = gap.last + 1 if self.floor is None else max(gap.first, self.floor + 1)
        return _enclosing_gap(_missing_id_ranges(first, gap.last, seen, self.given_up), gap.from_ns, gap.to_ns)

    def is_settled(self, first: int, last: int, seen: IntervalSet) -> bool:
        """Return whether every id of a range has arrived or was declared unfillable."""
        return not _missing_id_ranges(first, last, seen, self.given_up)


def _missing_id_ranges(
    first: int, last: int, seen: IntervalSet, excused: list[tuple[int, int]]
) -> list[tuple[int, int]]:
    absent = seen.absent(first, last) if first <= last else []
    if not absent:
        return []
    others = IntervalSet(excused)
    return [part for span in absent for part in others.absent(*span)]


def _enclosing_gap(spans: list[tuple[int, int]], from_ns: int, to_ns: int) -> list[IdGap]:
    return [IdGap(spans[0][0], spans[-1][1], from_ns, to_ns)] if spans else []


def _with_span(spans: list[tuple[int, int]], first: int, last: int) -> list[tuple[int, int]]:
    return IntervalSet([*spans, (first, last)]).spans[-_SPANS_MAX:] if first <= last else spans
