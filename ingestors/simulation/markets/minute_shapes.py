"""The one-minute templates ("shapes") of a busy market: their price moves, and their trades' times and sizes.

A market has a fixed set of templates and plays them in a long, seeded order. So candles are computed without generating
trades, and a trade's id is a prefix sum. All markets of one asset share the moves and the order, which keeps their
prices together.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from itertools import count

import numpy as np

from ingestors.simulation.listings import ModelMarket
from ingestors.simulation.week_pattern import Integers, draw, random_stream_key
from relay.model.periods import MINUTE_NS

__all__ = ["CYCLE_MINUTES", "PARTS", "AssetPath", "MinuteTrades", "asset_path", "minute_trades"]

CYCLE_MINUTES = 131_101
"""The period after which the minutes repeat: about three months, and prime, so that the time of day differs."""
PARTS = 100_000_000
"""Price moves are integers in units of 1/PARTS of the market's typical price."""
_VOLATILITY_LEVELS = 12
_SHAPES_PER_LEVEL = 16
_SHAPES = _VOLATILITY_LEVELS * _SHAPES_PER_LEVEL
_SLOTS = 600
_SLOT_NS = MINUTE_NS // _SLOTS
_STEP_PARTS = 330
"""The scale of a random price step, chosen so that a typical minute moves about 0.06 %."""
_TRADES_A_SECOND = {"BTC": 30, "ETH": 20, "SOL": 10}


@dataclass(frozen=True, slots=True)
class AssetPath:
    """The price path and trading activity that all markets of one asset share.

    Attributes:
        order: the index of the template for each minute of the cycle.
        level: the price offset at the start of each minute of the cycle.
        moves: by template, the price move from the minute's start to each tenth of a second.
        activity: by template, how much is traded in each tenth of a second.
    """

    order: Integers
    level: Integers
    moves: Integers
    activity: Integers


@lru_cache(32)
def asset_path(seed: int, asset: str) -> AssetPath:
    """Generate an asset's price path. Calm and volatile periods last for hours, and trades occur in bursts."""
    purposes = count()

    def random(shape: tuple[int, ...], bound: int) -> Integers:
        key = random_stream_key(seed, asset, f"path {next(purposes)}")
        return draw(key, np.arange(int(np.prod(shape)), dtype=np.int64), bound).reshape(shape)

    half = (_SHAPES // 2, _SLOTS)
    volatility = np.repeat(np.arange(_VOLATILITY_LEVELS), _SHAPES_PER_LEVEL // 2)[:, None]
    bursts = np.repeat(np.where(random((half[0], _SLOTS // 5), 12) == 0, 7, 1), 5, axis=1)
    activity = bursts * (1 + random(half, 4))
    steps = (random(half, 3) + random(half, 3) - 2) * (activity + 3) * _STEP_PARTS * (12 + volatility**2 // 3) // 24
    # Each template has a mirror image, so that no volatility level has a drift.
    moves = np.cumsum(np.stack([steps, -steps], axis=1).reshape(_SHAPES, _SLOTS), axis=1)
    minutes = np.arange(CYCLE_MINUTES, dtype=np.int64)
    regimes = random((CYCLE_MINUTES,), 3)
    for length, height in ((20, 5), (240, 6)):
        knots = random((CYCLE_MINUTES // length + 2,), height)
        at = minutes // length
        regimes += (
            knots[at] * (length - minutes % length) + knots[at + 1] * (minutes % length) + length // 2
        ) // length
    order = regimes * _SHAPES_PER_LEVEL + random((CYCLE_MINUTES,), _SHAPES_PER_LEVEL)
    walked = np.concatenate([[0], np.cumsum(moves[order, -1])])
    # Remove the drift, so that the cycle ends at its starting price.
    level = walked[:-1] - walked[-1] * minutes // CYCLE_MINUTES
    return AssetPath(order, level - int(level.sum()) // CYCLE_MINUTES, moves, np.repeat(activity, 2, axis=0))


@dataclass(frozen=True, slots=True)
class MinuteTrades:
    """One market's trades in each one-minute template, as columns.

    Attributes:
        first: where each template's trades begin in the other columns, with one more entry for the end.
        offset_ns, price_offset: each trade's time and price, relative to the minute's start.
    """

    first: Integers
    offset_ns: Integers
    price_offset: Integers
    size: Integers
    taker_buy: Integers


def minute_trades(market: ModelMarket, path: AssetPath, *, seed: int, symbol: str) -> MinuteTrades:
    """Generate a market's trades for each template. Main markets trade more when volatile; others stay quiet."""

    def random(purpose: str, numbers: Integers, bound: int) -> Integers:
        return draw(random_stream_key(seed, symbol, f"busy {purpose}"), numbers, bound)

    shapes = np.arange(_SHAPES, dtype=np.int64)
    rate = _TRADES_A_SECOND.get(market.listing.base, 0)
    counts = np.where(
        random("quiet", shapes, 100) < market.quiet_percent, 0, 1 + random("count", shapes, 2 * market.busy - 1)
    )
    if rate:
        counts = rate * (30 + (shapes // _SHAPES_PER_LEVEL) ** 2 * 3 // 4 + random("count", shapes, 10))
    first = np.concatenate([[0], np.cumsum(counts)])
    shape = np.repeat(shapes, counts)
    trades = np.arange(len(shape), dtype=np.int64)
    weights = np.concatenate([[0], np.cumsum(path.activity)])
    low = weights[shape * _SLOTS]
    high = weights[(shape + 1) * _SLOTS]
    slots = np.searchsorted(weights, low + random("slot", trades, 2**40) % (high - low), side="right") - 1
    offset_ns = np.sort(slots * _SLOT_NS + random("time", trades, _SLOT_NS // 1_000) * 1_000) % MINUTE_NS
    slot = offset_ns // _SLOT_NS
    move = path.moves[shape, slot]
    # Takers mostly buy when the price rises, and sell when it falls.
    push = np.sign(move - path.moves[shape, np.maximum(slot - 1, 0)])
    taker_buy = (random("side", trades, 10) < 5 + 3 * push).astype(np.int64)
    size_max = max(1, market.size_units // (12 if rate else 1))
    size = 1 + random("size", trades, size_max) * random("small", trades, 100) // 100
    size *= np.where(random("large", trades, 40) == 0, 5 + random("larger", trades, 40), 1)
    # Buyers pay the ask, a tick higher, unless a tick is a large part of the price.
    price_offset = (market.price_units * move + PARTS // 2) // PARTS + taker_buy * (market.price_units >= 1_000)
    return MinuteTrades(first, offset_ns, price_offset, size, taker_buy)
