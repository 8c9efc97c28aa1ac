"""When a person is told that a problem has begun, and that it has ended."""

from __future__ import annotations

from relay.model.periods import SECOND_NS
from relay.protocol.backoff import backoff_ns

__all__ = ["Alarm"]

_CALM_MAX_NS = 3_600 * SECOND_NS
"""A problem that returns within this time is a relapse."""


class Alarm:
    """An alarm ends only after a calm, which doubles with each relapse. So a problem that comes and goes is one.

    Args:
        calm_ns: how long a first problem must stay away.
        is_raised: by an earlier process.
    """

    def __init__(self, calm_ns: int, *, is_raised: bool = False) -> None:
        self.is_raised = is_raised
        self._calm_ns = calm_ns
        self._calm_since_ns: int | None = None
        self._cleared_ns: int | None = None
        self._relapses = 0

    def sound(self, now_ns: int) -> bool:
        """Note a problem that deserves an alarm; return whether that is news."""
        self.disturb()
        if self.is_raised:
            return False
        is_relapse = self._cleared_ns is not None and now_ns - self._cleared_ns < _CALM_MAX_NS
        self._relapses = self._relapses + 1 if is_relapse else 0
        self.is_raised = True
        return True

    def disturb(self) -> None:
        """Note trouble that ends the calm, but raises no alarm."""
        self._calm_since_ns = None

    def rest(self, now_ns: int, *, may_clear: bool = True, early_ns: int = 0) -> int | None:
        """Note a moment without trouble. If that ends the alarm, return when the calm began.

        Args:
            early_ns: by so much the calm may be too short.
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
