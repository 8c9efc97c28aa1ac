"""A pattern as the matcher reads it: immutable, whole numbers only, every condition once.

A *signal* is a condition's index; sets of signals are bit masks. Leaf conditions test the events of one source, and
derived conditions count the matches of leaves. Prices, amounts and trade counts are compared in units of
``10^-EXACT_DECIMALS``.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import NamedTuple

from relay.model.periods import DAY_MS
from relay.model.scaled import DECIMALS_MAX
from relay.patterns.series import feeds_for_source, source_tickers

__all__ = [
    "COMPARISONS_MAX",
    "CONDITIONS_MAX",
    "COOLDOWN_MS_MAX",
    "EXACT_DECIMALS",
    "FUNDING_PERIOD_MS_MAX",
    "LEVEL_DECIMALS",
    "LEVEL_DIGITS",
    "MEMBERS_MAX",
    "MULTIPLE_MAX",
    "PERCENT_MAX",
    "RATIO_DECIMALS",
    "REPEATS_MAX",
    "REPEAT_EVENTS_MAX",
    "SILENCE_MS_MAX",
    "SOURCES_MAX",
    "SPREAD_MARKETS_MAX",
    "STEPS_MAX",
    "TICK_REACH_MS_MAX",
    "VOLUME_COUNT_MAX",
    "WINDOW_MS_MAX",
    "BarSurge",
    "BarTest",
    "Comparison",
    "CompiledPattern",
    "Condition",
    "Derived",
    "Direction",
    "Field",
    "Leaf",
    "LevelCrossing",
    "NOfM",
    "Operator",
    "PriceMove",
    "Reference",
    "RepeatCondition",
    "Silence",
    "Source",
    "Stage",
    "TickSurge",
    "TrailingNegation",
]

EXACT_DECIMALS = DECIMALS_MAX
"""Scale at which every price and amount of the wire is a whole number."""
RATIO_DECIMALS = 6
"""Decimals of a percentage and of a multiple."""
LEVEL_DECIMALS = 18
LEVEL_DIGITS = 20
"""The most digits of a threshold after and before the decimal point, the same as for stored numbers."""

STEPS_MAX = 16
MEMBERS_MAX = 16
CONDITIONS_MAX = 48
COMPARISONS_MAX = 16
SOURCES_MAX = 8
SPREAD_MARKETS_MAX = 32
FUNDING_PERIOD_MS_MAX = 366 * DAY_MS
WINDOW_MS_MAX = 31 * DAY_MS
SILENCE_MS_MAX = 31 * DAY_MS
TICK_REACH_MS_MAX = DAY_MS
"""How far back ticks are kept for a window. Longer windows must use bars."""
VOLUME_COUNT_MAX = 1_000
REPEATS_MAX = 1_000
REPEAT_EVENTS_MAX = 1_000_000
COOLDOWN_MS_MAX = 366 * DAY_MS
PERCENT_MAX = 1_000_000
MULTIPLE_MAX = 1_000_000

assert LEVEL_DECIMALS <= EXACT_DECIMALS  # noqa: S101 - limits that hang together
assert TICK_REACH_MS_MAX <= WINDOW_MS_MAX  # noqa: S101
assert STEPS_MAX <= CONDITIONS_MAX  # noqa: S101


class Source(NamedTuple):
    """Where events come from: a ticker's ticks or a series (period 0), or its final bars of a period in seconds."""

    ticker: str
    period_seconds: int


class Direction(IntEnum):
    """Which way a price goes. The values are those of the wire format."""

    UP = 0
    DOWN = 1
    EITHER = 2


class Reference(IntEnum):
    """What a move is measured from. The values are those of the wire format."""

    EXTREME = 0
    FIRST = 1


class Field(IntEnum):
    """A numeric field of a bar. The values are those of the wire format."""

    OPEN = 0
    HIGH = 1
    LOW = 2
    CLOSE = 3
    VOLUME = 4
    TRADES = 5


class Operator(IntEnum):
    """How two numbers are compared. The values are those of the wire format."""

    LESS = 0
    LESS_OR_EQUAL = 1
    EQUAL = 2
    NOT_EQUAL = 3
    GREATER_OR_EQUAL = 4
    GREATER = 5


@dataclass(frozen=True, slots=True)
class LevelCrossing:
    """The price goes through a level (units of ``10^-EXACT_DECIMALS``)."""

    source: Source
    level: int
    direction: Direction


@dataclass(frozen=True, slots=True)
class PriceMove:
    """The price move in a window reaches a percentage (units of ``10^-RATIO_DECIMALS`` percent)."""

    source: Source
    percent: int
    window_ns: int
    direction: Direction
    reference: Reference


@dataclass(frozen=True, slots=True)
class TickSurge:
    """A window's amount rises above a multiple (``10^-RATIO_DECIMALS``) of the mean of the windows before it."""

    source: Source
    multiple: int
    window_ns: int
    count: int


@dataclass(frozen=True, slots=True)
class BarSurge:
    """A bar's volume is above a multiple (``10^-RATIO_DECIMALS``) of the mean of the bars before it."""

    source: Source
    multiple: int
    count: int


@dataclass(frozen=True, slots=True)
class Comparison:
    """A bar's field against a number (units of ``10^-EXACT_DECIMALS``) or another field."""

    left: Field
    operator: Operator
    right: int | Field


@dataclass(frozen=True, slots=True)
class BarTest:
    """A bar fulfils every comparison."""

    source: Source
    comparisons: tuple[Comparison, ...]


@dataclass(frozen=True, slots=True)
class Silence:
    """No tick of the source for a time."""

    source: Source
    duration_ns: int


Leaf = LevelCrossing | PriceMove | TickSurge | BarSurge | BarTest | Silence


@dataclass(frozen=True, slots=True)
class NOfM:
    """A condition that holds when at least ``n`` different member conditions have matched within a window."""

    n: int
    members: tuple[int, ...]
    window_ns: int


@dataclass(frozen=True, slots=True)
class RepeatCondition:
    """A condition that holds when another condition has matched ``n`` times.

    Attributes:
        member: the index of the leaf condition to count.
        of_events: count only within this many latest events of the source; 0 for no limit.
        window_ns: count only within this time window; 0 for no limit.
    """

    n: int
    member: int
    of_events: int
    window_ns: int


Derived = NOfM | RepeatCondition
Condition = Leaf | Derived


@dataclass(frozen=True, slots=True)
class Stage:
    """One event of a match, and the events that must not precede it.

    Attributes:
        signals: bit mask of the conditions that the stage waits for.
        is_next: only the event directly after the previous stage's can match.
        not_next: bit mask of the conditions that the very next event must not match.
        not_between: bit mask of the conditions that must not match before this stage does.
        within_ns: the event must occur less than this long after the previous stage's; 0 for no limit.
        absent: the sources in which the stage requires that some event did not happen.
    """

    step: int
    signals: int
    is_next: bool = False
    not_next: int = 0
    not_between: int = 0
    within_ns: int = 0
    absent: tuple[Source, ...] = ()

    @property
    def is_strict(self) -> bool:
        """Whether the stage puts a condition on the event directly after the previous stage's event."""
        return self.is_next or self.not_next != 0


@dataclass(frozen=True, slots=True)
class TrailingNegation:
    """What must not come after the last matched event.

    If ``not_between`` is set, the match completes when the time window ends. Otherwise it completes at the next event.
    """

    step: int
    not_next: int
    not_between: int
    within_ns: int
    absent: tuple[Source, ...]

    @property
    def is_strict(self) -> bool:
        """Whether the negation puts a condition on the event directly after the last matched event."""
        return self.not_next != 0


@dataclass(frozen=True, slots=True)
class CompiledPattern:
    """A checked pattern.

    Attributes:
        conditions: the distinct conditions; a derived one follows its members. A signal is an index into this tuple.
        stages: events of a match, in order; at least one.
        tail: negation at the end, or None.
        within_ns: the last event comes less than this after the first; 0 for no limit.
        skips_past_last: a match discards all partial matches that began at or before its last event.
        sources: all sources that the leaves look at, sorted.
    """

    conditions: tuple[Condition, ...]
    stages: tuple[Stage, ...]
    tail: TrailingNegation | None
    within_ns: int
    skips_past_last: bool
    sources: tuple[Source, ...]

    @property
    def is_strict(self) -> bool:
        """Whether any step puts a condition on the event that directly follows a matched event."""
        return any(stage.is_strict for stage in self.stages) or (self.tail is not None and self.tail.is_strict)

    @property
    def tickers(self) -> tuple[str, ...]:
        """All tickers, sorted."""
        return tuple(sorted({ticker for source in self.sources for ticker in source_tickers(source.ticker)}))

    @property
    def feeds(self) -> tuple[str, ...]:
        """The feeds that the manager must keep running for the pattern, sorted."""
        return tuple(sorted({feed for source in self.sources for feed in feeds_for_source(source.ticker)}))
