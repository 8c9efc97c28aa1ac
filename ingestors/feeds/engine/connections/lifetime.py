"""The age at which an exchange closes its connections, as declared or as learned from the closes."""

from __future__ import annotations

from collections import deque

__all__ = ["ConnectionLifetimeEstimator"]

_SHORTEST_NS = 15 * 60 * 10**9
_CLOSES = 3
_SPREAD_SHARE = 8
"""Connection ages that differ by less than 1/N are treated as equal."""


class ConnectionLifetimeEstimator:
    """Learns the lifetime from three closes in a row at a similar age. A wrong guess only costs reconnects.

    Attributes:
        ns: the lifetime; None while it is unknown.
    """

    def __init__(self, declared_ns: int | None) -> None:
        self.ns = declared_ns
        self._ages_ns: deque[int] = deque(maxlen=_CLOSES)
        self._closed_ns: int | None = None

    def on_closed(self, age_ns: int, now_ns: int) -> None:
        """Record the age of a connection that the exchange has closed."""
        # An outage ends many connections of one age at once, so closes count only if they are far apart.
        if age_ns < _SHORTEST_NS or (self._closed_ns is not None and now_ns - self._closed_ns < age_ns // 2):
            return
        self._closed_ns = now_ns
        self._ages_ns.append(age_ns)
        shortest_ns = min(self._ages_ns)
        if len(self._ages_ns) == _CLOSES and max(self._ages_ns) - shortest_ns <= shortest_ns // _SPREAD_SHARE:
            self.ns = min(shortest_ns, self.ns or shortest_ns)

    def on_still_open(self, age_ns: int) -> None:
        """Discard the recorded ages if a connection has lived much longer, since those closes had another cause."""
        longest_ns = max(self._ages_ns, default=0)
        if age_ns > longest_ns + longest_ns // _SPREAD_SHARE:
            self._ages_ns.clear()
