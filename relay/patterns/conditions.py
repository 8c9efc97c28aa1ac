"""Reads the conditions of a pattern into a table, each once."""

from __future__ import annotations

from relay.model.tickers import parse_ticker
from relay.patterns.fields import PatternError, choice, duration_ns, period, ticker, units, whole
from relay.patterns.series import FUNDING_SPREAD, SERIES_NAMES, series_name, spread_name
from relay.patterns.values import (
    COMPARISONS_MAX,
    CONDITIONS_MAX,
    EXACT_DECIMALS,
    FUNDING_PERIOD_MS_MAX,
    MEMBERS_MAX,
    MULTIPLE_MAX,
    PERCENT_MAX,
    RATIO_DECIMALS,
    REPEAT_EVENTS_MAX,
    REPEATS_MAX,
    SILENCE_MS_MAX,
    SOURCES_MAX,
    SPREAD_MARKETS_MAX,
    TICK_REACH_MS_MAX,
    VOLUME_COUNT_MAX,
    WINDOW_MS_MAX,
    BarSurge,
    BarTest,
    Comparison,
    Condition,
    Direction,
    Field,
    Leaf,
    LevelCrossing,
    NOfM,
    Operator,
    PriceMove,
    Reference,
    RepeatCondition,
    Silence,
    Source,
    TickSurge,
)
from relay.protocol.v1 import trigger_pb2

__all__ = ["ConditionTable"]

_ConditionMessage = trigger_pb2.PatternStep | trigger_pb2.PatternCondition
_FALL_PERCENT_MAX = 100


class ConditionTable:
    """A pattern's distinct conditions in order of appearance. A condition's index is called its signal."""

    def __init__(self) -> None:
        self._signals: dict[Condition, int] = {}

    @property
    def conditions(self) -> tuple[Condition, ...]:
        """All conditions. A signal is an index into this tuple."""
        return tuple(self._signals)

    def sources(self, mask: int = -1) -> tuple[Source, ...]:
        """Return the sorted event sources of the conditions that a bit mask selects."""
        found: set[Source] = set()
        conditions = self.conditions
        for signal, condition in enumerate(conditions):
            if mask >> signal & 1:
                match condition:
                    case NOfM(members=members):
                        found.update(self.sources(sum(1 << member for member in members)))
                    case RepeatCondition(member=member):
                        found.update(self.sources(1 << member))
                    case _:
                        found.add(condition.source)
        return tuple(sorted(found))

    def add_step(self, place: str, step: trigger_pb2.PatternStep) -> int:
        """Add a step's condition to the table; return its index.

        Raises:
            PatternError: the condition is invalid, or the pattern has too many conditions or sources.
        """
        kind = step.WhichOneof("condition")
        if kind == "n_of_m":
            return self._add(f"{place}.n_of_m", self._compile_n_of_m(f"{place}.n_of_m", step.n_of_m))
        if kind == "repeat":
            return self._add(f"{place}.repeat", self._compile_repeat(f"{place}.repeat", step.repeat))
        return self._add(place, _compile_leaf(place, step))

    def _add(self, place: str, condition: Condition) -> int:
        signal = self._signals.setdefault(condition, len(self._signals))
        if len(self._signals) > CONDITIONS_MAX:
            raise PatternError(place, f"expected at most {CONDITIONS_MAX} different conditions; make several triggers")
        if signal == len(self._signals) - 1 and len(self.sources()) > SOURCES_MAX:
            raise PatternError(
                place, f"expected at most {SOURCES_MAX} sources (ticks of a ticker, or its bars of a period) together"
            )
        return signal

    def _compile_n_of_m(self, place: str, condition: trigger_pb2.NOfMCondition) -> NOfM:
        count = whole(f"{place}.conditions", len(condition.conditions), low=1, high=MEMBERS_MAX)
        n = whole(f"{place}.n", condition.n, low=1, high=count)
        window_ns = duration_ns(f"{place}.window_ms", condition.window_ms, max_ms=WINDOW_MS_MAX)
        members: list[int] = []
        for index, member in enumerate(condition.conditions):
            where = f"{place}.conditions[{index}]"
            signal = self._add(where, _compile_leaf(where, member))
            if signal in members:
                raise PatternError(where, f"expected different conditions, got that of {place}.conditions twice")
            members.append(signal)
        return NOfM(n, tuple(members), window_ns)

    def _compile_repeat(self, place: str, condition: trigger_pb2.RepeatCondition) -> RepeatCondition:
        n = whole(f"{place}.n", condition.n, low=1, high=REPEATS_MAX)
        of_events = whole(f"{place}.of_events", condition.of_events, low=0, high=REPEAT_EVENTS_MAX)
        window_ns = duration_ns(f"{place}.window_ms", condition.window_ms, max_ms=WINDOW_MS_MAX, is_optional=True)
        leaf = _compile_leaf(f"{place}.condition", condition.condition)
        if not (of_events or window_ns):
            raise PatternError(place, "expected of_events or window_ms (or both): else it counts for ever")
        if of_events and of_events < n:
            raise PatternError(f"{place}.of_events", f"expected at least n = {n}, got {of_events}")
        if of_events and isinstance(leaf, Silence):
            raise PatternError(f"{place}.of_events", "expected 0: a silence is no event of its ticker; use window_ms")
        return RepeatCondition(n, self._add(f"{place}.condition", leaf), of_events, window_ns)


def _compile_leaf(place: str, holder: _ConditionMessage) -> Leaf:
    match holder.WhichOneof("condition"):
        case "threshold":
            return _compile_threshold(f"{place}.threshold", holder.threshold)
        case "series":
            return _compile_series_threshold(f"{place}.series", holder.series)
        case "move":
            return _compile_move(f"{place}.move", holder.move)
        case "volume":
            return _compile_volume_surge(f"{place}.volume", holder.volume)
        case "bar":
            return _compile_bar_test(f"{place}.bar", holder.bar)
        case "silence":
            duration = duration_ns(f"{place}.silence.duration_ms", holder.silence.duration_ms, max_ms=SILENCE_MS_MAX)
            return Silence(Source(ticker(f"{place}.silence.ticker", holder.silence.ticker), 0), duration)
        case _:
            raise PatternError(
                place,
                "expected a condition: threshold, series, move, volume, bar or silence (of a step also n_of_m, repeat)",
            )


def _compile_threshold(place: str, condition: trigger_pb2.ThresholdCondition) -> LevelCrossing:
    source = Source(ticker(f"{place}.ticker", condition.ticker), 0)
    level = units(f"{place}.price", condition.price, scale=EXACT_DECIMALS)
    return LevelCrossing(source, level, choice(f"{place}.direction", Direction, condition.direction))


def _compile_series_threshold(place: str, condition: trigger_pb2.SeriesCondition) -> LevelCrossing:
    source = Source(_series_source_name(place, condition), 0)
    level = units(f"{place}.level", condition.level, scale=EXACT_DECIMALS)
    return LevelCrossing(source, level, choice(f"{place}.direction", Direction, condition.direction))


def _series_source_name(place: str, condition: trigger_pb2.SeriesCondition) -> str:
    if condition.series not in SERIES_NAMES:
        names = ", ".join(SERIES_NAMES)
        raise PatternError(f"{place}.series", f"expected one of {names}, got {condition.series[:80]!r}")
    first = ticker(f"{place}.ticker", condition.ticker)
    if condition.series == FUNDING_SPREAD:
        return _spread_source_name(place, first, condition)
    if condition.other_tickers or condition.funding_period_ms:
        raise PatternError(
            f"{place}.series",
            f"expected {FUNDING_SPREAD} with other_tickers or funding_period_ms, got {condition.series}",
        )
    return series_name(first, condition.series)


def _spread_source_name(place: str, first: str, condition: trigger_pb2.SeriesCondition) -> str:
    where = f"{place}.other_tickers"
    count = 1 + len(condition.other_tickers)
    if count > SPREAD_MARKETS_MAX:
        raise PatternError(where, f"expected at most {SPREAD_MARKETS_MAX} markets, got {count}; name fewer")
    tickers = {first, *(ticker(f"{where}[{index}]", one) for index, one in enumerate(condition.other_tickers))}
    exchanges = {parse_ticker(one).exchange for one in tickers}
    if len(exchanges) < 2:
        raise PatternError(
            where, f"expected perpetuals of at least two exchanges, got only {min(exchanges)}; name more, or the asset"
        )
    duration_ns(f"{place}.funding_period_ms", condition.funding_period_ms, max_ms=FUNDING_PERIOD_MS_MAX)
    return spread_name(tickers, condition.funding_period_ms)


def _compile_move(place: str, condition: trigger_pb2.MoveCondition) -> PriceMove:
    source = Source(ticker(f"{place}.ticker", condition.ticker), 0)
    direction = choice(f"{place}.direction", Direction, condition.direction)
    percent = units(
        f"{place}.percent",
        condition.percent,
        decimals=RATIO_DECIMALS,
        scale=RATIO_DECIMALS,
        positive_max=_FALL_PERCENT_MAX if direction is Direction.DOWN else PERCENT_MAX,
    )
    window_ns = duration_ns(f"{place}.window_ms", condition.window_ms, max_ms=TICK_REACH_MS_MAX)
    reference = choice(f"{place}.reference", Reference, condition.reference)
    return PriceMove(source, percent, window_ns, direction, reference)


def _compile_volume_surge(place: str, condition: trigger_pb2.VolumeCondition) -> BarSurge | TickSurge:
    name = ticker(f"{place}.ticker", condition.ticker)
    multiple = units(
        f"{place}.multiple",
        condition.multiple,
        decimals=RATIO_DECIMALS,
        scale=RATIO_DECIMALS,
        positive_max=MULTIPLE_MAX,
    )
    count = whole(f"{place}.count", condition.count, low=1, high=VOLUME_COUNT_MAX)
    if bool(condition.period_seconds) == bool(condition.window_ms):
        raise PatternError(place, "expected one of period_seconds (bars) and window_ms (ticks), got both or neither")
    if condition.period_seconds:
        return BarSurge(Source(name, period(f"{place}.period_seconds", condition.period_seconds)), multiple, count)
    window_ns = duration_ns(f"{place}.window_ms", condition.window_ms, max_ms=TICK_REACH_MS_MAX)
    if condition.window_ms * (count + 1) > TICK_REACH_MS_MAX:
        raise PatternError(
            f"{place}.count",
            f"expected (count + 1) x window_ms up to {TICK_REACH_MS_MAX}, got {condition.window_ms * (count + 1)}; "
            "compare bars for longer averages",
        )
    return TickSurge(Source(name, 0), multiple, window_ns, count)


def _compile_bar_test(place: str, condition: trigger_pb2.BarCondition) -> BarTest:
    source = Source(
        ticker(f"{place}.ticker", condition.ticker), period(f"{place}.period_seconds", condition.period_seconds)
    )
    whole(f"{place}.comparisons", len(condition.comparisons), low=1, high=COMPARISONS_MAX)
    comparisons = [_compile_comparison(f"{place}.comparisons[{i}]", c) for i, c in enumerate(condition.comparisons)]
    return BarTest(source, tuple(comparisons))


def _compile_comparison(place: str, comparison: trigger_pb2.BarCondition.Comparison) -> Comparison:
    left = choice(f"{place}.left", Field, comparison.left)
    operator = choice(f"{place}.operator", Operator, comparison.operator)
    right: int | Field
    match comparison.WhichOneof("right"):
        case "number":
            right = units(f"{place}.number", comparison.number, scale=EXACT_DECIMALS)
        case "field":
            right = choice(f"{place}.field", Field, comparison.field)
            if right is left:
                raise PatternError(
                    f"{place}.field", f"expected another field than {left.name}: it always equals itself"
                )
        case _:
            raise PatternError(place, "expected a number or a field to compare with, got neither")
    return Comparison(left, operator, right)
