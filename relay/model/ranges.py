"""Half-open time ranges: union, difference and intersection."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from relay.model.intervals import IntervalSet
from relay.model.periods import MINUTE_NS
from relay.model.times import format_ns
from relay.protocol.v1 import common_pb2

__all__ = [
    "ALL_TIME",
    "Range",
    "common",
    "describe",
    "from_wire",
    "intersect",
    "length_ns",
    "minute_of",
    "subtract",
    "subtract_all",
    "to_wire",
    "union",
]


@dataclass(frozen=True, slots=True, order=True)
class Range:
    """[start_ns, end_ns); empty when end is not after start."""

    start_ns: int
    end_ns: int

    def __bool__(self) -> bool:
        return self.end_ns > self.start_ns

    def __str__(self) -> str:
        return " to ".join(format_ns(ns) if abs(ns) < 2**64 else f"{ns} ns" for ns in (self.start_ns, self.end_ns))

    def __repr__(self) -> str:
        return f"Range({self})"


ALL_TIME = Range(0, 2**63 - 1)


def union(ranges: Iterable[Range]) -> list[Range]:
    """Return ascending, disjoint, non-touching ranges that cover the same times."""
    filled = [one for one in ranges if one.start_ns < one.end_ns]
    if len(filled) <= 1:
        return filled
    return [Range(first, last + 1) for first, last in _to_interval_set(filled).spans]


def subtract(whole: Range, covered: Iterable[Range]) -> list[Range]:
    """Return what of the whole is not covered, ascending."""
    absent = _to_interval_set(covered).absent(whole.start_ns, whole.end_ns - 1)
    return [Range(first, last + 1) for first, last in absent]


def subtract_all(ranges: Iterable[Range], others: Iterable[Range]) -> list[Range]:
    """Return the parts of the ranges that lie outside all of ``others``, united and ascending."""
    taken = _to_interval_set(others)
    return [Range(first, last + 1) for span in _to_interval_set(ranges).spans for first, last in taken.absent(*span)]


def intersect(whole: Range, ranges: Iterable[Range]) -> list[Range]:
    """Return the parts of the ranges that are in the whole, united and ascending."""
    clipped = (Range(max(r.start_ns, whole.start_ns), min(r.end_ns, whole.end_ns)) for r in ranges)
    return union(clipped)


def common(some: Iterable[Range], others: Iterable[Range]) -> list[Range]:
    """Return the time that is in both sets of ranges, united and ascending."""
    return subtract(ALL_TIME, [*subtract(ALL_TIME, some), *subtract(ALL_TIME, others)])


def length_ns(ranges: Iterable[Range]) -> int:
    """Return the total length of some ranges. Overlaps count once."""
    return sum(last + 1 - first for first, last in _to_interval_set(ranges).spans)


def minute_of(time_ns: int) -> Range:
    """Return the minute in which a time lies."""
    start_ns = time_ns // MINUTE_NS * MINUTE_NS
    return Range(start_ns, start_ns + MINUTE_NS)


def describe(ranges: Sequence[Range], *, shown_max: int = 3) -> str:
    """Return the first ranges as times, and the number of the others."""
    more = len(ranges) - shown_max
    return ", ".join(map(str, ranges[:shown_max])) + (f" and {more} more" if more > 0 else "")


def from_wire(ranges: Iterable[common_pb2.TimeRange]) -> list[Range]:
    """Return ranges of wire messages, united."""
    return union(Range(r.start, r.end) for r in ranges)


def to_wire(ranges: Iterable[Range]) -> list[common_pb2.TimeRange]:
    """Return wire messages of ranges."""
    return [common_pb2.TimeRange(start=r.start_ns, end=r.end_ns) for r in ranges]


def _to_interval_set(ranges: Iterable[Range]) -> IntervalSet:
    return IntervalSet((r.start_ns, r.end_ns - 1) for r in ranges)
