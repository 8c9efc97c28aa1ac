"""Why fetches have left the holes of one series missing. A year has thousands, so they are kept in an array. No I/O."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

import numpy as np
import numpy.typing as npt

from relay.model.range_array import RangeArray
from relay.model.ranges import Range
from relay.model.scaled import INT64_MAX

__all__ = ["HoleState", "UnfilledRange", "UnfilledRanges"]

_ROW = np.dtype(
    [
        *((name, np.int64) for name in ("start_ns", "end_ns", "retry_ns")),
        *((name, np.int32) for name in ("tries", "turn")),
        *((name, np.bool_) for name in ("is_lost", "is_failure")),
        ("reason", object),
    ]
)


class HoleState(StrEnum):
    """Whether a hole is being fetched, waits for a retry, or has no source. The names match ``RecordingHole.State``."""

    FETCHING = "FETCHING"
    WAITING = "WAITING"
    LOST = "LOST"


@dataclass(frozen=True, slots=True)
class UnfilledRange:
    """Why a fetch has left a range missing."""

    span: Range
    state: HoleState
    reason: str
    retry_ns: int
    tries: int = 1
    is_failure: bool = False


class UnfilledRanges:
    """The ranges that fetches have left missing, each with its reason and retry time. They do not overlap.

    Attributes:
        rows: ascending by time. The column ``turn`` numbers the fetches, and so identifies the newest row.
        failure: the reason of the newest failed fetch; empty if there is none.
    """

    __slots__ = ("_turn", "failure", "rows")

    def __init__(self) -> None:
        self.rows: npt.NDArray[Any] = np.zeros(0, _ROW)
        self.failure = ""
        self._turn = 0

    @property
    def spans(self) -> RangeArray:
        return RangeArray(self.rows["start_ns"], self.rows["end_ns"])

    def ranges_in_backoff(self, now_ns: int) -> RangeArray:
        """Return the ranges whose retry is not due yet."""
        return self.spans[now_ns < self.rows["retry_ns"]]

    def next_retry_ns(self, now_ns: int, *, default: int) -> int:
        """Return the time of the next retry that lies in the future."""
        times = self.rows["retry_ns"]
        return int(times[now_ns < times].min(initial=default))

    def tries(self, ranges: Sequence[Range], *, with_failures: bool) -> int:
        """Return the most tries that any part of the given sorted, disjoint ranges has had."""
        if not len(self.rows):
            return 0
        rows = self.rows[self.spans.overlap(RangeArray.of(ranges))]
        if not with_failures:
            rows = rows[~rows["is_failure"]]
        return int(rows["tries"].max(initial=0))

    def replace(self, asked: Range, unfilled: Sequence[UnfilledRange]) -> None:
        """Replace the rows that overlap a finished fetch with the ranges that it left missing."""
        self._turn += 1
        rows = np.array([self._to_row(one) for one in unfilled], _ROW)
        if len(self.rows):
            replaced = RangeArray.of([asked, *(one.span for one in unfilled)]).united()
            pieces = self.spans.without(replaced).cut_at(self.spans)
            kept = self.rows[self.spans.starts.searchsorted(pieces.starts, "right") - 1]
            kept["start_ns"] = pieces.starts
            kept["end_ns"] = pieces.ends
            rows = np.concatenate([kept, rows])
        self._set_rows(rows[rows["start_ns"].argsort(kind="stable")])

    def keep(self, missing: RangeArray) -> None:
        """Remove the rows whose time is no longer missing."""
        if not len(self.rows):
            return
        is_needed = self.spans.overlap(missing)
        if not is_needed.all():
            self._set_rows(self.rows[is_needed])

    def _set_rows(self, rows: npt.NDArray[Any]) -> None:
        self.rows = rows
        failures = rows[rows["is_failure"]][::-1]
        self.failure = failures["reason"][failures["turn"].argmax()] if len(failures) else ""

    def _to_row(self, answer: UnfilledRange) -> tuple[object, ...]:
        times = answer.span.start_ns, answer.span.end_ns, min(answer.retry_ns, INT64_MAX)
        is_lost = answer.state is HoleState.LOST
        return *times, answer.tries, self._turn, is_lost, answer.is_failure, sys.intern(answer.reason)
