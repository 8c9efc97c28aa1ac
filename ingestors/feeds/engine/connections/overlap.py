"""Moves tickers from a connection to its replacements while both are open, without losing or reordering events."""

from __future__ import annotations

from collections.abc import Mapping

from ingestors.feeds.engine.connections.commands import PlanCommand, PlanRules
from ingestors.feeds.engine.connections.state import ConnectionState
from ingestors.feeds.engine.connections.ticker_watch import TickerWatch
from ingestors.feeds.engine.values import Connected, Disconnected, LostCause
from relay.protocol.deadlines import SKEW_NS, STALE_NS

__all__ = ["ConnectionOverlaps"]


class ConnectionOverlaps:
    """Decides how long a successor's events are buffered, and when the old connection may close.

    Args:
        connections, watches: the plan's own mappings, by number and by ticker. Only the plan adds or removes entries.
    """

    def __init__(
        self, connections: Mapping[int, ConnectionState], watches: Mapping[str, TickerWatch], rules: PlanRules
    ) -> None:
        self._connections = connections
        self._watches = watches
        self._rules = rules

    def begin(self, old: ConnectionState, ticker: str, now_ns: int) -> None:
        """Decide whether to buffer a ticker's events, now that a successor has confirmed its subscription."""
        if self._check_still_draining(old, now_ns):
            old.drain.joined_ns[ticker] = now_ns
        elif self._rules.tracks_freshness and old.freshness is not None and old.freshness.check(now_ns):
            # Stop accepting this ticker from the stale old connection. The feed now measures delays on the successor,
            # so a late state from the old connection would look current.
            old.confirmed.discard(ticker)
        elif old.has_states or ticker in old.books or not self._rules.tracks_freshness:
            # Books wait too, or the successor's snapshot would skip the updates that the old connection still carries.
            old.drain.joined_ns[ticker] = now_ns

    def schedule_close(self, successor: ConnectionState, processed_ns: int) -> None:
        """Set when the old connection closes, once all its successors have confirmed their subscriptions."""
        old = self._connections.get(successor.replaces) if successor.replaces is not None else None
        if old is not None and old.retire_ns is None and all(one.is_complete for one in self.successors(old)):
            overlap_ns = self._rules.overlap_ns
            old.retire_ns = processed_ns + (min(overlap_ns, SKEW_NS) if old.traffic.is_busy else overlap_ns)

    def release_due(self, old: ConnectionState, now_ns: int, *, is_behind: bool) -> list[PlanCommand]:
        """Return the buffered events of the tickers that the old connection has caught up on, or has timed out on."""
        # If a connection was late from its start, only the comparison with a successor shows the delay.
        leads_ns = [old.delay_ns(now_ns) - one.delay_ns(now_ns) for one in self.successors(old)]
        lag_ns = max(old.lag_ns(now_ns), old.backlog_ns(now_ns), max(leads_ns, default=0))
        self._check_still_draining(old, now_ns)
        commands: list[PlanCommand] = []
        old.drain.compare(lambda ticker: self._watches[ticker].sequence())
        for ticker in old.drain.drained(now_ns, lag_ns):
            commands += old.drain.release(ticker)
            if old.drain.late_ns is not None:
                self._stop_serving(old, ticker)
        given_up = old.drain.overdue(now_ns)
        if old.drain.is_full:
            given_up = list(old.drain.joined_ns)
        elif is_behind:
            return commands
        elif self._rules.tracks_freshness and old.freshness is not None and old.drain.late_ns is None:
            if old.freshness.stale_reason:
                given_up = list(old.drain.joined_ns)
            else:
                # Treat overdue tickers without a target sequence as caught up. If a timestamped state had been in
                # transit for the whole wait, the old connection would be stale by now.
                caught_up = [ticker for ticker in given_up if ticker not in old.drain.target_sequences]
                given_up = [ticker for ticker in given_up if ticker in old.drain.target_sequences]
                commands += [event for ticker in caught_up for event in old.drain.release(ticker)]
        for ticker in given_up:
            commands += self.abandon(old, ticker, LostCause.SILENCE)
        return commands

    def abandon(self, old: ConnectionState, ticker: str, cause: LostCause) -> list[PlanCommand]:
        """Continue a ticker on the successor alone, after a gap for what the old connection has not delivered."""
        self._stop_serving(old, ticker)
        return [Disconnected(ticker, cause), Connected(ticker), *old.drain.release(ticker)]

    def successors(self, old: ConnectionState) -> list[ConnectionState]:
        """Return the connections that replace ``old``."""
        return [self._connections[number] for number in old.successors]

    def _stop_serving(self, old: ConnectionState, ticker: str) -> None:
        old.confirmed.discard(ticker)
        self._watches[ticker].serving.discard(old.number)

    def _check_still_draining(self, old: ConnectionState, now_ns: int) -> bool:
        """Return whether a replaced connection is late and still delivers, which is worth waiting for."""
        if old.backlog_ns(now_ns) < STALE_NS:
            return False
        old.drain.late_ns = now_ns
        return True
