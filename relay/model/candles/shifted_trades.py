"""Finds lost trades in a market whose candles count some trades in the next or the previous minute.

Such an exchange cuts its sequence of trades by another clock. The volume that crosses a minute's start is then that of
the last trades before it, or of the first ones after it. A loss leaves a difference that no such cuts explain.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal, localcontext
from functools import cache
from itertools import accumulate, groupby
from typing import NamedTuple

from relay.model.candles.comparison import DIGITS, BarPair, Mismatch
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.ranges import Range, union

__all__ = ["SHIFT_MAX_NS", "EdgeTrades", "ShiftedTrades", "find_shifted_trades"]

SHIFT_MAX_NS = 2 * SECOND_NS
"""How far from its own minute a trade may be counted."""
_DOUBT_MAX_NS = 5 * MINUTE_NS
"""More minutes in a row do not agree by chance, even where all trades have the same amount."""
_FLOAT_DIGITS = 12
_ZERO = Decimal(0)

_Carries = set[Decimal]
"""The possible volumes that cross a minute's start. Those that are counted in the earlier minute are negative."""


class EdgeTrades(NamedTuple):
    """The amounts of the trades near a minute's start, each side beginning with the nearest."""

    before: Sequence[Decimal] = ()
    after: Sequence[Decimal] = ()


@dataclass(frozen=True, slots=True)
class ShiftedTrades:
    """What remains of a market's differences in volume once trades may be counted in an adjacent minute.

    Attributes:
        excesses: how many minutes have more volume than their candle, and are explained. A loss causes none.
        unexplained: the minutes that still differ.
        short: those of them whose candles have more volume than their trades.
        doubtful: the minutes whose volume differs, and the time around them from which a loss could cause that.
    """

    excesses: int = 0
    unexplained: tuple[Range, ...] = ()
    short: tuple[Range, ...] = ()
    doubtful: tuple[Range, ...] = ()


def find_shifted_trades(
    pairs: Sequence[BarPair],
    found: Iterable[Mismatch],
    edge_trades: Callable[[int], EdgeTrades],
    *,
    has_float_volumes: bool = False,
) -> ShiftedTrades | None:
    """Explain the mismatches of ascending minutes. Return None if no volume differs."""
    unexplained: list[Range] = []
    short: list[Range] = []
    with localcontext(prec=DIGITS):
        excesses = {one.start_ns: _excess(one, has_float_volumes) for one in found if one.name == "volume"}
        if not excesses:
            return None
        cuts_at = cache(lambda at: _possible_carries(edge_trades(at)))
        doubtful = union(_doubtful_time(at, excesses, cuts_at) for at in excesses)
        explained = 0
        # The outer minutes of a run are left out, because the trades beyond them may not be stored.
        for edges in (starts[1:] for starts in _consecutive_minutes(pairs) if len(starts) > 2):
            own = [excesses.get(at, _ZERO) for at in edges[:-1]]
            cuts = list(map(cuts_at, edges))
            explained += sum(excess > 0 for excess in own)
            for first, end, is_short in _unexplained_minutes(own, cuts):
                explained -= sum(excess > 0 for excess in own[first:end])
                unexplained.append(Range(edges[first], edges[end]))
                if is_short:
                    short.append(unexplained[-1])
    return ShiftedTrades(explained, tuple(unexplained), tuple(short), tuple(doubtful))


def _excess(volume: Mismatch, has_float_volumes: bool) -> Decimal:
    excess = volume.made - volume.stated
    if has_float_volumes and volume.stated:
        return round(excess, _FLOAT_DIGITS - 1 - volume.stated.adjusted())
    return excess


def _consecutive_minutes(pairs: Sequence[BarPair]) -> Iterator[list[int]]:
    starts = enumerate(pair.start_ns for pair in pairs)
    for _, run in groupby(starts, key=lambda one: one[1] - one[0] * MINUTE_NS):
        yield [start_ns for _, start_ns in run]


def _possible_carries(trades: EdgeTrades) -> _Carries:
    return {_ZERO, *accumulate(trades.before), *(-volume for volume in accumulate(trades.after))}


def _doubtful_time(start_ns: int, excesses: Mapping[int, Decimal], cuts_at: Callable[[int], _Carries]) -> Range:
    """Return the time in which a lost trade could have made one minute differ.

    A minute with a loss agrees if a shifted trade makes up for it. The difference then shows in the next minute on
    that side, or further away if the same volume crosses several edges.
    """
    end_ns = start_ns + MINUTE_NS
    at_start = {carry for carry in cuts_at(start_ns) if carry + excesses[start_ns] in cuts_at(end_ns)}
    at_end = {carry + excesses[start_ns] for carry in at_start}
    reach = Range(start_ns - _DOUBT_MAX_NS, end_ns + _DOUBT_MAX_NS)
    while any(at_start) and start_ns > reach.start_ns and start_ns - MINUTE_NS not in excesses:
        start_ns -= MINUTE_NS
        at_start &= cuts_at(start_ns)
    while any(at_end) and end_ns < reach.end_ns and end_ns not in excesses:
        end_ns += MINUTE_NS
        at_end &= cuts_at(end_ns)
    return Range(start_ns - SHIFT_MAX_NS, end_ns + SHIFT_MAX_NS)


def _unexplained_minutes(excesses: Sequence[Decimal], cuts: Sequence[_Carries]) -> Iterator[tuple[int, int, bool]]:
    """Yield the first and the end index of each stretch that no carries explain, and whether it lacks volume.

    A carry may explain a loss by chance, so the forward pass can fail after the minute of the loss, and the backward
    pass before it. Both fail equally often, and the loss lies between their failures.
    """
    count = len(excesses)
    forward, lasts = _follow_carries(excesses, cuts)
    backward, firsts = _follow_carries([-one for one in reversed(excesses)], cuts[::-1])
    backward.reverse()
    suspects = (Range(count - 1 - first, last + 1) for first, last in zip(reversed(firsts), lasts, strict=True))
    for stretch in union(suspects):
        first = stretch.start_ns
        end = stretch.end_ns
        lacks_volume = min(backward[end]) - max(forward[first]) > sum(excesses[first:end])
        # Neither a loss nor a carry makes a larger excess. The candles then follow another rule.
        is_plausible = all(excesses[at] <= max(cuts[at + 1]) - min(cuts[at]) for at in range(first, end))
        # Such a rule may also have moved volume from beyond an end.
        yield first, end, lacks_volume and is_plausible and first > 0 and end < count


def _follow_carries(excesses: Sequence[Decimal], cuts: Sequence[_Carries]) -> tuple[list[_Carries], list[int]]:
    """Return the carries that are possible at each edge given the minutes before it, and the minutes without any."""
    carries = [cuts[0]]
    failures = []
    for index, excess in enumerate(excesses):
        possible = {carry + excess for carry in carries[-1]} & cuts[index + 1]
        if not possible:
            failures.append(index)
        carries.append(possible or cuts[index + 1])
    return carries, failures
