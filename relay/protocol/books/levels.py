"""The price levels that everything uses: the accelerator's if it is installed, else the Python twin."""

from __future__ import annotations

from typing import TYPE_CHECKING

from relay.protocol.books.twin import LEVELS_MAX

if TYPE_CHECKING:
    from relay.protocol.books.twin import LevelRows, PriceLevels
else:
    try:
        from relay_accel._books import LevelRows, PriceLevels
    except ImportError:
        from relay.protocol.books.twin import LevelRows, PriceLevels

__all__ = ["LEVELS_MAX", "UNBOUNDED", "Bounds", "LevelRows", "PriceLevels", "is_within"]

Bounds = tuple[int | None, int | None]
"""The lowest bid price and the highest ask price up to which no level is missing; None where none is."""
UNBOUNDED: Bounds = (None, None)


def is_within(best: tuple[int, int, int, int], bounds: Bounds) -> bool:
    """Return whether the best levels are certainly the exchange's."""
    (bid, bid_amount, ask, ask_amount), (low, high) = best, bounds
    return (low is None or (bid_amount > 0 and bid >= low)) and (high is None or (ask_amount > 0 and ask <= high))
