"""The grades of a stored series in the cells of a calendar. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import groupby

from relay.model.graded_time import GradedTime, GradeTotals
from relay.model.grades import Grade
from relay.model.ranges import Range
from relay_client.web.stored_time import SLICES

__all__ = ["CellGrades", "build_cell_grades"]


@dataclass(frozen=True, slots=True)
class CellGrades:
    """The grades of one cell of the calendar.

    Attributes:
        text: the share of each grade in the cell's time between the first and the last row.
        parts: for its 24 equal slices, the best grade that half of their stored time reaches, run-length encoded.
    """

    text: str
    parts: tuple[tuple[Grade, int], ...]


def build_cell_grades(grades: GradedTime, columns: Sequence[Range]) -> list[CellGrades]:
    """Return the grades of each of some consecutive ranges."""
    edges_ns = [one.start_ns + at * (one.end_ns - one.start_ns) // SLICES for one in columns for at in range(SLICES)]
    edges_ns.append(columns[-1].end_ns)
    lengths_ns = {grade: _lengths_between(grades.ranges(grade), edges_ns) for grade in Grade}

    def totals(first: int, count: int) -> GradeTotals:
        return GradeTotals({grade: sum(own[first : first + count]) for grade, own in lengths_ns.items()})

    cells = []
    for first in range(0, len(columns) * SLICES, SLICES):
        whole = totals(first, SLICES)
        slices = [Grade.MISSING] * SLICES
        if whole.usual is not Grade.MISSING:
            slices = [totals(first + at, 1).usual for at in range(SLICES)]
        cells.append(CellGrades(str(whole), tuple((grade, len(list(run))) for grade, run in groupby(slices))))
    return cells


def _lengths_between(ranges: Sequence[Range], edges_ns: Sequence[int]) -> list[int]:
    """Return how much of some ascending, disjoint ranges lies between each edge and the next."""
    import numpy as np

    from relay.model.range_array import RangeArray

    own = RangeArray.of(ranges)
    begun = np.searchsorted(own.starts, edges_ns)
    before_ns = np.append(0, np.cumsum(own.ends - own.starts))[begun]
    # The last range that has begun before an edge may reach beyond it.
    beyond_ns = np.maximum(0, np.append(0, own.ends)[begun] - np.array(edges_ns))
    lengths_ns: list[int] = np.diff(before_ns - beyond_ns).tolist()
    return lengths_ns
