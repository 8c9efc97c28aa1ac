"""The time for which captured trades without consecutive ids are complete: an uninterrupted subscription."""

from __future__ import annotations

from relay.model.ranges import Range

__all__ = ["TradeRun"]


class TradeRun:
    """The trades of one market since its subscription was last broken."""

    def __init__(self) -> None:
        self._first_ns = 0
        self._last_ns = 0

    @property
    def has_begun(self) -> bool:
        """Whether the run has a trade."""
        return self._first_ns != 0

    def add(self, time_ns: int) -> None:
        """Extend the run by a live trade. Do not pass the trades of a snapshot."""
        self._first_ns = self._first_ns or time_ns
        self._last_ns = max(self._last_ns, time_ns)

    def end(self) -> Range:
        """Return the time range known to be complete, which may be empty, and start a new run."""
        # Exclude the first and the last timestamp, since messages outside the run may have more trades of those times.
        proved = Range(self._first_ns + 1, self._last_ns)
        self._first_ns = 0
        self._last_ns = 0
        return proved
