"""Joins another site's states to the stored ones at the edges of a hole, if they have only their time of receipt.

Two sites receive a message at different times, so a cut by time would lose or repeat the states at an edge. Instead,
the stored state at each edge is looked up in the source by its content. The states between the two belong in the hole.
Where that join is not certain, the states that may be stored are left out, and their time stays missing.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import DISORDER_NS, RECEIPT_LAG_NS
from relay.model.ranges import Range, intersect, subtract
from relay.tables.read.exchange_clock import is_undated
from relay.tables.read.matching import content_keys
from relay.tables.store.batches import CopyBatch

__all__ = ["AlignedStates", "aligned_at_edges"]

_COMPARED_ROWS = 32
"""How many states next to an edge are compared. Without a sequence number, one state can occur many times."""
_IDENTIFYING_ROWS = 4
"""If fewer of the compared states are equal, the source may lack the true copy and have only a state like it."""


class AlignedStates(NamedTuple):
    """Offered states, without those that are stored at an edge. Those that belong in a hole have a time inside it.

    Attributes:
        is_new: which of them are known not to be stored, even if a stored one has the same time and values.
        unjoined: the time next to uncertain joins, for which the source's evidence does not count.
    """

    rows: pa.Table
    is_new: npt.NDArray[np.bool_]
    unjoined: list[Range]


def aligned_at_edges(batch: CopyBatch, kind: Kind, page: Range, offered: pa.Table, stored: pa.Table) -> AlignedStates:
    """Align the states of a page. Both tables are sorted by time, and reach well beyond the page."""
    if not kind.has_state or not len(offered) or not is_undated(offered).all():
        return AlignedStates(offered, np.zeros(len(offered), bool), [])
    edges = _Edges(batch, page, _States(kind, offered), _States(kind, stored))
    for hole in batch.missing:
        if hole.start_ns < page.end_ns + RECEIPT_LAG_NS and hole.end_ns > page.start_ns - RECEIPT_LAG_NS:
            edges.align(hole)
    for name, values in (("time_ns", edges.times), ("received_ns", edges.times), ("time", edges.times // 1_000)):
        field = offered.schema.field(name)
        offered = offered.set_column(offered.schema.get_field_index(name), field, pa.array(values).cast(field.type))
    is_kept = (edges.is_new | ~edges.is_outside) & ~edges.is_stored
    return AlignedStates(offered.filter(is_kept), edges.is_new[is_kept], edges.unjoined)


class _States:
    """One side's states. Content keys are computed only around the edges."""

    def __init__(self, kind: Kind, rows: pa.Table) -> None:
        self._kind = kind
        self._rows = rows
        self._numbers = rows[kind.storage.number].to_numpy()
        self.times = rows["time_ns"].to_numpy()
        self.run_starts_ns = self.times[1:][np.diff(self._numbers) != 1]

    def index(self, time_ns: int) -> int:
        """Return the index of the first state at or after a time."""
        return int(self.times.searchsorted(time_ns))

    def indexes(self, start_ns: int, end_ns: int) -> range:
        return range(self.index(start_ns), self.index(end_ns))

    def shared_instants(self, first: int, stop: int) -> npt.NDArray[np.int64]:
        """Return the times at which one run ends and the next begins, among and next to some states."""
        part = slice(max(0, first - 1), stop + 1)
        times = self.times[part]
        is_shared = (np.diff(self._numbers[part]) != 1) & (np.diff(times) == 0)
        return np.asarray(times[1:][is_shared], np.int64)

    def keys(self, indexes: range) -> list[str]:
        return list(content_keys(self._kind, self._rows.slice(indexes.start, len(indexes))).to_pylist())

    def is_undated(self, index: int) -> bool:
        return bool(is_undated(self._rows.slice(index, 1))[0])

    def has_sequence(self, index: int) -> bool:
        return "sequence" in self._rows.column_names and self._rows["sequence"][index].is_valid

    def run_keys(self, index: int, step: int) -> list[str]:
        """Return the keys of a state and of its run before it (``step`` -1) or after it (1), nearest first."""
        last = index
        while abs(last - index) < _COMPARED_ROWS and self._is_next(last, step):
            last += step
        return self.keys(range(min(index, last), max(index, last) + 1))[::step]

    def _is_next(self, index: int, step: int) -> bool:
        return 0 <= index + step < len(self._numbers) and self._numbers[index + step] == self._numbers[index] + step


class _Join(NamedTuple):
    """Where the offered states of a hole begin or end.

    Attributes:
        place: the index of its first state, or of the first one after it. None if it must be estimated from the lag.
        doubt_ns: for how long from the edge the result may be wrong.
    """

    place: int | None
    doubt_ns: int = 0


class _Edges:
    """Aligns one hole after the other.

    Attributes:
        times: the time that each offered state gets.
        is_outside: which offered states belong outside the hole in which their times lie, unless they are new.
        is_stored: which of them are certainly stored, by their sequence numbers.
        is_new: which of them belong between the stored states at a hole's edges.
    """

    def __init__(self, batch: CopyBatch, page: Range, offered: _States, stored: _States) -> None:
        self._batch = batch
        self._page = page
        self._offered = offered
        self._stored = stored
        self._lag_ns = 0
        """How much later the source has received the last stored state whose copy was certain."""
        self.times = offered.times.copy()
        self.is_outside = np.zeros(len(offered.times), bool)
        self.is_stored = np.zeros(len(offered.times), bool)
        self.is_new = np.zeros(len(offered.times), bool)
        self.unjoined: list[Range] = []

    def align(self, hole: Range) -> None:
        for part in self._between_runs(hole):
            self._align_part(part)
        # No state can be stored between two that have the same time.
        stored = self._stored
        for time_ns in stored.shared_instants(stored.index(hole.start_ns), stored.index(hole.end_ns)).tolist():
            self.unjoined.append(Range(time_ns, time_ns + 1))

    def _between_runs(self, hole: Range) -> Iterator[Range]:
        """Split a hole at the stored runs in it, which prove no time. Like the hole, a part includes both instants."""
        starts_ns = self._stored.run_starts_ns
        start_ns = hole.start_ns
        for time_ns in np.unique(starts_ns[(starts_ns > hole.start_ns) & (starts_ns < hole.end_ns - 1)]).tolist():
            yield Range(start_ns, time_ns + 1)
            start_ns = time_ns
        yield Range(start_ns, hole.end_ns)

    def _align_part(self, hole: Range) -> None:
        offered = self._offered
        end_ns = hole.end_ns - 1
        following = self._stored.index(end_ns)
        # The last second of a lost connection is missing, although its states are stored.
        free_ns = max(hole.start_ns, int(self._stored.times[following - 1]) + 1) if following else hole.start_ns
        # Deleted states must stay out, so an edge next to them is not joined.
        start = _Join(None) if self._is_deleted(free_ns - 1) else self._join_start(hole, following - 1, free_ns)
        end = _Join(None) if self._is_deleted(hole.end_ns) else self._join_end(hole, following)
        # An edge is judged by the page that holds it, because another page may lack the states around it.
        if start.doubt_ns and self._page.start_ns <= free_ns < self._page.end_ns:
            self.unjoined.append(Range(hole.start_ns, min(free_ns + start.doubt_ns, hole.end_ns)))
        if end.doubt_ns and self._page.start_ns <= end_ns < self._page.end_ns:
            self.unjoined.append(Range(max(hole.start_ns, end_ns - end.doubt_ns), hole.end_ns))
        first = offered.index(free_ns + self._lag_ns) if start.place is None else start.place
        stop = offered.index(hole.end_ns + self._lag_ns) if end.place is None else end.place
        self.is_outside[offered.index(max(hole.start_ns, free_ns - 1)) : offered.index(hole.end_ns)] = True
        if free_ns < end_ns:
            self.times[first:stop] = np.clip(offered.times[first:stop], free_ns, end_ns - 1)
            self.is_new[first:stop] = True
            # The source lacks such an instant, which moves with its states.
            for time_ns in offered.shared_instants(first, stop).clip(free_ns, end_ns - 1).tolist():
                self.unjoined.append(Range(time_ns, time_ns + 1))
        elif first < stop:
            self.unjoined.append(hole)

    def _is_deleted(self, time_ns: int) -> bool:
        return bool(intersect(Range(time_ns, time_ns + 1), self._batch.deleted))

    def _join_start(self, hole: Range, last: int, free_ns: int) -> _Join:
        """Find the first offered state after the stored one with the index ``last``."""
        offered = self._offered
        before = Range(free_ns - RECEIPT_LAG_NS, free_ns)
        if last < 0 or self._stored.times[last] < before.start_ns - RECEIPT_LAG_NS:
            if subtract(before, self._batch.proved):
                return _Join(offered.index(free_ns))
            # No state has come for a while, so none that the source has received just before the hole is stored.
            return _Join(offered.index(before.start_ns), self._uncovered_ns(before))
        if not self._stored.is_undated(last):
            return _Join(offered.index(free_ns))
        last_ns = int(self._stored.times[last])
        near = Range(last_ns - 2 * RECEIPT_LAG_NS, last_ns + 1)
        before_free = offered.indexes(max(hole.start_ns, last_ns - RECEIPT_LAG_NS), free_ns)
        self.is_outside[self._with_stored_content(before_free, near)] = True
        copy, is_certain = self._find_copy(last, -1)
        if copy is None:
            if not (alike := self._possible_duplicates(last, near)):
                return _Join(None, RECEIPT_LAG_NS)
            first = max(alike[-1] + 1, offered.index(free_ns + self._lag_ns))
            # The last state that is left out is valid until the next one.
            until_ns = int(offered.times[first]) if first < len(offered.times) else hole.end_ns
            return _Join(first, max(RECEIPT_LAG_NS, until_ns - free_ns))
        copy_ns = int(offered.times[copy])
        doubt_ns = 0 if is_certain else max(1, copy_ns + 1 - free_ns)
        uncovered_ns = self._uncovered_ns(Range(copy_ns + 1, free_ns))
        return _Join(max(offered.index(before.start_ns), copy + 1), max(doubt_ns, uncovered_ns))

    def _join_end(self, hole: Range, first: int) -> _Join:
        """Find the offered copy of the stored state with the index ``first``."""
        offered = self._offered
        stored = self._stored
        is_near = first < len(stored.times) and stored.times[first] < hole.end_ns + RECEIPT_LAG_NS
        if not (is_near and stored.is_undated(first)):
            return _Join(offered.index(hole.end_ns))
        first_ns = int(stored.times[first])
        copy, is_certain = self._find_copy(first, 1)
        if copy is None:
            if not (alike := self._possible_duplicates(first, Range(first_ns, first_ns + 2 * RECEIPT_LAG_NS))):
                return _Join(None, RECEIPT_LAG_NS)
            return _Join(min(alike[0], offered.index(hole.end_ns + self._lag_ns)), RECEIPT_LAG_NS)
        copy_ns = int(offered.times[copy])
        uncovered_ns = self._uncovered_ns(Range(hole.end_ns, copy_ns))
        # The earlier copy of a repeated state is kept, because it tells when that state began.
        if is_certain and self._is_repeated(first, copy) and copy_ns >= hole.start_ns:
            return _Join(copy + 1, uncovered_ns)
        # If the source begins with the copy, nothing tells the state up to the edge.
        if is_certain and not self._uncovered_ns(Range(copy_ns - 1, copy_ns)):
            return _Join(copy, uncovered_ns)
        return _Join(copy, max(1, hole.end_ns - copy_ns, uncovered_ns))

    def _possible_duplicates(self, edge: int, stored_within: Range) -> list[int]:
        """Return the offered states around a stored one that may be stored. Those that certainly are get marked."""
        window = _around(int(self._stored.times[edge]))
        alike = self._with_stored_content(self._offered.indexes(window.start_ns, window.end_ns), stored_within)
        if not self._stored.has_sequence(edge):
            return alike
        self.is_stored[alike] = True
        return []

    def _uncovered_ns(self, outside: Range) -> int:
        """Return the length of a range whose offered states move into the hole, if the source may lack some of them."""
        is_uncovered = outside.start_ns < outside.end_ns and subtract(outside, self._batch.offered.covered)
        return outside.end_ns - outside.start_ns if is_uncovered else 0

    def _is_repeated(self, first: int, copy: int) -> bool:
        """Return whether a stored state is an old one, with which a new subscription has begun."""
        ours = self._stored.times[first : first + 2]
        theirs = self._offered.times[copy : copy + 2]
        following = self._stored.keys(range(first + 1, first + 2))
        # The next states show the lag only if they are the same: either side may have lost what came next.
        is_same = bool(following) and following == self._offered.keys(range(copy + 1, copy + 2))
        lag_ns = theirs[1] - ours[1] if is_same else self._lag_ns
        return bool(ours[0] - theirs[0] + lag_ns >= DISORDER_NS)

    def _with_stored_content(self, indexes: range, stored_within: Range) -> list[int]:
        """Return those of some offered states whose content is stored in a time range."""
        if not indexes:
            return []
        stored = set(self._stored.keys(self._stored.indexes(stored_within.start_ns, stored_within.end_ns)))
        return [one for one, key in zip(indexes, self._offered.keys(indexes), strict=True) if key in stored]

    def _find_copy(self, index: int, step: int) -> tuple[int | None, bool]:
        """Return the offered copy of a stored state, and whether it is certain.

        Of several possible copies, the one that lies furthest in the hole is returned, so that no state is repeated.
        """
        times = self._offered.times
        time_ns = int(self._stored.times[index])
        wanted = self._stored.run_keys(index, step)
        window = _around(time_ns)
        near = self._offered.indexes(window.start_ns, window.end_ns)
        around = range(max(0, near.start - _COMPARED_ROWS), near.stop + _COMPARED_ROWS)
        keys = dict(enumerate(self._offered.keys(around), around.start))
        if not (candidates := [one for one in near if keys[one] == wanted[0]]):
            return None, False
        scores = [sum(keys.get(one + step * n) == key for n, key in enumerate(wanted)) for one in candidates]
        highest = max(scores)
        best = [one for one, score in zip(candidates, scores, strict=True) if score == highest]
        # If the source lacks some of the compared states, the true copy may not have the best score.
        possible = best if highest == len(wanted) else candidates
        # An equal time of receipt shows that the source is the same recording.
        same = [one for one in best if times[one] == time_ns]
        possible = same or possible
        copy = possible[-1] if step < 0 else possible[0]
        is_identified = bool(same) or highest >= _IDENTIFYING_ROWS or self._stored.has_sequence(index)
        if len(possible) > 1 or (not is_identified and subtract(window, self._batch.offered.covered)):
            return copy, False
        if step < 0 or not self._is_repeated(index, copy):
            self._lag_ns = int(times[copy]) - time_ns
        return copy, True


def _around(time_ns: int) -> Range:
    """Return the time in which another site may have received a state."""
    return Range(time_ns - RECEIPT_LAG_NS, time_ns + RECEIPT_LAG_NS)
