"""Buffers a source's events until its watermark passes them: sorted, deduplicated, late ones dropped."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

import msgspec

from relay.model.intervals import IntervalSet
from spark_jobs.bars.engine.trade_numbers import TradeNumbers
from spark_jobs.triggers.engine.values import BarEvent, MatcherRules, TickEvent

__all__ = ["EventReorderBuffer"]

_UNSEEN_SPANS_MAX = 256


class EventReorderBuffer[E: (TickEvent, BarEvent)](msgspec.Struct, omit_defaults=True):
    """The state of one source's reorder buffer.

    Attributes:
        waiting: events that are not evaluated yet, by number.
        evaluated: the numbers of the events that have been evaluated.
        watermark_ns: the source's watermark minus the lateness; all earlier events have arrived.
        frontier_ns: all events before this time are evaluated. It passes ``watermark_ns`` only after an overflow.
        unseen: the ascending, inclusive time ranges in which events may be missing.
    """

    waiting: dict[int, E] = msgspec.field(default_factory=dict)
    evaluated: TradeNumbers = msgspec.field(default_factory=TradeNumbers)
    watermark_ns: int = msgspec.field(default=0, name="marked_ns")
    frontier_ns: int = 0
    unseen: list[tuple[int, int]] = msgspec.field(default_factory=list)

    def mark_missing(self, from_ns: int, to_ns: int) -> None:
        """Record that events between two times may be missing for good."""
        spans = IntervalSet([*self.unseen, (from_ns, to_ns)]).spans
        if len(spans) > _UNSEEN_SPANS_MAX:
            spans[:2] = [(spans[0][0], spans[1][1])]
        self.unseen = spans

    def may_have_missing_events(self, from_ns: int, before_ns: int) -> bool:
        """Return whether events in [from_ns, before_ns) may be missing."""
        for first_ns, last_ns in reversed(self.unseen):
            if first_ns < before_ns:
                return last_ns >= from_ns
        return False

    def is_complete(self, from_ns: int, before_ns: int) -> bool:
        """Return whether every event in [from_ns, before_ns) has arrived."""
        return self.watermark_ns >= before_ns and not self.may_have_missing_events(from_ns, before_ns)

    def add(self, number: int, event: E, prefer: Callable[[E, E], E], counts: Counter[str], *, from_ns: int) -> int:
        """Buffer an event and return the buffer's size. Repeats and events before ``from_ns`` are only counted."""
        waiting = self.waiting
        if event.time_ns < from_ns and number not in self.evaluated:
            counts["late"] += 1
            self.mark_missing(event.time_ns, event.time_ns)
        elif number in waiting:
            waiting[number] = prefer(waiting[number], event)
            counts["repeats"] += 1
        elif number in self.evaluated:
            counts["repeats"] += 1
        else:
            waiting[number] = event
        return len(waiting)

    def advance(self, reached_ns: int, lateness_ns: int) -> bool:
        """Advance the watermark; return whether that may release events."""
        watermark_ns = reached_ns - lateness_ns
        if watermark_ns <= self.watermark_ns:
            return False
        self.watermark_ns = watermark_ns
        if watermark_ns <= self.frontier_ns:
            return False
        self.frontier_ns = watermark_ns
        return True

    def force(self) -> None:
        """Release about the oldest quarter of the buffer without waiting for the watermark."""
        times = sorted(event.time_ns for event in self.waiting.values())
        self.frontier_ns = max(self.frontier_ns, times[len(times) // 4] + 1)

    def release(self, rules: MatcherRules) -> list[E]:
        """Remove and return the buffered events before ``frontier_ns``, in order."""
        waiting = self.waiting
        frontier_ns = self.frontier_ns
        ready = [(event, number) for number, event in waiting.items() if event.time_ns < frontier_ns]
        ready.sort()
        for _, number in ready:
            del waiting[number]
            self.evaluated.add_bounded(number, spans_max=rules.spans_max)
        return [event for event, _ in ready]
