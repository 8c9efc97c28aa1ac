"""Delivers one ticker's ticks in the order of their ids, with a limited wait for missing ones."""

from __future__ import annotations

from collections.abc import Sequence

from relay.model.intervals import Interval, IntervalSet
from relay_client.engine.feeds.loss_tracker import FeedCounters
from relay_client.engine.feeds.rules import FeedRules
from relay_client.values.feed_events import Skipped
from relay_client.values.tick import Tick

__all__ = ["StrictOrder"]


class StrictOrder:
    """Buffers ticks until all earlier ones have arrived or are declared unfillable, or the wait times out.

    Args:
        rules: bounds of time and size.
        counters: ``late`` is kept here.
        out: ticks and events are appended, in order.
    """

    def __init__(self, topic: str, *, rules: FeedRules, counters: FeedCounters, out: list[object]) -> None:
        self._topic = topic
        self._rules = rules
        self._counters = counters
        self._out = out
        self._next: int | None = None
        self._buffered: dict[int, Tick] = {}
        self._skipped_ids = IntervalSet(spans_max=rules.spans_max)
        self._blocked_ns = 0

    def __bool__(self) -> bool:
        return bool(self._buffered)

    def take(self, tick: Tick, number: int | None, now_ns: int) -> None:
        """Deliver a new tick if it is next by id, or else buffer it. One without a numeric id is delivered at once."""
        if number is None:
            self._out.append(tick)
        elif self._next is None or number == self._next:
            self._out.append(tick)
            self._next = number + 1
            if self._buffered or self._skipped_ids:
                self._release_ready_ticks(now_ns)
        elif number < self._next:
            self._counters.late += 1
        else:
            if not self._buffered:
                self._blocked_ns = now_ns
            self._buffered[number] = tick
            if self._skipped_ids:
                self._release_ready_ticks(now_ns)
            if len(self._buffered) > self._rules.order_max:
                self._skip_missing_ticks(now_ns, f"{self._rules.order_max} ticks were held")

    def skip(self, spans: Sequence[Interval], now_ns: int) -> None:
        """Skip ids that are already reported as lost."""
        for first, last in spans:
            self._skipped_ids.add_span(first, last)
        self._release_ready_ticks(now_ns)

    def on_timer(self, now_ns: int) -> None:
        """Skip the missing ticks once the wait for them has timed out."""
        if self._buffered and now_ns - self._blocked_ns >= self._rules.order_wait_ns:
            self._skip_missing_ticks(now_ns, f"waited {self._rules.order_wait_ns // 1_000_000} ms in vain")

    def _release_ready_ticks(self, now_ns: int) -> None:
        started = self._next
        while self._next is not None:
            tick = self._buffered.pop(self._next, None)
            if tick is not None:
                self._out.append(tick)
                self._next += 1
            elif self._next in self._skipped_ids:
                self._next = self._skipped_ids.present(self._next, 2**63)[0][1] + 1
            else:
                break
        if self._next != started:
            self._blocked_ns = now_ns

    def _skip_missing_ticks(self, now_ns: int, text: str) -> None:
        lowest = min(self._buffered)
        if self._next is not None:
            missing = self._skipped_ids.absent(self._next, lowest - 1)
            count = sum(last - first + 1 for first, last in missing)
            self._out.append(Skipped(self._topic, count, str(self._next), str(lowest - 1), text))
        self._next = lowest
        self._release_ready_ticks(now_ns)
