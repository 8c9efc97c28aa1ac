"""The model's order book: a pure function of the market's trades and the time."""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from ingestors.simulation.records import BookStep, MarketSource
from ingestors.simulation.week_pattern import Integers, draw, random_stream_key

__all__ = ["STEP_NS", "ModelBook"]

STEP_NS = 100_000_000
_LEVELS = 200
_LEVEL_STEPS = 40
"""How many steps a level keeps its amount. The best levels change at every step."""
_SPACING_PARTS = 20_000
_SEQUENCE_STEP = 4
_WALL_STEPS = 12_000
_WALLS_PER_MILLE = 30
_WALL_TENTHS: Integers = np.tile(np.minimum(np.arange(_LEVELS), 10), 2)
_BEST_INDEXES = [0, _LEVELS]
"""The indexes of the best bid and the best ask in a ``_Ladder``'s arrays."""


class _Ladder(NamedTuple):
    """The prices of all bids and then of all asks, the best first, and the step at which each amount changes."""

    prices: Integers
    phases: Integers


class ModelBook:
    """A generated book, in which the last trade's price is the best ask after a buy and the best bid after a sell."""

    def __init__(self, market: MarketSource) -> None:
        self._market = market
        listing = market.listing
        self._traits = listing.traits
        name = listing.traits.name if listing.traits else listing.alias_of or listing.symbol
        self._key = random_stream_key(0, name, "book")
        self._sequence_origin = 0
        self._finer_from = 2**62
        first = market.trades(0, 1)
        self._spacing = max(1, first[0].price_units // _SPACING_PARTS) if first else 1
        self._lot = max(1, first[0].size_units // 100) if first else 1
        # Caching pays, because most steps have the same last trade as the one before.
        self._best_bid = lru_cache(maxsize=2)(self._best_bid_after)
        self._ladder = lru_cache(maxsize=16)(self._ladder_from)
        self._columns = lru_cache(maxsize=2)(self._columns_at)

    def reset_sequence(self, position: int) -> None:
        """Restart the sequence numbers near zero at this step, as an exchange may after maintenance."""
        self._sequence_origin = position - 1

    def add_price_decimal_from(self, position: int) -> None:
        """Give prices one more decimal from this step on, and add a best bid that uses it."""
        self._finer_from = min(self._finer_from, position)

    def position_at(self, time_ns: int) -> int:
        halted_ns = self._market.listing.halted_ns
        return (time_ns if halted_ns is None else min(time_ns, halted_ns)) // STEP_NS

    def state(self, position: int) -> BookStep:
        return self._build_book_step(
            position, *self._scaled_levels(position, is_finer=position >= self._finer_from), is_snapshot=True
        )

    def step(self, position: int) -> BookStep:
        is_finer = position >= self._finer_from
        old_prices, old_amounts = self._columns(position - 1)
        prices, amounts = self._columns(position)
        if prices is old_prices and not is_finer:
            return self._build_book_step(
                position, *_split_bids_and_asks(prices, amounts, amounts != old_amounts), is_snapshot=False
            )
        before, after = (self._scaled_levels(at, is_finer=is_finer) for at in (position - 1, position))
        bids, asks = (
            dict.fromkeys(old.keys() - new.keys(), 0) | dict(new.items() - old.items())
            for old, new in zip(before, after, strict=True)
        )
        return self._build_book_step(position, bids, asks, is_snapshot=False)

    def fetched(self, time_ns: int, depth: int) -> BookStep:
        return self.state(self.position_at(time_ns)).best(depth)

    def on_subscribed(self, position: int) -> None:
        """Do nothing: the model does not depend on subscriptions."""

    def _build_book_step(
        self, position: int, bids: dict[int, int], asks: dict[int, int], *, is_snapshot: bool
    ) -> BookStep:
        listing = self._market.listing
        sequence = max(1, position - self._sequence_origin) * _SEQUENCE_STEP
        decimals = listing.price_decimals + (position >= self._finer_from), listing.size_decimals
        return BookStep(position * STEP_NS, sequence, sequence - _SEQUENCE_STEP, decimals, bids, asks, is_snapshot)

    def _scaled_levels(self, position: int, *, is_finer: bool) -> tuple[dict[int, int], dict[int, int]]:
        prices, amounts = self._columns(position)
        if not is_finer:
            return _split_bids_and_asks(prices, amounts, prices > 0)
        bids, asks = _split_bids_and_asks(10 * prices, amounts, prices > 0)
        if bids and position >= self._finer_from:
            bids[max(bids) + 5] = self._lot
        return bids, asks

    def _columns_at(self, position: int) -> tuple[Integers, Integers]:
        """Return a ladder's prices and their amounts."""
        prices, phases = self._ladder(self._best_bid(self._market.position_at(position * STEP_NS + 1)))
        rounds = (position + phases) // _LEVEL_STEPS
        rounds[_BEST_INDEXES] = position
        lots = draw(self._key, prices * 1_000_003 + rounds, 1_000)
        if self._traits is not None:
            lots = 300 + lots // 3 + self._walls(prices, position)
        return prices, self._lot * (1 + lots)

    def _walls(self, prices: Integers, position: int) -> Integers:
        """Return orders, a few of them large. Each rests for ``_WALL_STEPS``, and shrinks as the market nears it."""
        rounds = (position + draw(self._key, prices, _WALL_STEPS)) // _WALL_STEPS
        chances = draw(self._key, prices * 1_000_033 + rounds, 1_000)
        lots = np.where(chances < _WALLS_PER_MILLE, 4_000 + 400 * chances, chances**3 // 450_000)
        return lots * _WALL_TENTHS // 10

    def _best_bid_after(self, count: int) -> int | None:
        last = self._market.trades(max(0, count - 1), count)
        return last[0].price_units - last[0].taker_buy if last else None

    def _ladder_from(self, bid: int | None) -> _Ladder:
        prices = np.zeros(2 * _LEVELS, np.int64)
        if bid is not None:
            steps = np.arange(1, _LEVELS, dtype=np.int64)
            for place, best, sign in zip(_BEST_INDEXES, (bid, bid + 1), (-1, 1), strict=True):
                prices[place] = best
                prices[place + 1 : place + _LEVELS] = sign * (sign * best // self._spacing + steps) * self._spacing
        return _Ladder(prices, draw(self._key, prices, _LEVEL_STEPS))


def _split_bids_and_asks(
    prices: Integers, amounts: Integers, is_wanted: npt.NDArray[np.bool_]
) -> tuple[dict[int, int], dict[int, int]]:
    """Split the selected levels into bids and asks, omitting prices below 1."""
    places = np.flatnonzero(is_wanted & (prices > 0))
    levels = list(zip(prices[places].tolist(), amounts[places].tolist(), strict=True))
    bids = int(places.searchsorted(_LEVELS))
    return dict(levels[:bids]), dict(levels[bids:])
