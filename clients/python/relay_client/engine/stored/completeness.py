"""Measures the stored ticks of a range against its proved time, and explains what is missing by the feed's gaps.

The last message about a gap gives its state (``proto/spec/0008-live.md``).
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import pairwise
from operator import attrgetter

from relay.model.evidence import LOCAL_NUMBERS, Run, instant_end_ns, joined
from relay.model.id_series import series_base
from relay.model.intervals import IntervalSet
from relay.model.ranges import Range, subtract, union
from relay_client.values.completeness import Completeness, KnownGap, MissingIds

__all__ = [
    "Completeness",
    "KnownGap",
    "MissingIds",
    "clip_to_past",
    "measure_completeness",
    "unfilled_gaps",
    "unstored_ranges",
]

_STORAGE_LAG_NS = 30 * 10**9
"""How far the tables normally lag the present: a quiet feed's margin, a heartbeat interval and a commit."""


def unfilled_gaps(reported: Iterable[KnownGap]) -> list[KnownGap]:
    """Return the gaps that are still open or will never be filled, given all gap messages in order."""
    open_gaps: list[KnownGap] = []
    for_ever: list[KnownGap] = []
    for message in reported:
        if message.state == "OPEN":
            if message.last is None:
                open_gaps = _add_open_ended_gap(open_gaps, message)
            elif message not in open_gaps:
                open_gaps.append(message)
            continue
        is_of_open_gap = any(message.ids.is_part_of(gap.ids) for gap in open_gaps)
        open_gaps = [gap for gap in open_gaps if not message.ids.closes(gap.ids, is_of_open_gap=is_of_open_gap)]
        if message.state == "UNFILLABLE":
            for_ever.append(message)
    return [*for_ever, *open_gaps]


def clip_to_past(span: Range, now_ns: int) -> Range:
    """Return the part of a span that has passed, which may be empty."""
    return Range(span.start_ns, max(span.start_ns, min(span.end_ns, now_ns)))


def measure_completeness(
    ticker: str,
    asked: Range,
    *,
    runs: Sequence[Run],
    neighbors: Sequence[Run] = (),
    known: Sequence[Range],
    gaps: Iterable[KnownGap] = (),
    unnumbered: int = 0,
    incomplete: Sequence[Range] = (),
    now_ns: int,
) -> Completeness:
    """Return how complete a ticker's stored rows are within a range.

    Args:
        runs, neighbors: the stored trades in the range, and those next to it; ascending.
        known: the proved time, ascending.
        gaps: from :func:`unfilled_gaps`. They only explain what is missing, and prove nothing.
        unnumbered: how many trades in the range were imported without ids.
        incomplete: when a book has no known best level.
    """
    around = joined([*runs, *neighbors])
    # Move "now" past the newest stored data, in case the local clock is behind.
    now_ns = max([now_ns, *(run.last_ns + 1 for run in around[-1:]), *(part.end_ns + 1 for part in known[-1:])])
    span = clip_to_past(asked, now_ns)
    unproved = subtract(span, known)
    if incomplete:
        incomplete = subtract(span, [*unproved, *subtract(span, incomplete)])
        unproved = union([*unproved, *incomplete])
    times = IntervalSet((part.start_ns, part.end_ns - 1) for part in unproved)
    touching = [gap for gap in gaps if times.present(gap.from_ns, _gap_end_ns(gap, span))]
    # An ingestor that is killed after it has filled a gap may never say so.
    touching = [gap for gap in touching if not _is_stored(gap, around)]
    first, last = (runs[0].first, runs[-1].last) if runs else (None, None)
    inside = [run for run in around if runs and run.last >= runs[0].first and run.first <= runs[-1].last]
    stored = unnumbered + sum(run.last - run.first + 1 for run in runs)
    is_local = any(run.first in LOCAL_NUMBERS for run in around)
    # Ids give the expected count only if the exchange assigned them and they did not restart within the range.
    is_counted = first is not None and last is not None and not is_local and series_base(first) == series_base(last)
    lost = list(unproved)
    began_ns = around[0].first_ns if around and not unnumbered else -1
    if lost and lost[0].start_ns == span.start_ns and began_ns >= 0 and lost[0].end_ns <= instant_end_ns(began_ns):
        del lost[0]
    # Missing time just before the present is not lost; it may not have been stored yet.
    if lost and lost[-1].end_ns == span.end_ns and lost[-1].start_ns >= now_ns - _STORAGE_LAG_NS:
        del lost[-1]
    return Completeness(
        ticker=ticker,
        span=span,
        first=first,
        last=last,
        expected=unnumbered + runs[-1].last - runs[0].first + 1 if is_counted else stored,
        stored=stored,
        missing=tuple(_missing_ids(inside, touching)) if is_counted else (),
        gaps=tuple(touching),
        covered_ns=span.end_ns - span.start_ns - sum(part.end_ns - part.start_ns for part in unproved),
        missing_ranges=tuple(unproved),
        lost_ranges=tuple(lost),
        evidence="connection" if is_local else "ids",
        incomplete_ranges=tuple(incomplete),
    )


def unstored_ranges(report: Completeness) -> Sequence[Range]:
    """Return the missing time that may lack rows, leaving out stored books without a known best level.

    Only this time is fetched, or interrupts a replay.
    """
    if not report.incomplete_ranges:
        return report.missing_ranges
    return subtract(report.span, [*subtract(report.span, report.missing_ranges), *report.incomplete_ranges])


def _add_open_ended_gap(open_gaps: list[KnownGap], message: KnownGap) -> list[KnownGap]:
    """Add a gap without an end to the open gaps, and return the new list.

    The new gap covers all trade ids from its first one on, so it replaces every gap that overlaps them.
    """
    behind = [gap.from_ns for gap in open_gaps if gap.ids.first >= message.ids.first]
    started = replace(message, from_ns=min([message.from_ns or max(behind, default=0), *behind]))
    return [*(gap for gap in open_gaps if not message.ids.replaces(gap.ids)), started]


def _is_stored(gap: KnownGap, runs: Sequence[Run]) -> bool:
    """Return whether one of some ascending runs has all the trades of a gap."""
    if gap.first is None or gap.last is None:
        return False
    place = bisect_right(runs, gap.first, key=attrgetter("first")) - 1
    return place >= 0 and gap.first <= gap.last <= runs[place].last


def _gap_end_ns(gap: KnownGap, span: Range) -> int:
    """Return the time at which a gap ends; for a gap without an end, the end of the range."""
    return max(gap.to_ns or span.end_ns, gap.from_ns)


def _missing_ids(runs: Sequence[Run], gaps: Sequence[KnownGap]) -> list[MissingIds]:
    found: list[MissingIds] = []
    for early, late in pairwise(runs):
        at = early.last + 1
        after = late.first
        while at < after:
            inside = next((g for g in gaps if _contains_id(g, at)), None)
            if inside is not None:
                end = after - 1 if inside.last is None else min(after - 1, inside.last)
                found.append(MissingIds(at, end, inside.cause))
            else:
                starts = [g.first for g in gaps if g.first is not None and at < g.first < after]
                end = min(starts, default=after) - 1
                found.append(MissingIds(at, end, "UNEXPLAINED"))
            at = end + 1
    return found


def _contains_id(gap: KnownGap, number: int) -> bool:
    return (gap.first is None or gap.first <= number) and (gap.last is None or number <= gap.last)
