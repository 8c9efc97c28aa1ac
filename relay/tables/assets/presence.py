"""When a market is expected to have the rows of a data kind, so that a total is null without them. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import zip_longest
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from relay.model.periods import DAY_NS
from relay.model.range_array import RangeArray
from relay.model.ranges import Range, union
from relay.model.sources import FEED, UNKNOWN, file_of
from relay.model.times import TIME_NS_MAX
from relay.tables.values import StoredSeries

__all__ = ["RecordingChange", "bridged", "expected_time", "extent_of", "is_inside", "recorded_time"]

_BRIDGED_NS = 2 * DAY_NS
"""A shorter time between two files or fetches is a hole, such as the file of one day that was left out."""


class RecordingChange(NamedTuple):
    """From this time on, a series is recorded, or is known not to be. Nothing is known before its first change."""

    time_ns: int
    is_recorded: bool


def recorded_time(changes: Sequence[RecordingChange]) -> list[Range]:
    """Return when a series was recorded, given its ascending changes."""
    ends_ns = (one.time_ns for one in changes[1:])
    pairs = zip_longest(changes, ends_ns)
    return [Range(one.time_ns, end_ns or TIME_NS_MAX) for one, end_ns in pairs if one.is_recorded]


def expected_time(series: StoredSeries, changes: Sequence[RecordingChange]) -> RangeArray:
    """Return the time of its recordings, files and fetches, with their outages.

    A feed's rows from before the first change may have been recorded, so all time from them to that change counts.
    """
    recorded = recorded_time(changes)
    fed = [one.ranges for one in series.sources if one.name in (FEED, UNKNOWN)]
    loaded = [
        [_hull(one.ranges)] if file_of(one.name) else _fetched_time(series, one.ranges)
        for one in series.sources
        if one.ranges and one.name not in (FEED, UNKNOWN)
    ]
    if loaded and not fed:
        return RangeArray.of(bridged(RangeArray.of(*loaded, series.covered)), recorded).united()
    known_ns = changes[0].time_ns if changes else TIME_NS_MAX
    if not loaded:
        return RangeArray.of(union([Range(extent_of(series).start_ns, known_ns), *recorded]))
    unknown = Range(_hull(RangeArray.of(*fed)).start_ns, known_ns)
    return RangeArray.of(bridged(RangeArray.of(*loaded)), [unknown, *recorded]).united()


def extent_of(series: StoredSeries) -> Range:
    """Return the time from a series' first row or complete range to its last."""
    if not series.covered:
        return series.span
    start_ns = min(series.span.start_ns, series.covered[0].start_ns)
    return Range(start_ns, max(series.span.end_ns, series.covered[-1].end_ns))


def bridged(ranges: RangeArray, gap_ns: int = _BRIDGED_NS) -> RangeArray:
    """Return the union of some ranges and of the short gaps between them."""
    ranges = ranges.united()
    if len(ranges) < 2:
        return ranges
    is_apart = ranges.starts[1:] - ranges.ends[:-1] >= gap_ns
    return RangeArray(ranges.starts[np.append(True, is_apart)], ranges.ends[np.append(is_apart, True)])


def is_inside(ranges: RangeArray, times: npt.NDArray[np.int64]) -> npt.NDArray[np.bool_]:
    """Return which times lie in some ranges, which are ascending and apart."""
    return ranges.starts.searchsorted(times, "right") > ranges.ends.searchsorted(times, "right")


def _fetched_time(series: StoredSeries, ranges: Sequence[Range]) -> Sequence[Range]:
    """A source's ranges also span the time between two fetches, which only the complete time shows."""
    if len(series.covered) < 2:
        return ranges
    whole = _hull(ranges)
    ends = Range(whole.start_ns, whole.start_ns + 1), Range(whole.end_ns - 1, whole.end_ns)
    return RangeArray.of(RangeArray.of(series.covered).inside(whole), ends)


def _hull(ranges: Sequence[Range]) -> Range:
    arrays = RangeArray.of(ranges)
    return Range(int(arrays.starts.min()), int(arrays.ends.max()))
