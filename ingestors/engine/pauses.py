"""Notices that the process was paused, as by SIGSTOP or the migration of its virtual machine."""

from __future__ import annotations

from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.protocol.deadlines import CATCH_UP_NS

__all__ = ["PAUSE_NS", "PauseWatch"]

PAUSE_NS = 2 * SECOND_NS
"""A longer interval between timer calls means that the process was paused. Timers fire at least once a second."""


class PauseWatch:
    """Detects process pauses, after which timers and queued messages run in any order. Times are monotonic."""

    def __init__(self) -> None:
        self._running_ns: int | None = None
        self._pause: Range | None = None

    def on_running(self, now_ns: int) -> int:
        """Note that the process runs. Return the length of the pause that ends with this call, or 0."""
        pause = self._unrecorded_pause(now_ns)
        self._running_ns = now_ns
        if pause is None:
            return 0
        self._pause = pause
        return pause.end_ns - pause.start_ns

    def recent(self, now_ns: int, within_ns: int = CATCH_UP_NS) -> Range | None:
        """Return the pause that ended within the last ``within_ns``, even if :meth:`on_running` has not seen it yet."""
        pause = self._unrecorded_pause(now_ns) or self._pause
        return pause if pause is not None and now_ns - pause.end_ns < within_ns else None

    def _unrecorded_pause(self, now_ns: int) -> Range | None:
        if self._running_ns is None or now_ns - self._running_ns <= PAUSE_NS:
            return None
        return Range(self._running_ns, now_ns)
