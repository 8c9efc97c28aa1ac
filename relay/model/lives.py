"""Derives a ticker's lives, the periods from listing to delisting, from its stored states. It may have several."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import zip_longest
from typing import Final, NamedTuple

from relay.model.periods import HOUR_NS
from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX, format_ns
from relay.protocol.v1.market_pb2 import Market

__all__ = ["OUTSIDE_LIFE", "Absence", "unlisted_periods"]

OUTSIDE_LIFE: Final = "OUTSIDE_LIFE"
"""The first word of a result's warning about time in which the market was not listed."""
_LIST_LAG_NS = HOUR_NS
"""An exchange's list may show a market as active for so long after its end."""


class Absence(NamedTuple):
    """Time in which a ticker was not listed. Before its first known listing, ``span`` begins at 0.

    Attributes:
        is_stated: the exchange itself has stated the time of the delisting, and of any relisting.
    """

    span: Range
    is_stated: bool = False

    def __str__(self) -> str:
        if not self.span.start_ns:
            return f"was listed at {format_ns(self.span.end_ns)}"
        word = "at" if self.is_stated else "by"
        text = f"ended {word} {format_ns(self.span.start_ns)}"
        if self.span.end_ns < TIME_NS_MAX:
            text += f" and was listed again {word} {format_ns(self.span.end_ns)}"
        return text


def unlisted_periods(states: Sequence[Market]) -> list[Absence]:
    """Return the times in which a ticker was not listed, ascending, given its states from the oldest on."""
    lives = _listing_periods(states)
    found = []
    if lives and lives[0][-1].listed_at:
        found.append(Absence(Range(0, lives[0][-1].listed_at)))
    for life, following in zip_longest(lives, lives[1:]):
        end_ns = _end_ns(life[-1])
        is_stated = end_ns == _stated_end_ns(life[-1])
        if following is None:
            found.append(Absence(Range(end_ns, TIME_NS_MAX), is_stated))
        elif following[-1].listed_at >= end_ns:
            found.append(Absence(Range(end_ns, following[-1].listed_at), is_stated))
        elif is_stated:
            # Require a stated delisting time, because otherwise one market list may just have omitted the market.
            found.append(Absence(Range(end_ns, following[0].valid_from)))
    return [one for one in found if one.span]


def _listing_periods(states: Sequence[Market]) -> list[list[Market]]:
    """Group states by listing period. A group's last state is authoritative, as a delisting may be rescheduled."""
    lives: list[list[Market]] = []
    for state in states:
        if not lives or _is_relisting(lives[-1][-1], state):
            lives.append([])
        lives[-1].append(state)
    return lives


def _is_relisting(before: Market, state: Market) -> bool:
    end_ns = _end_ns(before)
    is_back = before.status == Market.DELISTED and state.status != Market.DELISTED
    return end_ns < _end_ns(state) and (state.listed_at >= end_ns or (is_back and end_ns < state.valid_from))


def _stated_end_ns(state: Market) -> int:
    """Return the delisting or expiry time that the exchange states, or ``TIME_NS_MAX``.

    A time before the listing, or after which the market is still active, belongs to an earlier listing and is ignored.
    """
    is_outdated = state.status == Market.ACTIVE and state.valid_from > state.delisted_at + _LIST_LAG_NS
    ends = [state.expires_at] if is_outdated else [state.delisted_at, state.expires_at]
    return min((one for one in ends if one > state.listed_at), default=TIME_NS_MAX)


def _end_ns(state: Market) -> int:
    stated_ns = _stated_end_ns(state)
    return state.valid_from if stated_ns == TIME_NS_MAX and state.status == Market.DELISTED else stated_ns
