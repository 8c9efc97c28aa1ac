"""The table ``missing``: the holes of the inventory."""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow as pa

from relay.protocol.kinds.storage import STORED_TIME
from relay.protocol.ranges import intersect
from relay_client.sql.bounds import Bounds
from relay_client.sql.streams import Scope, stored_series

__all__ = ["MISSING_COLUMNS", "missing_rows"]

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


def missing_rows(scope: Scope, bounds: Sequence[Bounds]) -> pa.Table:
    """Return the holes between each series' first and last row. ``start`` and ``end`` are rounded outwards."""
    rows = []
    for series in stored_series(scope, None, bounds):
        if not any(need.kinds is None or series.kind in need.kinds for need in bounds):
            continue
        for hole in intersect(scope.span, series.missing):
            rounded = (hole.start_ns // 1_000, -(-hole.end_ns // 1_000))
            values = (series.ticker, series.kind, series.period_seconds, *rounded, hole.start_ns, hole.end_ns)
            rows.append(dict(zip(MISSING_COLUMNS.names, values, strict=True)))
    return pa.Table.from_pylist(rows, MISSING_COLUMNS)
