"""Notices when the wall clock is set forward, which would otherwise count as time without messages."""

from __future__ import annotations

__all__ = ["ForwardClockStepDetector"]

_STEP_MIN_NS = 500_000_000
"""The smallest change that is a clock step. Smaller ones arise because the clocks are read one after the other."""


class ForwardClockStepDetector:
    """Compares the wall clock with the monotonic one.

    Attributes:
        total_ns: how far the wall clock has been set forward since :meth:`reset`; never negative.
    """

    def __init__(self) -> None:
        self._offset_ns: int | None = None
        self.total_ns = 0

    def take(self, monotonic_ns: int, wall_ns: int) -> None:
        """Add any step of the wall clock since the last call to :attr:`total_ns`."""
        offset_ns = wall_ns - monotonic_ns
        if self._offset_ns is not None and abs(offset_ns - self._offset_ns) >= _STEP_MIN_NS:
            self.total_ns = max(0, self.total_ns + offset_ns - self._offset_ns)
        self._offset_ns = offset_ns

    def reset(self) -> None:
        """Forget the steps so far."""
        self.total_ns = 0
