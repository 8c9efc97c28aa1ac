"""Column operations on many bars. They loop in C, since Python takes a minute for a year of 1m bars."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from decimal import MAX_PREC, Context, Decimal, localcontext
from itertools import repeat
from operator import attrgetter, mul

from ingestors.engine.values import FetchedBar
from relay.model.scaled import to_scaled

__all__ = ["PRICES", "VOLUMES", "column", "fewest_decimals", "max_written_decimals", "scaled_column"]

PRICES = ("open", "high", "low", "close")
VOLUMES = ("volume", "quote_volume", "buy_volume", "sell_volume")
_UNROUNDED = Context(prec=MAX_PREC)


def column(bars: Sequence[FetchedBar], name: str) -> list[Decimal]:
    """Return a field of the bars that have it."""
    return [number for number in map(attrgetter(name), bars) if number is not None]


def max_written_decimals(numbers: Iterable[Decimal]) -> int:
    """Return the most decimals of any number, including trailing zeros, by reading them off the exact sum."""
    with localcontext(_UNROUNDED):
        return -int(sum(numbers, Decimal(0)).as_tuple().exponent)


def fewest_decimals(numbers: Iterable[Decimal]) -> int:
    """Return the smallest count of decimals at which every number is exact."""
    return max_written_decimals(map(_UNROUNDED.normalize, numbers))


def scaled_column(prices: Sequence[Decimal], decimals: int) -> list[int]:
    """Return prices that are exact with so many decimals as whole units.

    Raises:
        PeerError: BAD_ANSWER, the highest fits no int64.
    """
    to_scaled(max(prices, default=Decimal(0)), decimals)
    with localcontext(_UNROUNDED):
        return list(map(int, map(mul, prices, repeat(Decimal(10**decimals)))))
