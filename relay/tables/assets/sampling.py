"""Reads the grid of an asset from the tables."""

from __future__ import annotations

import numpy as np

from relay.errors import SettingsError
from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.protocol.codes import ErrorCode
from relay.tables.assets.grid import AssetGrid
from relay.tables.assets.markets import AssetMarket, unknown_values
from relay.tables.assets.plan import AssetPlan, AssetReads, without_deleted_time
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.states import Readings
from relay.tables.assets.sums import IntervalSums, trade_terms

__all__ = ["ROWS_MAX", "sample_asset"]

ROWS_MAX = 3_000_000


def sample_asset(
    reads: AssetReads, plan: AssetPlan, wanted: range, *, only_quotes: bool = False, rows_max: int = ROWS_MAX
) -> AssetGrid:
    """Return the values of a plan's markets at the times of a grid.

    Raises:
        SettingsError: TOO_MANY_ROWS.
    """
    if len(wanted) * len(plan.markets) > rows_max:
        raise SettingsError(
            f"expected at most {rows_max:,} rows, got {len(wanted):,} times of {len(plan.markets)} markets; "
            "choose a longer interval or a shorter range, or run `relay job across`",
            code=ErrorCode.TOO_MANY_ROWS,
        )
    grid = range(wanted.start - wanted.step, wanted.start + len(wanted) * wanted.step, wanted.step)
    span = Range(max(0, grid.start - grid.step), grid.stop)
    while True:
        sampled = _sample(reads, plan, grid, only_quotes=only_quotes)
        # The plan is older than the rows. Time that was deleted in between would seem complete and without trades.
        plan = without_deleted_time(reads, plan, span)
        if plan is sampled.plan:
            return sampled


def _sample(reads: AssetReads, plan: AssetPlan, grid: range, *, only_quotes: bool) -> AssetGrid:
    times = grid.start + np.arange(len(grid)) * grid.step
    clock = plan.query.clock
    prices = {ticker: reads.sampler(market, clock).prices(times) for ticker, market in plan.converters.items()}
    if only_quotes:
        readings = (reads.sampler(market, clock).best_levels(times) for market in plan.markets)
    else:
        readings = (_read_market(reads, market, plan.query, grid) for market in plan.markets)
    return AssetGrid(plan, times, readings, prices)


def _read_market(reads: AssetReads, market: AssetMarket, query: AssetQuery, grid: range) -> Readings:
    times = grid.start + np.arange(len(grid)) * grid.step
    states = reads.sampler(market, query.clock)
    sums = IntervalSums(reads.of(market), market, grid, by_receipt=query.clock == "receipt")
    found = states.best_levels(times) | states.contract(times) | sums.trades() | sums.liquidations()
    if query.depth_bps:
        found |= zip(query.depth_columns, states.books(times, query.depth_bps)[len(QUOTE_NUMBERS) :], strict=True)

    has_no_price = np.isnan(found["bid_price"] + found["ask_price"]) & np.isnan(found["mark_price"])
    found["last_price"] = unknown_values(len(times))
    found["last_price"][has_no_price] = states.last_trades(times[has_no_price])
    if market.market_type != "spot":
        # The last trade before the range shows the contract size until the first one in it.
        trade = states.last_rows(TICK, ("price", "amount", "quote_amount"), times[:1])
        _, unsized, stated = trade_terms(market, trade["price"], trade["amount"], trade["quote_amount"])
        found["traded_size"] = np.append(stated / unsized, unknown_values(len(times) - 1))
    return found
