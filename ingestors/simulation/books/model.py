"""The model's order book: a pure function of the market's trades and the time."""

from __future__ import annotations

from functools import lru_cache

import numpy as np

from ingestors.simulation.records import BookStep, MarketSource
from ingestors.simulation.week_pattern import draw, purpose_key

__all__ = ["STEP_NS", "ModelBook"]

STEP_NS = 100_000_000
_LEVELS = 200
_LEVEL_STEPS = 40
"""How many steps a level keeps its amount. The best levels change at every step."""
_SPACING_PARTS = 20_000
_SEQUENCE_STEP = 4


class ModelBook:
    """At each step, the last trade's price is the best ask if the taker bought, and the best bid if it sold."""

    def __init__(self, market: MarketSource) -> None:
        self._market = market
        listing = market.listing
        self._key = purpose_key(0, listing.alias_of or listing.symbol, "book")
        self._origin = 0
        self._finer_from = 2**62
        first = market.trades(0, 1)
        self._spacing = max(1, first[0].price_units // _SPACING_PARTS) if first else 1
        self._lot = max(1, first[0].size_units // 100) if first else 1
        self._levels = lru_cache(maxsize=2)(self._levels_at)

    def reset_sequence(self, position: int) -> None:
        """Count from near zero again, as an exchange may after maintenance."""
        self._origin = position - 1

    def refine(self, position: int) -> None:
        """From this step on, prices have one more decimal, and the best bid uses it."""
        self._finer_from = min(self._finer_from, position)

    def position_at(self, time_ns: int) -> int:
        halted_ns = self._market.listing.halted_ns
        return (time_ns if halted_ns is None else min(time_ns, halted_ns)) // STEP_NS

    def state(self, position: int) -> BookStep:
        return self._step(position, *self._scaled(position, is_finer=position >= self._finer_from), is_snapshot=True)

    def step(self, position: int) -> BookStep:
        before, after = (self._scaled(at, is_finer=position >= self._finer_from) for at in (position - 1, position))
        bids, asks = (
            dict.fromkeys(old.keys() - new.keys(), 0) | dict(new.items() - old.items())
            for old, new in zip(before, after, strict=True)
        )
        return self._step(position, bids, asks, is_snapshot=False)

    def fetched(self, time_ns: int, depth: int) -> BookStep:
        return self.state(self.position_at(time_ns)).best(depth)

    def on_subscribed(self, position: int) -> None:
        """Do nothing: the model does not depend on subscriptions."""

    def _step(self, position: int, bids: dict[int, int], asks: dict[int, int], *, is_snapshot: bool) -> BookStep:
        listing = self._market.listing
        sequence = max(1, position - self._origin) * _SEQUENCE_STEP
        decimals = listing.price_decimals + (position >= self._finer_from), listing.size_decimals
        return BookStep(position * STEP_NS, sequence, sequence - _SEQUENCE_STEP, decimals, bids, asks, is_snapshot)

    def _scaled(self, position: int, *, is_finer: bool) -> tuple[dict[int, int], dict[int, int]]:
        if not is_finer:
            bids, asks = self._levels(position)
            return dict(bids), dict(asks)
        bids, asks = ({10 * price: amount for price, amount in side.items()} for side in self._levels(position))
        if bids and position >= self._finer_from:
            bids[max(bids) + 5] = self._lot
        return bids, asks

    def _levels_at(self, position: int) -> tuple[dict[int, int], dict[int, int]]:
        count = self._market.position_at(position * STEP_NS + 1)
        if not (last := self._market.trades(max(0, count - 1), count)):
            return {}, {}
        bid = last[0].price_units - last[0].taker_buy
        spacing = self._spacing
        sides = []
        for best, sign in ((bid, -1), (bid + 1, 1)):
            grid = sign * (sign * best // spacing + np.arange(1, _LEVELS, dtype=np.int64)) * spacing
            prices = np.concatenate(([best], grid))
            rounds = (position + draw(self._key, prices, _LEVEL_STEPS)) // _LEVEL_STEPS
            rounds[0] = position
            amounts = self._lot * (1 + draw(self._key, prices * 1_000_003 + rounds, 1_000))
            sides.append(dict(zip(prices[prices > 0].tolist(), amounts[prices > 0].tolist(), strict=True)))
        return sides[0], sides[1]
