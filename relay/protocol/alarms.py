"""Decides when to notify a person that a problem has begun or ended."""

from __future__ import annotations

from relay.model.periods import HOUR_NS
from relay.protocol.backoff import backoff_ns

__all__ = ["Alarm"]

_CALM_MAX_NS = HOUR_NS
"""The longest healthy period that clearing an alarm needs. A problem that returns within this time is a relapse."""


class Alarm:
    """An alarm that clears only after a healthy period, so that a flapping problem raises it once.

    The required period doubles each time that the problem returns soon after the alarm has cleared.

    Args:
        calm_ns: the healthy period that clears the alarm the first time.
        is_raised: whether an earlier process has already raised the alarm.
    """

    def __init__(self, calm_ns: int, *, is_raised: bool = False) -> None:
        self.is_raised = is_raised
        self._calm_ns = calm_ns
        self._calm_since_ns: int | None = None
        self._cleared_ns: int | None = None
        self._relapses = 0

    def raise_alarm(self, now_ns: int) -> bool:
        """Raise the alarm; return whether it was not raised before."""
        self.on_unhealthy()
        if self.is_raised:
            return False
        is_relapse = self._cleared_ns is not None and now_ns - self._cleared_ns < _CALM_MAX_NS
        self._relapses = self._relapses + 1 if is_relapse else 0
        self.is_raised = True
        return True

    def on_unhealthy(self) -> None:
        """Restart the healthy period that clears the alarm, without raising the alarm."""
        self._calm_since_ns = None

    def on_healthy(self, now_ns: int, *, may_clear: bool = True, early_ns: int = 0) -> int | None:
        """Record that all is well now. If that clears the alarm, return when the healthy period began.

        Args:
            early_ns: the alarm may clear this much before the required healthy period is over.
        """
        if not self.is_raised:
            return None
        if self._calm_since_ns is None or self._calm_since_ns > now_ns:
            self._calm_since_ns = now_ns
        needed_ns = backoff_ns(self._calm_ns, self._relapses, max_ns=_CALM_MAX_NS)
        if not may_clear or now_ns - self._calm_since_ns < needed_ns - early_ns:
            return None
        self.is_raised = False
        self._cleared_ns = now_ns
        return self._calm_since_ns
