"""The price levels that everything uses: the accelerator's if it is installed, else the Python twin."""

from __future__ import annotations

from bisect import bisect_left
from itertools import pairwise
from typing import TYPE_CHECKING

from relay.model.books.twin import LEVELS_MAX
from relay.model.books.validity import is_crossed
from relay.protocol.v1.book_pb2 import BookUpdate

if TYPE_CHECKING:
    from relay.model.books.twin import LevelRows, PriceLevels
else:
    try:
        from relay_accel._books import LevelRows, PriceLevels
    except ImportError:
        from relay.model.books.twin import LevelRows, PriceLevels

__all__ = [
    "LEVELS_MAX",
    "UNBOUNDED",
    "Bounds",
    "LevelRows",
    "PriceLevels",
    "cut",
    "guessed_depth",
    "is_best_within_bounds",
    "known_counts",
    "narrow_bounds_to_depth",
    "widen_bounds_to_best",
]

Bounds = tuple[int | None, int | None]
"""The lowest bid price and highest ask price up to which all levels are known; None if the whole side is known."""
UNBOUNDED: Bounds = (None, None)
_USUAL_DEPTHS = (5, 10, 20, 25, 50, 100, 200, 400, 500, 1_000)


def is_best_within_bounds(best: tuple[int, int, int, int], bounds: Bounds) -> bool:
    """Return whether the best bid and ask lie within the known price range, so that no better level can be missing."""
    (bid, bid_amount, ask, ask_amount) = best
    (low, high) = bounds
    return (low is None or (bid_amount > 0 and bid >= low)) and (high is None or (ask_amount > 0 and ask <= high))


def narrow_bounds_to_depth(levels: PriceLevels, bounds: Bounds, depth: int) -> Bounds:
    """Return the bounds of a book that is cut to a depth: a side with so many levels is known down to the last."""
    if not depth:
        return bounds
    low, high = bounds
    for price, _ in levels.side(False, depth - 1, depth):
        low = price if low is None else max(low, price)
    for price, _ in levels.side(True, depth - 1, depth):
        high = price if high is None else min(high, price)
    return low, high


def widen_bounds_to_best(best: tuple[int, int, int, int], bounds: Bounds) -> Bounds:
    """Return the known price range, extended by these best levels. The feed's deltas must cover all prices.

    No unseen bid can rest at or above an ask, so the bids are known from that price up, and the asks likewise.
    """
    bid, bid_amount, ask, ask_amount = best
    low, high = bounds
    if is_crossed(best):
        return bounds
    if low is not None and ask_amount > 0:
        low = min(low, ask)
    if high is not None and bid_amount > 0:
        high = max(high, bid)
    return low, high


def guessed_depth(bounds: Bounds, counts: tuple[int, int]) -> int:
    """Guess the depth of a whole book that states none, as in release 0.3.0. A usual size is taken as the depth."""
    return max(counts) if bounds == UNBOUNDED and max(counts) in _USUAL_DEPTHS else 0


def known_counts(levels: PriceLevels, bounds: Bounds) -> tuple[int, int]:
    """Return how many bids and asks lie within the bounds. Between those beyond, others may be missing."""
    return _known_count(levels, bounds[0], is_ask=False), _known_count(levels, bounds[1], is_ask=True)


def cut(levels: PriceLevels, bounds: Bounds, depth: int) -> PriceLevels:
    """Return a copy of the best levels without those beyond the bounds."""
    best = levels.copy(depth)
    counts = known_counts(best, bounds)
    if counts == best.counts:
        return best
    removal = BookUpdate(price_decimals=best.decimals[0], amount_decimals=best.decimals[1])
    for is_ask, side in ((False, "bid"), (True, "ask")):
        prices = [price for price, _ in best.side(is_ask, counts[is_ask], LEVELS_MAX)]
        getattr(removal, f"{side}_prices").extend(price - before for before, price in pairwise([0, *prices]))
        getattr(removal, f"{side}_amounts").extend([0] * len(prices))
    best.apply_message(removal.SerializeToString())
    return best


def _known_count(levels: PriceLevels, bound: int | None, *, is_ask: bool) -> int:
    count = levels.counts[is_ask]
    if bound is None or not count:
        return count

    def is_beyond(index: int) -> bool:
        price = levels.side(is_ask, index, index + 1)[0][0]
        return price > bound if is_ask else price < bound

    return bisect_left(range(count), True, key=is_beyond) if is_beyond(count - 1) else count
