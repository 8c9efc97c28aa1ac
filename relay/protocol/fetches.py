"""The priorities of fetches (spec 0006), and what their list shares with its clients (spec 0007)."""

from __future__ import annotations

from enum import IntEnum

from relay.model.kinds.registry import kind_word
from relay.model.periods import format_period

__all__ = ["FETCHES_AT_ONCE", "RESERVED_SLOTS", "RUNNING_MIN", "FetchPriority", "series_words", "short_id"]

FETCHES_AT_ONCE = 200
"""The most fetches in one page of the list, and in one cancellation."""


class FetchPriority(IntEnum):
    """The order in which fetches get slots and an exchange's rate budget. The lowest number goes first."""

    REPAIR = 1
    """Time that a live feed has missed."""
    REQUEST = 2
    """A few pages that a caller waits for."""
    LONG_REQUEST = 3
    UPDATE = 4
    """A few pages that nobody waits for, such as a recording's bars or funding."""
    BACKFILL = 5
    """A recording's past trades, books or open interest."""
    CHECK = 6
    """The candles that recorded trades are compared with. They get only spare slots and requests."""

    @classmethod
    def from_wire(cls, number: int) -> FetchPriority:
        """Return the priority of a DataRequest. A manager before 0.7.0 sends none."""
        return cls(number) if cls.REPAIR <= number <= cls.CHECK else cls.REQUEST


RUNNING_MIN = dict.fromkeys(FetchPriority, 1) | {FetchPriority.REQUEST: 3, FetchPriority.CHECK: 0}
"""How many fetches of each priority an exchange can always run, on reserved slots if the others are busy.

A request that looks short may take minutes, as bars that are built from trades do. So several of them can run.
"""
RESERVED_SLOTS = sum(RUNNING_MIN.values())


def short_id(fetch_id: str) -> str:
    """Return the beginning of an id, which is enough to cancel its fetch."""
    return fetch_id[:8]


def series_words(kind: str, period_seconds: int) -> str:
    """Return what a fetch brings, such as "trades" or "1m bars"."""
    return f"{format_period(period_seconds)} bars" if period_seconds else kind_word(kind)
