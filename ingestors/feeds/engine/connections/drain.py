"""Waits until a connection that is being replaced has delivered all that it was sent before its successor joined.

Until then, an event may be in transit on the old connection only. The successor's events are buffered, or they would be
numbered as if none were missing (decision 0081). A late connection is read for as long as it delivers.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import replace

from ingestors.feeds.engine.connections.commands import PlanCommand
from ingestors.feeds.engine.values import (
    BadMessage,
    BookChange,
    ConnectionAssigned,
    LatestTrade,
    Messages,
    Replaced,
    Trades,
)
from relay.protocol.deadlines import DRAIN_MAX_NS, REPLACED_NS

__all__ = ["Drain"]

_HELD_MAX = 100_000
_LEVEL_BYTES = 1_000
"""The bytes of book levels that count as one event towards the buffer's limit."""
_BUFFERED_EVENTS = (Trades, BookChange, Messages, LatestTrade, BadMessage, Replaced, ConnectionAssigned)


class Drain:
    """Buffers a successor's events while the old connection is drained. Times are monotonic.

    Attributes:
        joined_ns: the tickers that wait, and when the successor confirmed each.
        target_sequences: by ticker, the sequence of the successor's first state, until the old connection reaches it.
        late_ns: when the old connection has last delivered late frames; None if it never has.
    """

    def __init__(self) -> None:
        self.joined_ns: dict[str, int] = {}
        self._held: dict[str, list[PlanCommand]] = {}
        self.target_sequences: dict[str, int] = {}
        self._reached: set[str] = set()
        self._sizes: Counter[str] = Counter()
        self.late_ns: int | None = None
        self._reached_ns = 0
        self._pinged_ns = 0
        self._answered_ns = 0

    @property
    def is_ping_due(self) -> bool:
        """Whether a ticker has joined since the last ping, and that ping is answered."""
        return self._answered_ns == self._pinged_ns < max(self.joined_ns.values(), default=0)

    @property
    def is_full(self) -> bool:
        """Whether the buffer is full. It needs a limit because timeouts are suspended while the ingestor is behind."""
        return self._sizes.total() >= _HELD_MAX

    def on_ping(self, now_ns: int) -> int:
        """Record a ping and return its number, which is its time and therefore unique."""
        self._pinged_ns = now_ns
        return now_ns

    def on_pong(self, number: int) -> None:
        """Record a pong. Other frames do not show that the connection is drained, since they may be old."""
        if number == self._pinged_ns:
            self._answered_ns = number

    def hold(self, commands: Iterable[PlanCommand], *, are_timely: bool = False) -> list[PlanCommand]:
        """Keep the successor's events of waiting tickers; return the other commands."""
        passed: list[PlanCommand] = []
        for command in commands:
            if isinstance(command, _BUFFERED_EVENTS) and command.ticker in self.joined_ns:
                self._held.setdefault(command.ticker, []).append(_mark_as_held(command, are_timely=are_timely))
                self._sizes[command.ticker] += _size(command)
                if isinstance(command, Messages) and command.ticker not in self._reached:
                    self._set_target_sequence(command)
            else:
                passed.append(command)
        return passed

    def compare(self, sequence_of: Callable[[str], int | None]) -> None:
        """Check the old connection's sequences against the successor's.

        Pongs would not reveal a mute or late channel.
        """
        for ticker, first in tuple(self.target_sequences.items()):
            sequence = sequence_of(ticker)
            if sequence is None or sequence >= first:
                del self.target_sequences[ticker]
                self._reached.add(ticker)
                self._reached_ns = max(self._reached_ns, self.joined_ns[ticker])

    def drained(self, now_ns: int, lag_ns: int) -> list[str]:
        """Return the tickers that need wait no longer.

        Args:
            lag_ns: how much later trades come than they should. A pong can overtake them in the exchange's queue.
        """
        until_ns = min(self._answered_ns, now_ns - lag_ns)
        if self.target_sequences:
            # Tickers without a message on the successor may be just as late, so they wait too.
            until_ns = min(until_ns, self._reached_ns)
        return [
            ticker for ticker, ns in self.joined_ns.items() if ns <= until_ns and ticker not in self.target_sequences
        ]

    def overdue(self, now_ns: int) -> list[str]:
        """Return the tickers that have waited too long."""
        is_delivering = self.late_ns is not None and now_ns - self.late_ns < REPLACED_NS
        wait_ns = DRAIN_MAX_NS if is_delivering else REPLACED_NS
        return [ticker for ticker, joined_ns in self.joined_ns.items() if now_ns - joined_ns >= wait_ns]

    def release(self, ticker: str) -> list[PlanCommand]:
        """End a ticker's wait, and return its events."""
        self.joined_ns.pop(ticker, None)
        self.target_sequences.pop(ticker, None)
        self._reached.discard(ticker)
        del self._sizes[ticker]
        events = self._held.pop(ticker, [])
        if self.late_ns is None:
            return events
        # The buffered events are stale by now, so switch to the successor's freshness only after them.
        carried = [replace(event, is_continued=True) for event in events if isinstance(event, ConnectionAssigned)]
        return [*(event for event in events if not isinstance(event, ConnectionAssigned)), *carried]

    def _set_target_sequence(self, event: Messages) -> None:
        if self.late_ns is not None and self.late_ns - self.joined_ns[event.ticker] > REPLACED_NS:
            # Do not use this message as the target. A late connection only has to catch up to where its successor
            # started, and this message is far beyond that point.
            return
        for message in event.messages:
            if sequence := getattr(message, "sequence", 0):
                self.target_sequences.setdefault(event.ticker, sequence)


def _mark_as_held(event: PlanCommand, *, are_timely: bool) -> PlanCommand:
    if isinstance(event, Messages):
        return Messages(event.ticker, event.messages, was_held=True, are_timely=are_timely)
    return event


def _size(event: PlanCommand) -> int:
    if isinstance(event, BookChange):
        return 1 + (len(event.bids) + len(event.asks or b"")) // _LEVEL_BYTES
    return 1
