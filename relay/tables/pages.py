"""Splits a time range into pages with a bounded number of rows."""

from __future__ import annotations

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.expressions import BooleanExpression

from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.tables.catalog import open_table, storage_errors
from relay.tables.filters import bars_filter, ticker_bars_filter
from relay.tables.reader import LocalTableReader
from relay.tables.schema import OHLC_TABLE

__all__ = ["PagedTables"]

_PAGES_WITHOUT_SCAN_MAX = 16
"""A range of up to this many full pages is cut by arithmetic. A longer one is probably mostly empty."""


class PagedTables(LocalTableReader):
    """Each method returns the first page of a range. Rows with the same time stay in one page."""

    def bars_page(self, ticker: str, period_seconds: int, within: Range, rows: int) -> Range:
        page_ns = rows * period_seconds * SECOND_NS
        if within.end_ns - within.start_ns <= _PAGES_WITHOUT_SCAN_MAX * page_ns:
            return Range(within.start_ns, min(within.end_ns, within.start_ns + page_ns))
        return self._first_page_range(bars_filter(ticker, period_seconds, within), within, rows)

    def all_periods_page(self, ticker: str, within: Range, rows: int) -> Range:
        return self._first_page_range(ticker_bars_filter(ticker, within), within, rows)

    def _first_page_range(self, matching: BooleanExpression, within: Range, rows: int) -> Range:
        earliest = pa.array([], pa.int64())
        with storage_errors("reading market.ohlc"):
            table = open_table(self._catalog.current(), OHLC_TABLE)
            if table is None or not within:
                return within
            scan = table.scan(row_filter=matching, selected_fields=("start",))
            if sum(task.file.record_count for task in scan.plan_files()) <= rows:
                return within
            for batch in scan.to_arrow_batch_reader():
                earliest = pa.concat_arrays([earliest, batch["start"].cast(pa.int64())])
                if len(earliest) > rows:
                    earliest = earliest.take(pc.partition_nth_indices(earliest, pivot=rows)[:rows])
        if len(earliest) < rows:
            return within
        return Range(within.start_ns, min(within.end_ns, (pc.max(earliest).as_py() + 1) * 1_000))
