"""Deduplicates trades that two ingestors have published under different local numbers (decision 0085)."""

from __future__ import annotations

from dataclasses import dataclass, field

from relay.model.evidence import LOCAL_NUMBERS

__all__ = ["OverlappingTrades"]

_RUNS_MAX = 32
_SAME_RUN_DISTANCE_MAX = 10**6
"""Trade numbers this close belong to one run, even if trades between them were lost.

Different runs are far apart, because each is numbered from its start time in microseconds.
"""


@dataclass(slots=True)
class _Run:
    """A run's first and last number, and the times of its first and last accepted trade; 0 if none was accepted."""

    first: int
    last: int
    first_ns: int = 0
    last_ns: int = 0


@dataclass(slots=True)
class OverlappingTrades:
    """The recent runs of one ticker. For each moment, only the trades of the first run to reach it are accepted."""

    runs: list[_Run] = field(default_factory=list)

    def accept(self, number: int, time_ns: int) -> bool:
        """Record a trade; return False if another run has already delivered the trades of its time."""
        if number not in LOCAL_NUMBERS:
            return True
        own = self._extend_or_start_run(number)
        if any(run.first_ns <= time_ns <= run.last_ns for run in self.runs if run is not own):
            return False
        own.first_ns = min(own.first_ns or time_ns, time_ns)
        own.last_ns = max(own.last_ns, time_ns)
        return True

    def is_after_other_runs(self, number: int, time_ns: int) -> bool:
        """Return whether a trade is later than all other runs, so that the rest of its run has no duplicates.

        The caller then needs to record only the first and the last trade of a batch.
        """
        if number not in LOCAL_NUMBERS:
            return True
        own = self._extend_or_start_run(number)
        return all(run.last_ns < time_ns for run in self.runs if run is not own)

    def _extend_or_start_run(self, number: int) -> _Run:
        for run in reversed(self.runs):
            if run.first - _SAME_RUN_DISTANCE_MAX <= number <= run.last + _SAME_RUN_DISTANCE_MAX:
                run.first = min(run.first, number)
                run.last = max(run.last, number)
                return run
        self.runs = [*self.runs, _Run(number, number)][-_RUNS_MAX:]
        return self.runs[-1]
