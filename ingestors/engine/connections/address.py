"""What an exchange counts for each address, over the connections of all kinds and segments."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Sequence
from typing import NamedTuple

from ingestors.engine.feeds.values import LiveLimits
from ingestors.engine.outcomes import CallOutcome, OutcomeKind

__all__ = ["AddressBudget", "AddressUse"]

_SECOND_NS = 1_000_000_000


class AddressUse(NamedTuple):
    """What one process holds, and when it has lately connected."""

    connections: int = 0
    subscriptions: int = 0
    connects_ns: tuple[int, ...] = ()


class AddressBudget:
    """Connections, messages and subscriptions to one host. A key is unique in the process."""

    def __init__(self, limits: LiveLimits) -> None:
        self._limits = limits
        self._connections: set[Hashable] = set()
        self._subscriptions: set[Hashable] = set()
        self._connects: deque[int] = deque()
        self._texts: deque[int] = deque()
        self._pings: deque[int] = deque()
        self._others = AddressUse()
        self._sharers = 1

    @property
    def use(self) -> AddressUse:
        """What this process takes of the limits."""
        return AddressUse(len(self._connections), len(self._subscriptions), tuple(self._connects))

    def share(self, others: Sequence[AddressUse]) -> None:
        """Record what the other processes at this address use. Their reports lag, so rates are split evenly."""
        self._sharers = 1 + sum(one.subscriptions > 0 for one in others)
        self._others = AddressUse(
            sum(one.connections for one in others),
            sum(one.subscriptions for one in others),
            tuple(time_ns for one in others for time_ns in one.connects_ns),
        )

    def send(self, now_ns: int, *, is_ping: bool) -> bool:
        """Return whether a message may be sent now, and count it if so.

        Pings and other messages each leave a quarter of the rate to the other. Otherwise many subscriptions of one
        kind would hold back the pings that prove another kind's books current, or the reverse.
        """
        if not self._limits.is_rate_shared:
            return True
        for sent in (self._texts, self._pings):
            while sent and sent[0] <= now_ns - _SECOND_NS:
                sent.popleft()
        most = max(1, self._limits.messages_per_second_max // self._sharers)
        own = self._pings if is_ping else self._texts
        if len(self._texts) + len(self._pings) >= most or len(own) >= most - most // 4:
            return False
        own.append(now_ns)
        return True

    def connect_wait_ns(self, now_ns: int) -> int:
        """Return how long a new connection must wait for the exchange's window."""
        window_ns = self._limits.connects_window_ns
        while self._connects and self._connects[0] <= now_ns - window_ns:
            self._connects.popleft()
        most = self._limits.connects_max
        own = list(self._connects)
        bounds = ((own, max(1, most // self._sharers)), (sorted([*own, *self._others.connects_ns]), most))
        return max([0, *(times[-count] + window_ns - now_ns for times, count in bounds if len(times) >= count)])

    def connect(self, key: Hashable, now_ns: int) -> CallOutcome | None:
        """Count a connection that is opened now, or return why there is no room for it."""
        most = self._limits.connections_max
        if most is not None and len(self._connections) + self._others.connections >= most:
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
        used = len(self._subscriptions) + self._others.subscriptions
        if most is not None and key not in self._subscriptions and used >= most:
            return (
                f"the exchange allows an address {most} subscriptions, and all are in use; follow fewer feeds, or run "
                "another ingestor from another address"
            )
        self._subscriptions.add(key)
        return ""

    def unsubscribe(self, key: Hashable) -> None:
        """A subscription has ended."""
        self._subscriptions.discard(key)
