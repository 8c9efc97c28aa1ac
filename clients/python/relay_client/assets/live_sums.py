"""Sums a live feed's messages over intervals that ended long enough ago for an outage to have shown. No I/O."""

from __future__ import annotations

from collections import deque

import numpy as np

from relay.model.periods import SECOND_NS
from relay.protocol.deadlines import STALE_NS
from relay.tables.assets.markets import Floats, unknown_values

__all__ = ["SUM_DELAY_NS", "DelayedSum"]

SUM_DELAY_NS = 5 * SECOND_NS
"""How long before its sample an interval ends.

A silent connection shows after ``STALE_NS``. The rest leaves time for two heartbeats, so that one may be late.
"""


class DelayedSum:
    """One feed's sum. Times are those of the wall clock, and an interval includes its end.

    Args:
        size: how many numbers each message adds.
    """

    def __init__(self, size: int, now_ns: int) -> None:
        self._total = np.zeros(size)
        self._recent: deque[tuple[int, list[Floats]]] = deque()
        """The messages that may belong to a later interval than the next."""
        self._start_ns = now_ns - SUM_DELAY_NS
        self._whole_since_ns = now_ns

    def add(self, time_ns: int, terms: list[Floats], now_ns: int) -> None:
        """Count a message. If its interval was reported already, it counts in the next one."""
        # A time from the future would hold back all later messages.
        self._recent.append((min(time_ns, now_ns), terms))
        self._sum_until(now_ns - SUM_DELAY_NS)

    def interrupt(self, until_ns: int) -> None:
        """Note that messages up to a time may be missing."""
        self._whole_since_ns = max(self._whole_since_ns, until_ns)

    def take(self, now_ns: int, *, confirmed_ns: int) -> Floats:
        """Return the sum since the last call, or NaN without evidence that it is whole.

        Args:
            confirmed_ns: when the last heartbeat arrived that said that the feed works.
        """
        end_ns = now_ns - SUM_DELAY_NS
        self._sum_until(end_ns)
        total = self._total
        is_whole = self._whole_since_ns <= self._start_ns and confirmed_ns - STALE_NS >= end_ns
        self._total = np.zeros(len(total))
        self._start_ns = end_ns
        return total if is_whole else unknown_values(len(total))

    def _sum_until(self, end_ns: int) -> None:
        while self._recent and self._recent[0][0] <= end_ns:
            self._total += self._recent.popleft()[1]
