"""DataFrames whose rows Python computes on executors, and the conversion of their decimals to floats."""

from __future__ import annotations

import pickle
import re
from collections.abc import Callable, Iterable, Iterator, Sequence

import pyarrow as pa
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as f
from pyspark.sql.pandas.types import from_arrow_schema, to_arrow_schema
from pyspark.sql.types import StructField, StructType

from spark_jobs.batch.plans import PARTITIONS_MAX

__all__ = ["frame_of_shards", "frame_per_query", "spark_schema", "to_batches", "with_floats"]

_SHARDS = pa.schema([("place", pa.int32()), ("shard", pa.binary())])
_BATCH_ROWS = 20_000
_DECIMAL_TYPE = re.compile(r"decimal\(\d+,\d+\)")


def spark_schema(columns: pa.Schema) -> StructType:
    """Return Spark's types for some columns, all of which may be null."""
    return from_arrow_schema(columns).toNullable()


def with_floats(rows: DataFrame) -> DataFrame:
    """Return rows with doubles for decimals, because Spark rounds a product of two stored decimals to six places."""
    # One call with SQL text, because each Column object costs several round trips to Java.
    return rows.selectExpr(*map(_float_expression, rows.schema))


def to_batches(tables: Iterable[pa.Table], columns: pa.Schema) -> Iterator[pa.RecordBatch]:
    """Yield rows in the Arrow types that Spark expects for some columns."""
    expected = to_arrow_schema(spark_schema(columns))
    for rows in tables:
        if len(rows):
            yield from rows.select(columns.names).cast(expected).to_batches(_BATCH_ROWS)


def frame_of_shards[T](
    session: SparkSession, shards: Sequence[T], compute: Callable[[T], Iterable[pa.Table]], columns: pa.Schema
) -> DataFrame:
    """Return the rows that executors compute for shards, in the order of the shards."""
    count = max(1, min(len(shards), PARTITIONS_MAX))
    places = pa.array(range(len(shards)), pa.int32())
    listed = session.createDataFrame(pa.table([places, list(map(pickle.dumps, shards))], schema=_SHARDS))
    partition = (f.col("place").cast("long") * count / max(1, len(shards))).cast("int")
    return _computed(listed.repartitionById(count, partition).sortWithinPartitions("place"), compute, columns)


def frame_per_query[T](
    session: SparkSession,
    plan: Callable[[], Iterable[T]],
    compute: Callable[[T], Iterable[pa.Table]],
    columns: pa.Schema,
) -> DataFrame:
    """Like :func:`frame_of_shards`, but a task plans the shards anew for each query, so the rows follow the tables."""

    def list_shards(_: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        for place, shard in enumerate(plan()):
            yield pa.record_batch([[place], [pickle.dumps(shard)]], schema=_SHARDS)

    listed = session.range(1, numPartitions=1).mapInArrow(list_shards, spark_schema(_SHARDS))
    count = max(2, session.sparkContext.defaultParallelism)
    return _computed(listed.repartition(count), compute, columns)


def _computed[T](listed: DataFrame, compute: Callable[[T], Iterable[pa.Table]], columns: pa.Schema) -> DataFrame:
    def run(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        for batch in batches:
            for shard in batch["shard"].to_pylist():
                yield from to_batches(compute(pickle.loads(shard)), columns)  # noqa: S301 - pickled by this module

    return listed.mapInArrow(run, spark_schema(columns))


def _float_expression(field: StructField) -> str:
    name = f"`{field.name}`"
    stored_type = field.dataType.simpleString()
    float_type = _DECIMAL_TYPE.sub("double", stored_type)
    return name if float_type == stored_type else f"CAST({name} AS {float_type}) AS {name}"
