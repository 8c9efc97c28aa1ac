"""The second market model: the main markets trade tens of times a second, and prices follow a random walk."""

from __future__ import annotations

from functools import cached_property

import numpy as np

from ingestors.simulation.grids import Grid
from ingestors.simulation.markets.market import ModelledMarket
from ingestors.simulation.markets.minute_columns import MinuteColumns, grouped
from ingestors.simulation.markets.minute_shapes import (
    CYCLE_MINUTES,
    PARTS,
    AssetPath,
    MinuteTrades,
    asset_path,
    minute_trades,
)
from ingestors.simulation.records import Candle, SimulatedTrade, VisibilityCutoff
from ingestors.simulation.week_pattern import Integers, draw, random_stream_key
from relay.model.periods import MINUTE_NS

__all__ = ["BusyMarket"]

_DOLLARS = ("USD", "USDT", "USDC")
_TREND_MINUTES = 100_000
_TREND_PARTS = PARTS // 6


class BusyMarket(ModelledMarket):
    """A market of the second, busier model. Its trades are a pure function of seed, symbol and time."""

    @cached_property
    def _asset(self) -> str:
        base = self.listing.base
        quote = self.listing.quote.partition(":")[0]
        return base if quote in _DOLLARS else f"{base}/{quote}"

    @cached_property
    def _price_path(self) -> AssetPath:
        return asset_path(self._seed, self._asset)

    @cached_property
    def _template_trades(self) -> MinuteTrades:
        return minute_trades(self._market, self._price_path, seed=self._seed, symbol=self._symbol)

    @cached_property
    def _cumulative_counts(self) -> Integers:
        """The cumulative number of trades before each minute of the cycle, followed by the cycle's total."""
        return np.concatenate([[0], np.cumsum(np.diff(self._template_trades.first)[self._price_path.order])])

    @cached_property
    def _template_candles(self) -> MinuteColumns:
        """The candle of each minute template that has trades, relative to its open. ``start_ns`` is its index."""
        own = self._template_trades
        shape = np.repeat(np.arange(len(own.first) - 1), np.diff(own.first))
        rows = _trades_as_candles(shape, own.price_offset, own.size, own.taker_buy)
        return MinuteColumns.of(grouped(rows, list(range(len(own.first)))))

    def candles(self, grid: Grid, *, start_ns: int, end_ns: int, visible: VisibilityCutoff) -> list[Candle]:
        edges = grid.edges_ns(start_ns, end_ns)
        if not any(edge % MINUTE_NS for edge in edges):
            return super().candles(grid, start_ns=start_ns, end_ns=end_ns, visible=visible)
        first = self.position_at(edges[0])
        end = self.position_at(min(visible.until_ns, edges[-1]))
        return grouped(_trades_as_candles(*self._trade_columns(first, max(first, end))), edges)

    def position_at(self, time_ns: int) -> int:
        time_ns = self._until_ns(time_ns)
        if time_ns <= self.listing.listed_ns:
            return 0
        minute, offset_ns = divmod(time_ns, MINUTE_NS)
        own = self._template_trades
        shape = self._price_path.order[minute % CYCLE_MINUTES]
        inside = int(np.searchsorted(own.offset_ns[own.first[shape] : own.first[shape + 1]], offset_ns))
        return self._count_before(minute) - self._listed_count + inside

    def trades(self, start: int, end: int) -> list[SimulatedTrade]:
        start = max(start, 0)
        if self.listing.halted_ns is not None:
            end = min(end, self.position_at(self.listing.halted_ns))
        times, prices, sizes, sides = self._trade_columns(start, max(start, end))
        columns = times.tolist(), prices.tolist(), sizes.tolist(), (sides == 1).tolist()
        return [SimulatedTrade(start + 1 + n, *row) for n, row in enumerate(zip(*columns, strict=True))]

    def _trade_columns(self, start: int, end: int) -> tuple[Integers, Integers, Integers, Integers]:
        cycles, places = np.divmod(
            np.arange(start, end, dtype=np.int64) + self._listed_count, self._cumulative_counts[-1]
        )
        minutes = np.searchsorted(self._cumulative_counts, places, side="right") - 1
        own = self._template_trades
        at = own.first[self._price_path.order[minutes]] + places - self._cumulative_counts[minutes]
        minutes += cycles * CYCLE_MINUTES
        times = minutes * MINUTE_NS + own.offset_ns[at]
        prices = self._opening_prices(minutes) + own.price_offset[at]
        return times, prices, own.size[at], own.taker_buy[at]

    def _count_before(self, minute: int) -> int:
        cycles, place = divmod(minute, CYCLE_MINUTES)
        return cycles * int(self._cumulative_counts[-1]) + int(self._cumulative_counts[place])

    def _minutes(self, start: int, end: int) -> MinuteColumns:
        minutes = np.arange(max(start, self._listed_minute), max(start, end), dtype=np.int64)
        known = self._template_candles
        shapes = self._price_path.order[minutes % CYCLE_MINUTES]
        is_traded = np.diff(self._template_trades.first)[shapes] > 0
        minutes = minutes[is_traded]
        at = np.searchsorted(known.start_ns, shapes[is_traded])
        opens = self._opening_prices(minutes)
        first, high, low, last = (opens + offsets[at] for offsets in (known.open, known.high, known.low, known.close))
        return MinuteColumns(
            minutes * MINUTE_NS,
            first,
            high,
            low,
            last,
            known.volume[at],
            opens * known.volume[at] + known.quote[at],
            known.trades[at],
            known.buy_volume[at],
            opens * known.buy_volume[at] + known.buy_quote[at],
        )

    def _opening_prices(self, minutes: Integers) -> Integers:
        """Return each minute's opening price: the random walk, plus a trend that makes every cycle differ."""
        knot, inside = np.divmod(minutes, _TREND_MINUTES)
        left, right = (draw(self._trend_key, at, 2 * _TREND_PARTS) - _TREND_PARTS for at in (knot, knot + 1))
        parts = (
            PARTS + self._price_path.level[minutes % CYCLE_MINUTES] + left + (right - left) * inside // _TREND_MINUTES
        )
        prices: Integers = self._market.price_units * np.maximum(parts, PARTS // 3) // PARTS
        return prices

    @cached_property
    def _trend_key(self) -> int:
        return random_stream_key(self._seed, self._asset, "trend")


def _trades_as_candles(times: Integers, prices: Integers, sizes: Integers, buys: Integers) -> MinuteColumns:
    """Return each trade as a candle of its own."""
    quotes = prices * sizes
    ones = np.ones(len(times), np.int64)
    return MinuteColumns(times, prices, prices, prices, prices, sizes, quotes, ones, sizes * buys, quotes * buys)
