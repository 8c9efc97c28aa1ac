"""Whether a part that is not ready yet is worth waiting for; pure."""

from __future__ import annotations

from typing import NamedTuple

__all__ = ["Effort", "StartWatch"]

_LOOKS = 3
_PATIENCE = 10
_BUSY_SHARE = 0.02
"""Of one core. A part that waits for something uses less, and one that works gets more on an overloaded machine."""


class Effort(NamedTuple):
    """What a part has done so far.

    Attributes:
        failures: its deaths, and the errors that it has logged.
    """

    cpu_s: float = 0.0
    failures: int = 0


class StartWatch:
    """A part gets ``seconds``, and up to ten times as long while it works without failing."""

    def __init__(self, seconds: float, now_s: float) -> None:
        self._seconds = seconds
        self._began_s = now_s
        self._looked_s = now_s
        self._effort = Effort()
        self._is_working = False

    def is_due(self, now_s: float) -> bool:
        """Return whether it is time for :meth:`look`."""
        return now_s - self._looked_s >= self._seconds / _LOOKS

    def look(self, effort: Effort, now_s: float) -> None:
        """Judge the time since the last look."""
        is_busy = effort.cpu_s - self._effort.cpu_s > _BUSY_SHARE * (now_s - self._looked_s)
        self._is_working = is_busy and effort.failures == self._effort.failures
        self._effort = effort
        self._looked_s = now_s

    def is_late(self, now_s: float) -> bool:
        """Return whether to give up."""
        return now_s - self._began_s > self._seconds * (_PATIENCE if self._is_working else 1)
