"""Reads the grid of an asset from the tables."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import numpy as np

from relay.errors import SettingsError
from relay.model.kinds.kind import Kind
from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.kinds.registry import BOOK, KINDS, QUOTE, TICK
from relay.model.ranges import Range
from relay.protocol.codes import ErrorCode
from relay.tables.assets.grid import AssetGrid
from relay.tables.assets.markets import AssetMarket, unknown_values
from relay.tables.assets.plan import AssetPlan, AssetReads, without_deleted_time
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.states import Readings
from relay.tables.assets.sums import IntervalSums, trade_terms
from relay.tables.time_limits import bind_current_time_limit

__all__ = ["ROWS_MAX", "sample_asset"]

ROWS_MAX = 3_000_000
_MARKETS_AT_ONCE = 2
"""While one market's rows are converted and summed, which takes one core, those of the other are decoded."""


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
    is_direct = reads.cache_groups(*_sampled_kinds(plan))
    prices = {ticker: reads.sampler(market, clock).prices(times) for ticker, market in plan.converters.items()}

    def read(market: AssetMarket) -> Readings:
        with np.errstate(divide="ignore", invalid="ignore"):
            if only_quotes:
                return reads.sampler(market, clock).best_levels(times)
            return _read_market(reads, market, plan.query, grid)

    if _replays_books(plan) or not is_direct:
        return AssetGrid(plan, times, map(read, plan.markets), prices)
    pool = ThreadPoolExecutor(_MARKETS_AT_ONCE, "sample")
    try:
        return AssetGrid(plan, times, pool.map(bind_current_time_limit(read), plan.markets), prices)
    finally:
        pool.shutdown(cancel_futures=True)


def _replays_books(plan: AssetPlan) -> bool:
    """A replay holds the GIL, so a second thread would only add memory."""
    with_books = [market for market in plan.markets if BOOK.name in market.series]
    return any(plan.query.depth_bps or QUOTE.name not in market.series for market in with_books)


def _sampled_kinds(plan: AssetPlan) -> list[Kind]:
    """Return the stored kinds, and those by which any market's exchange clock is estimated."""
    names = {name for market in plan.markets for name in market.series}
    return [kind for kind in KINDS.values() if kind.name in names or kind in (TICK, QUOTE, BOOK)]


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
