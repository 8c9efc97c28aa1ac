"""Feeds the running totals of a Python object into the standard counters."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Container, Sequence

from relay_accel._native import Counter, Counters

__all__ = ["Meter"]

_TYPE_IDS = {label: type_id for type_id, label in Counters.standard()}


class Meter:
    """Adds each increase of an object's totals to counters, which may be shared. ``gauges`` are set instead.

    The first meter of a set also writes ``sys.started_at_ns``.
    """

    def __init__(
        self,
        counters: Counters,
        labels: Sequence[str],
        totals: Callable[[], Sequence[int]],
        *,
        gauges: Container[str] = (),
    ) -> None:
        started = _find_or_allocate_counter(counters, "sys.started_at_ns")
        self._counters = [(_find_or_allocate_counter(counters, label), label in gauges) for label in labels]
        self._totals, self._lock = totals, threading.Lock()
        self._reported: Sequence[int] = [0] * len(labels)
        self.update()
        if not started.get():
            started.set(time.time_ns())

    def counter(self, index: int) -> Counter:
        """Return the counter of a label, to add to it directly."""
        return self._counters[index][0]

    def update(self) -> None:
        """Report the totals."""
        with self._lock:
            totals = self._totals()
            for (counter, is_gauge), total, reported in zip(self._counters, totals, self._reported, strict=True):
                if is_gauge:
                    counter.set(total)
                elif total != reported:
                    counter.add(total - reported)
            self._reported = totals


def _find_or_allocate_counter(counters: Counters, label: str) -> Counter:
    counter = counters.find(_TYPE_IDS[label], label) or counters.allocate(_TYPE_IDS[label], label)
    if counter is None:
        raise ValueError(f"expected room for the standard counter {label}; create a larger set")
    return counter
