"""Makes the minute summaries of finished days, and removes those that are out of date (decision 0098)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from pyiceberg.manifest import DataFile
from pyiceberg.table import Table

from relay.model.kinds.registry import KINDS
from relay.model.periods import DAY_NS, MINUTE_NS
from relay.model.range_array import RangeArray
from relay.model.ranges import ALL_TIME, Range
from relay.tables.assets.feed_readings import read_rows_at
from relay.tables.assets.markets import STEADY_KINDS, AssetMarket, unknown_values
from relay.tables.assets.reads import AssetReads
from relay.tables.assets.stored_markets import StoredMarkets
from relay.tables.assets.writer import AssetWriter
from relay.tables.catalog import existing_table
from relay.tables.iceberg.data_files import write_files
from relay.tables.pinned import PinnedTables, open_pinned
from relay.tables.read.minutes import (
    DAY_MINUTES,
    SUMMARIZED_KINDS,
    FileVersions,
    read_minute_file,
)
from relay.tables.read.series_index import IndexedFile
from relay.tables.rows.minute_versions import evidence_version, week_of
from relay.tables.schema import MINUTE_STATES, MINUTE_SUMS, MINUTES_COLUMNS, MINUTES_TABLE, STORED_TIME

__all__ = ["Summarized", "SummaryJob", "SummaryShard", "plan_summaries", "store_summaries"]

_KEY = ("ticker", "time_ns", "files_version", "evidence_version")
_Day = tuple[str, int, str, str]
"""The values of ``_KEY`` in a day's first row."""


class SummaryShard(NamedTuple):
    """One file's worth of work.

    Attributes:
        days: the markets of one base, each with the starts of its days to summarize.
        paths: the files that hold their summaries now.
    """

    week: Range
    days: Sequence[tuple[AssetMarket, Sequence[int]]]
    paths: Sequence[str]


class Summarized(NamedTuple):
    """The files that replace a shard's, and how many days of markets were computed for them."""

    week: Range
    files: Sequence[DataFile] = ()
    replaced: Sequence[str] = ()
    days: int = 0


@dataclass(frozen=True, slots=True)
class SummaryJob:
    """Reads one version of the tables, so that a day's rows are those of the files that it names."""

    tables: PinnedTables

    def run(self, shard: SummaryShard) -> Summarized:
        """Write a shard's file, unless the present one is current. The caller commits it."""
        table = existing_table(self.tables.current(), MINUTES_TABLE)
        with closing(open_pinned(self.tables)) as tables:
            reads = AssetReads(tables)
            reads.cache_groups(*(KINDS[kind] for kind in SUMMARIZED_KINDS))
            wanted = _wanted_days(FileVersions(reads.snapshots, shard.week), shard)
            if [day for path in shard.paths for day in _days_in(read_minute_file(table, path, _KEY))] == list(wanted):
                return Summarized(shard.week)
            kept = _stored_days(table, shard.paths)
            parts = [kept[day] if day in kept else _summarize(reads, market, day) for day, market in wanted.items()]
        files = write_files(table.metadata, pa.concat_tables(parts), table.io) if parts else []
        return Summarized(shard.week, files, shard.paths, len(wanted.keys() - kept.keys()))


def plan_summaries(stored: StoredMarkets, files: Sequence[IndexedFile], *, closed_ns: int) -> list[SummaryShard]:
    """Return the shards of all weeks, the newest first, and one without days for each file that is no longer needed.

    Args:
        closed_ns: the data files of the days before this time have been compacted.
    """
    # A day's readings depend on the files of the next.
    finished = Range(0, closed_ns // DAY_NS * DAY_NS - DAY_NS)
    days = defaultdict[tuple[Range, str], list[tuple[AssetMarket, Sequence[int]]]](list)
    for tickers in stored.tickers_by_asset().values():
        fed = [market for ticker in tickers if STEADY_KINDS & (market := stored.markets[ticker]).series.keys()]
        for market in fed if len(fed) > 1 else ():
            for week, own in _days_by_week(market, finished).items():
                days[week, market.name.base].append((market, own))
    paths = defaultdict[tuple[Range, str], list[str]](list)
    for file in files:
        paths[week_of(file.first_ns), _base_of(file, stored)].append(file.path)
    return [SummaryShard(key[0], days[key], paths[key]) for key in sorted(days.keys() | paths.keys(), reverse=True)]


def store_summaries(writer: AssetWriter, results: Sequence[Summarized]) -> int:
    """Commit the files of some shards. Return how many days of markets were computed."""
    for week in {one.week for one in results}:
        own = [one for one in results if one.week == week]
        replaced = {path for one in own for path in one.replaced}
        writer.replace_minutes(week, [file for one in own for file in one.files], replaced)
    return sum(one.days for one in results)


def _base_of(file: IndexedFile, stored: StoredMarkets) -> str:
    """The bounds in a manifest are cut off after 16 characters."""
    base, slash, _ = file.ticker_min.decode(errors="ignore").partition("/")
    if slash:
        return base
    return next(
        (market.name.base for ticker, market in stored.markets.items() if file.may_hold(ticker, ALL_TIME)), base
    )


def _days_by_week(market: AssetMarket, within: Range) -> dict[Range, list[int]]:
    covered = RangeArray.of(*(one.covered for kind, one in market.series.items() if kind in STEADY_KINDS)).inside(
        within
    )
    found = defaultdict[Range, list[int]](list)
    for span in RangeArray(covered.starts // DAY_NS * DAY_NS, -(-covered.ends // DAY_NS) * DAY_NS).united():
        for day_ns in range(span.start_ns, span.end_ns, DAY_NS):
            found[week_of(day_ns)].append(day_ns)
    return found


def _wanted_days(versions: FileVersions, shard: SummaryShard) -> dict[_Day, AssetMarket]:
    return {
        (market.ticker, day_ns, version, evidence_version(market.series, day_ns)): market
        for market, days_ns in sorted(shard.days, key=lambda pair: pair[0].ticker)
        for day_ns, version in versions.of_days(market.ticker, days_ns).items()
    }


def _days_in(rows: pa.Table) -> Iterator[_Day]:
    heads = rows.select(_KEY).take(np.arange(0, len(rows), DAY_MINUTES))
    return zip(*(column.to_pylist() for column in heads.columns), strict=True)


def _stored_days(table: Table, paths: Sequence[str]) -> Mapping[_Day, pa.Table]:
    found: dict[_Day, pa.Table] = {}
    for rows in (read_minute_file(table, path) for path in paths):
        found |= {day: rows.slice(index * DAY_MINUTES, DAY_MINUTES) for index, day in enumerate(_days_in(rows))}
    return found


def _summarize(reads: AssetReads, market: AssetMarket, day: _Day) -> pa.Table:
    ticker, day_ns, files_version, evidence = day
    found = read_rows_at(reads, market, range(day_ns + MINUTE_NS, day_ns + DAY_NS + 1, MINUTE_NS))
    columns: dict[str, object] = {
        name: found.get(name, unknown_values(DAY_MINUTES)) for name in (*MINUTE_STATES, *MINUTE_SUMS)
    }
    texts = {"ticker": ticker, "files_version": files_version, "evidence_version": evidence}
    columns |= {name: pa.repeat(text, DAY_MINUTES) for name, text in texts.items()}
    columns["time_ns"] = day_ns + np.arange(DAY_MINUTES) * MINUTE_NS
    columns["week"] = pa.repeat(pa.scalar(week_of(day_ns).start_ns // 1_000, STORED_TIME), DAY_MINUTES)
    return pa.table(columns).select(MINUTES_COLUMNS.names).cast(MINUTES_COLUMNS)
