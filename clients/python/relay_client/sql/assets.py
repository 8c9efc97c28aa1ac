"""The tables ``asset_samples`` and ``asset_totals``: the results of ``across`` for every minute."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING

import pyarrow as pa

from relay.errors import SettingsError
from relay.model.assets import checked_asset
from relay.model.books.samples import grid_of
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX
from relay.protocol.codes import ErrorCode
from relay.tables.assets.frames import SAMPLE_COLUMNS, market_rows
from relay.tables.assets.grid import AssetGrid
from relay.tables.assets.notices import grid_notices
from relay.tables.assets.plan import AssetReads, plan_all_assets, plan_asset, with_checked_units
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.sampling import rows_in_memory_max, sample_asset
from relay.tables.assets.totals import TOTAL_COLUMNS, all_total_rows
from relay_client.assets.results import AssetWarning
from relay_client.common.caller_warnings import warn_caller
from relay_client.common.flow import run
from relay_client.sql.bounds import RowFilter
from relay_client.sql.streams import QueryScope

if TYPE_CHECKING:
    from relay_client.common.lake import Tables

__all__ = ["ASSET_TABLES", "asset_table"]

ASSET_TABLES = {"asset_samples": SAMPLE_COLUMNS, "asset_totals": TOTAL_COLUMNS}


def asset_table(name: str, scope: QueryScope, bounds: Sequence[RowFilter]) -> pa.Table:
    """Return the rows that a query may need."""
    return run(scope.context.read(partial(_read, name, scope, bounds), timeout_s=scope.timeout_s))


def _read(name: str, scope: QueryScope, bounds: Sequence[RowFilter], tables: Tables) -> pa.Table:
    parts = [ASSET_TABLES[name].empty_table()]
    start_ns = max(scope.span.start_ns, min(need.start_ns for need in bounds))
    end_ns = min(scope.span.end_ns, max(need.end_ns for need in bounds), TIME_NS_MAX)
    if start_ns >= end_ns:
        return parts[0]
    for grid in _grids(AssetReads(tables), scope, bounds, Range(start_ns, end_ns)):
        parts.append(market_rows(grid) if name == "asset_samples" else all_total_rows(grid))
        if notices := grid_notices(grid):
            warn_caller("; ".join(notices), AssetWarning)
    return pa.concat_tables(parts)


def _grids(reads: AssetReads, scope: QueryScope, bounds: Sequence[RowFilter], span: Range) -> Iterator[AssetGrid]:
    if any(need.assets is None for need in bounds):
        found = plan_all_assets(reads, AssetQuery("", allowed=scope.patterns), span)
        plans = [with_checked_units(reads, plan, span) for plan in found if plan.stored_parts(span)]
    else:
        assets = sorted({checked_asset(asset) for need in bounds for asset in need.assets or ()})
        plans = [plan_asset(reads.tables, AssetQuery(asset, allowed=scope.patterns), span) for asset in assets]
    work = [(plan, grid_of(part, MINUTE_NS)) for plan in plans for part in plan.stored_parts(span)]
    rows_max = rows_in_memory_max()
    if (count := sum(len(plan.markets) * len(times) for plan, times in work)) > rows_max:
        raise SettingsError(
            f"expected at most {rows_max:,} samples of markets, which fit into the free memory, got {count:,}; "
            "select from the table alone with WHERE asset = 'BTC' AND time >= …, or run `relay job across`",
            code=ErrorCode.TOO_MANY_ROWS,
        )
    for plan, times in work:
        if not scope.stopped.is_set():
            yield sample_asset(reads, plan, times)
