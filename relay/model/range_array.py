"""Very many ranges without an object for each. A year of a hundred books has hundreds of thousands of holes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from operator import lt
from typing import Any, overload

import numpy as np
import numpy.typing as npt

from relay.model.ranges import Range, subtract
from relay.model.scaled import INT64_MAX, INT64_MIN

__all__ = ["RangeArray"]

_ALL_TIME = Range(INT64_MIN, INT64_MAX)
_FEW_MAX = 8
"""Up to this many ranges, plain Python is faster than the calls of NumPy. Most series have one or two."""


class RangeArray(Sequence[Range]):
    """An immutable sequence of ranges that compares equal to a tuple. Set operations return sorted, merged ranges."""

    __slots__ = ("ends", "starts")

    def __init__(self, starts: npt.ArrayLike = (), ends: npt.ArrayLike = ()) -> None:
        self.starts = np.asarray(starts, np.int64)
        self.ends = np.asarray(ends, np.int64)

    @classmethod
    def of(cls, *parts: Sequence[Range]) -> RangeArray:
        """Concatenate sequences of ranges, without sorting or merging them."""
        arrays = [part if isinstance(part, RangeArray) else cls._from_ranges(part) for part in parts if part]
        if len(arrays) <= 1:
            return arrays[0] if arrays else _EMPTY
        return cls(np.concatenate([one.starts for one in arrays]), np.concatenate([one.ends for one in arrays]))

    @classmethod
    def _from_ranges(cls, ranges: Sequence[Range]) -> RangeArray:
        return cls([max(one.start_ns, INT64_MIN) for one in ranges], [min(one.end_ns, INT64_MAX) for one in ranges])

    def __len__(self) -> int:
        return len(self.starts)

    def __iter__(self) -> Iterator[Range]:
        return map(Range, self.starts.tolist(), self.ends.tolist(), strict=False)

    @overload
    def __getitem__(self, index: int) -> Range: ...
    @overload
    def __getitem__(self, index: slice | npt.NDArray[Any]) -> RangeArray: ...
    def __getitem__(self, index: int | slice | npt.NDArray[Any]) -> Range | RangeArray:
        if isinstance(index, int):
            return Range(self.starts.item(index), self.ends.item(index))
        return RangeArray(self.starts[index], self.ends[index])

    def __eq__(self, other: object) -> bool:
        if isinstance(other, RangeArray):
            return self.starts.tobytes() == other.starts.tobytes() and self.ends.tobytes() == other.ends.tobytes()
        return isinstance(other, tuple) and tuple(self) == other

    def __hash__(self) -> int:
        return hash(tuple(self))

    def __repr__(self) -> str:
        return repr(tuple(self))

    @property
    def length_ns(self) -> int:
        """The sum of the ranges' lengths."""
        return int((self.ends - self.starts).sum())

    def united(self) -> RangeArray:
        """Return the ranges sorted and merged, like :func:`~relay.model.ranges.union`."""
        if len(self.starts) <= _FEW_MAX:
            starts = self.starts.tolist()
            ends = self.ends.tolist()
            if all(map(lt, starts, ends, strict=False)) and all(map(lt, ends, starts[1:], strict=False)):
                return self
        is_filled = self.ends > self.starts
        filled = self if is_filled.all() else self[is_filled]
        if (filled.starts[1:] > filled.ends[:-1]).all():
            return filled
        ordered = filled[filled.starts.argsort(kind="stable")]
        reach = np.maximum.accumulate(ordered.ends)
        is_apart = ordered.starts[1:] > reach[:-1]
        return RangeArray(ordered.starts[np.append(True, is_apart)], reach[np.append(is_apart, True)])

    def inside(self, whole: Range) -> RangeArray:
        """Return the parts of these ranges that lie within ``whole``."""
        if len(self.starts) == 1:
            own = self[0]
            part = Range(max(own.start_ns, whole.start_ns), min(own.end_ns, whole.end_ns))
            if part.start_ns >= part.end_ns:
                return _EMPTY
            return self if part == own else RangeArray([part.start_ns], [part.end_ns])
        starts = np.maximum(self.starts, whole.start_ns)
        return RangeArray(starts, np.minimum(self.ends, min(whole.end_ns, INT64_MAX))).united()

    def holes(self, whole: Range) -> RangeArray:
        """Return the parts of ``whole`` that these ranges do not cover."""
        if len(self.starts) <= _FEW_MAX:
            return self._from_ranges(subtract(whole, self))
        covered = self.inside(whole)
        return RangeArray(np.append(whole.start_ns, covered.ends), np.append(covered.starts, whole.end_ns)).united()

    def without(self, others: Sequence[Range]) -> RangeArray:
        """Return the parts of these ranges that ``others`` do not cover."""
        if len(self.starts) == 1 and others:
            return RangeArray.of(others).holes(self[0])
        return RangeArray.of(self.holes(_ALL_TIME), others).holes(_ALL_TIME) if others else self.united()

    def overlap(self, others: RangeArray) -> npt.NDArray[np.bool_]:
        """Return a mask of the ranges that overlap any of ``others``, which must be ascending and disjoint."""
        return others.starts.searchsorted(self.ends) > others.ends.searchsorted(self.starts, "right")

    def cut_at(self, others: RangeArray) -> RangeArray:
        """Split these ranges, which must be sorted and merged, wherever one of ``others`` starts or ends."""
        edges = np.sort(np.concatenate([self.starts, self.ends, others.starts, others.ends]), kind="stable")
        pieces = RangeArray(edges[:-1], edges[1:])
        return pieces[(pieces.ends > pieces.starts) & pieces.overlap(self)]


_EMPTY = RangeArray()
