"""Two writers of bars behind one port: PyIceberg from the driver for small batches, Spark's MERGE for big ones.

Both produce the same table, using the precedence in :mod:`relay.tables.rows.merge`, and log the same contradictions.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from functools import partial
from typing import Protocol

import pyarrow as pa
import pyarrow.compute as pc
from py4j.protocol import Py4JJavaError
from pyspark.errors.exceptions.base import PySparkException
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as f
from pyspark.sql.pandas.types import from_arrow_schema

from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.tables.offsets import SourceOffsets
from relay.tables.rows.deleted import without_blocked_rows
from relay.tables.rows.merge import BAR_NUMBERS
from relay.tables.schema import NAMESPACE, OHLC_COLUMNS, OHLC_KEY, OHLC_TABLE
from relay.tables.writer import TableWriter
from spark_jobs.fetch.bars.batch import MicroBatch
from spark_jobs.fetch.bars.contradictions import ContradictionLog
from spark_jobs.fetch.bars.decode import decode_records
from spark_jobs.runtime.session import projection_codegen_mode

__all__ = ["BarsWriter", "DriverBarsWriter", "SparkBarsWriter"]

_LOG = logging.getLogger(__name__)
_VIEW = "incoming_bars"
_MERGE_TRIES_MAX = 5
_PAIRS_AT_ONCE = 100_000
"""The approximate number of differing pairs of bars that the driver loads into memory at once."""
_COMMIT_CONFLICTS = ("iceberg.exceptions.ValidationException", "iceberg.exceptions.CommitFailedException")


class BarsWriter(Protocol):
    """Puts a micro-batch's bars into ``market.ohlc``."""

    def merge(self, batch: MicroBatch, topic: str, known: SourceOffsets, reached: SourceOffsets) -> bool:
        """Merge the bars of a topic's records at or after the ``known`` end offsets.

        Args:
            topic: the topic whose records are merged; other records are ignored.
            known: offsets that the table has stored.
            reached: offsets to keep in the commit.

        Returns:
            Whether a commit was made.
        """


class DriverBarsWriter:
    """Commits by PyIceberg, without a Spark job (numbers: benchmarks/components.md)."""

    def __init__(self, tables: TableWriter, contradictions: ContradictionLog) -> None:
        self._tables = tables
        self._contradictions = contradictions

    def merge(self, batch: MicroBatch, topic: str, known: SourceOffsets, reached: SourceOffsets) -> bool:
        del topic  # the driver's decoder returns only this topic's bars
        bars = known.fresh(batch.rows.bars)
        if len(bars) == 0:
            return False
        committed = self._tables.merge_bars(
            bars,
            reached=reached,
            batch_id=batch.end.batch_id,
            known=known,
            on_contradicted=self._contradictions.log_disputed,
        )
        return committed is not None


class SparkBarsWriter:
    """Decodes on the executors and commits by ``MERGE INTO``: for backfills of millions of rows.

    Args:
        check_bars: raises if a file of a range is damaged. Spark would copy the damage into its new files.
    """

    def __init__(
        self,
        catalog_name: str,
        contradictions: ContradictionLog,
        import_marks: Callable[[], dict[str, str]] = dict,
        check_bars: Callable[[Range], None] = lambda _: None,
    ) -> None:
        self._check_bars = check_bars
        self._import_marks = import_marks
        self._table = f"{catalog_name}.{NAMESPACE}.{OHLC_TABLE}"
        self._contradictions = contradictions

    def merge(self, batch: MicroBatch, topic: str, known: SourceOffsets, reached: SourceOffsets) -> bool:
        frame = batch.end.frame
        if frame is None or not (pc.sum(batch.rows.coverage["rows"]).as_py() or len(batch.rows.tick_bars)):
            return False
        with projection_codegen_mode(frame.sparkSession, are_compiled=True):
            return self._merge_on_executors(frame, topic, known, reached.summary(batch_id=batch.end.batch_id))

    def _merge_on_executors(
        self, frame: DataFrame, topic: str, known: SourceOffsets, summary: Mapping[str, str]
    ) -> bool:
        session = frame.sparkSession
        records = frame.where(f.col("topic") == topic)
        for partition, end in known.end_offsets.items():
            records = records.where(~((f.col("partition") == partition) & (f.col("offset") < end)))
        decode = partial(_decode_bars, self._import_marks())
        by_key = _latest_bars_by_key(records.mapInArrow(decode, from_arrow_schema(OHLC_COLUMNS))).persist()
        try:
            bounds = by_key.agg(f.min("start"), f.max("start"), f.count("fetched"), f.count("made")).collect()[0]
            first, last, fetched_count, made_count = bounds
            if first is None:
                return False
            self._check_bars(Range(int(first.timestamp()) * SECOND_NS, int(last.timestamp()) * SECOND_NS + 1))
            # Find replaced tick bars before the merge overwrites them, and refused tick bars after it.
            if fetched_count:
                settled = by_key.where("NOT fetched.is_provisional")
                self._log_contradictions(
                    self._stored_bars(session, first, last, kind="made"), settled, is_replaced=True
                )
            self._merge(by_key, summary, first=first, last=last)
            if made_count:
                self._log_contradictions(
                    by_key, self._stored_bars(session, first, last, kind="fetched"), is_replaced=False
                )
        finally:
            by_key.unpersist()
        return True

    def _merge(self, by_key: DataFrame, summary: Mapping[str, str], *, first: datetime, last: datetime) -> None:
        session = by_key.sparkSession
        kept = {f"spark.sql.iceberg.snapshot-property.{key}": value for key, value in summary.items()}
        winner = f.expr(
            f"if(fetched IS NULL OR (made IS NOT NULL AND {_precedence_sql('made', 'fetched')}), made, fetched)"
        )
        by_key.select(*OHLC_KEY, winner.alias("bar")).select(
            *[name if name in OHLC_KEY else f"bar.{name}" for name in OHLC_COLUMNS.names]
        ).createOrReplaceTempView(_VIEW)
        try:
            for key, value in kept.items():
                session.conf.set(key, value)
            self._commit(session, first=first, last=last)
        finally:
            for key in kept:
                session.conf.unset(key)
            session.catalog.dropTempView(_VIEW)

    def _commit(self, session: SparkSession, *, first: datetime, last: datetime) -> None:
        """Run the merge, and retry if it conflicts with another commit, such as a compaction."""
        for tries in range(_MERGE_TRIES_MAX):
            try:
                session.sql(self._merge_sql(), args={"first": first, "last": last})
            except (PySparkException, Py4JJavaError) as error:
                if tries == _MERGE_TRIES_MAX - 1 or not any(name in str(error) for name in _COMMIT_CONFLICTS):
                    raise
                _LOG.info("merge_lost_a_race table=%s error=%s", self._table, str(error)[:500])
            else:
                return

    def _merge_sql(self) -> str:
        keys = " AND ".join(f"t.{name} = s.{name}" for name in OHLC_KEY)
        return f"""
            MERGE INTO {self._table} t USING {_VIEW} s
            ON {keys} AND t.start >= :first AND t.start <= :last
            WHEN MATCHED AND {_precedence_sql("s", "t")} THEN UPDATE SET *
            WHEN NOT MATCHED THEN INSERT *
        """

    def _stored_bars(self, session: SparkSession, first: datetime, last: datetime, *, kind: str) -> DataFrame:
        """Return the stored "made" or "fetched" bars between two starts, laid out as in :func:`_latest_bars_by_key`."""
        is_of_kind = (
            "is_fetched = false" if kind == "made" else "is_fetched IS NOT false AND is_provisional IS NOT true"
        )
        bars = session.table(self._table).where(f.col("start").between(f.lit(first), f.lit(last))).where(is_of_kind)
        return bars.select(*OHLC_KEY, f.struct(*BAR_NUMBERS).alias(kind))

    def _log_contradictions(self, made: DataFrame, fetched: DataFrame, *, is_replaced: bool) -> None:
        """Record the bars made from ticks that are overridden by a fetched bar with different values."""
        sides = [
            side.where(f.col(kind).isNotNull()).select(
                *OHLC_KEY, *[f.col(f"{kind}.{name}").alias(f"{kind}_{name}") for name in BAR_NUMBERS]
            )
            for side, kind in ((made, "made"), (fetched, "fetched"))
        ]
        differs = " OR ".join(f"coalesce(made_{name} <> fetched_{name}, false)" for name in BAR_NUMBERS)
        pairs = sides[0].join(sides[1], list(OHLC_KEY)).where(differs).withColumn("is_replaced", f.lit(is_replaced))
        parts = -(-pairs.count() // _PAIRS_AT_ONCE)
        for part in range(parts):
            some = pairs.where(f.pmod(f.hash("ticker", f.to_date("start")), f.lit(parts)) == part)
            self._contradictions.log_disputed(some.toArrow())


def _precedence_sql(left: str, right: str) -> str:
    """Return an SQL condition that bar ``left`` overrides ``right``, as in :mod:`relay.tables.rows.merge`."""
    (kind, within, between) = _rank_sql_expressions(left)
    (other_kind, other_within, other_between) = _rank_sql_expressions(right)
    return f"if({kind} = {other_kind}, {within} > {other_within}, {between} > {other_between})"


def _rank_sql_expressions(bar: str) -> tuple[str, str, str]:
    """Return SQL for whether a bar is fetched, its rank among bars of that origin, and its rank across origins."""
    is_fetched = f"coalesce({bar}.is_fetched, true)"
    is_reliable = f"if({is_fetched}, {bar}.is_provisional IS NOT true, NOT {bar}.incomplete)"
    place = f"{bar}.fetched_at_ns, {bar}.log_partition, {bar}.log_offset"
    return (
        is_fetched,
        f"(if({is_fetched}, 0, {bar}.revision), {is_reliable}, {place})",
        f"({is_reliable}, {is_fetched})",
    )


def _decode_bars(import_marks: Mapping[str, str], batches: Iterator[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    for batch in batches:
        decoded = decode_records(pa.Table.from_batches([batch]), seen_at_us=time.time_ns() // 1000)
        yield from without_blocked_rows(OHLC_TABLE, decoded.bars, import_marks).to_batches()


def _latest_bars_by_key(bars: DataFrame) -> DataFrame:
    """One row for each key: the last ``fetched`` and the last ``made`` bar, each null when there is none."""
    bar = f.struct(*[name for name in bars.columns if name not in OHLC_KEY])
    place = [f.col(name).alias(f"order_{name}") for name in ("fetched_at_ns", "log_partition", "log_offset")]
    revision = f.struct(
        f.col("revision").alias("order_revision"), (~f.col("incomplete")).alias("order_complete"), *place
    )
    is_settled = (~f.col("is_provisional")).alias("order_settled")
    is_made = ~f.col("is_fetched")
    return bars.groupBy(*OHLC_KEY).agg(
        f.max_by(f.when(~is_made, bar), f.when(~is_made, f.struct(is_settled, *place))).alias("fetched"),
        f.max_by(f.when(is_made, bar), f.when(is_made, revision)).alias("made"),
    )
