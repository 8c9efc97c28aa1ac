"""Local times in the hour that the end of daylight saving time repeats. The order of the rows tells them apart."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from relay.model.periods import DAY_NS

__all__ = ["Turns", "both_readings", "find_turns"]

_DISORDER_NS = 5 * 10**9
"""Trades may be listed this much out of order."""
_Numbers = NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Turns:
    """For each local day on which the file shows the clock going back, the first row after the change."""

    rows: dict[int, int] = field(default_factory=dict)
    is_descending: bool = False

    def sides(self, local_ns: _Numbers, rows: _Numbers) -> tuple[NDArray[np.bool_], NDArray[np.bool_]]:
        """Return which rows belong to the second pass of their hour, and for which that is known."""
        turns = np.zeros(len(rows), np.int64)
        for day, row in self.rows.items():
            turns[local_ns // DAY_NS == day] = row
        return (rows >= turns) != self.is_descending, turns > 0


def both_readings(local_ns: pa.Array, zone: str) -> tuple[pa.Array, pa.Array]:
    """Return the earliest and the latest moment of each local time; 1 ns apart for one that does not exist."""
    early, late = (
        pc.assume_timezone(local_ns.cast(pa.timestamp("ns")), zone, ambiguous=choice, nonexistent=choice)
        for choice in ("earliest", "latest")
    )
    return early.cast(pa.int64()), late.cast(pa.int64())


def find_turns(batches: Iterable[tuple[pa.Array, pa.Array]], zone: str, *, are_bars: bool) -> Turns:
    """Find the turns in a file's local times and row numbers, which come in the file's order."""
    repeated: list[_Numbers] = [np.empty((2, 0), np.int64)]
    first = last = 0
    for local, rows in batches:
        if len(local):
            first = first or local[0].as_py()
            last = local[-1].as_py()
            early, late = both_readings(local, zone)
            is_repeated = pc.greater(pc.subtract(late, early), 1)
            repeated.append(np.array([one.filter(is_repeated).to_numpy() for one in (local, rows)]))
    times, numbers = np.concatenate(repeated, axis=1)
    turns = {}
    for day in np.unique(times // DAY_NS).tolist():
        is_today = times // DAY_NS == day
        steps = np.diff(times[is_today]) * (-1 if last < first else 1)
        backs = np.flatnonzero(steps < -_DISORDER_NS)
        if are_bars and steps.tolist() == [0]:
            backs = np.array([0])
        if len(backs) == 1:
            turns[day] = int(numbers[is_today][backs[0] + 1])
    return Turns(turns, last < first)
