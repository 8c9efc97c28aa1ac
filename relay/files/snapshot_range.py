"""Infers the price range in which the snapshot of an incremental file lacks no level (proto/spec/0035).

Such files have no column for it. So the range is never taken wider than the rows show.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from decimal import Decimal
from fractions import Fraction
from itertools import pairwise
from typing import NamedTuple

import pyarrow as pa

from relay.files.source import PriceRange
from relay.model.books.levels import Bounds
from relay.model.scaled import INT64_MAX

__all__ = ["TRUNCATED_LEVELS_MIN", "range_before_marks", "range_of_fetched", "scaled_bounds"]

TRUNCATED_LEVELS_MIN = 20
"""A snapshot with fewer levels than this is assumed to be the whole book.

Files do not state whether a snapshot was truncated, but hardly any feed is truncated to so few levels.
"""
_FETCHED_DEPTHS = (1_000, 5_000)
"""The depths at which collectors request a snapshot."""


class _Level(NamedTuple):
    """A row of one side. ``rank`` is the price of an ask, or the negated price of a bid: the best is the lowest."""

    rank: Decimal
    amount: Decimal


def range_of_fetched(snapshot: pa.Table) -> PriceRange:
    """Return the range of a snapshot that was requested up to a depth, at an exchange whose deltas cover all prices."""
    bids, asks = _sides(snapshot)
    return _price_range(_last_fetched(bids), _last_fetched(asks))


def range_before_marks(snapshot: pa.Table, update: pa.Table) -> PriceRange | None:
    """Return a snapshot's range if the update of the same instant only marks its ends; else None.

    An export in Tardis's format repeats the level at each end of the range, and adds the levels beyond it.
    """
    bids, asks = _sides(snapshot)
    bid_marks, ask_marks = _sides(update)
    if not (_changes_no_known_level(bid_marks, bids) and _changes_no_known_level(ask_marks, asks)):
        return None
    return _price_range(_marked_end(bids, bid_marks, asks), _marked_end(asks, ask_marks, bids))


def scaled_bounds(prices: PriceRange, decimals: int) -> Bounds:
    """Return a range in units of a book's last decimal. It is rounded inwards, so that it never grows."""
    low, high = prices
    scale = 10**decimals
    return (
        None if low is None else min(math.ceil(Fraction(low) * scale), INT64_MAX),
        None if high is None else min(math.floor(Fraction(high) * scale), INT64_MAX),
    )


def _sides(rows: pa.Table) -> tuple[list[_Level], list[_Level]]:
    """Return the bids and the asks, each in the order of the file."""
    bids = []
    asks = []
    for is_bid, price, amount in zip(*(rows[name].to_pylist() for name in ("side", "price", "amount")), strict=True):
        if is_bid:
            bids.append(_Level(Decimal(price).copy_negate(), Decimal(amount)))
        else:
            asks.append(_Level(Decimal(price), Decimal(amount)))
    return bids, asks


def _price_range(bid_rank: Decimal | None, ask_rank: Decimal | None) -> PriceRange:
    return None if bid_rank is None else bid_rank.copy_negate(), ask_rank


def _last_fetched(side: Sequence[_Level]) -> Decimal | None:
    """Return the rank of the last level that certainly was in the exchange's answer; None if the side is whole.

    Tardis appends the updates that arrived during the request to the snapshot, and they may lie far beyond its end.
    """
    ranks = [level.rank for level in side]
    if sum(level.amount > 0 for level in side) < TRUNCATED_LEVELS_MIN:
        return None
    in_order = next((at for at, (first, second) in enumerate(pairwise(ranks), 1) if second < first), len(ranks))
    # Rows that do not begin with the best ones were not written as an answer with additions; their order shows nothing.
    fetched = ranks[:in_order] if in_order >= TRUNCATED_LEVELS_MIN else sorted(ranks)
    # An addition beyond the answer's end does not break the order, so only the number of rows shows it.
    depth = next((depth for depth in _FETCHED_DEPTHS if depth <= len(fetched) < 2 * depth), len(fetched))
    return min(fetched[depth - 1], max(level.rank for level in side if level.amount))


def _changes_no_known_level(marks: Sequence[_Level], side: Sequence[_Level]) -> bool:
    worst = max(side, default=None)
    return worst is None or all(mark == worst or mark.rank > worst.rank for mark in marks)


def _marked_end(side: Sequence[_Level], marks: Sequence[_Level], other_side: Sequence[_Level]) -> Decimal | None:
    if not marks:
        return _last_fetched(side)
    # Another program may remove a far level at the snapshot's instant. So a removal counts as the end of the range
    # only on a side that would otherwise count as whole.
    if len(side) < TRUNCATED_LEVELS_MIN and not marks[0].amount:
        return marks[0].rank
    if side:
        return max(side).rank
    # No unseen bid can rest at or above an ask, nor an unseen ask at or below a bid.
    return min(other_side).rank.copy_negate()
