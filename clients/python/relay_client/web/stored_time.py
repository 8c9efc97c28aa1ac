"""Divides a stored series into spans of one state and source, and into the cells of a calendar. No I/O."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import date, timedelta
from itertools import accumulate, groupby, pairwise
from typing import Literal

from relay.model.periods import DAY_NS, HOUR_NS, MICROSECOND_NS, MILLISECOND_NS
from relay.model.ranges import Range, intersect
from relay.model.times import format_ns
from relay.tables.port import StoredSeries
from relay_client.common.times import from_ns, parse_time_ns
from relay_client.values.recording import RecordingHole

__all__ = [
    "ALL",
    "SLICES",
    "Cell",
    "State",
    "StateRange",
    "build_calendar_cells",
    "calendar_columns",
    "day_start_ns",
    "enclosing_period",
    "split_into_state_ranges",
]

State = Literal["stored", "provisional", "lost", "missing", "waiting", "fetching", "absent"]
"""The state of a time range. ``missing``: a hole that no recording reports; ``absent``: before or after all rows."""

ALL = "all"
_PRESENT = ("stored", "provisional")
_HOLES: tuple[State, ...] = ("lost", "missing", "waiting", "fetching")
_WORST_FIRST = (*_HOLES, "stored", "absent")
SLICES = 24


@dataclass(frozen=True, slots=True)
class StateRange:
    """A time range with one state. ``hole`` is a recording's report of this range, if it has one."""

    within: Range
    state: State
    sources: tuple[str, ...] = ()
    hole: RecordingHole | None = None


@dataclass(frozen=True, slots=True)
class Cell:
    """One cell of the calendar: a year, month, day or hour of a series.

    Attributes:
        share: the stored fraction of the cell's time up to now.
        hole: the state of its worst hole.
        parts: the states of its 24 equal slices, run-length encoded. A slice with holes has the state of the worst.
        times: for a cell of an hour, a time just inside the start of each run in ``parts``.
    """

    share: float
    hole: State | None
    parts: tuple[tuple[State, int], ...]
    times: tuple[str, ...] = ()


class _RangeSet:
    """A set of time ranges that supports ``time_ns in ranges``."""

    def __init__(self, within: Range, ranges: Iterable[Range]) -> None:
        self.edges = [edge for one in intersect(within, ranges) for edge in (one.start_ns, one.end_ns)]

    def __contains__(self, time_ns: int) -> bool:
        return bisect_right(self.edges, time_ns) % 2 == 1


def day_start_ns(day: date) -> int:
    """Return the start of a UTC day."""
    return (day - date(1970, 1, 1)).days * DAY_NS


def enclosing_period(found: Sequence[StoredSeries], today: date) -> str:
    """Return the day, the month or the year that holds all rows; otherwise ``ALL``."""
    days = _first_and_last_days(found)
    if not days:
        return today.strftime("%Y-%m")
    for form in ("%Y-%m-%d", "%Y-%m", "%Y"):
        names = {day.strftime(form) for day in days}
        if len(names) == 1:
            return names.pop()
    return ALL


def calendar_columns(within: str, found: Sequence[StoredSeries], today: date) -> dict[str, Range]:
    """Return by name the hours of a day, the days of a month, the months of a year, or ``ALL`` stored years.

    Raises:
        ValueError: the month has no such day.
    """
    if within.count("-") == 2:
        first_ns = day_start_ns(date.fromisoformat(within))
        edges = pairwise(range(first_ns, first_ns + 25 * HOUR_NS, HOUR_NS))
        return {f"{within}T{hour:02}": Range(*own) for hour, own in enumerate(edges)}
    if within == ALL:
        years = [day.year for day in _first_and_last_days(found) or [today]]
        starts = [date(year, 1, 1) for year in range(min(years), max(years) + 2)]
        length = len("2024")
    elif "-" in within:
        first = date.fromisoformat(f"{within}-01")
        count = ((first + timedelta(31)).replace(day=1) - first).days
        starts = [first + timedelta(days) for days in range(count + 1)]
        length = len("2024-03-01")
    else:
        starts = [date(int(within) + months // 12, months % 12 + 1, 1) for months in range(13)]
        length = len("2024-03")
    return {
        start.isoformat()[:length]: Range(day_start_ns(start), day_start_ns(end)) for start, end in pairwise(starts)
    }


def split_into_state_ranges(series: StoredSeries, within: Range, holes: Iterable[RecordingHole]) -> list[StateRange]:
    """Divide ``within`` into ranges of one state and source. ``holes`` are those of all recordings and series."""
    name = (series.ticker, series.period_seconds or series.kind)
    own = [hole for hole in holes if (hole.ticker, hole.period_seconds or hole.kind) == name]
    # The first entry that contains a time decides its state, so stored time overrides a hole that a recording still
    # reports.
    states: list[tuple[_RangeSet, State, RecordingHole | None]] = [
        (_RangeSet(within, series.covered), "stored", None),
        (_RangeSet(within, [*series.provisional, *series.from_ticks]), "provisional", None),
        *((_RangeSet(within, [_hole_to_range(hole)]), hole.state, hole) for hole in own),
        (_RangeSet(within, series.missing), "missing", None),
        (_RangeSet(within, [within]), "absent", None),
    ]
    sources = {source.name: _RangeSet(within, source.ranges) for source in series.sources}
    layers = [layer for layer, _, _ in states] + list(sources.values())
    spans: list[StateRange] = []
    for start_ns, end_ns in pairwise(sorted({edge for layer in layers for edge in layer.edges})):
        state, hole = next((state, hole) for layer, state, hole in states if start_ns in layer)
        names = tuple(name for name, layer in sources.items() if state in _PRESENT and start_ns in layer)
        span = StateRange(Range(start_ns, end_ns), state, names, hole)
        if spans and _can_merge(spans[-1], span):
            last = spans.pop()
            span = replace(last, within=Range(last.within.start_ns, end_ns), sources=last.sources or names)
        spans.append(span)
    return spans


def build_calendar_cells(
    series: StoredSeries, columns: Sequence[Range], holes: Iterable[RecordingHole], now_ns: int
) -> list[Cell]:
    """Return a cell for each of some consecutive ranges."""
    whole = Range(columns[0].start_ns, min(columns[-1].end_ns, now_ns))
    spans = split_into_state_ranges(replace(series, sources=()), whole, holes) if whole else []
    return [_build_calendar_cell(spans, column, now_ns) for column in columns]


def _build_calendar_cell(spans: Sequence[StateRange], column: Range, now_ns: int) -> Cell:
    length_ns = column.end_ns - column.start_ns
    stored_ns = 0
    slices: list[State] = ["absent"] * SLICES
    times_ns = [column.start_ns + at * length_ns // SLICES for at in range(SLICES)]
    for span in spans:
        from_start_ns = max(0, span.within.start_ns - column.start_ns)
        to_end_ns = min(length_ns, span.within.end_ns - column.start_ns)
        if from_start_ns >= to_end_ns:
            continue
        state = "stored" if span.state in _PRESENT else span.state
        if state == "stored":
            stored_ns += to_end_ns - from_start_ns
        for at in range(from_start_ns * SLICES // length_ns, (to_end_ns - 1) * SLICES // length_ns + 1):
            if _WORST_FIRST.index(state) < _WORST_FIRST.index(slices[at]):
                slices[at] = state
                times_ns[at] = max(times_ns[at], _just_after_start_ns(span.within))
    worst = next((state for state in _HOLES if state in slices), None)
    parts = tuple((state, len(list(run))) for state, run in groupby(slices))
    firsts = accumulate((count for _, count in parts[:-1]), initial=0)
    times = tuple(format_ns(times_ns[at]) for at in firsts) if length_ns <= HOUR_NS else ()
    return Cell(stored_ns / max(1, min(length_ns, now_ns - column.start_ns)), worst, parts, times)


def _just_after_start_ns(span: Range) -> int:
    """Return a time just after a range's start, because a hole can start at the timestamp of the last stored row."""
    return span.start_ns + min(MILLISECOND_NS, (span.end_ns - span.start_ns) // 2)


def _can_merge(last: StateRange, span: StateRange) -> bool:
    if span.within.end_ns - span.within.start_ns < MICROSECOND_NS:
        # Merge sub-microsecond ranges. They arise because the timestamp of a first or last row is never proved
        # complete, and a recording's holes are rounded to microseconds.
        is_rounding = span.state == "missing" and last.hole is not None
        if is_rounding or span.state == "absent":
            return True
    # A complete range without rows has no source, so it merges with a neighbor of any source.
    has_same_sources = span.sources == last.sources or not span.sources or not last.sources
    return (span.state, span.hole) == (last.state, last.hole) and has_same_sources


def _hole_to_range(hole: RecordingHole) -> Range:
    return Range(parse_time_ns(hole.start, what="start"), parse_time_ns(hole.end, what="end"))


def _first_and_last_days(found: Sequence[StoredSeries]) -> list[date]:
    edges_ns = (edge for one in found for edge in (one.span.start_ns, max(one.span.start_ns, one.span.end_ns - 1)))
    return [from_ns(edge_ns).date() for edge_ns in edges_ns]
