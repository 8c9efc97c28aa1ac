"""The last row of a series strictly before each of some times."""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from relay.model.ranges import Range
from relay.tables.iceberg.row_groups import RowGroup

__all__ = ["Times", "indices_before", "last_rows_before", "leading_disjoint_groups", "times_until"]

Times = npt.NDArray[np.int64]
_GROUPS_MAX = 64
_MERGE_RATIO = 6
"""With more rows than this for each time, binary searches are faster than a merge."""


def times_until(times: Times, end_ns: int) -> Times:
    """Return the times up to ``end_ns``, with ``end_ns`` appended.

    The extra time finds the page's last row, which is carried over to the next page.
    """
    return np.append(times[: times.searchsorted(end_ns, "right")], end_ns)


def indices_before(row_times: Times, *, times: Times, start_ns: int = 0) -> Times:
    """Return the index of the last row before each ascending time. Times with no row since ``start_ns`` are omitted."""
    if _MERGE_RATIO * len(times) < len(row_times):
        places = row_times.searchsorted(times) - 1
    else:
        # NumPy's stable sort merges two ascending runs in one pass. Each time comes before the rows that equal it.
        merged = np.concatenate([times, row_times]).argsort(kind="stable")
        places = np.flatnonzero(merged < len(times)) - np.arange(1, len(times) + 1)
    return places[places.searchsorted(row_times.searchsorted(start_ns)) :]


def last_rows_before(page: pa.Table, times: Times, end_ns: int) -> pa.Table:
    """Return a page's last row before each time, like :meth:`SeriesSnapshot.before`."""
    return page.take(indices_before(page["time_ns"].to_numpy(), times=times_until(times, end_ns)))


def leading_disjoint_groups(groups: Iterable[RowGroup], ticker: str, within: Range) -> tuple[list[RowGroup], int]:
    """Return the leading row groups that are sorted, hold only this ticker and do not overlap, and their end time."""
    lone: list[RowGroup] = []
    for group in groups:
        if lone and group.first_ns <= lone[-1].last_ns:
            return lone[:-1], lone[-1].first_ns
        if group.ticker != ticker or not group.is_ordered or len(lone) == _GROUPS_MAX:
            return lone, group.first_ns
        lone.append(group)
    return lone, within.end_ns
