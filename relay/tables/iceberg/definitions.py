"""Each table's schema, partitioning and sort order, in Iceberg's terms."""

from __future__ import annotations

from functools import lru_cache
from typing import Any, NamedTuple

import pyarrow as pa
from pyiceberg.partitioning import PARTITION_FIELD_ID_START, PartitionField, PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.table.sorting import UNSORTED_SORT_ORDER, NullOrder, SortField, SortOrder
from pyiceberg.transforms import BucketTransform, DayTransform, IdentityTransform, MonthTransform, Transform

from relay.tables.iceberg.internals import iceberg_schema
from relay.tables.schema import (
    COVERAGE_TABLE,
    MINUTES_TABLE,
    OHLC_TABLE,
    SERIES_TABLES,
    SPANS_TABLE,
    TICK_BARS_TABLE,
    VERDICTS_TABLE,
)

__all__ = ["TICKER_BUCKETS", "TableDefinition", "define_table"]

TICKER_BUCKETS = 8


class _Partitioning(NamedTuple):
    column: str
    transform: Transform[Any, Any]
    name: str


_PERIOD = _Partitioning("period_seconds", IdentityTransform(), "period_seconds")
_SOURCE = _Partitioning("source", IdentityTransform(), "source")
_START_MONTH = _Partitioning("start", MonthTransform(), "start_month")
_END_DAY = _Partitioning("end", DayTransform(), "end_day")
_TIME_DAY = _Partitioning("time", DayTransform(), "time_day")
_TICKER_BUCKET = _Partitioning("ticker", BucketTransform(TICKER_BUCKETS), "ticker_bucket")
_PARTITIONED_BY = {
    OHLC_TABLE: [_PERIOD, _START_MONTH],
    TICK_BARS_TABLE: [_PERIOD, _START_MONTH],
    COVERAGE_TABLE: [_PERIOD],
    SPANS_TABLE: [_SOURCE, _END_DAY],
    # Partition by verdict, so that each read's query for differing days opens no file while there are none.
    VERDICTS_TABLE: [_Partitioning("verdict", IdentityTransform(), "verdict")],
    MINUTES_TABLE: [_Partitioning("week", DayTransform(), "week_day")],
    **{name: [_TIME_DAY, _TICKER_BUCKET] for name in SERIES_TABLES},
}
_SORTED_BY = {OHLC_TABLE: ("ticker", "start")} | {name: ("ticker", one.number) for name, one in SERIES_TABLES.items()}


class TableDefinition(NamedTuple):
    """What a table is created with. The spec gets the id 0, but has the id 1 in tables of earlier releases."""

    schema: Schema
    spec: PartitionSpec
    order: SortOrder


@lru_cache
def define_table(name: str, columns: pa.Schema) -> TableDefinition:
    """Return the definition of a table with these columns."""
    schema = iceberg_schema(columns)
    ids = {field.name: field.field_id for field in schema.fields}
    partitions = [
        PartitionField(ids[one.column], field_id, one.transform, one.name)
        for field_id, one in enumerate(_PARTITIONED_BY.get(name, []), PARTITION_FIELD_ID_START)
    ]
    keys = [
        SortField(ids[column], IdentityTransform(), null_order=NullOrder.NULLS_LAST)
        for column in _SORTED_BY.get(name, ())
    ]
    return TableDefinition(schema, PartitionSpec(*partitions), SortOrder(*keys) if keys else UNSORTED_SORT_ORDER)
