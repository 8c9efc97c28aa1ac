"""What an exchange counts for each address, over the connections of all kinds and segments."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable

from ingestors.engine.feeds.values import LiveLimits
from ingestors.engine.outcomes import CallOutcome, OutcomeKind

__all__ = ["AddressBudget"]


class AddressBudget:
    """Connections, new connections and subscriptions to one host. Each has a key that is unique in the process."""

    def __init__(self, limits: LiveLimits) -> None:
        self._limits = limits
        self._connections: set[Hashable] = set()
        self._subscriptions: set[Hashable] = set()
        self._connects: deque[int] = deque()

    def connect_wait_ns(self, now_ns: int) -> int:
        """Return how long a new connection must wait for the exchange's window."""
        window_ns = self._limits.connects_window_ns
        while self._connects and self._connects[0] <= now_ns - window_ns:
            self._connects.popleft()
        return 0 if len(self._connects) < self._limits.connects_max else self._connects[0] + window_ns - now_ns

    def connect(self, key: Hashable, now_ns: int) -> CallOutcome | None:
        """Count a connection that is opened now, or return why there is no room for it."""
        most = self._limits.connections_max
        if most is not None and len(self._connections) >= most:
            text = (
                f"the exchange allows an address {most} connections, and all are in use; raise "
                "ingestor.socket_tickers_max, or run another ingestor from another address"
            )
            return CallOutcome(OutcomeKind.TRANSIENT, text)
        self._connections.add(key)
        self._connects.append(now_ns)
        return None

    def disconnect(self, key: Hashable) -> None:
        """A connection has ended, or did not come up."""
        self._connections.discard(key)

    def subscribe(self, key: Hashable) -> str:
        """Count a subscription, or return why there is no room for it."""
        most = self._limits.subscriptions_max
        if most is not None and key not in self._subscriptions and len(self._subscriptions) >= most:
            return (
                f"the exchange allows an address {most} subscriptions, and all are in use; follow fewer feeds, or run "
                "another ingestor from another address"
            )
        self._subscriptions.add(key)
        return ""

    def unsubscribe(self, key: Hashable) -> None:
        """A subscription has ended."""
        self._subscriptions.discard(key)
