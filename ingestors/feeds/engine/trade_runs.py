"""The time that recorded trades without consecutive ids prove: that of an unbroken subscription."""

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
        """Take a trade that the exchange sent as it happened, unlike those of a snapshot."""
        self._first_ns = self._first_ns or time_ns
        self._last_ns = max(self._last_ns, time_ns)

    def end(self) -> Range:
        """Return the proved time, which may be empty, and begin anew."""
        # Other trades of the first and of the last time may be in messages that are not here.
        proved = Range(self._first_ns + 1, self._last_ns)
        self._first_ns = 0
        self._last_ns = 0
        return proved
