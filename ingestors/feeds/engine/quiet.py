"""How far a feed without trades may vouch for the exchange's time."""

from __future__ import annotations

from ingestors.feeds.engine.clock_steps import ForwardSteps

__all__ = ["QuietTime"]

_OFFSET_MIN_NS = 2 * 10**9
_OFFSET_MAX_NS = 600 * 10**9
"""A smaller offset is ordinary latency, and a larger one is a recording that is played."""


class QuietTime:
    """Follows the exchange's clock by its live trades, because the local clock may be ahead of it.

    Attributes:
        until_ns: no trade after the newest one happened before this time; 0 if that is not known.
    """

    def __init__(self) -> None:
        self._live_ns = self._behind_ns = self.until_ns = 0
        self._steps = ForwardSteps()
        self._is_measured = False

    @property
    def offset_ns(self) -> int:
        """How much later than their timestamps trades arrive, because of a fast local clock or a slow exchange."""
        return self._behind_ns if _OFFSET_MIN_NS < self._behind_ns <= _OFFSET_MAX_NS else 0

    def on_live(self, time_ns: int, received_ns: int = 0) -> None:
        """Take the socket's newest trade. Without ``received_ns``, the time of the next :meth:`on_alive` is used."""
        self.until_ns = 0
        self._live_ns = 0 if received_ns else time_ns
        self._is_measured = True
        self._steps.reset()
        if received_ns:
            self._behind_ns = max(0, received_ns - time_ns)

    def limit_offset(self, lead_ns: int) -> None:
        """The local clock is known to be ahead of the exchange's by at most this."""
        self._behind_ns = min(self._behind_ns, max(0, lead_ns))

    def on_past(self) -> None:
        """A newer trade is known from a snapshot, a fetch or a gap. It says nothing about the clocks."""
        self.until_ns = 0

    def on_interrupted(self) -> None:
        """The next :meth:`on_alive` may come much later than the last trade."""
        self._live_ns = 0
        # After the machine has slept, the wall clock is right although it has jumped.
        self._is_measured = False

    def on_clocks(self, monotonic_ns: int, wall_ns: int) -> None:
        """Take the present time, so that a step of the wall clock does not count as quiet time."""
        self._steps.take(monotonic_ns, wall_ns)

    def on_alive(self, wall_ns: int, *, margin_ns: int, newest_ns: int) -> None:
        """The connection has delivered everything that was sent before this local time."""
        if self._live_ns:
            self._behind_ns = max(0, wall_ns - self._live_ns)
            self._live_ns = 0
        stepped_ns = self._steps.total_ns if self._is_measured else 0
        if (until_ns := wall_ns - stepped_ns - self._behind_ns - margin_ns) > newest_ns:
            self.until_ns = max(self.until_ns, until_ns)
