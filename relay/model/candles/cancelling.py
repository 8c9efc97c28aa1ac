"""Checks whether the differences between trades and candles cancel out over neighboring minutes.

They do if the exchange counts some trades in another minute than that of their time. Lost or altered trades do not.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal, localcontext
from itertools import accumulate, islice
from statistics import mean, median
from typing import NamedTuple

from relay.model.candles.comparison import DIGITS, FLOAT_ERROR, Bar, BarPair, Mismatch
from relay.model.periods import MINUTE_NS

__all__ = ["Cancellation", "find_offsetting_differences"]

_EQUAL_MINUTES_MAX = 2
"""The most matching minutes between two differences that cancel out.

A minute matches by chance if it loses as much volume to the next as it gains from the previous one.
"""
_GROUPS_MAX = 8
_TREND_MINUTES_MIN = 12
_CHANCE_TREND_EVERY = 7
"""One in this many series of differing minutes is allowed to show a trend.

Holes split a day into many series, so some show one by chance.
"""
_UNSEEN_PRICE_MOVE_MAX = Decimal("0.01")
"""How far the price may have moved in a neighboring minute that could not be compared."""
_SHIFTS = (-3, -2, -1, 1, 2, 3)


class Cancellation(NamedTuple):
    """The finding that a market's differences can all be explained by trades counted in a neighboring minute.

    Attributes:
        share: the fraction of the volume that the candles count in a neighboring minute.
        is_proved: some differences were seen to cancel. Otherwise all lie next to time that could not be compared.
    """

    share: Decimal
    is_proved: bool


def find_offsetting_differences(pairs: Sequence[BarPair], found: Sequence[Mismatch]) -> Cancellation | None:
    """Return how the mismatches of ascending minutes cancel out, or None if any of them cannot."""
    minutes = {pair.start_ns: pair for pair in pairs}
    unexplained = {one.start_ns for one in found}
    with localcontext(prec=DIGITS):
        if not found or _is_time_shifted(minutes) or not all(_has_near_prices(minutes, at) for at in unexplained):
            return None
        moved = Decimal(0)
        is_proved = False
        trends = []
        for run in _differing_runs(minutes):
            starts = range(run[0].start_ns, run[-1].start_ns + 1, MINUTE_NS)
            if unexplained.isdisjoint(starts):
                continue
            is_cancelled = _do_differences_offset(run)
            if not is_cancelled and not _may_cross_an_edge(minutes, run):
                return None
            if not is_cancelled and len(run) >= _TREND_MINUTES_MIN:
                trends.append(_do_differences_accumulate(run))
            is_proved |= is_cancelled
            moved += sum(abs(_volume_difference(pair)) for pair in run) / Decimal(2)
            unexplained.difference_update(starts)
        if unexplained or sum(trends) > len(trends) // _CHANCE_TREND_EVERY:
            return None
        volume = sum(max(_volume(pair.made), _volume(pair.candle)) for pair in pairs)
        return Cancellation(moved / volume, is_proved or bool(trends))


def _differing_runs(minutes: dict[int, BarPair]) -> Iterator[list[BarPair]]:
    """Yield groups of consecutive minutes whose volumes differ. Close groups are joined if they then cancel."""
    groups = deque[list[BarPair]]()
    for pair in minutes.values():
        if _do_differences_offset([pair]):
            continue
        if not groups or groups[-1][-1].start_ns + MINUTE_NS != pair.start_ns:
            groups.append([])
        groups[-1].append(pair)
    while groups:
        yield [pair for _ in range(_offsetting_group_count(groups)) for pair in groups.popleft()]


def _offsetting_group_count(groups: Iterable[list[BarPair]]) -> int:
    """Return how many of the first groups cancel together; 1 if none do."""
    run: list[BarPair] = []
    for count, group in enumerate(islice(groups, _GROUPS_MAX), 1):
        if run and group[0].start_ns - run[-1].start_ns > (_EQUAL_MINUTES_MAX + 1) * MINUTE_NS:
            break
        run += group
        if _do_differences_offset(run):
            return count
    return 1


def _do_differences_offset(run: Sequence[BarPair]) -> bool:
    tolerance = sum(_volume(pair.candle) for pair in run) * FLOAT_ERROR
    return all(
        abs(sum((_volume_difference(pair, name) for pair in run), Decimal(0))) <= tolerance
        for name in _shared_volume_columns(run)
    )


def _shared_volume_columns(run: Sequence[BarPair]) -> list[str]:
    sides = [[pair.made for pair in run if pair.made], [pair.candle for pair in run if pair.candle]]
    has_sides = all(bars and all(bar.get("buy_volume") is not None for bar in bars) for bars in sides)
    return ["volume", "buy_volume"] if has_sides else ["volume"]


def _may_cross_an_edge(minutes: dict[int, BarPair], run: Sequence[BarPair]) -> bool:
    """Return whether a run's net volume difference may cancel in an adjacent minute that could not be compared."""
    if run[0].start_ns - MINUTE_NS in minutes and run[-1].start_ns + MINUTE_NS in minutes:
        return False
    busiest = max(min(_volume(pair.made), _volume(pair.candle)) for pair in minutes.values())
    return abs(sum(map(_volume_difference, run), Decimal(0))) <= busiest


def _do_differences_accumulate(run: Sequence[BarPair]) -> bool:
    """Return whether the volume differences accumulate. This suits markets so busy that every minute differs.

    The running sum of moved volume stays about as large as one difference, while that of a loss keeps growing.
    """
    third = len(run) // 3
    for name in _shared_volume_columns(run):
        excesses = [_volume_difference(pair, name) for pair in run]
        sizes = [abs(one) for one in excesses]
        sums = list(accumulate(excesses))
        trend = abs(median(sums[-third:]) - median(sums[:third]))
        usual = max(mean(sizes[:third]), mean(sizes[-third:]))
        # Moved volume makes as many minutes too large as too small. The limit is 3.5 standard deviations.
        imbalance = sum(one.compare(0) for one in excesses)
        if trend > 2 * usual or imbalance**2 > 4 * len(run):
            return True
        # Moved volume cancels within the run, so only the volume that crosses its two ends may remain in the sum.
        if abs(sums[-1]) > sizes[0] + sizes[-1] + 2 * sorted(sizes)[-2]:
            return True
    return False


def _has_near_prices(minutes: dict[int, BarPair], start_ns: int) -> bool:
    """Return whether a minute's trades and its candle have compatible highs and lows.

    The prices of each must lie within the other's price range over this minute and the two adjacent ones.
    """
    near = [minutes[at] for at in (start_ns - MINUTE_NS, start_ns, start_ns + MINUTE_NS) if at in minutes]
    slack = _UNSEEN_PRICE_MOVE_MAX if len(near) < 3 else Decimal(0)
    _, made, candle = minutes[start_ns]
    stated = [pair.candle[name] for pair in near if pair.candle for name in ("high", "low")]
    traded = [pair.made[name] for pair in near if pair.made for name in ("high", "low")]
    if candle is not None:
        traded.append(candle["open"])
    return _lies_within(made, stated, slack) and _lies_within(candle, traded, slack)


def _lies_within(bar: Bar | None, prices: Sequence[Decimal], slack: Decimal) -> bool:
    if bar is None or not prices:
        return bar is None or slack > 0
    return bool(min(prices) * (1 - slack) <= bar["low"] and bar["high"] <= max(prices) * (1 + slack))


def _is_time_shifted(minutes: dict[int, BarPair]) -> bool:
    """Return whether most minutes' trades match the candle of a nearby minute far better than their own.

    Such differences also cancel out, but they indicate a wrong clock.
    """
    traded = [pair for pair in minutes.values() if pair.made]
    differing = [pair for pair in traded if _volume_difference(pair)]
    for shift in _SHIFTS:
        closer = 0
        for pair in differing:
            if (other := minutes.get(pair.start_ns + shift * MINUTE_NS)) is not None:
                closer += 2 * abs(_volume(pair.made) - _volume(other.candle)) < abs(_volume_difference(pair))
        if 2 * closer > len(traded):
            return True
    return False


def _volume_difference(pair: BarPair, name: str = "volume") -> Decimal:
    return _volume(pair.made, name) - _volume(pair.candle, name)


def _volume(bar: Bar | None, name: str = "volume") -> Decimal:
    return (bar or {}).get(name) or Decimal(0)
