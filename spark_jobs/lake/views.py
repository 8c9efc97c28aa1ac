"""The tables of ``relay sql`` as DataFrames that follow the stored tables from query to query (decision 0096).

Iceberg reads the stored rows, so Spark skips files and columns. What those rows do not say is added by Arrow functions,
which see only the rows that a query selects, and do not run if it needs none of their columns.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial

import pyarrow as pa
from pyspark.sql import Column, DataFrame, SparkSession
from pyspark.sql import functions as f

from relay.model.kinds.registry import BOOK, FUNDING, QUOTE, STORED_KINDS, TICK
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range
from relay.protocol.recordings import BARS
from relay.tables import TableSettings
from relay.tables.assets.frames import SAMPLE_COLUMNS, market_rows
from relay.tables.assets.grid import AssetGrid
from relay.tables.assets.plan import AssetPlan, AssetReads, plan_all_assets, with_checked_units
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.sampling import sample_asset
from relay.tables.assets.totals import TOTAL_COLUMNS, all_total_rows
from relay.tables.market_ends import covered_after_end, may_end_in_hole, possibly_ended
from relay.tables.read.quote_joins import QuoteJoin
from relay.tables.read.quote_times import COMPUTED_COLUMNS
from relay.tables.read.range_rows import GRADES_COLUMNS, MISSING_COLUMNS, grade_rows, missing_rows
from relay.tables.reader import open_tables
from relay.tables.schema import NAMESPACE, OHLC_COLUMNS, OHLC_TABLE
from relay.tables.values import StoredSeries
from spark_jobs.batch.assets import asset_times
from spark_jobs.lake import lookups
from spark_jobs.lake.frames import frame_per_query, spark_schema, to_batches
from spark_jobs.lake.scope import Scope

__all__ = ["Views"]

_LOOKUP_ROWS = 250_000
"""The rows of one lookup. With Spark's batches of 10,000, it would decode each row group of quotes many times."""
_BAR_NAMES = (*OHLC_COLUMNS.names[: OHLC_COLUMNS.get_field_index("revision") + 1], "is_provisional")
_BAR_LOOKUP_NAMES = (
    *("ticker", "period_seconds", "start", "is_provisional"),
    *("high", "low", "volume", "quote_volume", "trades"),
)


@dataclass(frozen=True, slots=True)
class Views:
    """Makes the views of some tickers and a time range.

    Attributes:
        join: the quote and the markouts of ``quoted_ticks``.
    """

    session: SparkSession
    tables: TableSettings
    scope: Scope
    join: QuoteJoin

    def by_name(self) -> dict[str, DataFrame]:
        """Return every view, with exact decimals."""
        listed = self.session.sql(f"SHOW TABLES IN `{self.tables.catalog_name}`.{NAMESPACE}").collect()
        present = {row["tableName"] for row in listed}
        storages = (kind.storage for kind in STORED_KINDS.values() if kind.storage.number)
        views = {one.table: self._stored(one.table, one.columns, "time", present) for one in storages}
        bar_columns = pa.schema(map(OHLC_COLUMNS.field, _BAR_NAMES))
        bars = self._stored(OHLC_TABLE, bar_columns, "start", present).fillna({"is_provisional": False})
        trades, quotes, books, funding = (views[kind.storage.table] for kind in (TICK, QUOTE, BOOK, FUNDING))
        keys = ("ticker", "time_ns", "number")
        quotes_of_trades = partial(lookups.quotes_of_trades, self.join)
        return views | {
            BOOK.storage.table: self._kept(books, lookups.kept_book_rows, keys),
            FUNDING.storage.table: self._kept(funding, lookups.kept_funding, keys),
            BARS: self._kept(bars, lookups.kept_bars, _BAR_LOOKUP_NAMES),
            QUOTE.storage.table: self._widened(
                quotes, lookups.quote_validity, (*keys, "received_ns"), COMPUTED_COLUMNS
            ),
            "quoted_ticks": self._widened(trades, quotes_of_trades, keys[:2], pa.schema(self.join.columns)),
            "missing": self._ranges(missing_rows, MISSING_COLUMNS, with_grades=False),
            "grades": self._ranges(grade_rows, GRADES_COLUMNS, with_grades=True),
            "asset_samples": self._assets(market_rows, SAMPLE_COLUMNS),
            "asset_totals": self._assets(all_total_rows, TOTAL_COLUMNS),
        }

    def _stored(self, name: str, columns: pa.Schema, time_column: str, present: set[str]) -> DataFrame:
        """Return a table's selected rows. What the tables of an older release lack is empty or null."""
        schema = spark_schema(columns)
        if name not in present:
            return self.session.createDataFrame([], schema)
        rows = self.scope.select(self.session.table(f"`{self.tables.catalog_name}`.{NAMESPACE}.{name}"), time_column)
        stored = set(rows.columns)
        absent = {one.name: f"CAST(NULL AS {one.dataType.simpleString()}) AS `{one.name}`" for one in schema}
        return rows.selectExpr(*(f"`{name}`" if name in stored else absent[name] for name in schema.names))

    def _kept(self, rows: DataFrame, look_up: lookups.Lookup, names: Sequence[str]) -> DataFrame:
        return rows.where(self._looked_up(look_up, names, lookups.KEPT_COLUMNS)["is_kept"])

    def _widened(self, rows: DataFrame, look_up: lookups.Lookup, names: Sequence[str], added: pa.Schema) -> DataFrame:
        found = rows.withColumn("found", self._looked_up(look_up, names, added))
        return found.selectExpr("* EXCEPT (found)", "found.*")

    def _looked_up(self, look_up: lookups.Lookup, names: Sequence[str], columns: pa.Schema) -> Column:
        settings = self.tables

        def look_up_rows(batches: Iterator[pa.Array]) -> Iterator[pa.Array]:
            with closing(open_tables(settings)) as tables:
                for rows in _gathered(batches):
                    yield from (one.to_struct_array() for one in to_batches([look_up(tables, rows)], columns))

        function = f.arrow_udf(look_up_rows, spark_schema(columns))
        found: Column = function(f.struct(*names))
        return found

    def _ranges(
        self, to_rows: Callable[[list[StoredSeries], Range], pa.Table], columns: pa.Schema, *, with_grades: bool
    ) -> DataFrame:
        settings = self.tables
        scope = self.scope

        def compute(_: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
            stored = _inventory(settings, scope, with_grades=with_grades)
            return to_batches([to_rows(stored, scope.within)], columns)

        return self.session.range(1, numPartitions=1).mapInArrow(compute, spark_schema(columns))

    def _assets(self, to_rows: Callable[[AssetGrid], pa.Table], columns: pa.Schema) -> DataFrame:
        settings = self.tables

        def compute(shard: tuple[AssetPlan, range]) -> list[pa.Table]:
            with closing(open_tables(settings)) as tables:
                return [to_rows(sample_asset(AssetReads(tables), *shard))]

        return frame_per_query(self.session, partial(_asset_shards, settings, self.scope), compute, columns)


def _gathered(batches: Iterator[pa.Array]) -> Iterator[pa.Table]:
    waiting: list[pa.RecordBatch] = []
    count = 0
    for batch in batches:
        waiting.append(pa.RecordBatch.from_struct_array(batch))
        count += len(batch)
        if count >= _LOOKUP_ROWS:
            yield pa.Table.from_batches(waiting)
            waiting = []
            count = 0
    if count:
        yield pa.Table.from_batches(waiting)


def _inventory(settings: TableSettings, scope: Scope, *, with_grades: bool) -> list[StoredSeries]:
    """Return the selected series. Their holes after a market's end count as covered."""
    pattern = scope.patterns[0] if len(scope.patterns) == 1 else "*"
    with closing(open_tables(settings)) as tables:
        stored = tables.inventory(
            pattern, since_ns=scope.within.start_ns, with_grades=with_grades, allowed=scope.patterns
        )
        may_have_ended = possibly_ended(tables, time.time_ns())
        return [
            covered_after_end(tables, one, lookups.stated_ends(tables, one.ticker, one.span))
            if one.ticker in may_have_ended and may_end_in_hole(one)
            else one
            for one in stored
        ]


def _asset_shards(settings: TableSettings, scope: Scope) -> Iterator[tuple[AssetPlan, range]]:
    with closing(open_tables(settings)) as tables:
        reads = AssetReads(tables)
        for found in plan_all_assets(reads, AssetQuery("", allowed=scope.patterns), scope.within):
            plan = with_checked_units(reads, found, scope.within)
            yield from ((plan, times) for times in asset_times(plan, scope.within, MINUTE_NS))
