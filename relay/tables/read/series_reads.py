"""Reads coverage and bar counts for many tickers, periods and ranges in one scan."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence

import pyarrow as pa
from pyiceberg.expressions import BooleanExpression
from pyiceberg.table import Table

from relay.model import ranges
from relay.model.intervals import IntervalSet
from relay.model.ranges import Range
from relay.tables.commits.scan_cache import read_cached
from relay.tables.filters import multi_ticker_bars_filter, multi_ticker_coverage_filter, union
from relay.tables.read.scans import read_scan
from relay.tables.rows.coverage import COVERED_FIELDS, covered_by_series
from relay.tables.schema import COVERAGE_COLUMNS, OHLC_COLUMNS, OHLC_KEY
from relay.tables.values import SeriesRange

__all__ = ["count_bars_of", "coverage_of"]

_SERIES = ["ticker", "period_seconds"]
_KEY_COLUMNS = pa.schema([OHLC_COLUMNS.field(name) for name in OHLC_KEY])
_COVERED_COLUMNS = pa.schema([COVERAGE_COLUMNS.field(name) for name in (*_SERIES, *COVERED_FIELDS)])
_SPANS_MAX = 8
"""More ranges than this are read as one enclosing range, because each filter term runs in Python for each file."""


def coverage_of(table: Table | None, wanted: Sequence[SeriesRange]) -> list[list[Range]]:
    """Return the covered parts of each range."""
    covered: defaultdict[tuple[str, int], IntervalSet] = defaultdict(IntervalSet)
    if table is not None:
        rows = read_cached(table, _series_ranges_filter(wanted, multi_ticker_coverage_filter), _COVERED_COLUMNS)
        for key, spans in covered_by_series(rows).items():
            covered[key] = IntervalSet((span.start_ns, span.end_ns - 1) for span in spans)
    found = (covered[one[:2]].present(one.within.start_ns, one.within.end_ns - 1) for one in wanted)
    return [[Range(first, last + 1) for first, last in spans if first <= last] for spans in found]


def count_bars_of(table: Table | None, wanted: Sequence[SeriesRange]) -> list[int]:
    """Return how many bars start in each range."""
    starts: dict[tuple[str, int], pa.Array] = {}
    if table is not None:
        scan = table.scan(
            row_filter=_series_ranges_filter(wanted, multi_ticker_bars_filter), selected_fields=tuple(OHLC_KEY)
        )
        series = read_scan(scan, _KEY_COLUMNS, order_by="start").group_by(_SERIES).aggregate([("start", "list")])
        for ticker, period, times in zip(*series.select([*_SERIES, "start_list"]).columns, strict=True):
            starts[ticker.as_py(), period.as_py()] = times.values.sort()

    def count_bars_before(one: SeriesRange, time_ns: int) -> int:
        return bisect_left(starts.get(one[:2], ()), time_ns, key=lambda start: start.value * 1000)

    return [
        max(0, count_bars_before(one, one.within.end_ns) - count_bars_before(one, one.within.start_ns))
        for one in wanted
    ]


def _series_ranges_filter(
    wanted: Sequence[SeriesRange], term: Callable[[Iterable[str], int, Range], BooleanExpression]
) -> BooleanExpression:
    terms = []
    for period in {one.period_seconds for one in wanted}:
        alike = [one for one in wanted if one.period_seconds == period and one.within]
        spans = ranges.union(one.within for one in alike)
        for span in spans if len(spans) <= _SPANS_MAX else [Range(spans[0].start_ns, spans[-1].end_ns)]:
            inside = (one.ticker for one in alike if span.start_ns <= one.within.start_ns < span.end_ns)
            terms.append(term(inside, period, span))
    return union(terms)
