"""Measures a connection's message rate, and splits its markets so that they do not delay each other."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

__all__ = ["BUSY_MESSAGES", "WINDOW_NS", "TrafficMeter"]

BUSY_MESSAGES = 2_000
"""The messages a second at which a connection gets no further market, and becomes a candidate for a split."""
WINDOW_NS = 10 * 10**9
_MOVABLE_MESSAGES = 5_000
"""The most messages a second at which a connection is split, because Python parses part of the overlap."""
_PART_SHARE = 8
"""A group of markets needs at least 1/N of the messages to get its own connection."""


class TrafficMeter:
    """Measures one connection in windows of time.

    Attributes:
        messages: the total received.
    """

    def __init__(self) -> None:
        self.messages = 0
        self._began_ns: int | None = None
        self._earlier_messages = 0
        self._earlier_counts: Mapping[str, int] = {}
        self._counted_messages = 0
        self._rate = 0
        self._busy_counts: dict[str, int] = {}
        """Each market's messages in the last window in which the connection was busy."""

    @property
    def is_busy(self) -> bool:
        """Whether the connection was busy in the last window."""
        return self._rate >= BUSY_MESSAGES

    @property
    def may_be_split(self) -> bool:
        """Whether several markets have made the connection busy, and its rate is now low enough for a split."""
        return bool(self._busy_counts) and self._rate <= _MOVABLE_MESSAGES

    def is_due(self, now_ns: int) -> bool:
        """Return whether :meth:`measure` is to be called."""
        return self._began_ns is None or now_ns - self._began_ns >= WINDOW_NS

    def measure(self, tickers: Collection[str], count_of: Callable[[str], int], now_ns: int) -> None:
        """End a window, and begin the next. ``count_of`` returns how many messages a market has had so far."""
        if self._began_ns is not None:
            self._rate = (self.messages - self._earlier_messages) * 10**9 // (now_ns - self._began_ns)
        self._began_ns = now_ns
        self._earlier_messages = self.messages
        # The counts may lag by the messages of one busy second, so a quiet connection's markets are seldom visited.
        if self.messages - self._counted_messages >= BUSY_MESSAGES or len(tickers) != len(self._earlier_counts):
            self._update_counts({ticker: count_of(ticker) for ticker in tickers})

    def _update_counts(self, counts: Mapping[str, int]) -> None:
        if self.is_busy:
            recent = {ticker: count - self._earlier_counts.get(ticker, count) for ticker, count in counts.items()}
            total = sum(recent.values())
            others = total - max(recent.values(), default=0)
            if others * _PART_SHARE >= total > 0:
                self._busy_counts = recent
        self._counted_messages = self.messages
        self._earlier_counts = counts

    def split_by_traffic(self, tickers: list[str]) -> tuple[list[str], list[str]]:
        """Return two parts that are about equally busy. The second is empty if there is only one market."""
        parts: tuple[list[str], list[str]] = ([], [])
        loads = [0, 0]
        for ticker in sorted(tickers, key=lambda one: -self._busy_counts.get(one, 0)):
            lighter = loads.index(min(loads))
            parts[lighter].append(ticker)
            loads[lighter] += max(1, self._busy_counts.get(ticker, 0))
        return parts
