"""Decides when the markets of a busy connection are split between two, so that they do not delay each other."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ingestors.feeds.engine.connections.address import AddressBudget
from ingestors.feeds.engine.connections.state import ConnectionState
from ingestors.feeds.engine.connections.ticker_watch import TickerWatch
from ingestors.feeds.engine.connections.traffic import WINDOW_NS
from relay.model.periods import SECOND_NS

__all__ = ["SplitPolicy"]

_LATE_NS = SECOND_NS
_EXTRA_CONNECTIONS_MAX = 4
"""Splitting opens at most this many connections beyond those that the number of markets needs."""


class SplitPolicy:
    """Returns groups of tickers. The plan opens a replacement connection for each group.

    Args:
        connections, watches: the plan's own mappings, by number and by ticker.
        tickers_max: the most tickers on one connection.
        is_enabled: false if the exchange limits the number of connections.
    """

    def __init__(
        self,
        connections: Mapping[int, ConnectionState],
        watches: Mapping[str, TickerWatch],
        address: AddressBudget,
        *,
        tickers_max: int,
        is_enabled: bool,
    ) -> None:
        self._connections = connections
        self._watches = watches
        self._address = address
        self._tickers_max = tickers_max
        self._is_enabled = is_enabled
        self._behind_ns: int | None = None

    def on_own_backlog(self, now_ns: int) -> None:
        """Postpone splits while the ingestor is behind, because overlapping connections add to its load."""
        self._behind_ns = now_ns

    def groups_by_traffic(self, connection: ConnectionState, now_ns: int) -> Sequence[Sequence[str]]:
        """Measure a connection's traffic. Return two groups if it should be split now, and otherwise none."""
        traffic = connection.traffic
        traffic.measure(connection.listings, lambda ticker: self._watches[ticker].count(), now_ns)
        if traffic.may_be_split and self._can_split(connection) and self._is_safe_to_replace(connection, now_ns):
            return traffic.split_by_traffic(list(connection.listings))
        return []

    def groups_for_late_connection(self, connection: ConnectionState) -> Sequence[Sequence[str]]:
        """Return one group for a connection that stays far behind, or two if its throughput may be the cause."""
        tickers = list(connection.listings)
        if connection.traffic.is_busy and self._can_split(connection):
            return connection.traffic.split_by_traffic(tickers)
        return [tickers]

    def _can_split(self, connection: ConnectionState) -> bool:
        needed = -(-len(self._watches) // self._tickers_max)
        has_room = len(self._connections) < needed + _EXTRA_CONNECTIONS_MAX
        return self._is_enabled and has_room and len(connection.listings) > 1

    def _is_safe_to_replace(self, connection: ConnectionState, now_ns: int) -> bool:
        """Return whether replacing the connection now is unlikely to cause a gap."""
        if self._behind_ns is not None and now_ns - self._behind_ns < WINDOW_NS:
            return False
        if not connection.is_complete or connection.lag_ns(now_ns) >= _LATE_NS:
            return False
        is_replacing = any(one.is_in_handover for one in self._connections.values())
        return not is_replacing and self._address.has_spare_attempts(now_ns)
