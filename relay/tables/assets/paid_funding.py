"""Ranks all assets by the funding that their markets have paid in a range."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np
import pyarrow as pa

from relay.errors import PeerError
from relay.model.kinds.registry import FUNDING
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode
from relay.tables.assets.bulk_reads import read_settlements
from relay.tables.assets.frames import NAMES
from relay.tables.assets.grid import AssetGrid
from relay.tables.assets.listings import Evidence
from relay.tables.assets.markets import AssetMarket
from relay.tables.assets.plan import AssetPlan, AssetReads, plan_all_assets
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.settlements import Settlements, paid_until_ns
from relay.tables.assets.states import Readings
from relay.tables.assets.totals import funding_spread_rows
from relay.tables.port import TableReader

__all__ = ["rank_by_paid_funding", "ranked", "ranking_row"]


def rank_by_paid_funding(tables: TableReader, template: AssetQuery, span: Range) -> tuple[pa.Table, list[str]]:
    """Return a row for each asset with settlements, the widest spread of their means first, and the notices.

    Raises:
        PeerError: UNKNOWN_SYMBOL, if there is none.
    """
    reads = AssetReads(tables)
    plans = [_with_funded_markets(plan, span) for plan in plan_all_assets(reads, template, span)]
    if not (plans := [plan for plan in plans if plan.markets]):
        raise PeerError(
            f"expected funding that is stored since {format_ns(span.start_ns)}, found none; "
            "fetch it with `relay record add --top 20 --since 30d`, or choose a later start",
            code=ErrorCode.UNKNOWN_SYMBOL,
        )
    settlements = read_settlements(reads, [market for plan in plans for market in plan.markets], span)
    rows = []
    for plan in plans:
        edges = np.array([span.start_ns - 1, _last_ns(plan.markets, span)])
        known = {
            one.ticker: settlements.get(one.ticker) or reads.sampler(one, "exchange").settlements(span)
            for one in plan.markets
        }
        readings = (_mean_rate(one, edges) for one in known.values())
        row = ranking_row(AssetGrid(replace(plan, to_dollars={}), edges[[1, 1]], readings, {}))
        rows.append(row.append_column("paid_spread", _paid_spread(row, known, edges)))
    return ranked(rows), []


def ranking_row(grid: AssetGrid) -> pa.Table:
    """Return the spread of funding at a grid's only time, with the markets that are left out or count by name."""
    plan = grid.plan
    row = funding_spread_rows(grid).drop_columns(["added", "removed"])
    left_out = sorted(ticker for ticker in plan.left_out if ":" in ticker)
    named = [one.ticker for one in plan.markets if one.evidence is Evidence.NAME and len(plan.markets) > 1]
    row = row.add_column(row.column_names.index("settled"), "left_out", pa.array([left_out], NAMES))
    return row.append_column("by_name", pa.array([named], NAMES))


def ranked(rows: Sequence[pa.Table]) -> pa.Table:
    """Return the rows of all assets, the widest spread first."""
    return pa.concat_tables(rows).combine_chunks().sort_by([("partial_spread", "descending"), ("asset", "ascending")])


def _last_ns(markets: Sequence[AssetMarket], span: Range) -> int:
    return max(span.start_ns, paid_until_ns(markets, span.end_ns - 1))


def _with_funded_markets(plan: AssetPlan, span: Range) -> AssetPlan:
    """Keep the markets whose settlements are expected at both ends. The mean of a shorter time is not comparable."""
    ends = np.array([span.start_ns, _last_ns(plan.markets, span)])
    kept = []
    left_out = dict(plan.left_out)
    for market in plan.markets:
        if (market.expects(ends, FUNDING) & market.counts_at(ends)).all():
            # Without its derivative tickers, a market takes part with its settled rate.
            changes = {FUNDING.name: market.changes.get(FUNDING.name, ())}
            kept.append(replace(market, series={FUNDING.name: market.series[FUNDING.name]}, changes=changes, bars=()))
        elif market.market_type == "perpetual" and market.present.inside(span):
            left_out[market.ticker] = "its funding is not stored for the whole range"
    return replace(plan, markets=kept, left_out=left_out)


def _mean_rate(settlements: Settlements | None, edges: np.ndarray) -> Readings:
    if settlements is None:
        return {}
    return {"settled_rate_per_second": np.full(2, settlements.mean_rate(*edges.tolist()))}


def _paid_spread(row: pa.Table, settlements: Mapping[str, Settlements | None], edges: np.ndarray) -> pa.Array:
    """Return how much more the market with the highest mean has paid than that with the lowest."""
    pair = [settlements.get(row[name][0].as_py()) for name in ("highest_ticker", "lowest_ticker")]
    paid = [one.paid(edges)[0] if one and row["spread"][0].is_valid else np.nan for one in pair]
    return pa.array([paid[0] - paid[1]], pa.float64(), from_pandas=True)
