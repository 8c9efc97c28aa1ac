"""Tracks the exchange time up to which a feed is known to have had no further trade."""

from __future__ import annotations

from ingestors.feeds.engine.clock_steps import ForwardClockStepDetector

__all__ = ["QuietTimeTracker"]

_OFFSET_MIN_NS = 2 * 10**9
_OFFSET_MAX_NS = 600 * 10**9
"""The range of clock offsets to correct. Less is ordinary latency, and more indicates a replayed capture."""


class QuietTimeTracker:
    """Follows the exchange's clock by its live trades, because the local clock may be ahead of it.

    Attributes:
        until_ns: no trade after the newest one happened before this time; 0 if that is not known.
    """

    def __init__(self) -> None:
        self._live_ns = self._behind_ns = self.until_ns = 0
        self._steps = ForwardClockStepDetector()
        self._is_measured = False

    @property
    def offset_ns(self) -> int:
        """How much later than their timestamps trades arrive, because of a fast local clock or a slow exchange."""
        return self._behind_ns if _OFFSET_MIN_NS < self._behind_ns <= _OFFSET_MAX_NS else 0

    def on_live(self, time_ns: int, received_ns: int = 0) -> None:
        """Measure the clock offset by a live trade.

        Without ``received_ns``, the next :meth:`on_alive` gives the time.
        """
        self.until_ns = 0
        self._live_ns = 0 if received_ns else time_ns
        self._is_measured = True
        self._steps.reset()
        if received_ns:
            self._behind_ns = max(0, received_ns - time_ns)

    def limit_offset(self, lead_ns: int) -> None:
        """Cap the clock offset at ``lead_ns``, the most that the local clock is ahead of the exchange's."""
        self._behind_ns = min(self._behind_ns, max(0, lead_ns))

    def on_past_trade(self) -> None:
        """Reset the quiet time for a newer trade from a snapshot, a fetch or a gap. Keep the clock offset."""
        self.until_ns = 0

    def on_interrupted(self) -> None:
        """Cancel the pending offset measurement, since the next :meth:`on_alive` may be long after the last trade."""
        self._live_ns = 0
        # Treat the clock offset as unmeasured. The machine may have slept, after which the wall clock has jumped but is
        # correct.
        self._is_measured = False

    def on_clocks(self, monotonic_ns: int, wall_ns: int) -> None:
        """Compare the two clocks, so that a step of the wall clock is not mistaken for quiet time."""
        self._steps.take(monotonic_ns, wall_ns)

    def on_alive(self, wall_ns: int, *, margin_ns: int, newest_ns: int) -> None:
        """Advance :attr:`until_ns`, given that all messages sent before this local time have arrived."""
        if self._live_ns:
            self._behind_ns = max(0, wall_ns - self._live_ns)
            self._live_ns = 0
        stepped_ns = self._steps.total_ns if self._is_measured else 0
        if (until_ns := wall_ns - stepped_ns - self._behind_ns - margin_ns) > newest_ns:
            self.until_ns = max(self.until_ns, until_ns)
