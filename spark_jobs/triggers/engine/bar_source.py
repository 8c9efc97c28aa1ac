"""Sorts one ticker's final bars of one period, and evaluates the conditions on them."""

from __future__ import annotations

import operator
from collections import Counter
from collections.abc import Callable, Mapping
from types import MappingProxyType

import msgspec

from relay.model.periods import SECOND_NS, origin_seconds
from relay.patterns.values import (
    EXACT_DECIMALS,
    RATIO_DECIMALS,
    BarSurge,
    BarTest,
    Condition,
    Field,
    Operator,
    Source,
)
from spark_jobs.triggers.engine.event_times import EventTimes
from spark_jobs.triggers.engine.listeners import Hits, SourceListener, SourceListeners
from spark_jobs.triggers.engine.reorder import EventReorderBuffer
from spark_jobs.triggers.engine.values import BarEvent, EventKind, MatcherOutput, MatcherRules, MatchItem

__all__ = ["BarEventSource", "BarState"]

_MULTIPLE: int = 10**RATIO_DECIMALS
_POWERS = tuple(10 ** (EXACT_DECIMALS - decimals) for decimals in range(EXACT_DECIMALS + 1))
_COMPARE: Mapping[Operator, Callable[[int, int], bool]] = MappingProxyType(
    {
        Operator.LESS: operator.lt,
        Operator.LESS_OR_EQUAL: operator.le,
        Operator.EQUAL: operator.eq,
        Operator.NOT_EQUAL: operator.ne,
        Operator.GREATER_OR_EQUAL: operator.ge,
        Operator.GREATER: operator.gt,
    }
)


class BarState(msgspec.Struct, omit_defaults=True):
    """The saved state of one ticker's bars.

    Attributes:
        buffer: the bars that wait for the watermark, to be evaluated in order of their start.
        count: the number of bars evaluated so far.
        volumes: end time and volume of the latest bars that had a volume, in units of 10^-EXACT_DECIMALS.
        trail: end times of the recent bars that multi-source triggers have not passed yet.
    """

    source: Source
    buffer: EventReorderBuffer[BarEvent] = msgspec.field(default_factory=EventReorderBuffer, name="intake")
    count: int = 0
    volumes: list[tuple[int, int]] = msgspec.field(default_factory=list)
    trail: list[int] = msgspec.field(default_factory=list)


class BarEventSource:
    """Evaluates all triggers' conditions on one ticker's bars of one period.

    Args:
        state: the source's saved state, which is modified in place.
    """

    def __init__(self, state: BarState, rules: MatcherRules, counts: Counter[str]) -> None:
        self.state = state
        self.listeners = SourceListeners()
        key = (EventKind.BAR, *state.source)
        self.event_times = EventTimes(state.trail, key, times_max=rules.event_times_max, counts=counts)
        self._rules = rules
        self._counts = counts
        self._conditions: list[tuple[SourceListener, int, BarTest | BarSurge]] = []
        self._average_max = 0

    def is_complete(self, from_ns: int, before_ns: int) -> bool:
        """Return whether every event in [from_ns, before_ns) has arrived."""
        return self.state.buffer.is_complete(from_ns, before_ns)

    def mark_missing(self, from_ns: int, to_ns: int) -> None:
        """Record that trades between two times are missing, and with them the bars that they belong to."""
        period = self.state.source.period_seconds
        period_ns = period * SECOND_NS
        origin_ns = origin_seconds(period) * SECOND_NS
        self.state.buffer.mark_missing(*(at - (at - origin_ns) % period_ns + period_ns for at in (from_ns, to_ns)))

    @property
    def frontier_ns(self) -> int:
        """The time before which all events are evaluated."""
        return self.state.buffer.frontier_ns

    def first_event_ns_between(self, after: MatchItem | int, before: MatchItem | int) -> int | None:
        """Return the end time of the first bar between two events or times, or None if there is none."""
        return self.event_times.first_event_ns_between(after, before, self.state.count)

    def add(self, listener: SourceListener, signal: int, leaf: Condition) -> None:
        """Start evaluating a condition."""
        if not isinstance(leaf, BarTest | BarSurge):
            raise ValueError(f"expected a condition on bars, got {leaf}")
        listener.fresh.pop(signal, None)
        self._conditions.append((listener, 1 << signal, leaf))
        if isinstance(leaf, BarSurge):
            self._average_max = max(self._average_max, leaf.count)

    def remove(self, listener: SourceListener, leaf: Condition) -> None:
        """Stop evaluating a condition."""
        self._conditions = [entry for entry in self._conditions if entry[0] is not listener or entry[2] != leaf]
        self._average_max = max(
            (leaf.count for _, _, leaf in self._conditions if isinstance(leaf, BarSurge)), default=0
        )
        if not self._average_max:
            self.state.volumes.clear()
        self.listeners.remove(listener)

    def buffer_event(self, bar: BarEvent, out: list[MatcherOutput]) -> None:
        """Buffer a bar until the watermark passes it."""
        if not (0 <= bar.price_decimals <= EXACT_DECIMALS and 0 <= bar.volume_decimals <= EXACT_DECIMALS):
            self._counts["unreadable"] += 1
            return
        buffer = self.state.buffer
        number = bar.start_ns // (bar.period_seconds * 10**9)
        if buffer.add(number, bar, _newer_revision, self._counts, from_ns=buffer.frontier_ns) > self._rules.waiting_max:
            self._counts["forced"] += 1
            buffer.force()
            self._evaluate_released(out)

    def advance(self, reached_ns: int, out: list[MatcherOutput]) -> None:
        """Advance the watermark and evaluate the bars that it releases."""
        if self.state.buffer.advance(reached_ns, self._rules.lateness_ns):
            self._evaluate_released(out)

    def resume(self) -> None:
        """Do nothing: after a restore, bar conditions have no derived values to recompute."""

    def _evaluate_released(self, out: list[MatcherOutput]) -> None:
        for bar in self.state.buffer.release(self._rules):
            self._evaluate(bar, out)
        self.listeners.on_source_advanced(out)
        self.event_times.trim()

    def _evaluate(self, bar: BarEvent, out: list[MatcherOutput]) -> None:
        self.state.count += 1
        values = _bar_field_values(bar)
        hits: Hits = {}
        for listener, mask, leaf in self._conditions:
            if isinstance(leaf, BarTest):
                holds = all(_is_comparison_true(values, c.left, c.operator, c.right) for c in leaf.comparisons)
            else:
                holds = self._is_surge(values[Field.VOLUME], leaf, listener.start_ns)
            if holds:
                hits[listener] = hits.get(listener, 0) | mask
        volume = values[Field.VOLUME]
        if volume is not None and self._average_max:
            volumes = self.state.volumes
            volumes.append((bar.time_ns, volume))
            del volumes[: -self._average_max]
        self.event_times.append(bar.time_ns, out)
        if hits or self.listeners.needs_unmatched_events():
            item = MatchItem(
                bar.time_ns,
                EventKind.BAR,
                bar.ticker,
                bar.period_seconds,
                bar.close,
                bar.price_decimals,
                bar.volume,
                bar.volume_decimals,
                self.state.count,
            )
            self.listeners.deliver_hits(item, hits, out)
            self.listeners.deliver_misses(item, hits, out)

    def _is_surge(self, volume: int | None, leaf: BarSurge, start_ns: int) -> bool:
        """Return whether a volume exceeds a multiple of the mean of the preceding bars; False if there are too few."""
        volumes = self.state.volumes
        if volume is None or len(volumes) < leaf.count or volumes[-leaf.count][0] < start_ns:
            return False
        return volume * leaf.count * _MULTIPLE > leaf.multiple * sum(v for _, v in volumes[-leaf.count :])


def _bar_field_values(bar: BarEvent) -> tuple[int | None, ...]:
    """Return a bar's numbers by field, in units of 10^-EXACT_DECIMALS."""
    power = _POWERS[bar.price_decimals]
    return (
        bar.open * power,
        bar.high * power,
        bar.low * power,
        bar.close * power,
        None if bar.volume is None else bar.volume * _POWERS[bar.volume_decimals],
        None if bar.trades is None else bar.trades * _POWERS[0],
    )


def _is_comparison_true(values: tuple[int | None, ...], left: Field, how: Operator, right: int | Field) -> bool:
    first = values[left]
    second = values[right] if isinstance(right, Field) else right
    return first is not None and second is not None and bool(_COMPARE[how](first, second))


def _newer_revision(buffered: BarEvent, bar: BarEvent) -> BarEvent:
    return bar if bar.revision > buffered.revision else buffered
