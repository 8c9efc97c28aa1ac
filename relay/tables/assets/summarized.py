"""Takes a market's readings from the minute summaries where those are current, and from its rows elsewhere."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import gcd

import numpy as np
import pyarrow as pa

from relay.model.periods import DAY_NS, MINUTE_NS, SECOND_NS
from relay.model.ranges import Range
from relay.tables.assets.markets import AssetMarket, unknown_values
from relay.tables.assets.states import Readings
from relay.tables.assets.stored_markets import batches
from relay.tables.port import SUMMARIZED_TICKERS_A_READ, TableReader
from relay.tables.rows.minute_versions import WEEK_NS, evidence_version, week_of
from relay.tables.schema import MINUTE_STATES, MINUTE_SUMS

__all__ = ["SummarizedReadings", "read_summaries"]


class SummarizedReadings:
    """Gathers one market's summaries at the times of a grid, whose step is a multiple of theirs."""

    def __init__(self, grid: range, step_ns: int) -> None:
        self._grid = grid
        self._steps = grid.step // step_ns
        self._counts = np.zeros(len(grid), np.int64)
        self._values = {name: unknown_values(len(grid)) for name in MINUTE_STATES}
        self._values |= {name: np.zeros(len(grid)) for name in MINUTE_SUMS}

    def add(self, times: np.ndarray, values: Readings) -> None:
        """Add the readings of some ascending times."""
        grid = self._grid
        inside = slice(*times.searchsorted([grid.start - grid.step, grid[-1]], "right"))
        places, rests = np.divmod(times[inside] - grid.start, grid.step)
        is_on_grid = rests == 0
        places += ~is_on_grid
        np.add.at(self._counts, places, 1)
        for name in MINUTE_SUMS:
            np.add.at(self._values[name], places, values[name][inside])
        for name in MINUTE_STATES:
            self._values[name][places[is_on_grid]] = values[name][inside][is_on_grid]

    def completed(self, read: Callable[[range], Readings]) -> Readings:
        """Return the readings of the whole grid. ``read`` gives those of each part that lacks a summary."""
        edges = np.flatnonzero(np.diff(self._counts != self._steps, prepend=False, append=False)).tolist()
        for start, end in zip(edges[::2], edges[1::2], strict=True):
            found = read(self._grid[start:end])
            for name, values in self._values.items():
                values[start:end] = found.get(name, np.nan)
        return self._values


def read_summaries(tables: TableReader, markets: Sequence[AssetMarket], grid: range) -> dict[str, SummarizedReadings]:
    """Return what the summaries have of a grid, by ticker."""
    step_ns = gcd(grid.start, grid.step, DAY_NS)
    by_ticker = {market.ticker: market for market in markets if market.series}
    found: dict[str, SummarizedReadings] = {}
    if step_ns % MINUTE_NS or not by_ticker:
        return found
    first_ns = max(grid.start - grid.step, min(market.stored.start_ns for market in by_ticker.values()))
    end_ns = min(grid[-1], max(market.stored.end_ns for market in by_ticker.values()))
    day_rows = DAY_NS // step_ns
    for week_ns in range(week_of(first_ns).start_ns, end_ns, WEEK_NS):
        week = Range(week_ns, week_ns + WEEK_NS)
        for tickers in batches(list(by_ticker), SUMMARIZED_TICKERS_A_READ):
            rows = tables.read_minutes(tickers, step_ns // SECOND_NS, within=week)
            times = rows["time_ns"].to_numpy()
            values = {name: rows[name].to_numpy() for name in (*MINUTE_STATES, *MINUTE_SUMS)}
            for ticker, places in _current_rows(rows, by_ticker, day_rows).items():
                own = found.get(ticker) or found.setdefault(ticker, SummarizedReadings(grid, step_ns))
                own.add(times[places], {name: column[places] for name, column in values.items()})
    return found


def _current_rows(rows: pa.Table, markets: dict[str, AssetMarket], day_rows: int) -> dict[str, np.ndarray]:
    """Return by ticker the indices of the days whose complete time is still that of their summary."""
    firsts = np.arange(0, len(rows), day_rows)
    heads = rows.select(("ticker", "time_ns", "evidence_version")).take(firsts).to_pylist()
    days: dict[str, list[tuple[int, int]]] = {}
    for first, head in zip(firsts.tolist(), heads, strict=True):
        day_ns = (head["time_ns"] - 1) // DAY_NS * DAY_NS
        if head["evidence_version"] == evidence_version(markets[head["ticker"]].series, day_ns):
            days.setdefault(head["ticker"], []).append((day_ns, first))
    return {
        ticker: (np.array([first for _, first in sorted(own)])[:, None] + np.arange(day_rows)).ravel()
        for ticker, own in days.items()
    }
