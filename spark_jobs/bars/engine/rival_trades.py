"""Tells trades apart that two ingestors have logged under different local numbers (decision 0085)."""

from __future__ import annotations

import msgspec

from relay.protocol.evidence import LOCAL_NUMBERS

__all__ = ["RivalTrades"]

_RUNS_MAX = 32


class _Run(msgspec.Struct, array_like=True):
    """Consecutive numbers, and the times of the first and the last trade of them that counted; 0 if none did."""

    first: int
    last: int
    first_ns: int = 0
    last_ns: int = 0


class RivalTrades(msgspec.Struct, omit_defaults=True):
    """The recent runs of one ticker. The trades of any moment count from the run that reaches it first."""

    runs: list[_Run] = msgspec.field(default_factory=list)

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
        """Return whether the trades from this one on continue the newest run, after all that other runs have."""
        if number not in LOCAL_NUMBERS:
            return True
        is_next = bool(self.runs) and self.runs[-1].last + 1 == number
        return is_next and all(run.last_ns < time_ns for run in self.runs[:-1])

    def extend(self, first_ns: int, last: int, last_ns: int) -> None:
        """Take trades for which :meth:`is_clear` holds."""
        if last in LOCAL_NUMBERS:
            own = self.runs[-1]
            own.last = last
            own.first_ns = own.first_ns or first_ns
            own.last_ns = max(own.last_ns, last_ns)

    def _run_of(self, number: int) -> _Run:
        for run in reversed(self.runs):
            if run.first - 1 <= number <= run.last + 1:
                run.first = min(run.first, number)
                run.last = max(run.last, number)
                return run
        self.runs = [*self.runs, _Run(number, number)][-_RUNS_MAX:]
        return self.runs[-1]
