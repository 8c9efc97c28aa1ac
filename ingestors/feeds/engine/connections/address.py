"""Enforces an exchange's limits per IP address, across the connections of all kinds and segments."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Sequence
from typing import NamedTuple

from ingestors.feeds.engine.connections.lifetime import ConnectionLifetimeEstimator
from ingestors.feeds.engine.connections.reconnect import ConnectGate, ConnectPriority
from ingestors.feeds.engine.values import LiveLimits
from relay.model.periods import MINUTE_NS, SECOND_NS

__all__ = ["AddressBudget", "AddressUse"]

_REPORTS_UNTIL_KNOWN = 3
"""The rounds of usage reports after which the other processes know that this one is subscribing."""


class AddressUse(NamedTuple):
    """One process's current and recent use of the limits per address.

    Attributes:
        connects_ns: the times of the process's connection attempts.
        paused_until_ns: the end of a pause or ban that the exchange has imposed.
        messages: for each second of the last minute, its end and how many were sent in it.
    """

    connections: int = 0
    subscriptions: int = 0
    connects_ns: tuple[int, ...] = ()
    paused_until_ns: int = 0
    messages: tuple[tuple[int, int], ...] = ()

    def ended(self, shift_ns: int = 0) -> AddressUse:
        """Return the use that outlasts the process, with its times shifted by ``shift_ns``."""
        return AddressUse(
            connects_ns=tuple(time_ns + shift_ns for time_ns in self.connects_ns),
            paused_until_ns=self.paused_until_ns and self.paused_until_ns + shift_ns,
            messages=tuple((time_ns + shift_ns, count) for time_ns, count in self.messages),
        )


class AddressBudget:
    """Limits the connections, messages and subscriptions to one host. Keys must be unique in the process."""

    def __init__(self, limits: LiveLimits) -> None:
        self._limits = limits
        self.gate = ConnectGate(limits)
        self.lifetime = ConnectionLifetimeEstimator(limits.lifetime_ns)
        self._connections: set[Hashable] = set()
        self._subscriptions: set[Hashable] = set()
        self._overlaps: dict[Hashable, int] = {}
        """By replacement connection, how many subscriptions it duplicates of the old one."""
        self._unsubscribed: list[Hashable] = []
        """Open connections that have not subscribed yet, oldest first, if the exchange has a deadline for that."""
        self._starting: set[Hashable] = set()
        """The connections that are opening, or are open and have not subscribed yet."""
        self._texts: deque[int] = deque()
        self._pings: deque[int] = deque()
        self._by_second: dict[int, int] = {}
        self._others = AddressUse()
        self._sharers = 1
        self._has_neighbors = False
        self._reports = 0
        self._shares = 0

    @property
    def use(self) -> AddressUse:
        """This process's use of the limits."""
        return AddressUse(
            len(self._connections),
            len(self._subscriptions) + sum(self._overlaps.values()),
            self.gate.recent_attempt_times_ns,
            self.gate.paused_until_ns,
            tuple(self._by_second.items()),
        )

    def share(self, running: Sequence[AddressUse], ended: Sequence[AddressUse] = ()) -> None:
        """Record what the other processes at this address use. Their reports lag, so rates are split evenly."""
        others = [*running, *ended]
        self._sharers = 1 + sum(one.subscriptions > 0 for one in running)
        self._shares += 1
        # Assume other processes at first, because one that starts at the same time reports only later.
        self._has_neighbors = bool(running) or self._shares <= _REPORTS_UNTIL_KNOWN
        self._reports = self._reports + 1 if self._subscriptions else 0
        self._others = AddressUse(
            sum(one.connections for one in running),
            sum(one.subscriptions for one in running),
            messages=tuple(second for one in others for second in one.messages),
        )
        self.gate.share(
            [time_ns for one in others for time_ns in one.connects_ns],
            sharers=self._sharers,
            paused_until_ns=max((one.paused_until_ns for one in others), default=0),
        )

    def send(self, now_ns: int, *, is_ping: bool, key: Hashable = None) -> bool:
        """Return whether a connection may send a message now, and count it if so.

        Pings and other messages each leave a quarter of the rate to the other. Otherwise many subscriptions of one
        kind would hold back the pings that prove another kind's books current, or the reverse.
        """
        if self._limits.is_rate_shared:
            if not self._is_within_message_rate(now_ns, key, is_ping=is_ping):
                return False
            (self._pings if is_ping else self._texts).append(now_ns)
            if self._limits.messages_per_minute_max is not None:
                second_ns = now_ns - now_ns % SECOND_NS + SECOND_NS
                self._by_second[second_ns] = self._by_second.get(second_ns, 0) + 1
        if not is_ping:
            self._clear_starting_state(key)
        return True

    def connect(
        self, key: Hashable, rank: ConnectPriority, now_ns: int, *, overlap: int = 0, endpoint: Hashable = None
    ) -> bool:
        """Return whether a connection may be opened now, and count it if so. Ask at every tick until it may.

        Args:
            overlap: how many subscriptions it repeats of a connection that it replaces.
            endpoint: the same for the connections of one kind and segment.
        """
        if not self._has_subscription_capacity(overlap) or (
            self._has_neighbors and self._reports < _REPORTS_UNTIL_KNOWN
        ):
            return False
        room = self._free_connection_slots()
        if self._limits.subscribe_within_ns is not None and self._limits.is_rate_shared:
            # Open only as many connections as can subscribe within half of the exchange's deadline.
            in_time = (
                _three_quarters(self._messages_per_second_share()) * self._limits.subscribe_within_ns // (2 * SECOND_NS)
            )
            room = min(room, max(1, in_time) - len(self._starting))
        if not self.gate.admits(key, rank, now_ns, room=room, endpoint=endpoint):
            return False
        self._connections.add(key)
        self._starting.add(key)
        self._overlaps[key] = overlap
        return True

    def obstacle(self, now_ns: int) -> str:
        """Return why no connection can be opened; empty if connections are merely queued."""
        limits = self._limits
        if self._free_connection_slots() <= 0:
            return (
                f"the exchange allows an address {limits.connections_max} connections, and all are in use; raise "
                "ingestor.socket_tickers_max, or run another ingestor from another address"
            )
        if self.gate.failure:
            return self.gate.failure
        if now_ns < self.gate.paused_until_ns:
            return "the exchange has refused this address; waiting for the end of its pause"
        if limits.connects_window_ns > SECOND_NS and self.gate.remaining_attempts(now_ns) <= 0:
            return (
                f"the exchange allows an address {limits.connects_max} new connections in "
                f"{limits.connects_window_ns // SECOND_NS} s; waiting for the next"
            )
        return ""

    def has_spare_attempts(self, now_ns: int) -> bool:
        """Return whether optional connections may be opened: at least half of the allowed attempts are unused."""
        is_refused = bool(self.gate.failure) or now_ns < self.gate.paused_until_ns
        return (
            not is_refused and self.gate.remaining_attempts(now_ns) >= self._limits.connects_max // 2 // self._sharers
        )

    def opened(self, key: Hashable, now_ns: int) -> None:
        """Record that a connection has opened."""
        self.gate.succeeded(key, now_ns)
        if self._limits.subscribe_within_ns is not None:
            self._unsubscribed.append(key)

    def end_overlap(self, key: Hashable) -> None:
        """Stop counting a connection's subscriptions twice, now that its predecessor has closed."""
        self._overlaps.pop(key, None)

    def disconnect(self, key: Hashable, now_ns: int) -> None:
        """Release the budget of a connection that has closed, failed to open, or been cancelled."""
        self.gate.finished(key, now_ns)
        self._connections.discard(key)
        self._clear_starting_state(key)
        self.end_overlap(key)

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
        """Release the budget of a subscription."""
        self._subscriptions.discard(key)

    def _clear_starting_state(self, key: Hashable) -> None:
        self._starting.discard(key)
        if key in self._unsubscribed:
            self._unsubscribed.remove(key)

    def _free_connection_slots(self) -> int:
        most = self._limits.connections_max
        return self._limits.connects_max if most is None else most - len(self._connections) - self._others.connections

    def _has_subscription_capacity(self, count: int) -> bool:
        most = self._limits.subscriptions_max
        return not count or most is None or self.use.subscriptions + self._others.subscriptions + count <= most

    def _messages_per_second_share(self) -> int:
        return max(1, self._limits.messages_per_second_max // self._sharers)

    def _is_within_message_rate(self, now_ns: int, key: Hashable, *, is_ping: bool) -> bool:
        for sent in (self._texts, self._pings):
            while sent and sent[0] <= now_ns - SECOND_NS:
                sent.popleft()
        most = self._messages_per_second_share()
        room = most - len(self._texts) - len(self._pings)
        if room <= 0 or not self._is_within_minute_limit(now_ns, is_ping=is_ping):
            return False
        waiting = self._unsubscribed
        if is_ping:
            return len(self._pings) < (most // 4 if waiting else _three_quarters(most))
        ahead = waiting.index(key) if key in waiting else len(waiting)
        return ahead < min(room, _three_quarters(most) - len(self._texts))

    def _is_within_minute_limit(self, now_ns: int, *, is_ping: bool) -> bool:
        if (most := self._limits.messages_per_minute_max) is None:
            return True
        since_ns = now_ns - MINUTE_NS
        self._by_second = {end_ns: count for end_ns, count in self._by_second.items() if end_ns > since_ns}
        own = sum(self._by_second.values())
        others = sum(count for end_ns, count in self._others.messages if end_ns > since_ns)
        # Reserve a quarter for pings. That is enough, because exchanges with this limit allow few connections.
        allowed = most if is_ping else _three_quarters(most)
        return own + others < allowed and own < allowed // self._sharers


def _three_quarters(count: int) -> int:
    return count - count // 4
