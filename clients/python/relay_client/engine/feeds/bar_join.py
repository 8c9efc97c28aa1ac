"""Past bars first, then live ones: history is read up to the first live bar, so none is missing or doubled. No I/O."""

from __future__ import annotations

from collections.abc import Sequence

from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range, intersect
from relay_client.engine.feeds.bar_seed import start_ns_of
from relay_client.values.bar import Bar

__all__ = ["BarJoin"]

_FINAL_BAR_DELAY_NS = 5 * SECOND_NS
"""A quiet feed's final bar comes within this time of its end."""
_PAUSE_NS = SECOND_NS
_PAUSE_MAX_NS = 60 * SECOND_NS
_LAG_NS = 30 * SECOND_NS
"""How long live bars wait for an exchange that does not show its newest candle yet."""


class BarJoin:
    """Joins one topic's historical bars to its live bars, which are held until history has caught up.

    Attributes:
        cursor_ns: the start of the first bar that has not been delivered.
        is_joined: whether the join is complete, so that live bars are no longer held.
    """

    def __init__(self, start_ns: int, period_seconds: int) -> None:
        self._period_seconds = period_seconds
        self.cursor_ns = align_up_ns(start_ns, period_seconds)
        self._held: list[Bar] = []
        self._waiting_ns = self._due_ns = self._first_ns = 0
        self._pause_ns = _PAUSE_NS
        self._is_first = True
        self._is_asking = self.is_joined = False

    def take(self, bars: Sequence[Bar], now_ns: int) -> list[Bar]:
        """Add any new live bars, and return those that can be delivered. Drop those that history has supplied."""
        for bar in bars:
            if self._held and not self._held[-1].is_final and self._held[-1].start == bar.start:
                self._held.pop()
            self._held.append(bar)
        self._held = sorted((bar for bar in self._held if start_ns_of(bar) >= self.cursor_ns), key=start_ns_of)
        ready = []
        while self._held and not self._is_asking and (self.is_joined or self._history_end_ns == self.cursor_ns):
            bar = self._held.pop(0)
            ready.append(bar)
            self._first_ns = self._first_ns or start_ns_of(bar)
            # A running bar of the first live period does not complete the join: that period's final bar is built from
            # the tables, and may arrive after the bars of later periods.
            self.is_joined |= not bar.incomplete and (bar.is_final or start_ns_of(bar) > self._first_ns)
        if self._held and not self._waiting_ns:
            self._due_ns = 0
            self._pause_ns = _PAUSE_NS
        self._waiting_ns = (self._waiting_ns or now_ns) if self._held else 0
        return ready

    @property
    def is_live(self) -> bool:
        """Whether a live bar has been delivered."""
        return bool(self._first_ns)

    def question(self, now_ns: int) -> Range | None:
        """Return the range of historical bars to read now, if any.

        Reads continue while no live bar arrives, because a market may be quiet for long.
        """
        closed_ns = align_down_ns(now_ns - (0 if self._is_first else _FINAL_BAR_DELAY_NS), self._period_seconds)
        end_ns = self._history_end_ns if self._held else closed_ns
        if self.is_joined or self._is_asking or now_ns < self._due_ns or end_ns <= self.cursor_ns:
            return None
        self._is_asking = True
        self._is_first = False
        return Range(self.cursor_ns, end_ns)

    def settled(self, asked: Range, missing: Sequence[Range], now_ns: int) -> Range:
        """Return the part of the requested range whose bars can be delivered now.

        Missing time at the end of the range is cut off and requested again, unless live bars have waited too long.
        """
        may_wait = not self._held or now_ns < self._waiting_ns + _LAG_NS
        tail = next((part for part in intersect(asked, missing) if part.end_ns == asked.end_ns and may_wait), None)
        return Range(asked.start_ns, align_down_ns(tail.start_ns, self._period_seconds)) if tail else asked

    def on_delivered(self, asked: Range, delivered: Range, now_ns: int) -> None:
        """Advance past the historical bars that were delivered, and schedule the next read."""
        self._is_asking = False
        self.cursor_ns = delivered.end_ns
        self._due_ns = 0 if self._held and delivered == asked else now_ns + self._pause_ns
        self._pause_ns = min(2 * self._pause_ns, 4 * _PAUSE_NS if self._held else _PAUSE_MAX_NS)

    @property
    def _history_end_ns(self) -> int:
        """The time up to which history is needed: the first held bar's start, or its end if final but incomplete."""
        bar = self._held[0]
        return start_ns_of(bar) + (bar.is_final and bar.incomplete) * self._period_seconds * SECOND_NS
