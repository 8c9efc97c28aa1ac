"""Trade numbers of a market whose ids have started again, as after a relisting (decision 0073).

A trade's number is the exchange's id plus ``SERIES_STEP`` for each restart before it. So numbers stay unique and keep
rising with time, and the jump between two series is a gap like any other.
"""

from __future__ import annotations

__all__ = ["SERIES_STEP", "exchange_id", "is_restart", "series_base", "series_base_between"]

SERIES_STEP = 10**16
_NEAR_IDS = 1_000
_DISORDER_NS = 1_000_000_000
"""Trades with nearby ids can be this far out of time order."""
_ROUNDING_NS = 1_000_000
"""An exchange's API and its socket may give one trade's time with different precision."""

_Trade = tuple[int, int]
"""A trade's number or exchange id, and its time."""


def series_base(number: int) -> int:
    """Return what is added to the exchange's ids in a number's series; 0 in the first."""
    return max(0, number - number % SERIES_STEP)


def exchange_id(number: int) -> int:
    """Return the exchange's id of a trade number."""
    return number % SERIES_STEP


def is_restart(earlier: _Trade, later: _Trade) -> bool:
    """Return whether the second trade has an id that is no higher than the first's, although it happened after it."""
    behind = earlier[0] - later[0]
    slack_ns = _DISORDER_NS if behind < _NEAR_IDS else _ROUNDING_NS
    return behind >= 0 and later[1] > earlier[1] + slack_ns


def series_base_between(trade: _Trade, before: _Trade | None, after: _Trade | None) -> int | None:
    """Return the base of the series that a trade belongs to, or None if no numbers are left for it.

    Args:
        trade: with the exchange's id.
        before, after: the nearest stored trades, with their numbers. ``before`` may be the trade itself.
    """
    lowest = 0
    if before is not None:
        lowest = series_base(before[0])
        if is_restart((exchange_id(before[0]), before[1]), trade):
            lowest += SERIES_STEP
    if after is None:
        return lowest
    highest = series_base(after[0])
    if is_restart(trade, (exchange_id(after[0]), after[1])):
        highest -= SERIES_STEP
    if highest < lowest:
        return None
    # Prefer the later neighbor's series, because a new series' ids can exceed the old one's last id. Only a trade at
    # the earlier neighbor's time certainly belongs to that neighbor's series.
    is_at_before = before is not None and trade[1] <= before[1]
    return lowest if is_at_before else highest
