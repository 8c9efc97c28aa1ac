"""Joins another site's states to the stored ones at the edges of a hole, if they have only their time of receipt.

Two sites receive a message at different times, so a cut by time would lose or repeat the states at an edge. Instead,
the stored state at each edge is looked up in the source by its content. The states between the two belong in the hole.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import DISORDER_NS, RECEIPT_LAG_NS
from relay.model.ranges import Range, intersect, union
from relay.tables.read.exchange_clock import is_undated
from relay.tables.read.matching import content_keys, range_indices

__all__ = ["aligned_at_edges"]

_COMPARED_ROWS = 16
"""How many states next to an edge are compared. Without a sequence number, one state can occur many times."""


def aligned_at_edges(
    kind: Kind, offered: pa.Table, stored: pa.Table, holes: Sequence[Range], proved: Sequence[Range]
) -> tuple[pa.Table, npt.NDArray[np.bool_]]:
    """Drop the offered states that are stored at an edge, and move those that belong in a hole into it.

    Args:
        offered, stored: the states of one ticker, by time.
        proved: the time in which the tables are complete. No state is taken from other time, which may be deleted.

    Returns:
        The states, and which of them are known not to be stored, even if a stored one has the same time and values.
    """
    if not kind.has_state or not len(offered) or not is_undated(offered).all():
        return offered, np.zeros(len(offered), bool)
    edges = _Edges(_States(kind, offered), _States(kind, stored), union([*holes, *proved]))
    times = offered["time_ns"].to_numpy()
    for hole in intersect(Range(int(times[0]) - RECEIPT_LAG_NS, int(times[-1]) + RECEIPT_LAG_NS), holes):
        edges.align(hole)
    for name, values in (("time_ns", edges.times), ("received_ns", edges.times), ("time", edges.times // 1_000)):
        field = offered.schema.field(name)
        offered = offered.set_column(offered.schema.get_field_index(name), field, pa.array(values).cast(field.type))
    is_kept = edges.is_new | ~edges.is_copy
    return offered.filter(is_kept), edges.is_new[is_kept]


class _States:
    """One side's states. Content keys are computed only around the edges."""

    def __init__(self, kind: Kind, rows: pa.Table) -> None:
        self._kind = kind
        self._rows = rows
        self.times = rows["time_ns"].to_numpy()

    def index(self, time_ns: int) -> int:
        """Return the index of the first state at or after a time."""
        return int(self.times.searchsorted(time_ns))

    def indexes(self, start_ns: int, end_ns: int) -> range:
        return range(self.index(start_ns), self.index(end_ns))

    def keys(self, indexes: range) -> list[str]:
        return list(content_keys(self._kind, self._rows.slice(indexes.start, len(indexes))).to_pylist())

    def keys_from(self, index: int, step: int) -> list[str]:
        """Return the keys of a state and of those before it (``step`` -1) or after it (``step`` 1), nearest first."""
        if step > 0:
            return self.keys(range(index, index + _COMPARED_ROWS))
        return self.keys(range(max(0, index + 1 - _COMPARED_ROWS), index + 1))[::-1]


class _Edges:
    """Attributes:
    times: the time that each offered state gets.
    is_copy: which offered states lie in a hole although they are stored.
    is_new: which of them belong between the stored states at a hole's edges.
    """

    def __init__(self, offered: _States, stored: _States, undeleted: Sequence[Range]) -> None:
        self._offered = offered
        self._stored = stored
        self._undeleted = undeleted
        self.times = offered.times.copy()
        self.is_copy = np.zeros(len(offered.times), bool)
        self.is_new = np.zeros(len(offered.times), bool)

    def align(self, hole: Range) -> None:
        offered = self._offered
        inside = offered.indexes(hole.start_ns, hole.end_ns)
        # A hole includes the instant of the first state after it.
        last_instant_ns = hole.end_ns - 1
        following = self._stored.index(last_instant_ns)
        start = self._align_start(hole, inside, following - 1)
        stop = self._align_end(hole, inside, following)
        # The last second of a lost connection is missing, although its states are stored.
        free_ns = max(hole.start_ns, int(self._stored.times[following - 1]) + 1) if following else hole.start_ns
        if free_ns >= last_instant_ns:
            return
        start = offered.index(free_ns) if start is None else start
        stop = offered.index(last_instant_ns) if stop is None else stop
        places = np.arange(start, stop)
        places = places[range_indices(self._undeleted, offered.times[places]) >= 0]
        self.times[places] = np.clip(offered.times[places], free_ns, last_instant_ns - 1)
        self.is_new[places] = True

    def _align_start(self, hole: Range, inside: range, last: int) -> int | None:
        """Mark the copies up to stored state ``last``. Return the first offered state after it, if that is known."""
        earliest = self._offered.index(hole.start_ns - RECEIPT_LAG_NS)
        if last < 0 or self._stored.times[last] < hole.start_ns - 2 * RECEIPT_LAG_NS:
            return earliest
        if (copy := self._find_copy(last, -1)) is None:
            return None
        last_ns = int(self._stored.times[last])
        first = max(inside.start, self._offered.index(last_ns - RECEIPT_LAG_NS))
        self._mark_copies(range(first, min(copy + 1, inside.stop)), last_ns - 2 * RECEIPT_LAG_NS, last_ns + 1)
        return max(earliest, copy + 1)

    def _align_end(self, hole: Range, inside: range, first: int) -> int | None:
        """Mark the copies from stored state ``first`` on. Return the index of its own copy, if that is known."""
        if first == len(self._stored.times) or self._stored.times[first] >= hole.end_ns + RECEIPT_LAG_NS:
            return None
        if (copy := self._find_copy(first, 1)) is None:
            return None
        first_ns = int(self._stored.times[first])
        # The earlier copy of a repeated state is kept, because it tells when that state began.
        copies_from = copy + self._is_repeated(first, copy)
        self._mark_copies(range(max(copies_from, inside.start), inside.stop), first_ns, first_ns + 2 * RECEIPT_LAG_NS)
        return copy

    def _is_repeated(self, first: int, copy: int) -> bool:
        """Return whether a stored state is an old one, with which a new subscription has begun."""
        ours = self._stored.times[first : first + 2]
        theirs = self._offered.times[copy : copy + 2]
        usual_lag_ns = ours[1] - theirs[1] if len(ours) == len(theirs) == 2 else 0
        return bool(ours[0] - theirs[0] - usual_lag_ns >= DISORDER_NS)

    def _mark_copies(self, indexes: range, start_ns: int, end_ns: int) -> None:
        if indexes:
            stored = set(self._stored.keys(self._stored.indexes(start_ns, end_ns)))
            self.is_copy[indexes.start : indexes.stop] |= [key in stored for key in self._offered.keys(indexes)]

    def _find_copy(self, index: int, step: int) -> int | None:
        """Return the offered copy of a stored state: the one with the most equal neighbors, and then the nearest."""
        time_ns = int(self._stored.times[index])
        wanted = self._stored.keys_from(index, step)
        near = self._offered.indexes(time_ns - RECEIPT_LAG_NS, time_ns + RECEIPT_LAG_NS)
        around = range(max(0, near.start - _COMPARED_ROWS), near.stop + _COMPARED_ROWS)
        keys = dict(enumerate(self._offered.keys(around), around.start))

        def likeness(copy: int) -> tuple[int, int]:
            equal = sum(keys.get(copy + step * distance) == key for distance, key in enumerate(wanted))
            return equal, -abs(int(self._offered.times[copy]) - time_ns)

        return max((one for one in near if keys[one] == wanted[0]), key=likeness, default=None)
