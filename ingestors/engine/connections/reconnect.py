"""When to connect again: waits that grow with jitter, pauses that the exchange imposes, connects in a window."""

from __future__ import annotations

from collections import deque

from ingestors.engine.budget import Jitter
from ingestors.engine.connections.commands import PlanRules
from ingestors.engine.feeds.values import LiveLimits
from relay.protocol.backoff import backoff_ns

__all__ = ["ConnectGate", "retry_wait_ns"]


def retry_wait_ns(failures: int, rules: PlanRules, jitter: Jitter) -> int:
    """Return the wait before the next attempt: almost none at first, then doubling, with half of it random."""
    if failures <= 1:
        return jitter(rules.retry_first_ns + 1)
    return _drawn(backoff_ns(rules.retry_ns, failures - 2, max_ns=rules.retry_max_ns), jitter)


class ConnectGate:
    """Admits connection attempts from this address; after a refusal one at a time, until one succeeds.

    Args:
        limits: attempts in a window.
        jitter: returns a whole number of [0, n).
    """

    def __init__(self, limits: LiveLimits, rules: PlanRules, *, jitter: Jitter) -> None:
        self._limits = limits
        self._rules = rules
        self._jitter = jitter
        self._taken: deque[int] = deque()
        self._paused_until_ns = 0
        self._refusals = 0

    def admits(self, now_ns: int, *, is_trying: bool) -> bool:
        """Return whether an attempt may go now, and count it when it may.

        Args:
            is_trying: another attempt is under way. The gate keeps no flag for this, since an attempt can be
                cancelled without a result.
        """
        if now_ns < self._paused_until_ns or (self._refusals and is_trying):
            return False
        while self._taken and self._taken[0] <= now_ns - self._limits.connects_window_ns:
            self._taken.popleft()
        if len(self._taken) >= self._limits.connects_max:
            return False
        self._taken.append(now_ns)
        return True

    def refused(self, wait_ns: int | None, now_ns: int) -> int:
        """The exchange wants no connections from here; pause all, and return until when.

        Args:
            wait_ns: as the exchange reported; None when it did not.
            now_ns: monotonic.
        """
        if wait_ns is None:
            longest_ns = backoff_ns(self._rules.refused_ns, self._refusals, max_ns=self._rules.retry_max_ns)
            wait_ns = _drawn(longest_ns, self._jitter)
        self._refusals += 1
        self._paused_until_ns = max(self._paused_until_ns, now_ns + wait_ns)
        return self._paused_until_ns

    def succeeded(self) -> None:
        """Forget earlier refusals."""
        self._refusals = 0


def _drawn(wait_ns: int, jitter: Jitter) -> int:
    half = wait_ns // 2
    return half + jitter(half + 1)
