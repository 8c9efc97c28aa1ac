"""The tables ``missing`` and ``grades``, for the series that a query may need."""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow as pa

from relay.tables.port import StoredSeries
from relay.tables.read.range_rows import grade_rows, missing_rows
from relay_client.common.flow import run
from relay_client.sql.bounds import RowFilter
from relay_client.sql.streams import QueryScope, stored_series
from relay_client.stored.lives import cover_holes_after_market_end

__all__ = ["graded_ranges_table", "missing_ranges_table"]


def missing_ranges_table(scope: QueryScope, bounds: Sequence[RowFilter]) -> pa.Table:
    """Return the rows of ``missing``."""
    return missing_rows(_wanted_series(scope, bounds, with_grades=False), scope.span)


def graded_ranges_table(scope: QueryScope, bounds: Sequence[RowFilter]) -> pa.Table:
    """Return the rows of ``grades``."""
    return grade_rows(_wanted_series(scope, bounds, with_grades=True), scope.span)


def _wanted_series(scope: QueryScope, bounds: Sequence[RowFilter], *, with_grades: bool) -> list[StoredSeries]:
    stored = stored_series(scope, None, bounds, with_grades=with_grades)
    wanted = [one for one in stored if any(need.kinds is None or one.kind in need.kinds for need in bounds)]
    return run(cover_holes_after_market_end(scope.context, wanted))
