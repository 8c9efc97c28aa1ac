"""Tells trades apart that two ingestors have published under different local numbers (decision 0085)."""

from __future__ import annotations

from dataclasses import dataclass, field

from relay.model.evidence import LOCAL_NUMBERS

__all__ = ["OverlappingTrades"]

_RUNS_MAX = 32
_NEAR = 10**6
"""Numbers this close are of one run, of which some were lost. Runs begin at a time in microseconds."""


@dataclass(slots=True)
class _Run:
    """A run's numbers, and the times of the first and the last of its trades that counted; 0 if none did."""

    first: int
    last: int
    first_ns: int = 0
    last_ns: int = 0


@dataclass(slots=True)
class OverlappingTrades:
    """The recent runs of one ticker. The trades of any moment count from the run that reaches it first."""

    runs: list[_Run] = field(default_factory=list)

    def take(self, number: int, time_ns: int) -> bool:
        """Take a trade; return whether it counts."""
        if number not in LOCAL_NUMBERS:
            return True
        own = self._run_of(number)
        if any(run.first_ns <= time_ns <= run.last_ns for run in self.runs if run is not own):
            return False
        own.first_ns = min(own.first_ns or time_ns, time_ns)
        own.last_ns = max(own.last_ns, time_ns)
        return True

    def is_clear(self, number: int, time_ns: int) -> bool:
        """Return whether all trades of a run count from this one on. It is then enough to take the first and last."""
        if number not in LOCAL_NUMBERS:
            return True
        own = self._run_of(number)
        return all(run.last_ns < time_ns for run in self.runs if run is not own)

    def _run_of(self, number: int) -> _Run:
        for run in reversed(self.runs):
            if run.first - _NEAR <= number <= run.last + _NEAR:
                run.first = min(run.first, number)
                run.last = max(run.last, number)
                return run
        self.runs = [*self.runs, _Run(number, number)][-_RUNS_MAX:]
        return self.runs[-1]
