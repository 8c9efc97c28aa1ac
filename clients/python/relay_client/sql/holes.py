"""The table ``missing``: the holes of the inventory."""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow as pa

from relay.model.kinds.storage import STORED_TIME
from relay.tables.port import holes_of
from relay_client.common.flow import run
from relay_client.sql.bounds import RowFilter
from relay_client.sql.streams import QueryScope, stored_series
from relay_client.stored.lives import cover_holes_after_market_end

__all__ = ["MISSING_COLUMNS", "missing_ranges_table"]

MISSING_COLUMNS = pa.schema(
    [
        ("ticker", pa.string()),
        ("kind", pa.string()),
        ("period_seconds", pa.int32()),
        ("start", STORED_TIME),
        ("end", STORED_TIME),
        ("start_ns", pa.int64()),
        ("end_ns", pa.int64()),
    ]
)


def missing_ranges_table(scope: QueryScope, bounds: Sequence[RowFilter]) -> pa.Table:
    """Return the holes between each series' first and last row. ``start`` and ``end`` are rounded outwards."""
    parts = [MISSING_COLUMNS.empty_table()]
    stored = stored_series(scope, None, bounds)
    wanted = [one for one in stored if any(need.kinds is None or one.kind in need.kinds for need in bounds)]
    for series in run(cover_holes_after_market_end(scope.context, wanted)):
        if holes := holes_of(series).inside(scope.span):
            names = [pa.repeat(value, len(holes)) for value in (series.ticker, series.kind, series.period_seconds)]
            rounded = (holes.starts // 1_000, -(-holes.ends // 1_000))
            parts.append(pa.table([*names, *rounded, holes.starts, holes.ends], schema=MISSING_COLUMNS))
    return pa.concat_tables(parts)
