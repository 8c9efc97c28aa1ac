"""The partial matches of one trigger, and how each event advances them through the pattern's stages.

::

    place k         waits for stage k; all in it see the same events, so they leave it together, the oldest first
    place n         (n stages) waits for the negations at the end

A partial match never overtakes an older one. So the partial matches that wait for one stage are sorted by start time,
and their time windows end in that order too.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import msgspec

from relay.patterns.values import CompiledPattern, Source, Stage, TrailingNegation
from spark_jobs.triggers.engine.values import MatchedStep, MatcherOutput, MatchItem

__all__ = ["Complete", "Partial", "PartialMatches", "PartialState"]

Complete = tuple[int, list[MatchedStep]]
"""When a match was completed, and its events."""
IsComplete = Callable[[Source, int, int], bool]
"""Returns whether every event of a source in a half-open time range has arrived."""


class Partial(msgspec.Struct, omit_defaults=True):
    """A partial match.

    Attributes:
        entered: the trigger's event count when the last of the matched events arrived.
    """

    matched: list[MatchedStep]
    entered: int


class PartialState(msgspec.Struct, omit_defaults=True):
    """A trigger's partial matches, grouped by the stage that they wait for, and the number of events it has seen."""

    places: list[list[Partial]]
    seen: int = 0


class PartialMatches:
    """Advances one trigger's partial matches through the stages of its pattern.

    Args:
        state: the trigger's saved partial matches, which are modified in place.
        partials_max: the most partial matches. Beyond that, the oldest is dropped and counted.
        is_complete: returns whether every event of a source in a time range has arrived.
    """

    def __init__(
        self,
        pattern: CompiledPattern,
        state: PartialState,
        *,
        partials_max: int,
        is_complete: IsComplete,
        counts: Counter[str],
    ) -> None:
        self.state = state
        self._stages = pattern.stages
        self._tail = pattern.tail
        self._pattern = pattern
        self._last = len(pattern.stages)
        self._partials_max = partials_max
        self._is_complete = is_complete
        self._counts = counts
        self._has_negation = self._tail is not None or any(stage.absent for stage in self._stages)
        self._is_skipping = False

    def __len__(self) -> int:
        return sum(map(len, self.state.places))

    def step(self, item: MatchItem, mask: int) -> list[Complete]:
        """Apply an event, and return the matches that it completes, ordered by their start."""
        self.state.seen += 1
        self._drop_overdue(item.time_ns)
        done: list[Complete] = []
        if self._tail is not None:
            self._apply_final_negations(self._tail, item, mask, done)
        for place in range(self._last - 1, 0, -1):
            if self.state.places[place]:
                self._advance_stage(place, item, mask, done)
        if mask & self._stages[0].signals:
            self._enter_stage(1, [MatchedStep(self._stages[0].step, item)], done, item)
        return self._without_overlaps(done)

    def advance_time(self, time_ns: int, *, before_ns: int = 0) -> list[Complete]:
        """Return, in order, the matches whose final negation window has ended by a time.

        Args:
            time_ns: the time before which all events have been evaluated.
            before_ns: matches that complete at or after this time are not returned; 0 for no limit.
        """
        tail = self._tail
        if tail is None or not tail.not_between:
            return []
        done: list[Complete] = []
        # Fetch the list again in each iteration, because a completed match may remove others from it.
        while waiting := self.state.places[self._last]:
            end_ns = self._end_ns(tail, waiting[0])
            if end_ns is None or end_ns > time_ns or (before_ns and end_ns >= before_ns):
                break
            partial = waiting.pop(0)
            if self._is_absence_proved(tail.absent, partial, end_ns):
                done += self._without_overlaps([(end_ns, partial.matched)])
        return done

    @property
    def buffered(self) -> int:
        """The number of partial matches."""
        return len(self)

    def evict_half(self, out: list[MatcherOutput]) -> None:  # noqa: ARG002
        """Drop the older half of the partial matches."""
        for _ in range((len(self) + 1) // 2):
            self._drop_oldest()

    @contextmanager
    def skipping_events(self) -> Iterator[None]:
        """Enclose code that skips events, so that the absence of an event cannot be proved.

        No negation matches inside the block. If the pattern has one, its partial matches are dropped afterwards.
        """
        self._is_skipping = True
        yield
        self._is_skipping = False
        if self._has_negation:
            self._counts["unsure"] += len(self)
            self.state.places[:] = [[] for _ in self.state.places]

    def _advance_stage(self, place: int, item: MatchItem, mask: int, done: list[Complete]) -> None:
        places = self.state.places
        stage = self._stages[place]
        moving = places[place]
        is_hit = bool(mask & stage.signals)
        if mask & stage.not_next:
            moving = places[place] = [p for p in moving if p.entered != self.state.seen - 1]
        if is_hit or stage.is_next or mask & stage.not_between:
            places[place] = []
        if is_hit:
            for partial in moving:
                if self._is_absence_proved(stage.absent, partial, item.time_ns + 1):
                    self._enter_stage(place + 1, [*partial.matched, MatchedStep(stage.step, item)], done, item)

    def _enter_stage(self, place: int, matched: list[MatchedStep], done: list[Complete], item: MatchItem) -> None:
        if place == self._last and self._tail is None:
            done.append((item.time_ns, matched))
            return
        self.state.places[place].append(Partial(matched, self.state.seen))
        if len(self) > self._partials_max:
            self._drop_oldest()

    def _drop_oldest(self) -> None:
        self._counts["partials_overflow"] += 1
        next(waiting for waiting in reversed(self.state.places) if waiting).pop(0)

    def _apply_final_negations(self, tail: TrailingNegation, item: MatchItem, mask: int, done: list[Complete]) -> None:
        waiting = self.state.places[self._last]
        if mask & tail.not_next:
            waiting = [p for p in waiting if p.entered != self.state.seen - 1]
        if mask & tail.not_between:
            waiting = []
        if not tail.not_between:
            done += [
                (item.time_ns, p.matched) for p in waiting if self._is_absence_proved(tail.absent, p, item.time_ns + 1)
            ]
            waiting = []
        self.state.places[self._last] = waiting

    def _drop_overdue(self, time_ns: int) -> None:
        for place in range(1, self._last):
            waiting = self.state.places[place]
            stage = self._stages[place]
            while waiting and self._is_overdue(stage, waiting[0], time_ns):
                waiting.pop(0)
        if self._tail is not None and not self._tail.not_between:
            waiting = self.state.places[self._last]
            while waiting and _is_deadline_reached(self._end_ns(self._tail, waiting[0]), time_ns):
                waiting.pop(0)

    def _is_overdue(self, stage: Stage, partial: Partial, time_ns: int) -> bool:
        return _is_deadline_reached(self._window_deadline_ns(partial, stage.within_ns), time_ns)

    def _end_ns(self, tail: TrailingNegation, partial: Partial) -> int | None:
        return self._window_deadline_ns(partial, tail.within_ns)

    def _window_deadline_ns(self, partial: Partial, step_ns: int) -> int | None:
        """Return when the earlier of two windows ends: the pattern's and a step's."""
        limits = []
        if self._pattern.within_ns:
            limits.append(partial.matched[0].item.time_ns + self._pattern.within_ns)
        if step_ns:
            limits.append(partial.matched[-1].item.time_ns + step_ns)
        return min(limits, default=None)

    def _is_absence_proved(self, absent: tuple[Source, ...], partial: Partial, time_ns: int) -> bool:
        """Return whether the sources were seen completely from a partial match's last event up to a time."""
        from_ns = partial.matched[-1].item.time_ns
        if not (absent and self._is_skipping) and all(self._is_complete(source, from_ns, time_ns) for source in absent):
            return True
        self._counts["unsure"] += 1
        return False

    def _without_overlaps(self, done: list[Complete]) -> list[Complete]:
        """Apply "skip past last": drop the matches and partial matches that overlap a completed match."""
        if not self._pattern.skips_past_last or not done:
            return done
        kept: list[Complete] = []
        past: MatchItem | None = None
        for complete in done:
            if past is None or complete[1][0].item > past:
                kept.append(complete)
                past = complete[1][-1].item
        if past is not None:
            places = self.state.places
            places[:] = [[p for p in waiting if p.matched[0].item > past] for waiting in places]
        return kept


def _is_deadline_reached(limit_ns: int | None, time_ns: int) -> bool:
    return limit_ns is not None and limit_ns <= time_ns
