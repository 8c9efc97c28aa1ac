"""Builds trigger patterns::

    from relay_client.pattern_builder import CLOSE, OPEN, VOLUME, n_of, when

    BTC, ETH = "BTC/USDT.BINANCE", "ETH/USDT.BINANCE"

    when(BTC).crosses_above("50000").then(when(ETH).falls("2.5", in_last="10m")).within("5m")
    when(BTC).bar("1m", CLOSE.above(OPEN), VOLUME.at_least("100")).times(3, of_last=5)
    when(BTC).falls("5", in_last="1h").then_not(when(BTC).rises("1", in_last="5m"), within="15m")
    n_of(2, when(BTC).crosses("50000"), when(ETH).crosses("3000"), in_last="1m")

Everything is immutable: each call returns something new, so that a part can be used in several patterns.
Numbers are text, ``Decimal`` or integers, never ``float``; times are text (``500ms``, ``30s``, ``5m``, ``1h``,
``1d``) or ``timedelta``. Specified in proto/spec/0009.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import timedelta
from decimal import Decimal
from typing import Any

from relay.patterns.compile import PatternError, compile_pattern
from relay.patterns.series import FUNDING_SPREAD
from relay.protocol.v1 import trigger_pb2
from relay_client.common.pattern_arguments import (
    checked_count,
    checked_text,
    milliseconds,
    number_text,
    period_seconds,
    shown,
)

__all__ = [
    "CLOSE",
    "HIGH",
    "LOW",
    "OPEN",
    "TRADES",
    "VOLUME",
    "BarComparison",
    "BarField",
    "Duration",
    "Number",
    "PatternBuilder",
    "PatternError",
    "Subject",
    "milliseconds",
    "n_of",
    "when",
]

Number = str | Decimal | int
"""An exact number: decimal text, Decimal or an integer."""
Duration = str | timedelta
"""A time span: text such as ``5m`` or a timedelta of whole milliseconds."""

_Step = trigger_pb2.PatternStep
_Bar = trigger_pb2.BarCondition
_Cross = trigger_pb2.ThresholdCondition
_Move = trigger_pb2.MoveCondition


@dataclass(frozen=True, slots=True)
class BarComparison:
    """A comparison on a bar's numbers, made by a :class:`BarField`."""

    message: trigger_pb2.BarCondition.Comparison


@dataclass(frozen=True, slots=True)
class BarField:
    """A field of a bar, to compare with a number or another field."""

    name: str
    number: trigger_pb2.BarCondition.Field

    def above(self, other: BarField | Number) -> BarComparison:
        """Return ``this > other``."""
        return self._build_comparison(_Bar.GREATER, other)

    def at_least(self, other: BarField | Number) -> BarComparison:
        """Return ``this >= other``."""
        return self._build_comparison(_Bar.GREATER_OR_EQUAL, other)

    def below(self, other: BarField | Number) -> BarComparison:
        """Return ``this < other``."""
        return self._build_comparison(_Bar.LESS, other)

    def at_most(self, other: BarField | Number) -> BarComparison:
        """Return ``this <= other``."""
        return self._build_comparison(_Bar.LESS_OR_EQUAL, other)

    def equals(self, other: BarField | Number) -> BarComparison:
        """Return ``this = other``, exactly."""
        return self._build_comparison(_Bar.EQUAL, other)

    def differs_from(self, other: BarField | Number) -> BarComparison:
        """Return ``this != other``, exactly."""
        return self._build_comparison(_Bar.NOT_EQUAL, other)

    def _build_comparison(self, how: trigger_pb2.BarCondition.Operator, other: BarField | Number) -> BarComparison:
        if isinstance(other, BarField):
            return BarComparison(_Bar.Comparison(left=self.number, operator=how, field=other.number))
        number = number_text(f"{self.name} compared with", other)
        return BarComparison(_Bar.Comparison(left=self.number, operator=how, number=number))


OPEN = BarField("OPEN", _Bar.OPEN)
HIGH = BarField("HIGH", _Bar.HIGH)
LOW = BarField("LOW", _Bar.LOW)
CLOSE = BarField("CLOSE", _Bar.CLOSE)
VOLUME = BarField("VOLUME", _Bar.VOLUME)
TRADES = BarField("TRADES", _Bar.TRADES)


@dataclass(frozen=True, slots=True)
class PatternBuilder:
    """One condition, or a sequence of them. Its methods take single conditions, from :func:`when` or :func:`n_of`.

    Attributes:
        steps: the steps, serialised to keep them immutable.
        within_ms: window of the whole pattern; 0 for none.
        skips_past_last: whether a match ends everything that began before its last event.
    """

    steps: tuple[bytes, ...]
    within_ms: int = 0
    skips_past_last: bool = False

    def then(self, condition: PatternBuilder, *, within: Duration | None = None) -> PatternBuilder:
        """Add an event that follows later, with any others in between (FOLLOWED_BY).

        Args:
            within: the longest time after the previous event, exclusive.
        """
        return self._with_step("then", condition, _Step.FOLLOWED_BY, within)

    def then_next(self, condition: PatternBuilder, *, within: Duration | None = None) -> PatternBuilder:
        """Add an event that follows directly, among the pattern's events (NEXT); see ``then``."""
        return self._with_step("then_next", condition, _Step.NEXT, within)

    def then_not(self, condition: PatternBuilder, *, within: Duration | None = None) -> PatternBuilder:
        """Add a condition that must not occur before the next step, or within a window (NOT_FOLLOWED_BY).

        Args:
            within: for the last step, its window from the previous event; by default the pattern's window.
        """
        return self._with_step("then_not", condition, _Step.NOT_FOLLOWED_BY, within)

    def then_not_next(self, condition: PatternBuilder, *, within: Duration | None = None) -> PatternBuilder:
        """Add a condition that the very next event must not satisfy (NOT_NEXT).

        Args:
            within: for the last step, the next event must come less than this after the previous one.
        """
        return self._with_step("then_not_next", condition, _Step.NOT_NEXT, within)

    def times(self, n: int, *, of_last: int | None = None, in_last: Duration | None = None) -> PatternBuilder:
        """Return a condition that holds when this one has matched n times.

        Args:
            n: how often.
            of_last: within this many of the ticker's latest events or bars.
            in_last: inside this time. At least one of the two is needed.
        """
        repeat = trigger_pb2.RepeatCondition(
            n=checked_count("n", n),
            condition=_to_leaf_condition("times", self),
            of_events=0 if of_last is None else checked_count("of_last", of_last),
            window_ms=0 if in_last is None else milliseconds("in_last", in_last),
        )
        return _step_to_builder(_Step(repeat=repeat))

    def within(self, duration: Duration) -> PatternBuilder:
        """Return the pattern with a window: its last event comes less than this after its first."""
        return replace(self, within_ms=milliseconds("within", duration))

    def skip_past_last_event(self) -> PatternBuilder:
        """Return the pattern with the rule that a match ends everything that began at or before its last event."""
        return replace(self, skips_past_last=True)

    def build(self) -> trigger_pb2.Pattern:
        """Return the checked pattern.

        Raises:
            PatternError: INVALID_PATTERN, with the place (``steps[1].threshold.price``) and the reason.
        """
        after_match = trigger_pb2.Pattern.SKIP_PAST_LAST_EVENT if self.skips_past_last else trigger_pb2.Pattern.NO_SKIP
        steps = [_Step.FromString(step) for step in self.steps]
        pattern = trigger_pb2.Pattern(steps=steps, within_ms=self.within_ms, after_match=after_match)
        compile_pattern(pattern)
        return pattern

    def _with_step(
        self, method: str, condition: PatternBuilder, how: trigger_pb2.PatternStep.Contiguity, within: Duration | None
    ) -> PatternBuilder:
        step = _single_step(method, condition)
        step.contiguity = how
        step.within_ms = 0 if within is None else milliseconds("within", within)
        return replace(self, steps=(*self.steps, step.SerializeToString(deterministic=True)))


@dataclass(frozen=True, slots=True)
class Subject:
    """A ticker, from which conditions are built."""

    ticker: str

    def crosses_above(self, price: Number) -> PatternBuilder:
        """Match when the price goes from below a level to above it. Touching the level does not count."""
        return self._crossing_pattern("crosses_above", price, _Cross.UP)

    def crosses_below(self, price: Number) -> PatternBuilder:
        """Match when the price goes from above a level to below it."""
        return self._crossing_pattern("crosses_below", price, _Cross.DOWN)

    def crosses(self, price: Number) -> PatternBuilder:
        """Match when the price goes from one side of a level to the other."""
        return self._crossing_pattern("crosses", price, _Cross.EITHER)

    @property
    def mid(self) -> SeriesSubject:
        """The middle of the best bid and ask: ``when(TICKER).mid.crosses_above("50000")``."""
        return self.series("mid")

    @property
    def spread(self) -> SeriesSubject:
        """The best ask minus the best bid."""
        return self.series("spread")

    @property
    def spread_bps(self) -> SeriesSubject:
        """The spread in basis points of the mid price."""
        return self.series("spread_bps")

    @property
    def mark_price(self) -> SeriesSubject:
        """A contract's mark price."""
        return self.series("mark_price")

    @property
    def index_price(self) -> SeriesSubject:
        """The price of a contract's underlying asset."""
        return self.series("index_price")

    @property
    def funding_rate(self) -> SeriesSubject:
        """A perpetual's expected rate for the coming settlement."""
        return self.series("funding_rate")

    @property
    def open_interest(self) -> SeriesSubject:
        """A contract's open interest, in its unit of amount."""
        return self.series("open_interest")

    @property
    def basis_bps(self) -> SeriesSubject:
        """How far a contract's mark price is above its index price, in basis points."""
        return self.series("basis_bps")

    def funding_spread(self, *others: str, funding_period: Duration = "8h") -> SeriesSubject:
        """Return the widest difference between the funding rates of two exchanges, as a fraction.

        ``when("BTC").funding_spread()`` compares the perpetuals that are recorded for that asset when the trigger is
        registered. ``when(TICKER).funding_spread(OTHER, …)`` compares the named ones.

        Args:
            funding_period: the time that all rates are converted to.
        """
        tickers = tuple(checked_text(FUNDING_SPREAD, other) for other in others)
        return SeriesSubject(self.ticker, FUNDING_SPREAD, tickers, milliseconds("funding_period", funding_period))

    def series(self, name: str) -> SeriesSubject:
        """Return a series by its name, such as ``mark_price``."""
        return SeriesSubject(self.ticker, checked_text("series", name))

    def rises(self, percent: Number, *, in_last: Duration, from_first: bool = False) -> PatternBuilder:
        """Match when the price reaches a percentage above the lowest price of a window.

        Args:
            percent: for example ``"2.5"``; at most 6 decimals.
            in_last: length of the window, up to a day.
            from_first: measure from the oldest price of the window instead.
        """
        return self._price_move_pattern("rises", percent, in_last, _Cross.UP, from_first)

    def falls(self, percent: Number, *, in_last: Duration, from_first: bool = False) -> PatternBuilder:
        """Match when the price reaches a percentage below the highest price of a window; see ``rises``."""
        return self._price_move_pattern("falls", percent, in_last, _Cross.DOWN, from_first)

    def moves(self, percent: Number, *, in_last: Duration, from_first: bool = False) -> PatternBuilder:
        """Match when the price rises or falls by a percentage; see ``rises``."""
        return self._price_move_pattern("moves", percent, in_last, _Cross.EITHER, from_first)

    def volume_above(
        self, multiple: Number, *, average_of: int, period: str | int | None = None, window: Duration | None = None
    ) -> PatternBuilder:
        """Match when the volume exceeds a multiple of its moving average.

        Args:
            multiple: for example ``"3"``; at most 6 decimals.
            average_of: how many previous bars or windows are averaged.
            period: compare final bars of this period.
            window: instead of ``period``, compare the amount traded in this trailing window with that of earlier
                windows.
        """
        condition = trigger_pb2.VolumeCondition(
            ticker=self.ticker,
            multiple=number_text("volume_above", multiple),
            period_seconds=0 if period is None else period_seconds("volume_above", period),
            window_ms=0 if window is None else milliseconds("window", window),
            count=checked_count("average_of", average_of),
        )
        return _step_to_builder(_Step(volume=condition))

    def bar(self, period: str | int, *comparisons: BarComparison) -> PatternBuilder:
        """Match when a final bar of a period satisfies every comparison, for example ``CLOSE.above(OPEN)``."""
        for comparison in comparisons:
            if not isinstance(comparison, BarComparison):
                raise PatternError("bar", f"expected comparisons such as CLOSE.above(OPEN), got {shown(comparison)}")
        condition = _Bar(
            ticker=self.ticker,
            period_seconds=period_seconds("bar", period),
            comparisons=[c.message for c in comparisons],
        )
        return _step_to_builder(_Step(bar=condition))

    def silent_for(self, duration: Duration) -> PatternBuilder:
        """Match when nothing has traded for a duration, in the ticker's exchange time."""
        condition = trigger_pb2.SilenceCondition(ticker=self.ticker, duration_ms=milliseconds("silent_for", duration))
        return _step_to_builder(_Step(silence=condition))

    def _crossing_pattern(
        self, method: str, price: Number, direction: trigger_pb2.ThresholdCondition.Direction
    ) -> PatternBuilder:
        return _step_to_builder(
            _Step(threshold=_Cross(ticker=self.ticker, price=number_text(method, price), direction=direction))
        )

    def _price_move_pattern(
        self,
        method: str,
        percent: Number,
        in_last: Duration,
        direction: trigger_pb2.ThresholdCondition.Direction,
        from_first: bool,
    ) -> PatternBuilder:
        condition = _Move(
            ticker=self.ticker,
            percent=number_text(method, percent),
            window_ms=milliseconds("in_last", in_last),
            direction=direction,
            reference=_Move.FIRST if from_first else _Move.EXTREME,
        )
        return _step_to_builder(_Step(move=condition))


@dataclass(frozen=True, slots=True)
class SeriesSubject:
    """A series such as the mid price. It crosses levels as a price does, but never on a missing value."""

    ticker: str
    name: str
    other_tickers: tuple[str, ...] = ()
    funding_period_ms: int = 0

    def crosses_above(self, level: Number) -> PatternBuilder:
        """Match when it goes from below a level to above it."""
        return self._crossing_pattern("crosses_above", level, _Cross.UP)

    def crosses_below(self, level: Number) -> PatternBuilder:
        """Match when it goes from above a level to below it."""
        return self._crossing_pattern("crosses_below", level, _Cross.DOWN)

    def crosses(self, level: Number) -> PatternBuilder:
        """Match when it goes from one side of a level to the other."""
        return self._crossing_pattern("crosses", level, _Cross.EITHER)

    def _crossing_pattern(
        self, method: str, level: Number, direction: trigger_pb2.ThresholdCondition.Direction
    ) -> PatternBuilder:
        condition = trigger_pb2.SeriesCondition(
            ticker=self.ticker,
            series=self.name,
            level=number_text(method, level),
            direction=direction,
            other_tickers=self.other_tickers,
            funding_period_ms=self.funding_period_ms,
        )
        return _step_to_builder(_Step(series=condition))


def when(ticker: str) -> Subject:
    """Begin a condition on a ticker: ``when("BTC/USDT.BINANCE").crosses_above("50000")``."""
    return Subject(checked_text("when", ticker))


def n_of(n: int, *conditions: PatternBuilder, in_last: Duration) -> PatternBuilder:
    """Return a condition that holds when n of the given conditions have matched within a time."""
    message = trigger_pb2.NOfMCondition(
        n=checked_count("n", n),
        conditions=[_to_leaf_condition("n_of", condition) for condition in conditions],
        window_ms=milliseconds("in_last", in_last),
    )
    return _step_to_builder(_Step(n_of_m=message))


def _step_to_builder(step: trigger_pb2.PatternStep) -> PatternBuilder:
    return PatternBuilder((step.SerializeToString(deterministic=True),))


def _single_step(method: str, condition: Any) -> trigger_pb2.PatternStep:
    is_builder = isinstance(condition, PatternBuilder)
    if not is_builder or len(condition.steps) != 1 or condition.within_ms or condition.skips_past_last:
        got = "a sequence or window; add its steps one by one" if is_builder else shown(condition)
        raise PatternError(method, f"expected one condition such as when(TICKER).crosses_above(PRICE), got {got}")
    return _Step.FromString(condition.steps[0])


def _to_leaf_condition(method: str, condition: Any) -> trigger_pb2.PatternCondition:
    step = _single_step(method, condition)
    kind = step.WhichOneof("condition")
    if kind in ("n_of_m", "repeat"):
        raise PatternError(method, "expected a condition on one ticker: n_of and times do not nest")
    leaf = trigger_pb2.PatternCondition()
    getattr(leaf, str(kind)).CopyFrom(getattr(step, str(kind)))
    return leaf
