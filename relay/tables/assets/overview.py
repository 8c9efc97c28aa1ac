"""The spread of funding between exchanges, for all stored assets at one time."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace

import numpy as np
import pyarrow as pa

from relay.errors import PeerError
from relay.model.assets import asset_of_market
from relay.model.kinds.registry import DERIVATIVE
from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX, format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.market_pb2 import Market
from relay.tables.assets.frames import NAMES
from relay.tables.assets.grid import AssetGrid
from relay.tables.assets.markets import group_series
from relay.tables.assets.notices import value_notices
from relay.tables.assets.plan import AssetPlan, AssetReads, match_stored
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.totals import funding_spread_rows
from relay.tables.port import TableReader

__all__ = ["plan_all_assets", "rank_by_funding_spread"]


def plan_all_assets(reads: AssetReads, template: AssetQuery, span: Range, *, kind: str = "") -> list[AssetPlan]:
    """Return a plan for each asset that has a kind stored. The template's asset is ignored."""
    stored = group_series(reads.tables.inventory("*", kind=kind), span.end_ns)
    reads.cache_groups(DERIVATIVE)
    states: defaultdict[str, list[Market]] = defaultdict(list)
    for state in reads.tables.markets_at(min(span.end_ns, TIME_NS_MAX)):
        states[state.market_id].append(state)
    tickers: defaultdict[str, list[str]] = defaultdict(list)
    for ticker in filter(template.is_allowed, stored):
        native_symbol = states[ticker][-1].native_symbol if states[ticker] else ""
        tickers[asset_of_market(ticker, native_symbol).asset].append(ticker)
    plans = (
        match_stored(reads, replace(template, asset=asset), {ticker: stored[ticker] for ticker in own}, states, span)
        for asset, own in sorted(tickers.items())
    )
    return [plan for plan in plans if plan.markets]


def rank_by_funding_spread(tables: TableReader, template: AssetQuery, at_ns: int) -> tuple[pa.Table, list[str]]:
    """Return a row for each asset with derivative tickers, the widest spread first, and the notices.

    Raises:
        PeerError: UNKNOWN_SYMBOL, if there is none.
    """
    reads = AssetReads(tables)
    # A grid begins with the time before its first. Repeating the time saves a read of each market.
    times = np.array([at_ns, at_ns])
    rows = []
    notices: list[str] = []
    for plan in plan_all_assets(reads, template, Range(at_ns, at_ns + 1), kind=DERIVATIVE.name):
        readings = (reads.sampler(market, "exchange").contract(times) for market in plan.markets)
        prices = {ticker: reads.sampler(one, "exchange").prices(times) for ticker, one in plan.converters.items()}
        grid = AssetGrid(plan, times, readings, prices)
        notices += value_notices(grid, only_funding=True).values()
        row = funding_spread_rows(grid).drop_columns(["added", "removed"])
        rows.append(row.append_column("left_out", pa.array([sorted(plan.left_out)], NAMES)))
    if not rows:
        raise PeerError(
            f"expected derivative tickers that are stored by {format_ns(at_ns)}, found none; "
            "run `relay record add --top 20`, and wait two minutes",
            code=ErrorCode.UNKNOWN_SYMBOL,
        )
    return pa.concat_tables(rows).sort_by([("partial_spread", "descending"), ("asset", "ascending")]), notices
