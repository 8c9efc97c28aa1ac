"""The repeating week of trades behind a model market: counts, times, price offsets, sizes and sides by minute.

A week repeats so that ids are closed form (week times total plus a prefix sum) and a minute's candle needs no
trade: only the price anchor and the size factor change from week to week.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from hashlib import blake2b

import numpy as np
import numpy.typing as npt

from ingestors.simulation.listings import ModelMarket
from relay.model.periods import MILLISECOND_NS, MINUTE_NS

__all__ = ["WEEK_MINUTES", "Integers", "WeekPattern", "draw", "random_stream_key", "week_pattern"]

Integers = npt.NDArray[np.int64]

WEEK_MINUTES = 10_080
_SPREAD = 3
_WEEKS_MAX = 64


def random_stream_key(seed: int, symbol: str, purpose: str) -> int:
    """Derive the 64-bit key of an independent random stream from a seed, a symbol and a purpose."""
    return int.from_bytes(blake2b(f"{seed}/{symbol}/{purpose}".encode(), digest_size=8).digest(), "big")


def draw(key: int, numbers: Integers, bound: int) -> Integers:
    """Return a pseudo-random integer in [0, bound) for each number, determined by it and the key (splitmix64)."""
    x = numbers.astype(np.uint64) * np.uint64(0x9E3779B97F4A7C15) + np.uint64(key)
    x = (x ^ (x >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    x = (x ^ (x >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    x ^= x >> np.uint64(31)
    return (x % np.uint64(bound)).astype(np.int64)


@dataclass(frozen=True, slots=True)
class WeekPattern:
    """A market's repeating week of trades, as columns by minute and by trade.

    Attributes:
        count, first: the number of trades in each minute, and its prefix sums (one entry more than minutes).
        open, high, low, close: price offsets of a minute's candle.
        size, size_offset, buy_size, buy_size_offset: sums over a minute of sizes, and of sizes times offsets.
        minute_of, offset_ns, price_offset, trade_size, taker_buy: one value for each trade.
    """

    count: Integers
    first: Integers
    open: Integers
    high: Integers
    low: Integers
    close: Integers
    size: Integers
    size_offset: Integers
    buy_size: Integers
    buy_size_offset: Integers
    minute_of: Integers
    offset_ns: Integers
    price_offset: Integers
    trade_size: Integers
    taker_buy: Integers

    @property
    def total(self) -> int:
        """The number of trades in the week."""
        return int(self.first[-1])


@lru_cache(_WEEKS_MAX)
def week_pattern(market: ModelMarket, *, seed: int, symbol: str) -> WeekPattern:
    """Generate a market's weekly pattern. It is cached, so all exchanges that list the market share the arrays."""

    def random(purpose: str, numbers: Integers, bound: int) -> Integers:
        return draw(random_stream_key(seed, symbol, purpose), numbers, bound)

    minutes = np.arange(WEEK_MINUTES, dtype=np.int64)
    quiet = random("quiet", minutes, 100) < market.quiet_percent
    count = np.where(quiet, 0, 1 + random("count", minutes, 2 * market.busy - 1))
    first = np.concatenate([np.zeros(1, np.int64), np.cumsum(count)])
    minute_of = np.repeat(minutes, count)
    trades = np.arange(int(first[-1]), dtype=np.int64)
    offset_ns = _sort_offsets_per_minute(random("time", trades, MINUTE_NS), minute_of)
    on_the_edge = (count > 0) & (random("edge", minutes, 40) == 0)
    offset_ns[first[:-1][on_the_edge]] = 0
    _tie_timestamps(offset_ns, minute_of, random("pair", trades, 8) == 0)
    step = max(1, market.price_units // 30_000)
    price_offset = (random("price", trades, 2 * _SPREAD + 1) - _SPREAD) * step
    price_offset = np.maximum(price_offset, -(market.price_units // 4))
    trade_size = 1 + random("size", trades, market.size_units)
    trade_size = np.where(random("large", trades, 29) == 0, trade_size * 15, trade_size)
    taker_buy = random("side", trades, 2)

    busy = count > 0
    starts = first[:-1][busy]

    def to_minute_column(values: Integers) -> Integers:
        column = np.zeros(WEEK_MINUTES, np.int64)
        column[busy] = values
        return column

    return WeekPattern(
        count=count,
        first=first,
        open=to_minute_column(price_offset[starts]),
        high=to_minute_column(np.maximum.reduceat(price_offset, starts)),
        low=to_minute_column(np.minimum.reduceat(price_offset, starts)),
        close=to_minute_column(price_offset[first[1:][busy] - 1]),
        size=to_minute_column(np.add.reduceat(trade_size, starts)),
        size_offset=to_minute_column(np.add.reduceat(trade_size * price_offset, starts)),
        buy_size=to_minute_column(np.add.reduceat(trade_size * taker_buy, starts)),
        buy_size_offset=to_minute_column(np.add.reduceat(trade_size * taker_buy * price_offset, starts)),
        minute_of=minute_of,
        offset_ns=offset_ns,
        price_offset=price_offset,
        trade_size=trade_size,
        taker_buy=taker_buy,
    )


def _sort_offsets_per_minute(drawn_ns: Integers, minute_of: Integers) -> Integers:
    """Sort the trades' random time offsets within each minute."""
    starts_ns = minute_of * MINUTE_NS
    return np.sort(starts_ns + drawn_ns) - starts_ns


def _tie_timestamps(offset_ns: Integers, minute_of: Integers, chosen: npt.NDArray[np.bool_]) -> None:
    """Move the chosen trades into their predecessor's millisecond, in place, so that some timestamps tie."""
    late = np.flatnonzero(chosen[1:] & (minute_of[1:] == minute_of[:-1])) + 1
    late = late[late % 2 == 1]  # Move only odd-indexed trades, so that the predecessor of a moved trade stays in place.
    before = offset_ns[late - 1]
    room = MILLISECOND_NS - 1 - before % MILLISECOND_NS
    movable = room > 1_000
    late = late[movable]
    before = before[movable]
    room = room[movable]
    offset_ns[late] = np.minimum(offset_ns[late], before + 1 + room // 2)
