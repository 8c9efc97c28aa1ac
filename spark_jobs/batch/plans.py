"""Plans batch work in the driver: fixes the tables' versions, and cuts the work into shards.

A command writes each shard's rows to a file, and the library returns them as a DataFrame.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import replace
from decimal import Decimal
from typing import NamedTuple

from relay.errors import SettingsError
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.ranges import Range
from relay.tables import TableSettings
from relay.tables.assets.plan import plan_asset
from relay.tables.assets.query import AssetQuery
from relay.tables.catalog import open_table, storage_errors
from relay.tables.pinned import open_pinned, pin_tables
from relay.tables.read.catalog_file import FollowedCatalog
from relay.tables.read.quote_joins import QuoteJoin
from relay.tables.reader import open_tables
from relay.tables.rows.sized_bars import BarMeasure
from relay.tables.store.bulk import SeriesView, warehouse_properties
from spark_jobs.batch.assets import AcrossJob
from spark_jobs.batch.books import BookJob, BookShard
from spark_jobs.batch.research import JoinJob, TradeBarsJob, TradeShard, bar_shards, plan_join_shards, traded_times
from spark_jobs.batch.shards import SeriesJob

__all__ = [
    "PARTITIONS_MAX",
    "SeriesPlan",
    "pinned_view",
    "plan_across",
    "plan_book_bars",
    "plan_book_samples",
    "plan_quoted_trades",
    "plan_trade_bars",
]

PARTITIONS_MAX = 10_000
"""The most Spark partitions of a job. The driver tracks each, and a year of all markets has a million shards."""


class SeriesPlan(NamedTuple):
    """A job, its shards by ticker and time, and the properties with which executors reach the tables' store."""

    job: SeriesJob
    shards: Sequence[TradeShard | BookShard]
    store_properties: dict[str, str]


def plan_quoted_trades(tables: TableSettings, patterns: Sequence[str], within: Range, join: QuoteJoin) -> SeriesPlan:
    """Plan trades with their quotes and markouts."""
    with closing(open_tables(tables)) as reader:
        shards = plan_join_shards(reader, traded_times(reader, patterns, within), join)
    trades = pinned_view(tables, TICK)
    return SeriesPlan(
        JoinJob(trades, pinned_view(tables, QUOTE), join, pinned_view(tables, BOOK)), shards, trades.properties
    )


def plan_trade_bars(
    tables: TableSettings, patterns: Sequence[str], within: Range, by: BarMeasure, size: Decimal
) -> SeriesPlan:
    """Plan bars by count, amount or value."""
    with closing(open_tables(tables)) as reader:
        shards = bar_shards(reader, traded_times(reader, patterns, within), within)
    trades = pinned_view(tables, TICK)
    return SeriesPlan(TradeBarsJob(trades, by, size), shards, trades.properties)


def plan_book_samples(
    tables: TableSettings, tickers: Sequence[str], within: Range, every_ns: int, depth: int
) -> SeriesPlan:
    """Plan the best levels of books at regular times. Empty ``tickers`` selects all."""
    return _plan_books(tables, BookJob(pinned_view(tables, BOOK), every_ns=every_ns, depth=depth), tickers, within)


def plan_book_bars(tables: TableSettings, tickers: Sequence[str], within: Range, period_seconds: int) -> SeriesPlan:
    """Plan bars of the mid price, the spread and the depth. Empty ``tickers`` selects all."""
    return _plan_books(tables, BookJob(pinned_view(tables, BOOK), period_seconds), tickers, within)


def plan_across(tables: TableSettings, queries: Sequence[AssetQuery], within: Range) -> AcrossJob:
    """Find the markets of some assets."""
    pinned = pin_tables(tables)
    with closing(open_pinned(pinned)) as reader:
        return AcrossJob(pinned, [plan_asset(reader, query, within) for query in queries])


def pinned_view(tables: TableSettings, kind: Kind) -> SeriesView:
    """Return a kind's table at its present version, or raise ``SettingsError`` if there is none."""
    name = kind.storage.table
    with closing(FollowedCatalog(tables)) as catalog, storage_errors(f"opening market.{name}"):
        if (table := open_table(catalog.current(), name)) is None:
            raise SettingsError(f"the catalog has no table market.{name}; name the platform's folder with --data")
        return SeriesView(name, table.metadata, warehouse_properties(table), "", 0)


def _plan_books(tables: TableSettings, job: BookJob, tickers: Sequence[str], within: Range) -> SeriesPlan:
    # The quotes table is optional for book jobs.
    with suppress(SettingsError):
        job = replace(job, quotes=pinned_view(tables, QUOTE))
    with storage_errors("reading market.books"):
        return SeriesPlan(job, job.shards(tickers, within), job.view.properties)
