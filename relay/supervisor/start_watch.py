"""Decides how long to wait for a starting process to become ready. No I/O."""

from __future__ import annotations

from typing import NamedTuple

__all__ = ["AdaptiveStartTimeout", "ProcessActivity"]

_SAMPLES_PER_TIMEOUT = 3
_BUSY_TIMEOUT_FACTOR = 10
_BUSY_SHARE = 0.02
"""The share of one core above which a starting process is busy.

A waiting process uses less, and a working one gets more even on an overloaded machine.
"""


class ProcessActivity(NamedTuple):
    """A starting process's CPU time and failures so far.

    Attributes:
        failures: the number of times that the process has died or logged an error.
    """

    cpu_s: float = 0.0
    failures: int = 0


class AdaptiveStartTimeout:
    """A start timeout of ``seconds``, extended up to tenfold while the process is busy and reports no failure."""

    def __init__(self, seconds: float, now_s: float) -> None:
        self._seconds = seconds
        self._began_s = now_s
        self._sampled_s = now_s
        self._effort = ProcessActivity()
        self._is_working = False

    def is_due(self, now_s: float) -> bool:
        """Return whether it is time for :meth:`look`."""
        return now_s - self._sampled_s >= self._seconds / _SAMPLES_PER_TIMEOUT

    def look(self, effort: ProcessActivity, now_s: float) -> None:
        """Record whether the process has been busy and free of failures since the previous sample."""
        is_busy = effort.cpu_s - self._effort.cpu_s > _BUSY_SHARE * (now_s - self._sampled_s)
        self._is_working = is_busy and effort.failures == self._effort.failures
        self._effort = effort
        self._sampled_s = now_s

    def is_late(self, now_s: float) -> bool:
        """Return whether the start has timed out."""
        return now_s - self._began_s > self._seconds * (_BUSY_TIMEOUT_FACTOR if self._is_working else 1)
