"""When a connection has to be reopened: libzmq gives one up for good after a peer that speaks another protocol."""

from __future__ import annotations

__all__ = ["ReconnectTimer"]


class ReconnectTimer:
    """Decides when to reopen a connection that keeps failing although its peer should be alive.

    Args:
        after_ns: how long it may fail before it is reopened, and again after each time.
    """

    def __init__(self, after_ns: int) -> None:
        self._after_ns = after_ns
        self._failing_ns: int | None = None

    def record_success(self) -> None:
        """Record that the connection has worked, which resets the timer."""
        self._failing_ns = None

    def failed(self, now_ns: int) -> bool:
        """Record a failure; return whether the connection should be reopened now."""
        if self._failing_ns is None:
            self._failing_ns = now_ns
        if now_ns - self._failing_ns < self._after_ns:
            return False
        self._failing_ns = now_ns
        return True
