"""Reads one market's rows at the times of a grid. These are the readings that the minute summaries keep."""

from __future__ import annotations

import numpy as np

from relay.tables.assets.markets import AssetMarket, unknown_values
from relay.tables.assets.reads import AssetReads
from relay.tables.assets.states import Readings
from relay.tables.assets.sums import IntervalSums
from relay.tables.read.rows_before import Times

__all__ = ["read_rows_at", "times_of", "without_price"]


def times_of(grid: range) -> Times:
    """Return the times of a grid as an array."""
    return grid.start + np.arange(len(grid)) * grid.step


def read_rows_at(reads: AssetReads, market: AssetMarket, grid: range, clock: str = "exchange") -> Readings:
    """Return the states at each time, and the sums of the step before it."""
    times = times_of(grid)
    states = reads.sampler(market, clock)
    sums = IntervalSums(reads.of(market), market, grid, by_receipt=clock == "receipt")
    with np.errstate(divide="ignore", invalid="ignore"):
        found = states.best_levels(times) | states.contract(times) | sums.trades() | sums.liquidations()
    found["last_price"] = unknown_values(len(times))
    places = without_price(found)
    found["last_price"][places] = states.last_trades(times[places])
    return found


def without_price(found: Readings) -> Times:
    """Return the indices at which no reading gives a price."""
    has_no_mid = np.isnan(found["bid_price"] + found["ask_price"])
    return np.flatnonzero(has_no_mid & np.isnan(found["mark_price"]) & np.isnan(found["last_price"]))
