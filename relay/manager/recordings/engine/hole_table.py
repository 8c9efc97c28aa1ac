"""Holes with their states, in arrays. Objects are made only for the holes that are listed or reported. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from relay.manager.recordings.engine.unfilled import HoleState, UnfilledRange, UnfilledRanges
from relay.model.range_array import RangeArray
from relay.model.ranges import Range

__all__ = ["LISTED_MAX", "Hole", "HoleSummary", "HoleTable"]

LISTED_MAX = 20
"""The most holes of each state that one reply lists."""
_STATES = (HoleState.FETCHING, HoleState.WAITING, HoleState.LOST)
_FETCHING, _WAITING, _LOST = range(len(_STATES))


class Hole(NamedTuple):
    """Time that a recording requires and that is not proved to be stored.

    ``expected_ns`` is the time of its next retry.
    """

    span: Range
    state: HoleState
    reason: str = ""
    expected_ns: int = 0


class HoleSummary(NamedTuple):
    """The holes of one state: how many, how long in all, and the newest."""

    holes: int
    length_ns: int
    newest: Sequence[Hole]


class HoleTable(NamedTuple):
    """The fields of :class:`Hole` as columns, ascending by time."""

    spans: RangeArray
    states: npt.NDArray[Any]
    reasons: npt.NDArray[Any]
    expected_ns: npt.NDArray[Any]

    @classmethod
    def of(
        cls,
        missing: RangeArray,
        unfilled: UnfilledRanges,
        *,
        running: RangeArray,
        planned: RangeArray,
        pause: UnfilledRange | None,
    ) -> HoleTable:
        """Split missing time into holes that are being fetched, waiting or lost.

        Args:
            running: the united ranges of the jobs that are due.
            planned: those of the other jobs.
            pause: why no job is started now.
        """
        spans = missing.cut_at(RangeArray.of(unfilled.spans, running, planned))
        states = np.full(len(spans), _FETCHING)
        reasons = np.full(len(spans), "", object)
        expected_ns = np.zeros(len(spans), np.int64)
        is_running = spans.overlap(running)
        if pause is not None:
            states[~is_running] = _WAITING
            reasons[~is_running] = pause.reason
            expected_ns[~is_running] = pause.retry_ns
        is_answered = spans.overlap(unfilled.spans) & ~is_running
        places = unfilled.spans.starts.searchsorted(spans.starts[is_answered], "right") - 1
        is_lost = unfilled.rows["is_lost"][places]
        states[is_answered] = np.where(is_lost, _LOST, _WAITING)
        reasons[is_answered] = unfilled.rows["reason"][places]
        expected_ns[is_answered] = np.where(is_lost, 0, unfilled.rows["retry_ns"][places])
        # A planned job for a range that no fetch has left missing only replaces provisional bars. Those are stored, so
        # they are no hole.
        is_hole = is_running | is_answered | ~spans.overlap(planned)
        return cls(spans, states, reasons, expected_ns)._take(is_hole)._merge_adjacent()

    def holes(self) -> list[Hole]:
        """Return the rows as :class:`Hole` objects."""
        states = (_STATES[one] for one in self.states.tolist())
        return list(map(Hole, self.spans, states, self.reasons.tolist(), self.expected_ns.tolist(), strict=False))

    def summary(self, start_ns: int) -> dict[HoleState, HoleSummary]:
        """Return the holes from a time on, by state."""
        later = self._replace(spans=RangeArray(np.maximum(self.spans.starts, start_ns), self.spans.ends))
        found = {}
        for code, state in enumerate(_STATES):
            places = np.flatnonzero((self.states == code) & (self.spans.ends > start_ns))
            if len(places):
                newest = later._take(places[-LISTED_MAX:]).holes()
                found[state] = HoleSummary(len(places), later.spans[places].length_ns, newest)
        return found

    def _take(self, places: npt.NDArray[Any]) -> HoleTable:
        return HoleTable(self.spans[places], self.states[places], self.reasons[places], self.expected_ns[places])

    def _merge_adjacent(self) -> HoleTable:
        """Merge adjacent holes that have the same state and reason."""
        is_continued = self.spans.starts[1:] == self.spans.ends[:-1]
        if not is_continued.any():
            return self
        is_continued &= (self.states[1:] == self.states[:-1]) & (self.reasons[1:] == self.reasons[:-1])
        firsts = np.flatnonzero(np.append(True, ~is_continued))
        spans = RangeArray(self.spans.starts[firsts], np.maximum.reduceat(self.spans.ends, firsts))
        return self._take(firsts)._replace(spans=spans, expected_ns=np.maximum.reduceat(self.expected_ns, firsts))
