"""What the tables hold of one day, from the manifests around that day alone."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.catalog import Catalog
from pyiceberg.table import Table

from relay.model.kinds.registry import KINDS
from relay.model.periods import DAY_NS
from relay.model.ranges import Range, intersect, subtract
from relay.model.sources import FEED, UNKNOWN
from relay.model.times import TIME_NS_MAX
from relay.tables.catalog import open_table, storage_errors
from relay.tables.commits.file_changes import last_removal_snapshot_id
from relay.tables.read.series_index import indexed_files
from relay.tables.read.summary_reads import SummaryQuery, summary_of
from relay.tables.values import StoredSeries, StoredSource
from relay.tables.verify.plan import plausible_time
from relay.tables.verify.verdicts import VerifiedDay

__all__ = ["DayContents", "RowsVersion", "day_contents", "has_changed", "misdated_series", "rows_version"]

_NEAR_NS = 7 * DAY_NS


@dataclass(frozen=True, slots=True)
class DayContents:
    """The series that have rows on a day.

    Attributes:
        series: by ticker and kind. Their rows and bytes are the day's, and their spans reach into the days around it.
        fed: the tickers of which a feed has stored anything in those days.
    """

    series: dict[tuple[str, str], StoredSeries] = field(default_factory=dict)
    fed: set[str] = field(default_factory=set)


class RowsVersion(NamedTuple):
    """The files of a series' day, and the last commit that has removed rows from their table."""

    files: frozenset[str] = frozenset()
    removal: str = ""


def day_contents(catalog: Catalog | None, day: Range) -> DayContents:
    """Return the contents of a whole UTC day."""
    contents = DayContents()
    near = Range(max(0, day.start_ns - _NEAR_NS), day.end_ns + _NEAR_NS)
    with storage_errors("listing what is stored"):
        for kind, table in _series_tables(catalog):
            around = _totals(table, near, near.start_ns)
            if not KINDS[kind].no_feed:
                contents.fed.update(pc.unique(around.filter(pc.field("source") == FEED)["ticker"]).to_pylist())
            spans = _time_ranges_by_ticker(around)
            rows, sizes = _rows_and_bytes_by_ticker(table, day)
            for ticker, count in rows.items():
                sources = (StoredSource(UNKNOWN, count, (day,)),)
                series = StoredSeries(ticker, kind, 0, spans[ticker], count, sizes[ticker], (), sources=sources)
                contents.series[ticker, kind] = series
    return contents


def misdated_series(catalog: Catalog | None, now_ns: int) -> list[StoredSeries]:
    """Return the parts of series that feeds have stored with impossible times."""
    found = []
    with storage_errors("listing what is stored"):
        for kind, table in _series_tables(catalog):
            for wrong in subtract(Range(0, TIME_NS_MAX), [plausible_time(now_ns)]):
                fed = _totals(table, wrong, wrong.start_ns).filter(pc.field("source") == FEED)
                for ticker, span in _time_ranges_by_ticker(fed).items():
                    if ranges := tuple(intersect(wrong, [span])):
                        sources = (StoredSource(FEED, 0, ranges),)
                        found.append(StoredSeries(ticker, kind, 0, span, 0, 0, (), sources=sources))
    return found


def rows_version(catalog: Catalog | None, ticker: str, kind: str, day: Range) -> RowsVersion:
    """Return the version of a day's rows. Take it before a verification, and pass it to :func:`has_changed`."""
    with storage_errors("listing what is stored"):
        if (table := open_table(catalog, KINDS[kind].storage.table)) is None:
            return RowsVersion()
        return RowsVersion(
            frozenset(file.path for file in indexed_files(table, ticker, day)), last_removal_snapshot_id(table)
        )


def has_changed(catalog: Catalog | None, verdict: VerifiedDay, before: RowsVersion) -> bool:
    """Return whether a verdict's rows may have changed. Compaction and other markets' rows only change the files."""
    now = rows_version(catalog, verdict.ticker, verdict.kind, verdict.span)
    if now.files == before.files:
        return False
    with storage_errors("listing what is stored"):
        table = open_table(catalog, KINDS[verdict.kind].storage.table)
        if table is None or now.removal != before.removal:
            return True
        rows, _ = _rows_and_bytes_by_ticker(table, verdict.span)
    return rows[verdict.ticker] != verdict.rows


def _series_tables(catalog: Catalog | None) -> Iterator[tuple[str, Table]]:
    for kind in KINDS.values():
        if kind.storage.number and (table := open_table(catalog, kind.storage.table)) is not None:
            yield kind.name, table


def _rows_and_bytes_by_ticker(table: Table, day: Range) -> tuple[Counter[str], Counter[str]]:
    """Return each ticker's rows and bytes. A manifest may also list later days, which are subtracted."""
    rows = Counter[str]()
    sizes = Counter[str]()
    for since_ns, sign in ((day.start_ns, 1), (day.end_ns, -1)):
        sums = _totals(table, day, since_ns).group_by("ticker").aggregate([("rows", "sum"), ("size_bytes", "sum")])
        for row in sums.to_pylist():
            rows[row["ticker"]] += sign * row["rows_sum"]
            sizes[row["ticker"]] += sign * row["size_bytes_sum"]
    return +rows, sizes


def _totals(table: Table, within: Range, since_ns: int) -> pa.Table:
    """Return the totals from some time on, of the manifests that touch a range."""
    counted, _ = summary_of(table, SummaryQuery(None, lambda rows: rows, since_ns, within.start_ns, within.end_ns))
    return counted


def _time_ranges_by_ticker(totals: pa.Table) -> dict[str, Range]:
    bounds = totals.group_by("ticker").aggregate([("min_ns", "min"), ("max_ns", "max")])
    return {row["ticker"]: Range(row["min_ns_min"], row["max_ns_max"] + 1) for row in bounds.to_pylist()}
