"""Writes the days of an aged folder: old ones with few rows in their real number of files, and new ones in full."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from itertools import groupby, pairwise

import numpy as np
import pyarrow as pa
from pyiceberg.catalog import Catalog
from pyiceberg.io.pyarrow import PyArrowFileIO
from pyiceberg.manifest import DataFile
from pyiceberg.transforms import BucketTransform
from pyiceberg.types import StringType

from benchmarks.server.aged_markets import DAY_NS, SLICE_NS, Activity, Market, Profile, candles_of
from benchmarks.server.aged_templates import FileTemplate, extrapolated
from relay.model.ranges import Range, subtract
from relay.tables import TableSettings
from relay.tables.catalog import existing_table, open_catalog
from relay.tables.commits.file_changes import FileChange
from relay.tables.commits.manifests import WindowScheme
from relay.tables.iceberg.data_files import write_files
from relay.tables.iceberg.definitions import TICKER_BUCKETS
from relay.tables.reader import open_tables
from relay.tables.schema import COVERAGE_COLUMNS, COVERAGE_TABLE, OHLC_TABLE, VERDICTS_COLUMNS, VERDICTS_TABLE
from relay.tables.verify.candles import read_candles
from relay.tables.verify.days import verify_days
from relay.tables.verify.plan import MarketDay
from relay.tables.verify.verdicts import CANDLES, VerifiedDay
from tests.support.stored.coverage_rows import coverage_of_fetch
from tests.support.stored.feed_rows import FEEDS

__all__ = ["write_new_day", "write_old_days", "write_old_verdicts"]

_QUIET = Activity(trades=1, quotes=1, updates=1, levels=2, depth=1)
_FULL_ROWS = 200_000
_FULL_BYTES = 36 << 20
"""In memory. With the slice that passes one of these, a file is about as large as compaction makes it."""


def write_old_days(catalog: Catalog, profile: Profile, names: Sequence[str], days: range, *, has_holes: bool) -> None:
    """Write some tables' files of some days since 1970. Every market has the same rows."""
    model_day = days[-2]
    market = Market("", _QUIET, (model_day - 1) * DAY_NS, has_holes=has_holes)
    # Both models must begin with the book that a day ends with.
    market.rows(model_day * DAY_NS - SLICE_NS)
    models = [_quiet_day(market, day) for day in (model_day, model_day + 1)]
    for name in names:
        table = existing_table(catalog, name)
        first, second = (_files_of(profile, name, model[name]) for model in models)
        templates = [FileTemplate(table, model_day, *pair) for pair in zip(first, second, strict=True)]
        width = len(days) if name == OHLC_TABLE else WindowScheme.of(table.spec()).width
        for _, window in groupby(days, width.__rfloordiv__):
            _commit(catalog, name, [template.write(day) for day in window for template in templates])
    if OHLC_TABLE in names:
        _cover(catalog, profile, Range(days.start * DAY_NS, days.stop * DAY_NS))


def write_old_verdicts(settings: TableSettings, profile: Profile, days: range) -> None:
    """Verify one market on two days, and store the like of those verdicts for every market and day."""
    ticker = profile.tickers[0]
    with closing(open_tables(settings)) as tables, closing(open_catalog(settings)) as catalog:
        models = (MarketDay(ticker, _span_of(day), frozenset(FEEDS)) for day in days[-3:-1])
        first, second = (verify_days(tables, [model]) for model in models)
        files = []
        for day in days:
            basis = read_candles(tables, ticker, _span_of(day)).fingerprint()
            own = [_fully_witnessed(one, basis).as_row() for one in extrapolated(first, second, day - days[-3])]
            rows = [row | {"ticker": name} for name in profile.tickers for row in own]
            files += _written(catalog, VERDICTS_TABLE, pa.Table.from_pylist(rows, VERDICTS_COLUMNS))
        _commit(catalog, VERDICTS_TABLE, files)


def write_new_day(catalog: Catalog, profile: Profile, span: Range, *, has_holes: bool) -> None:
    """Write some time at the profile's real rates."""
    activities = dict(zip(profile.tickers, profile.markets, strict=True))
    files = defaultdict[str, list[DataFile]](list)
    candles = []
    for tickers in _buckets(profile):
        markets = [Market(one, activities[one], span.start_ns, has_holes=has_holes) for one in tickers]
        waiting = defaultdict[str, list[pa.Table]](list)
        for start_ns in range(span.start_ns, span.end_ns, SLICE_NS):
            slices = [market.rows(start_ns) for market in markets]
            candles += [candles_of(one["ticks"]) for one in slices]
            for name in slices[0]:
                waiting[name] += [one[name] for one in slices]
                rows = pa.concat_tables(waiting[name])
                if len(rows) >= _FULL_ROWS or rows.nbytes >= _FULL_BYTES or start_ns + SLICE_NS >= span.end_ns:
                    files[name] += _written(catalog, name, rows, is_compact=True)
                    del waiting[name]
    files[OHLC_TABLE] = _written(catalog, OHLC_TABLE, pa.concat_tables(candles))
    for name, written in files.items():
        _commit(catalog, name, written)
    _cover(catalog, profile, span)


def _span_of(day: int) -> Range:
    return Range(day * DAY_NS, (day + 1) * DAY_NS)


def _fully_witnessed(day: VerifiedDay, basis: str) -> VerifiedDay:
    """Return the verdict of a real day. An old one has too few rows for most witnesses."""
    stored = tuple(subtract(day.span, day.holes))
    for result in day.results:
        own = basis if result.witness == CANDLES else result.basis
        day = day.with_result(replace(result.with_checked(stored, ""), basis=own))
    return replace(day, verified_at_ns=day.span.end_ns)


def _quiet_day(market: Market, day: int) -> dict[str, pa.Table]:
    slices = [market.rows(start_ns) for start_ns in range(day * DAY_NS, (day + 1) * DAY_NS, SLICE_NS)]
    rows = {name: pa.concat_tables(one[name] for one in slices).combine_chunks() for name in slices[0]}
    return rows | {OHLC_TABLE: candles_of(rows["ticks"])}


def _files_of(profile: Profile, name: str, day: pa.Table) -> Iterator[pa.Table]:
    """Yield the rows of each file: some time of all markets of a partition."""
    partitions = [profile.tickers] if name == OHLC_TABLE else _buckets(profile)
    count = profile.files_a_day[name] // len(partitions)
    cuts = [len(day) * place // count for place in range(count + 1)]
    for start, end in pairwise(cuts):
        for tickers in partitions:
            rows = day.take(np.tile(np.arange(start, end), len(tickers)))
            yield rows.set_column(0, day.field("ticker"), pa.array(np.repeat(tickers, end - start)))


def _buckets(profile: Profile) -> list[list[str]]:
    bucket_of = BucketTransform(TICKER_BUCKETS).transform(StringType())
    buckets = defaultdict[int | None, list[str]](list)
    for ticker in profile.tickers:
        buckets[bucket_of(ticker)].append(ticker)
    return list(buckets.values())


def _cover(catalog: Catalog, profile: Profile, span: Range) -> None:
    rows = pa.Table.from_pylist([coverage_of_fetch(ticker, span) for ticker in profile.tickers], COVERAGE_COLUMNS)
    _commit(catalog, COVERAGE_TABLE, _written(catalog, COVERAGE_TABLE, rows))


def _written(catalog: Catalog, name: str, rows: pa.Table, *, is_compact: bool = False) -> list[DataFile]:
    ordered = rows.combine_chunks().sort_by("ticker")
    return write_files(existing_table(catalog, name).metadata, ordered, PyArrowFileIO(), is_compact=is_compact)


def _commit(catalog: Catalog, name: str, files: Sequence[DataFile]) -> None:
    FileChange(files).commit(existing_table(catalog, name), {})
