"""Sorts one ticker's ticks, evaluates all conditions on them together, and delivers the hits to the triggers."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import msgspec

from relay.model.overlapping_trades import OverlappingTrades
from relay.patterns.series import SERIES, split_series
from relay.patterns.values import (
    EXACT_DECIMALS,
    Condition,
    Direction,
    LevelCrossing,
    PriceMove,
    Reference,
    Silence,
    TickSurge,
)
from spark_jobs.triggers.engine.event_times import EventTimes
from spark_jobs.triggers.engine.levels import CrossIndex, RatioSeries, create_ratio_series
from spark_jobs.triggers.engine.listeners import Hits, SourceListener, SourceListeners
from spark_jobs.triggers.engine.reorder import EventReorderBuffer
from spark_jobs.triggers.engine.silences import SilenceTimers
from spark_jobs.triggers.engine.values import (
    RESTART_AMOUNT,
    EventKind,
    MatcherOutput,
    MatcherRules,
    MatchItem,
    TickEvent,
)
from spark_jobs.triggers.engine.windows import Lookback, TickWindow

__all__ = ["TickEventSource", "TickState"]

_POWERS = tuple(10 ** (EXACT_DECIMALS - decimals) for decimals in range(EXACT_DECIMALS + 1))


class TickState(msgspec.Struct, omit_defaults=True):
    """The saved state of one ticker's ticks.

    Attributes:
        buffer: the ticks that wait for the watermark, to be evaluated in order.
        count: the number of ticks evaluated so far.
        last_ns: the time of the last evaluated tick.
        price, price_before: the last price and the last that differed from it, in units of 10^-EXACT_DECIMALS.
        window: the recent prices and amounts that move and surge conditions need.
        trail: times of the recent ticks that multi-source triggers have not passed yet.
        last_number: for a series such as the mid price, the number of the last evaluated value.
    """

    ticker: str
    buffer: EventReorderBuffer[TickEvent] = msgspec.field(default_factory=EventReorderBuffer, name="intake")
    count: int = 0
    last_ns: int = 0
    price: int | None = None
    price_before: int | None = None
    window: TickWindow = msgspec.field(default_factory=TickWindow)
    trail: list[int] = msgspec.field(default_factory=list)
    last_number: int = 0
    rivals: OverlappingTrades = msgspec.field(default_factory=OverlappingTrades)


class TickEventSource:
    """Evaluates all triggers' conditions on one ticker's ticks.

    Args:
        state: the source's saved state, which is modified in place.
    """

    def __init__(self, state: TickState, rules: MatcherRules, counts: Counter[str]) -> None:
        self.state = state
        self.listeners = SourceListeners()
        self.event_times = EventTimes(
            state.trail, (EventKind.TICK, state.ticker), times_max=rules.event_times_max, counts=counts
        )
        self._rules = rules
        self._counts = counts
        self._crosses = CrossIndex()
        self._new_crosses: list[tuple[SourceListener, int, LevelCrossing]] = []
        self._series: dict[PriceMove | TickSurge, RatioSeries] = {}
        self._new_ratios: list[tuple[SourceListener, int, int, RatioSeries]] = []
        self._silences = SilenceTimers()
        self._reach = Lookback()
        series = split_series(state.ticker)[1]
        self._is_trades = not series
        self._forgets_at_gaps = series in SERIES and not SERIES[series].is_slow

    def is_complete(self, from_ns: int, before_ns: int) -> bool:
        """Return whether every event in [from_ns, before_ns) has arrived."""
        return self.state.buffer.is_complete(from_ns, before_ns)

    def mark_missing(self, from_ns: int, to_ns: int) -> None:
        """Record that trades between two times are missing."""
        self.state.buffer.mark_missing(from_ns, to_ns)

    @property
    def frontier_ns(self) -> int:
        """The time before which all events are evaluated."""
        return self.state.buffer.frontier_ns

    def first_event_ns_between(self, after: MatchItem | int, before: MatchItem | int) -> int | None:
        """Return the time of the first tick between two events or times, or None if there is none."""
        return self.event_times.first_event_ns_between(after, before, self.state.count)

    def add(self, listener: SourceListener, signal: int, leaf: Condition) -> None:
        """Start evaluating a condition. It is evaluated separately while its signal is in ``listener.fresh``."""
        mask = 1 << signal
        is_fresh = signal in listener.fresh
        match leaf:
            case LevelCrossing():
                if is_fresh:
                    self._new_crosses.append((listener, signal, leaf))
                else:
                    self._crosses.add(leaf.level, (listener, mask, leaf.direction))
            case Silence():
                self._silences.add(listener, mask, leaf.duration_ns)
            case PriceMove() | TickSurge():
                series = self._series_for(leaf)
                level = _threshold_level(leaf)
                if is_fresh:
                    self._new_ratios.append((listener, signal, level, series))
                else:
                    series.add(level, (listener, mask, Direction.EITHER))
            case _:
                raise ValueError(f"expected a condition on ticks, got {leaf}")

    def remove(self, listener: SourceListener, leaf: Condition) -> None:
        """Stop evaluating a condition."""
        match leaf:
            case LevelCrossing():
                self._crosses.remove(leaf.level, listener)
                self._new_crosses = [new for new in self._new_crosses if new[0] is not listener]
            case Silence():
                self._silences.remove(listener)
            case PriceMove() | TickSurge():
                series = self._series_for(leaf)
                series.remove(_threshold_level(leaf), listener)
                self._new_ratios = [new for new in self._new_ratios if new[0] is not listener]
                self._drop_unused_series()
            case _:
                raise ValueError(f"expected a condition on ticks, got {leaf}")
        self.listeners.remove(listener)

    def buffer_event(self, tick: TickEvent, out: list[MatcherOutput], *, fills_gap: bool = False) -> None:
        """Buffer a tick until the watermark passes it.

        Args:
            fills_gap: accept the tick even before the frontier, unless a later one was evaluated. A gap may begin
                before the frontier, because the watermark of a quiet ticker runs ahead of its last trade.
        """
        if not (0 <= tick.price_decimals <= EXACT_DECIMALS and 0 <= tick.amount_decimals <= EXACT_DECIMALS):
            self._counts["unreadable"] += 1
            return
        if self._is_trades and not self.state.rivals.accept(tick.number, tick.time_ns):
            self._counts["repeats"] += 1
            return
        buffer = self.state.buffer
        from_ns = min(buffer.frontier_ns, self.state.last_ns) if fills_gap else buffer.frontier_ns
        if buffer.add(tick.number, tick, min, self._counts, from_ns=from_ns) > self._rules.waiting_max:
            self._counts["forced"] += 1
            checked_ns = buffer.frontier_ns
            buffer.force()
            self._evaluate_released(checked_ns, out)

    def advance(self, reached_ns: int, out: list[MatcherOutput]) -> None:
        """Advance the watermark and evaluate the ticks that it releases."""
        buffer = self.state.buffer
        checked_ns = buffer.frontier_ns
        if buffer.advance(reached_ns, self._rules.lateness_ns):
            self._evaluate_released(checked_ns, out)

    def resume(self) -> None:
        """Recompute the values of the ratio series, once all conditions of a restored state have been added."""
        state = self.state
        if state.price is not None:
            for series in self._series.values():
                series.value = series.at(state.window, state.last_ns, state.price, 0)

    def _evaluate_released(self, checked_ns: int, out: list[MatcherOutput]) -> None:
        """Evaluate up to the frontier; silences that ended before ``checked_ns`` were already emitted."""
        for tick in self.state.buffer.release(self._rules):
            if self._silences:
                self._emit_silences(checked_ns, tick.time_ns, out)
            self._evaluate(tick, out)
        if self._silences:
            self._emit_silences(checked_ns, self.frontier_ns - 1, out)
        self.listeners.on_source_advanced(out)
        self.event_times.trim()

    def _emit_silences(self, checked_ns: int, until_ns: int, out: list[MatcherOutput]) -> None:
        state = self.state
        unseen = self.state.buffer.unseen
        for due_ns, duration_ns, hits in self._silences.ended(state.last_ns, checked_ns, until_ns, unseen):
            if due_ns >= state.buffer.watermark_ns:
                # The silence is not proven, because the watermark has not passed its end.
                self._counts["unsure"] += len(hits)
            else:
                self.listeners.deliver_hits(MatchItem(due_ns, EventKind.SILENCE, state.ticker, duration_ns), hits, out)

    def _evaluate(self, tick: TickEvent, out: list[MatcherOutput]) -> None:
        state = self.state
        price = tick.price * _POWERS[tick.price_decimals]
        hits: Hits = {}
        state.count += 1
        if self._forgets_at_gaps:
            if tick.number != state.last_number + 1:
                # Forget the previous value after a gap, because it is unknown which levels were crossed in between.
                state.price = state.price_before = None
            state.last_number = tick.number
        elif not self._is_trades and tick.amount == RESTART_AMOUNT:
            state.price = state.price_before = None
        if state.price is None:
            state.price = price
        elif price != state.price:
            if self._crosses:
                self._crosses.cross(state.price_before, state.price, price, hits)
            state.price_before = state.price
            state.price = price
        if self._new_crosses:
            self._index_new_crosses(tick.time_ns, price)
        if self._series:
            self._evaluate_ratios(tick, price, hits)
        state.last_ns = tick.time_ns
        self.event_times.append(tick.time_ns, out)
        if hits or self.listeners.needs_unmatched_events():
            item = MatchItem(
                tick.time_ns,
                EventKind.TICK,
                tick.ticker,
                tick.number,
                tick.price,
                tick.price_decimals,
                tick.amount,
                tick.amount_decimals,
                state.count,
            )
            self.listeners.deliver_hits(item, hits, out)
            self.listeners.deliver_misses(item, hits, out)

    def _index_new_crosses(self, time_ns: int, price: int) -> None:
        """Move new thresholds into the index, once a price has been seen on one side of them."""
        kept = []
        for new in self._new_crosses:
            listener, signal, leaf = new
            if time_ns < listener.start_ns or price == leaf.level:
                kept.append(new)
            else:
                listener.fresh.pop(signal, None)
                self._crosses.add(leaf.level, (listener, 1 << signal, leaf.direction))
        self._new_crosses = kept

    def _evaluate_ratios(self, tick: TickEvent, price: int, hits: Hits) -> None:
        window = self.state.window
        time_ns = tick.time_ns
        amount = tick.amount * _POWERS[tick.amount_decimals]
        over = window.push(time_ns, price, amount, self._reach, self._rules.window_ticks_max)
        if over:
            self._counts["window_overflow"] += over
        for series in self._series.values():
            series.move(series.at(window, time_ns, price, 0), hits if self._is_value_reliable(series, time_ns) else {})
        if self._new_ratios:
            self._evaluate_new_ratios(time_ns, price, hits)

    def _evaluate_new_ratios(self, time_ns: int, price: int, hits: Hits) -> None:
        """Evaluate separately the conditions whose window still reaches back before their trigger's start."""
        kept = []
        is_positive = self.state.window.is_positive()
        for new in self._new_ratios:
            listener, signal, level, series = new
            if time_ns < listener.start_ns:
                kept.append(new)
                continue
            holds = False
            if series.may_reach(level, time_ns, listener.start_ns, is_positive=is_positive):
                value = series.at(self.state.window, time_ns, price, listener.start_ns)
                holds = value is not None and value >= level
            if (
                holds
                and not listener.fresh.get(signal, False)
                and self._is_value_reliable(series, time_ns, listener.start_ns)
            ):
                hits[listener] = hits.get(listener, 0) | 1 << signal
            if time_ns - series.reach_ns + 1 >= listener.start_ns:
                listener.fresh.pop(signal, None)
                series.add(level, (listener, 1 << signal, Direction.EITHER))
            else:
                listener.fresh[signal] = holds
                kept.append(new)
        self._new_ratios = kept

    def _is_value_reliable(self, series: RatioSeries, time_ns: int, start_ns: int = 0) -> bool:
        """Return whether a series' value can be trusted.

        A price move measured from the window's high or low has happened even if trades are missing. A value that
        depends on the window's mean or first price needs all of its trades.
        """
        from_ns = max(time_ns - series.reach_ns + 1, start_ns)
        return series.grows_with_reach or not self.state.buffer.may_have_missing_events(from_ns, time_ns + 1)

    def _series_for(self, leaf: PriceMove | TickSurge) -> RatioSeries:
        key = _without_level(leaf)
        series = self._series.get(key)
        if series is None:
            series = self._series[key] = create_ratio_series(leaf)
            self._reach = self._required_lookback()
            self.state.window.grow(self._reach)
        return series

    def _drop_unused_series(self) -> None:
        used = {id(new[3]) for new in self._new_ratios}
        self._series = {key: s for key, s in self._series.items() if s or id(s) in used}
        self._reach = self._required_lookback()
        self.state.window.shrink(self._reach)

    def _required_lookback(self) -> Lookback:
        extremes_ns = history_ns = 0
        for leaf, series in self._series.items():
            if isinstance(leaf, PriceMove) and leaf.reference is Reference.EXTREME:
                extremes_ns = max(extremes_ns, series.reach_ns)
            else:
                history_ns = max(history_ns, series.reach_ns)
        return Lookback(extremes_ns, history_ns)


def _threshold_level(leaf: PriceMove | TickSurge) -> int:
    return leaf.percent if isinstance(leaf, PriceMove) else leaf.multiple


def _without_level(leaf: PriceMove | TickSurge) -> PriceMove | TickSurge:
    return replace(leaf, percent=0) if isinstance(leaf, PriceMove) else replace(leaf, multiple=0)
