"""One running trigger: merges its sources' events, tracks its partial matches, fires and ends."""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Mapping
from typing import Protocol

import msgspec

from relay.patterns.values import CompiledPattern, NOfM, RepeatCondition, Source
from spark_jobs.triggers.engine.backlog import Backlog
from spark_jobs.triggers.engine.derived import NOfMState, RepeatState
from spark_jobs.triggers.engine.partials import Complete, PartialMatches, PartialState
from spark_jobs.triggers.engine.values import (
    EndReason,
    EventKind,
    MatcherOutput,
    MatcherRules,
    MatchItem,
    TriggerDefinition,
    TriggerEnd,
    TriggerMatch,
    match_id,
)

__all__ = ["SavedTriggerRun", "TriggerRun"]


class SavedTriggerRun(msgspec.Struct, omit_defaults=True):
    """The saved state of one trigger.

    Attributes:
        start_ns: the trigger ignores events before this time.
        fresh: maps the index of each newly added condition to whether it held at the last tick. The source still
            evaluates these conditions separately for this trigger.
        derived: the states of the N-of-M and repeat conditions, in the pattern's order.
        queue: a heap of the events, with their signal masks, that wait for the slowest of several sources.
        frontier_ns: all events before this time are evaluated. Used only by multi-source triggers.
        fired_ns: when the trigger last fired; None if it never has.
        skipped_ns: the time up to which events of a lagging source were skipped; None if none were.
    """

    trigger: TriggerDefinition
    start_ns: int
    fresh: dict[int, bool]
    partials: PartialState
    derived: list[NOfMState | RepeatState]
    queue: list[tuple[MatchItem, int]] = msgspec.field(default_factory=list)
    frontier_ns: int = 0
    fired_ns: int | None = None
    skipped_ns: int | None = None

    @classmethod
    def new(cls, trigger: TriggerDefinition, pattern: CompiledPattern, start_ns: int) -> SavedTriggerRun:
        """Return the initial state of a trigger."""
        derived: list[NOfMState | RepeatState] = []
        fresh: dict[int, bool] = {}
        for signal, condition in enumerate(pattern.conditions):
            if isinstance(condition, NOfM):
                derived.append(NOfMState([None] * len(condition.members)))
            elif isinstance(condition, RepeatCondition):
                derived.append(RepeatState())
            else:
                fresh[signal] = False
        return cls(trigger, start_ns, fresh, PartialState([[] for _ in range(len(pattern.stages) + 1)]), derived)


class SourceProgress(Protocol):
    """What a trigger can ask an event source about its progress and completeness."""

    def is_complete(self, from_ns: int, before_ns: int) -> bool:
        """Return whether every event in [from_ns, before_ns) has arrived."""

    @property
    def frontier_ns(self) -> int:
        """The time before which all events are evaluated."""

    def first_event_ns_between(self, after: MatchItem | int, before: MatchItem | int) -> int | None:
        """Return the time of the source's first event between two events or times, or None if there is none."""


class TriggerRun:
    """Matches one trigger against the events of its sources, and emits its matches and its end.

    Args:
        state: the trigger's saved state, which is modified in place.
        sources: the event sources that the pattern names.
        backlog: counts buffered hits.
    """

    def __init__(
        self,
        pattern: CompiledPattern,
        state: SavedTriggerRun,
        sources: Mapping[Source, SourceProgress],
        *,
        rules: MatcherRules,
        backlog: Backlog,
        partial_matches: Backlog,
        counts: Counter[str],
    ) -> None:
        self.pattern = pattern
        self.state = state
        self.trigger_id = state.trigger.trigger_id
        self.start_ns = state.start_ns
        self.fresh = state.fresh
        self.is_over = False
        self._sources = sources
        self._rules = rules
        self._counts = counts
        self._backlog = backlog
        self._partial_matches = partial_matches
        self._only_source = next(iter(sources.values())) if len(sources) == 1 else None
        self._derived = [
            (signal, condition)
            for signal, condition in enumerate(pattern.conditions)
            if isinstance(condition, NOfM | RepeatCondition)
        ]
        self.partials = PartialMatches(
            pattern, state.partials, partials_max=rules.partials_max, is_complete=self._is_complete, counts=counts
        )
        self.is_watching = False
        self._update_miss_subscription()

    @property
    def is_multi_source(self) -> bool:
        """Whether the trigger has several sources, so that its events are queued until the slowest catches up."""
        return self._only_source is None

    @property
    def buffered(self) -> int:
        """The number of queued events that wait for the slowest source."""
        return len(self.state.queue)

    @property
    def frontier_ns(self) -> int:
        """The time before which all of the trigger's events are evaluated. Kept only if it has several sources."""
        return self.state.frontier_ns

    @property
    def needs_watermarks(self) -> bool:
        """Whether the trigger needs every watermark: it has several sources, a final negation or an expiry."""
        return self._only_source is None or self.pattern.tail is not None or self.state.trigger.expires_ns != 0

    def on_event(self, item: MatchItem, mask: int, out: list[MatcherOutput]) -> None:
        """Process an event from a source. With several sources, queue it until the slowest has caught up."""
        if self.is_over or item.time_ns < self.start_ns:
            return
        if self._only_source is not None:
            self._process_event(item, mask, out)
        elif item.time_ns < self.state.frontier_ns:
            self._counts["left_behind"] += 1
            self.state.skipped_ns = max(self.state.skipped_ns or 0, item.time_ns)
        else:
            heapq.heappush(self.state.queue, (item, mask))
            self._backlog.update_size(self.trigger_id, out)
            if len(self.state.queue) > self._rules.queue_max:
                self._counts["forced"] += 1
                self.force(self.state.queue[0][0].time_ns + 1, out)

    def on_source_advanced(self, out: list[MatcherOutput]) -> None:
        """Process what was waiting for a source's watermark."""
        if self.is_over:
            return
        if self._only_source is not None:
            self._advance_time(self._only_source.frontier_ns, out)
            return
        reached = [source.frontier_ns for source in self._sources.values()]
        self._advance_to(max(min(reached), max(reached) - self._rules.hold_ns), out)

    def force(self, frontier_ns: int, out: list[MatcherOutput]) -> None:
        """Advance to a time without waiting for lagging sources."""
        if not self.is_over:
            self._advance_to(frontier_ns, out)

    def evict_half(self, out: list[MatcherOutput]) -> None:
        """Process the older half of the buffer without waiting for the sources; absences there stay unproven."""
        times = sorted(item.time_ns for item, _ in self.state.queue)
        with self.partials.skipping_events():
            self.force(times[len(times) // 2] + 1, out)
        self._partial_matches.update_size(self.trigger_id, out)
        self._update_miss_subscription()

    def _advance_to(self, frontier_ns: int, out: list[MatcherOutput]) -> None:
        state = self.state
        before: MatchItem | int = state.frontier_ns
        state.frontier_ns = max(state.frontier_ns, frontier_ns)
        while state.queue and state.queue[0][0].time_ns < state.frontier_ns and not self.is_over:
            item, mask = heapq.heappop(state.queue)
            self._process_first_miss(before, item, out)
            if not self.is_over:
                self._process_event(item, mask, out)
            before = item
        self._backlog.update_size(self.trigger_id, out)
        self._process_first_miss(before, state.frontier_ns, out)
        if not self.is_over:
            self._advance_time(state.frontier_ns, out)
        if self.pattern.is_strict and any(source.frontier_ns < state.frontier_ns for source in self._sources.values()):
            # Record that events were skipped: a lagging source's non-matching events were not seen, and any of them
            # could have broken a strict sequence.
            state.skipped_ns = state.frontier_ns - 1

    def _process_first_miss(self, after: MatchItem | int, before: MatchItem | int, out: list[MatcherOutput]) -> None:
        """Process the first non-matching event between two events or times. Only it can affect a strict sequence."""
        if not self.is_watching or self.is_over:
            return
        times = [source.first_event_ns_between(after, before) for source in self._sources.values()]
        first_ns = min((time_ns for time_ns in times if time_ns is not None), default=None)
        if first_ns is not None:
            self._process_event(MatchItem(first_ns, EventKind.TICK, "", 0), 0, out)

    def _process_event(self, item: MatchItem, mask: int, out: list[MatcherOutput]) -> None:
        self._advance_time(item.time_ns, out)
        expires_ns = self.state.trigger.expires_ns
        if self.is_over or (expires_ns and item.time_ns >= expires_ns):
            self._end(EndReason.EXPIRED, out)
            return
        for (signal, condition), derived_state in zip(self._derived, self.state.derived, strict=True):
            if derived_state.apply(condition, item, mask):  # type: ignore[arg-type]  # made for this condition
                mask |= 1 << signal
        self._emit_matches(self.partials.step(item, mask), out)
        self._partial_matches.update_size(self.trigger_id, out)
        self._update_miss_subscription()

    def _advance_time(self, time_ns: int, out: list[MatcherOutput]) -> None:
        """Advance to a time: fire the matches whose final window has ended, and end the trigger if it has expired."""
        expires_ns = self.state.trigger.expires_ns
        if self.pattern.tail is not None:
            self._emit_matches(self.partials.advance_time(time_ns, before_ns=expires_ns), out)
            self._partial_matches.update_size(self.trigger_id, out)
            self._update_miss_subscription()
        if expires_ns and time_ns >= expires_ns:
            self._end(EndReason.EXPIRED, out)

    def _emit_matches(self, done: list[Complete], out: list[MatcherOutput]) -> None:
        trigger = self.state.trigger
        for time_ns, matched in done:
            if self.is_over:
                return
            if self.state.fired_ns is not None and time_ns < self.state.fired_ns + trigger.cooldown_ns:
                self._counts["cooled_down"] += 1
                continue
            self.state.fired_ns = time_ns
            events = tuple(matched)
            out.append(TriggerMatch(trigger.trigger_id, time_ns, events, match_id(trigger.trigger_id, events)))
            if trigger.one_shot:
                self._end(EndReason.ONE_SHOT, out)

    def _end(self, reason: EndReason, out: list[MatcherOutput]) -> None:
        if not self.is_over:
            self.is_over = True
            out.append(TriggerEnd(self.trigger_id, reason))

    def _update_miss_subscription(self) -> None:
        """Update whether the trigger needs non-matching events, as it does while a strict sequence is in progress."""
        self.is_watching = self.pattern.is_strict and len(self.partials) > 0

    def _is_complete(self, source: Source, from_ns: int, before_ns: int) -> bool:
        skipped_ns = self.state.skipped_ns
        return (skipped_ns is None or skipped_ns < from_ns) and self._sources[source].is_complete(from_ns, before_ns)
