"""The triggers of one shard: events and watermarks in, matches out."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping

from relay.patterns.values import CompiledPattern, NOfM, Repeat, Source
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
        """What happened since the start of the process, by name."""
        self._rules = rules or MatcherRules()
        self._sources: dict[Source, TickEventSource | BarEventSource] = {}
        self._periods: dict[str, dict[int, TickEventSource | BarEventSource]] = {}
        self._users: dict[Source, set[str]] = {}
        self._runs: dict[str, TriggerRun] = {}
        self._ended: dict[str, EndReason] = {}
        self._backlog = Backlog(self._rules.buffered_max, "buffer_overflow", self.counts)
        self._partial_matches = Backlog(self._rules.all_partials_max, "all_partials_overflow", self.counts)

    def __len__(self) -> int:
        return len(self._runs)

    @property
    def triggers(self) -> Mapping[str, TriggerDefinition]:
        """Triggers that are matched, by id."""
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
        """How many hits triggers of several sources hold back."""
        return self._backlog.buffered

    @property
    def partial_matches(self) -> int:
        """The number of partial matches."""
        return self._partial_matches.buffered

    def add(self, trigger: TriggerDefinition) -> bool:
        """Start matching a trigger. A known trigger keeps its state, unless its definition has changed.

        Returns:
            Whether it is matched; False when it is over.

        Raises:
            PatternError: its pattern is wrong.
        """
        trigger_id = trigger.trigger_id
        if trigger_id in self._ended:
            return False
        known = self._runs.get(trigger_id)
        if known is not None and known.state.trigger._replace(since_ns=0) == trigger._replace(since_ns=0):
            return True
        pattern = compile_trigger(trigger)
        self.remove(trigger_id)
        sources = {source: self._source_of(source) for source in pattern.sources}
        start_ns = max(trigger.since_ns, *(source.frontier_ns for source in sources.values()))
        self._start(pattern, SavedTriggerRun.new(trigger, pattern, start_ns))
        return True

    def remove(self, trigger_id: str) -> bool:
        """Stop matching a trigger, or forget that it has ended; return whether it was known."""
        was_ended = self._ended.pop(trigger_id, None) is not None
        run = self._runs.pop(trigger_id, None)
        if run is None:
            return was_ended
        for condition in run.pattern.conditions:
            if not isinstance(condition, NOfM | Repeat):
                self._sources[condition.source].remove(run, condition)
        self._backlog.remove(trigger_id)
        self._partial_matches.remove(trigger_id)
        for source in run.pattern.sources:
            self._sources[source].trail.remove(run)
            self._users[source].discard(trigger_id)
            if not self._users[source]:
                del self._users[source], self._sources[source], self._periods[source.ticker][source.period_seconds]
                if not self._periods[source.ticker]:
                    del self._periods[source.ticker]
        return True

    def on_tick(self, tick: TickEvent, *, is_awaited: bool = False) -> list[MatcherOutput]:
        """Take a trade; an awaited one fills a gap."""
        out: list[MatcherOutput] = []
        source = self._sources.get(Source(tick.ticker, 0))
        if isinstance(source, TickEventSource):
            source.take(tick, out, is_awaited=is_awaited)
            if out:
                self._retire(out)
        return out

    def on_bar(self, bar: BarEvent) -> list[MatcherOutput]:
        """Take a final bar."""
        out: list[MatcherOutput] = []
        source = self._sources.get(Source(bar.ticker, bar.period_seconds))
        if isinstance(source, BarEventSource):
            source.take(bar, out)
            if out:
                self._retire(out)
        return out

    def on_watermark(self, watermark: SourceWatermark) -> list[MatcherOutput]:
        """Advance a ticker's watermark."""
        out: list[MatcherOutput] = []
        for period_seconds, source in sorted(self._periods.get(watermark.ticker, {}).items()):
            if watermark.period_seconds is None or watermark.period_seconds == period_seconds:
                source.advance(watermark.reached_ns, out)
        if out:
            self._retire(out)
        return out

    def lose(self, ticker: str, from_ns: int, to_ns: int) -> None:
        """Record that a ticker's trades may be missing between two times, inclusive. No absence matches there."""
        for source in self._periods.get(ticker, {}).values():
            source.lose(from_ns, to_ns)

    def feed(self, events: Iterable[Event]) -> list[MatcherOutput]:
        """Take events one after another."""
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
            matcher._put(Source(ticks.ticker, 0), TickEventSource(ticks, matcher._rules, matcher.counts))
        for bars in state.bars:
            matcher._put(bars.source, BarEventSource(bars, matcher._rules, matcher.counts))
        for run, pattern in zip(state.runs, patterns, strict=True):
            matcher._start(pattern, run)
        for source in matcher._sources.values():
            source.resume()
        matcher._ended.update(state.ended)
        return matcher

    def _start(self, pattern: CompiledPattern, state: SavedTriggerRun) -> None:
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
            if not isinstance(condition, NOfM | Repeat):
                sources[condition.source].add(run, signal, condition)
        for source, driver in sources.items():
            self._users.setdefault(source, set()).add(run.trigger_id)
            driver.listeners.add(run, is_strict=pattern.is_strict and not run.is_waiting, is_timed=run.is_timed)
            if run.is_waiting and pattern.is_strict:
                driver.trail.add(run)
        if run.is_waiting:
            self._backlog.add(run.trigger_id, run)
        self._partial_matches.add(run.trigger_id, run.partials)

    def _source_of(self, source: Source) -> TickEventSource | BarEventSource:
        known = self._sources.get(source)
        if known is not None:
            return known
        made: TickEventSource | BarEventSource
        if source.period_seconds:
            made = BarEventSource(BarState(source), self._rules, self.counts)
        else:
            made = TickEventSource(TickState(source.ticker), self._rules, self.counts)
        self._put(source, made)
        return made

    def _put(self, source: Source, driver: TickEventSource | BarEventSource) -> None:
        self._sources[source] = driver
        self._periods.setdefault(source.ticker, {})[source.period_seconds] = driver

    def _retire(self, out: list[MatcherOutput]) -> None:
        """Remove the triggers that have ended, and remember their ids."""
        for outcome in out:
            if isinstance(outcome, TriggerEnd):
                self.remove(outcome.trigger_id)
                self._ended[outcome.trigger_id] = outcome.reason
        while len(self._ended) > self._rules.ended_max:
            del self._ended[next(iter(self._ended))]
