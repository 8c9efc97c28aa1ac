"""The rows of the SQL tables ``missing`` and ``grades``: the holes of an inventory, and all its time by grade."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import pyarrow as pa

from relay.model.grades import Grade
from relay.model.kinds.storage import STORED_TIME
from relay.model.range_array import RangeArray
from relay.model.ranges import Range
from relay.tables.values import StoredSeries, holes_of

__all__ = ["GRADES_COLUMNS", "MISSING_COLUMNS", "grade_rows", "missing_rows"]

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
GRADES_COLUMNS = MISSING_COLUMNS.insert(MISSING_COLUMNS.get_field_index("start"), pa.field("grade", pa.string()))


def missing_rows(stored: Iterable[StoredSeries], within: Range) -> pa.Table:
    """Return the holes between each series' first and last row. ``start`` and ``end`` are rounded outwards."""
    parts = [MISSING_COLUMNS.empty_table()]
    for series in stored:
        holes = holes_of(series).inside(within)
        if holes:
            parts.append(_range_rows(MISSING_COLUMNS, _name_of(series), holes))
    return pa.concat_tables(parts)


def grade_rows(stored: Iterable[StoredSeries], within: Range) -> pa.Table:
    """Return the time between each series' first and last row, in ascending ranges of one grade."""
    parts = [GRADES_COLUMNS.empty_table()]
    for series in stored:
        grades = series.grades
        for grade in Grade:
            ranges = RangeArray.of(grades.ranges(grade)).inside(within)
            if ranges:
                parts.append(_range_rows(GRADES_COLUMNS, (*_name_of(series), str(grade)), ranges))
    order = [(name, "ascending") for name in ("ticker", "kind", "period_seconds", "start_ns")]
    return pa.concat_tables(parts).sort_by(order)


def _name_of(series: StoredSeries) -> tuple[str, str, int]:
    return series.ticker, series.kind, series.period_seconds


def _range_rows(columns: pa.Schema, constants: Sequence[object], ranges: RangeArray) -> pa.Table:
    repeated = [pa.repeat(value, len(ranges)) for value in constants]
    rounded = (ranges.starts // 1_000, -(-ranges.ends // 1_000))
    return pa.table([*repeated, *rounded, ranges.starts, ranges.ends], schema=columns)
