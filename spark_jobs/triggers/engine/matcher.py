"""The triggers of one shard: events and watermarks in, matches out."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping

from relay.patterns.values import CompiledPattern, NOfM, RepeatCondition, Source
from spark_jobs.triggers.engine.backlog import Backlog
from spark_jobs.triggers.engine.bar_source import BarEventSource, BarState
from spark_jobs.triggers.engine.run import SavedTriggerRun, TriggerRun
from spark_jobs.triggers.engine.state import MatcherState, compile_trigger, decode_state, encode_state
from spark_jobs.triggers.engine.tick_source import TickEventSource, TickState
from spark_jobs.triggers.engine.values import (
    BarEvent,
    EndReason,
    Event,
    MatcherOutput,
    MatcherRules,
    SourceWatermark,
    TickEvent,
    TriggerDefinition,
    TriggerEnd,
)

__all__ = ["Matcher"]


class Matcher:
    """Matches triggers against events, regardless of their arrival order and batching.

    Every call takes the log's next record and returns its outputs. A watermark closes the time before it, so all ticks
    and bars of that time must be passed in first.

    Specified in proto/spec/0009. A tick that crosses nothing costs two binary searches, however many triggers there
    are.
    """

    def __init__(self, rules: MatcherRules | None = None) -> None:
        self.counts: Counter[str] = Counter()
        """Counters, such as of late or duplicate events, by name. They are not part of the saved state."""
        self._rules = rules or MatcherRules()
        self._sources: dict[Source, TickEventSource | BarEventSource] = {}
        self._periods: dict[str, dict[int, TickEventSource | BarEventSource]] = {}
        self._triggers_by_source: dict[Source, set[str]] = {}
        self._runs: dict[str, TriggerRun] = {}
        self._ended: dict[str, EndReason] = {}
        self._backlog = Backlog(self._rules.buffered_max, "buffer_overflow", self.counts)
        self._partial_matches = Backlog(self._rules.all_partials_max, "all_partials_overflow", self.counts)

    def __len__(self) -> int:
        return len(self._runs)

    @property
    def triggers(self) -> Mapping[str, TriggerDefinition]:
        """The active triggers, by id."""
        return {trigger_id: run.state.trigger for trigger_id, run in self._runs.items()}

    @property
    def ended(self) -> Mapping[str, EndReason]:
        """Triggers that are over and were not removed yet, oldest first."""
        return self._ended

    @property
    def sources(self) -> frozenset[Source]:
        """The sources that triggers name; other events are ignored."""
        return frozenset(self._sources)

    @property
    def buffered(self) -> int:
        """The number of events that multi-source triggers have queued while waiting for their slowest source."""
        return self._backlog.buffered

    @property
    def partial_matches(self) -> int:
        """The number of partial matches."""
        return self._partial_matches.buffered

    def add(self, trigger: TriggerDefinition) -> bool:
        """Start matching a trigger. A known trigger keeps its state, unless its definition has changed.

        Returns:
            Whether the trigger is active; False if it has already ended.

        Raises:
            PatternError: the trigger's pattern is invalid.
        """
        trigger_id = trigger.trigger_id
        if trigger_id in self._ended:
            return False
        known = self._runs.get(trigger_id)
        if known is not None and known.state.trigger._replace(since_ns=0) == trigger._replace(since_ns=0):
            return True
        pattern = compile_trigger(trigger)
        self.remove(trigger_id)
        sources = {source: self._get_or_create_source(source) for source in pattern.sources}
        start_ns = max(trigger.since_ns, *(source.frontier_ns for source in sources.values()))
        self._start_trigger_run(pattern, SavedTriggerRun.new(trigger, pattern, start_ns))
        return True

    def remove(self, trigger_id: str) -> bool:
        """Stop matching a trigger, or forget that it has ended; return whether it was known."""
        was_ended = self._ended.pop(trigger_id, None) is not None
        run = self._runs.pop(trigger_id, None)
        if run is None:
            return was_ended
        for condition in run.pattern.conditions:
            if not isinstance(condition, NOfM | RepeatCondition):
                self._sources[condition.source].remove(run, condition)
        self._backlog.remove(trigger_id)
        self._partial_matches.remove(trigger_id)
        for source in run.pattern.sources:
            self._sources[source].event_times.remove(run)
            self._triggers_by_source[source].discard(trigger_id)
            if not self._triggers_by_source[source]:
                del (
                    self._triggers_by_source[source],
                    self._sources[source],
                    self._periods[source.ticker][source.period_seconds],
                )
                if not self._periods[source.ticker]:
                    del self._periods[source.ticker]
        return True

    def on_tick(self, tick: TickEvent, *, fills_gap: bool = False) -> list[MatcherOutput]:
        """Process a trade and return the resulting outputs. ``fills_gap`` is set if it may belong to a gap's fill."""
        out: list[MatcherOutput] = []
        source = self._sources.get(Source(tick.ticker, 0))
        if isinstance(source, TickEventSource):
            source.buffer_event(tick, out, fills_gap=fills_gap)
            if out:
                self._remove_ended(out)
        return out

    def on_bar(self, bar: BarEvent) -> list[MatcherOutput]:
        """Process a final bar and return the resulting outputs."""
        out: list[MatcherOutput] = []
        source = self._sources.get(Source(bar.ticker, bar.period_seconds))
        if isinstance(source, BarEventSource):
            source.buffer_event(bar, out)
            if out:
                self._remove_ended(out)
        return out

    def on_watermark(self, watermark: SourceWatermark) -> list[MatcherOutput]:
        """Advance a ticker's watermark."""
        out: list[MatcherOutput] = []
        for period_seconds, source in sorted(self._periods.get(watermark.ticker, {}).items()):
            if watermark.period_seconds is None or watermark.period_seconds == period_seconds:
                source.advance(watermark.reached_ns, out)
        if out:
            self._remove_ended(out)
        return out

    def mark_missing(self, ticker: str, from_ns: int, to_ns: int) -> None:
        """Record that a ticker's trades may be missing between two times, inclusive.

        Conditions on the absence of events cannot match in that time.
        """
        for source in self._periods.get(ticker, {}).values():
            source.mark_missing(from_ns, to_ns)

    def feed(self, events: Iterable[Event]) -> list[MatcherOutput]:
        """Process ticks, bars and watermarks in the given order, and return all outputs."""
        out: list[MatcherOutput] = []
        for event in events:
            if isinstance(event, TickEvent):
                out += self.on_tick(event)
            elif isinstance(event, BarEvent):
                out += self.on_bar(event)
            else:
                out += self.on_watermark(event)
        return out

    def encode(self) -> bytes:
        """Return the state as bytes; see :mod:`spark_jobs.triggers.engine.state`."""
        sources = self._sources.values()
        return encode_state(
            MatcherState(
                ticks=[source.state for source in sources if isinstance(source, TickEventSource)],
                bars=[source.state for source in sources if isinstance(source, BarEventSource)],
                runs=[run.state for run in self._runs.values()],
                ended=list(self._ended.items()),
            )
        )

    @classmethod
    def decode(cls, data: bytes, rules: MatcherRules | None = None) -> Matcher:
        """Restore an encoded matcher; its counters start at zero.

        Raises:
            StateError: the bytes are cut short, damaged, of another version, or inconsistent.
        """
        state, patterns = decode_state(data)
        matcher = cls(rules)
        for ticks in state.ticks:
            matcher._add_source(Source(ticks.ticker, 0), TickEventSource(ticks, matcher._rules, matcher.counts))
        for bars in state.bars:
            matcher._add_source(bars.source, BarEventSource(bars, matcher._rules, matcher.counts))
        for run, pattern in zip(state.runs, patterns, strict=True):
            matcher._start_trigger_run(pattern, run)
        for source in matcher._sources.values():
            source.resume()
        matcher._ended.update(state.ended)
        return matcher

    def _start_trigger_run(self, pattern: CompiledPattern, state: SavedTriggerRun) -> None:
        sources = {source: self._sources[source] for source in pattern.sources}
        run = TriggerRun(
            pattern,
            state,
            sources,
            rules=self._rules,
            backlog=self._backlog,
            partial_matches=self._partial_matches,
            counts=self.counts,
        )
        self._runs[run.trigger_id] = run
        for signal, condition in enumerate(pattern.conditions):
            if not isinstance(condition, NOfM | RepeatCondition):
                sources[condition.source].add(run, signal, condition)
        for source, driver in sources.items():
            self._triggers_by_source.setdefault(source, set()).add(run.trigger_id)
            driver.listeners.add(
                run, is_strict=pattern.is_strict and not run.is_multi_source, needs_watermarks=run.needs_watermarks
            )
            if run.is_multi_source and pattern.is_strict:
                driver.event_times.add(run)
        if run.is_multi_source:
            self._backlog.add(run.trigger_id, run)
        self._partial_matches.add(run.trigger_id, run.partials)

    def _get_or_create_source(self, source: Source) -> TickEventSource | BarEventSource:
        known = self._sources.get(source)
        if known is not None:
            return known
        made: TickEventSource | BarEventSource
        if source.period_seconds:
            made = BarEventSource(BarState(source), self._rules, self.counts)
        else:
            made = TickEventSource(TickState(source.ticker), self._rules, self.counts)
        self._add_source(source, made)
        return made

    def _add_source(self, source: Source, driver: TickEventSource | BarEventSource) -> None:
        self._sources[source] = driver
        self._periods.setdefault(source.ticker, {})[source.period_seconds] = driver

    def _remove_ended(self, out: list[MatcherOutput]) -> None:
        """Remove the triggers that have ended, and remember their ids."""
        for outcome in out:
            if isinstance(outcome, TriggerEnd):
                self.remove(outcome.trigger_id)
                self._ended[outcome.trigger_id] = outcome.reason
        while len(self._ended) > self._rules.ended_max:
            del self._ended[next(iter(self._ended))]
