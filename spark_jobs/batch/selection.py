"""The part of the tables that a batch job works on."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as f

from relay.model.evidence import REACH_NS
from relay.model.ranges import Range
from relay.tables.catalog import open_table
from relay.tables.read.catalog_file import FollowedCatalog
from relay.tables.read.damage import require_intact_files
from relay.tables.schema import (
    COVERAGE_TABLE,
    GAPS_TABLE,
    NAMESPACE,
    OHLC_TABLE,
    SPANS_TABLE,
    TICK_BARS_TABLE,
    TICKS_TABLE,
)

__all__ = ["BarSelection", "check_selected_files_intact"]


def check_selected_files_intact(catalog: FollowedCatalog, tickers: Sequence[str], within: Range) -> None:
    """Raise if a file that Spark will read for a selection is damaged or lost."""
    # Also check the files around the range, whose trades are read to prove that its edges are complete.
    wider = Range(max(0, within.start_ns - REACH_NS), within.end_ns + REACH_NS)
    for name in (TICKS_TABLE, TICK_BARS_TABLE, OHLC_TABLE, COVERAGE_TABLE, SPANS_TABLE, GAPS_TABLE):
        if (table := open_table(catalog.current(), name)) is not None:
            require_intact_files(table, tickers, within if name == OHLC_TABLE else wider)


@dataclass(frozen=True, slots=True)
class BarSelection:
    """The tickers, bar period and time range that a batch job reads from the tables.

    Attributes:
        tickers: the selected tickers; empty selects all.
        within: the time range, aligned to the period.
    """

    session: SparkSession
    catalog: str
    tickers: tuple[str, ...]
    period_seconds: int
    within: Range

    def rows(self, table: str) -> DataFrame:
        """Return the tickers' rows at the table's current snapshot, whatever is committed while the job runs."""
        name = f"`{self.catalog}`.{NAMESPACE}.{table}"
        head = self.session.table(f"{name}.refs").where("name = 'main'").first()
        reader = self.session.read
        rows = (
            reader.table(name).limit(0) if head is None else reader.option("versionAsOf", head.snapshot_id).table(name)
        )
        return rows.where(f.col("ticker").isin(*self.tickers)) if self.tickers else rows

    def bars(self, table: str) -> DataFrame:
        """Return the selected rows of ``market.ohlc`` or ``market.tick_bars``."""
        return self.filter_to_range(self.rows(table), "start").where(f.col("period_seconds") == self.period_seconds)

    def filter_to_range(self, rows: DataFrame, column: str) -> DataFrame:
        """Filter by a timestamp column, which lets Iceberg skip partitions."""
        start, end = (f.timestamp_micros(f.lit(ns // 1000)) for ns in (self.within.start_ns, self.within.end_ns))
        return rows.where((f.col(column) >= start) & (f.col(column) < end))
