"""How far a ticker's trades are safe: every id up to the watermark is acknowledged by the log or given up for good."""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from relay.model.intervals import IntervalSet

__all__ = ["NOT_LOGGED", "LogWatermark", "LoggedPosition"]

_TIMES_MAX = 65_536


class LoggedPosition(NamedTuple):
    """The watermark that the next attempt resumes from.

    Attributes:
        trade_id: everything up to it is in the log or given up; empty while nothing is known.
        time_ns: exchange time of that trade, or of one before it; 0 where it is not known.
        until_ns: upper bound on the times of those trades; a later trade with such an id is new. 0 if unknown.
    """

    trade_id: str = ""
    time_ns: int = 0
    until_ns: int = 0


NOT_LOGGED = LoggedPosition()


class LogWatermark:
    """Tracks the id up to which all trades are logged or given up. The next attempt resumes after it.

    Args:
        base: the initial watermark; None to set it at the first trade.
        time_ns: exchange time of that trade; 0 where it is not known.
        until_ns: as in :class:`LoggedPosition`.
    """

    def __init__(self, base: int | None = None, time_ns: int = 0, until_ns: int = 0) -> None:
        self._base = base
        self._time_ns = time_ns
        self._bound = (-1, 0) if base is None else (base, until_ns)
        self._times: deque[tuple[int, int]] = deque(maxlen=_TIMES_MAX)
        self._spans = IntervalSet()

    @property
    def number(self) -> int | None:
        """The watermark; None while nothing is known."""
        return self._base

    @property
    def logged(self) -> LoggedPosition:
        """The watermark and its time."""
        if self._base is None:
            return NOT_LOGGED
        while self._times and self._times[0][0] <= self._base:
            number, time_ns = self._times.popleft()
            self._time_ns = max(self._time_ns, time_ns)
            self._bound = number, self._time_ns
        number, until_ns = self._bound
        if number < self._base and until_ns and not self._times:
            # Report the last id whose time has an upper bound. Later ids have none, because they were given up or
            # logged by an earlier attempt. Without a bound, the next attempt would drop the trades of a relisted market
            # as duplicates.
            return LoggedPosition(str(number), self._time_ns, until_ns)
        if number < self._base:
            # The watermark lies in a gap or inside a batch, so its time is unknown. Use the time of the next recorded
            # trade as the upper bound.
            until_ns = max(self._time_ns, self._times[0][1]) if self._times else 0
        return LoggedPosition(str(self._base), self._time_ns, until_ns)

    def record_trade_time(self, number: int, time_ns: int) -> None:
        """Remember the time of a trade. Call it in ascending order of ids."""
        self._times.append((number, time_ns))

    def begin(self, base: int) -> None:
        """Set the initial watermark, unless there is one already."""
        if self._base is None:
            self._base = base
            self._advance_over_spans()

    def settle(self, first: int, last: int) -> None:
        """Record that the ids ``first`` to ``last`` are acknowledged or given up. Calls may repeat, in any order."""
        if self._base is not None:
            if first == self._base + 1 and not self._spans:
                self._base = max(self._base, last)
                return
            first = max(first, self._base + 1)
        self._spans.add_span(first, last)
        if self._base is not None and first == self._base + 1:
            self._advance_over_spans()

    def _advance_over_spans(self) -> None:
        for first, last in self._spans.spans:
            if self._base is None or first > self._base + 1:
                return
            self._base = max(self._base, last)
            self._spans.remove_span(first, last)
