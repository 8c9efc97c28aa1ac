"""The completeness rule for books: a book is known wherever it can be rebuilt.

Runs may overlap, because a read uses one at a time. Spans are ignored.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from relay.model.books.journal import CHECKPOINT_NS, QUIET_NS
from relay.model.books.stored import ReadPage, is_whole_book_start, missing_of
from relay.model.books.uncertain_ranges import find_uncertain_ranges, may_begin_run
from relay.model.evidence import Run, Span
from relay.model.intervals import IntervalSet
from relay.model.kinds.rule import Rebuilding, Rule
from relay.model.ranges import Range, intersect, union

__all__ = ["RULE"]

_MERGE_DISTANCE_NS = 60 * 10**9
"""Ranges this close are joined, because applying the rows between them is cheaper than restarting at a whole book."""
_WINDOW_GROWTH_FACTOR = 8


def _run_time_ranges(runs: Sequence[Run], _spans: Iterable[Span] = ()) -> list[Range]:
    return union(Range(run.first_ns, run.last_ns + 1) for run in runs)


def _unrebuildable_ranges(
    read: ReadPage, within: Range, runs: Sequence[Run], uncertain_ranges: Sequence[Range]
) -> list[Range]:
    """Return the time within the runs at which the book cannot be rebuilt.

    Rows are read only around uncertain ranges, overlapping runs, and runs that may have lost their first rows.
    """
    suspects = [*uncertain_ranges, *_run_overlap_ranges(runs), *_starts_without_snapshot(read, within, runs)]
    times = IntervalSet((one.start_ns, one.end_ns - 1) for one in suspects if one)
    found = []
    for part in intersect(within, _run_time_ranges(runs)):
        left = part
        for suspect in _merge_nearby(times.present(part.start_ns, part.end_ns - 1)):
            for window in intersect(left, [suspect]):
                holes, reached_ns = _missing_around(read, window, left)
                found += holes
                left = Range(reached_ns, part.end_ns)
    return union(found)


def _merge_nearby(spans: Iterable[tuple[int, int]]) -> list[Range]:
    padded = union(Range(first_ns, last_ns + 1 + _MERGE_DISTANCE_NS) for first_ns, last_ns in spans)
    return [Range(one.start_ns, one.end_ns - _MERGE_DISTANCE_NS) for one in padded]


def _run_overlap_ranges(runs: Sequence[Run]) -> Iterator[Range]:
    reached_ns = -1
    for run in sorted(runs, key=lambda run: run.first_ns):
        if run.first_ns <= reached_ns:
            yield Range(run.first_ns - 1, min(run.last_ns, reached_ns) + 2)
        reached_ns = max(reached_ns, run.last_ns)


def _starts_without_snapshot(read: ReadPage, within: Range, runs: Sequence[Run]) -> Iterator[Range]:
    """Yield the first instant of each run that may have lost its first rows, and so is unknown until a checkpoint."""
    for run in runs:
        for head in intersect(within, [Range(run.first_ns, min(run.last_ns + 1, run.first_ns + CHECKPOINT_NS))]):
            if not may_begin_run(run.first, run.first_ns) and not is_whole_book_start(read, run.first, run.first_ns):
                yield Range(head.start_ns, head.start_ns + 1)


def _missing_around(read: ReadPage, window: Range, limits: Range) -> tuple[list[Range], int]:
    """Widen a window until the book is known at both ends. Return the holes in the window, and its new end."""
    found = _holes_in_window(read, window)
    step_ns = QUIET_NS
    while found and found[0].start_ns == window.start_ns > limits.start_ns:
        step_ns *= _WINDOW_GROWTH_FACTOR
        earlier = Range(max(limits.start_ns, window.start_ns - step_ns), window.start_ns)
        found = [*_holes_in_window(read, earlier), *found]
        window = Range(earlier.start_ns, window.end_ns)
    step_ns = QUIET_NS
    while found and found[-1].end_ns == window.end_ns < limits.end_ns:
        step_ns *= _WINDOW_GROWTH_FACTOR
        later = Range(window.end_ns, min(limits.end_ns, window.end_ns + step_ns))
        found += _holes_in_window(read, later)
        window = Range(window.start_ns, later.end_ns)
    return found, window.end_ns


def _holes_in_window(read: ReadPage, window: Range) -> list[Range]:
    """Return the holes in a window, including the time around any row with invalid levels."""
    try:
        return missing_of(read, window)
    except ValueError:
        if window.end_ns - window.start_ns <= _MERGE_DISTANCE_NS:
            return [window]
    middle_ns = (window.start_ns + window.end_ns) // 2
    halves = Range(window.start_ns, middle_ns), Range(middle_ns, window.end_ns)
    return union(hole for half in halves for hole in _holes_in_window(read, half))


RULE = Rule(_run_time_ranges, rebuilding=Rebuilding(find_uncertain_ranges, _unrebuildable_ranges, CHECKPOINT_NS))
