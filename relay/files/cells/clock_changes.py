"""Resolves local times in the hour that repeats when daylight saving time ends, using the order of the rows."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from relay.model.periods import DAY_NS

__all__ = ["ClockChanges", "earliest_and_latest_utc", "find_clock_changes"]

_DISORDER_NS = 5 * 10**9
"""Trades may be listed this much out of order."""
_Numbers = NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class ClockChanges:
    """For each local day on which the file shows the clock going back, the first row after the change."""

    rows: dict[int, int] = field(default_factory=dict)
    is_descending: bool = False

    def second_occurrences(self, local_ns: _Numbers, rows: _Numbers) -> tuple[NDArray[np.bool_], NDArray[np.bool_]]:
        """Return masks of the rows in the repeated hour's second occurrence, and of the rows that can be decided."""
        change_rows = np.zeros(len(rows), np.int64)
        for day, row in self.rows.items():
            change_rows[local_ns // DAY_NS == day] = row
        return (rows >= change_rows) != self.is_descending, change_rows > 0


def earliest_and_latest_utc(local_ns: pa.Array, zone: str) -> tuple[pa.Array, pa.Array]:
    """Return the earliest and latest UTC time of each local time. They are 1 ns apart if it does not exist."""
    early, late = (
        pc.assume_timezone(local_ns.cast(pa.timestamp("ns")), zone, ambiguous=choice, nonexistent=choice)
        for choice in ("earliest", "latest")
    )
    return early.cast(pa.int64()), late.cast(pa.int64())


def find_clock_changes(batches: Iterable[tuple[pa.Array, pa.Array]], zone: str, *, are_bars: bool) -> ClockChanges:
    """Find the rows at which the clock goes back, given batches of local times and row numbers in file order."""
    repeated: list[_Numbers] = [np.empty((2, 0), np.int64)]
    first = last = 0
    for local, rows in batches:
        if len(local):
            first = first or local[0].as_py()
            last = local[-1].as_py()
            early, late = earliest_and_latest_utc(local, zone)
            is_repeated = pc.greater(pc.subtract(late, early), 1)
            repeated.append(np.array([one.filter(is_repeated).to_numpy() for one in (local, rows)]))
    times, numbers = np.concatenate(repeated, axis=1)
    change_rows = {}
    for day in np.unique(times // DAY_NS).tolist():
        is_today = times // DAY_NS == day
        steps = np.diff(times[is_today]) * (-1 if last < first else 1)
        backs = np.flatnonzero(steps < -_DISORDER_NS)
        if are_bars and steps.tolist() == [0]:
            backs = np.array([0])
        if len(backs) == 1:
            change_rows[day] = int(numbers[is_today][backs[0] + 1])
    return ClockChanges(change_rows, last < first)
