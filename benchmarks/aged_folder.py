"""A folder in which trades, quotes, books and 1m bars of many tickers have been recorded for some days.

It has few rows, but the data files that compaction leaves. Each feed reconnects daily, and every 30 days a restart
leaves a hole. The spans of each day and the coverage are written unmerged, and real maintenance then runs.
"""

from __future__ import annotations

import threading
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import pyarrow as pa
from pyiceberg.catalog import Catalog
from pyiceberg.io.pyarrow import PyArrowFileIO

from relay.observability import Counters
from relay.protocol.kinds.registry import KINDS
from relay.protocol.ranges import Range
from relay.tables.catalog import ensure_tables, existing_table, open_catalog
from relay.tables.commits.appends import append_files
from relay.tables.commits.transaction import LeanTransaction
from relay.tables.schema import COVERAGE_COLUMNS, COVERAGE_TABLE, OHLC_TABLE, SPANS_TABLE
from relay.tables.storage.data_files import write_files
from spark_jobs.maintenance.runner import MaintenanceRunner, MaintenanceWork
from spark_jobs.runtime.settings import JobSettings
from tests.support.coverage_rows import MINUTE_NS, coverage_of_fetch
from tests.support.feed_rows import FEEDS, bar_rows, feed_rows, feed_spans, some_tickers

__all__ = ["DAY_NS", "HOUR_NS", "NOW_NS", "AgedFolder"]

HOUR_NS = 60 * MINUTE_NS
DAY_NS = 24 * HOUR_NS
_TODAY_NS = int(datetime(2025, 6, 20, tzinfo=UTC).timestamp()) * 10**9
NOW_NS = _TODAY_NS + 12 * HOUR_NS
_ROWS_A_DAY = 8
_QUARTER_NS = 15 * MINUTE_NS


@dataclass(frozen=True)
class AgedFolder:
    path: Path
    days: int
    ticker_count: int

    @property
    def tickers(self) -> list[str]:
        return some_tickers(self.ticker_count)

    @property
    def start_ns(self) -> int:
        return _TODAY_NS - self.days * DAY_NS

    @property
    def settings(self) -> JobSettings:
        return JobSettings(catalog_uri=f"sqlite:///{self.path}/catalog.db", warehouse=f"file://{self.path}/warehouse")

    def maintenance(self, now_ns: list[int]) -> MaintenanceRunner:
        """Return maintenance by a clock that the caller sets."""
        return MaintenanceRunner(self.settings, Counters(), now=lambda: datetime.fromtimestamp(now_ns[0] / 1e9, UTC))

    def create(self) -> None:
        self.path.mkdir()
        with closing(open_catalog(self.settings.tables())) as catalog:
            ensure_tables(catalog)

    def write_feed(self, kind: str) -> None:
        """Closed days have a file for each ticker bucket, and today has one for each bucket and hour."""
        parts = []
        spans = []
        number = 0
        for start_ns in range(self.start_ns, _TODAY_NS, DAY_NS):
            if (_TODAY_NS - start_ns) // DAY_NS % 30 == 15:
                number += 10
            times = range(start_ns, start_ns + DAY_NS, DAY_NS // _ROWS_A_DAY)
            parts.append(feed_rows(kind, self.tickers, times, number))
            number += _ROWS_A_DAY
            spans.append(feed_spans(kind, self.tickers, number - 1, times[-1], origin=str(start_ns)))
        hours = enumerate(range(_TODAY_NS, NOW_NS, HOUR_NS))
        today = [feed_rows(kind, self.tickers, [start_ns], number + hour) for hour, start_ns in hours]
        with closing(open_catalog(self.settings.tables())) as catalog:
            _append(catalog, KINDS[kind].storage.table, [*parts, *today[:-1]])
            # A start checks the files of the newest commit.
            _append(catalog, KINDS[kind].storage.table, today[-1:])
        with pa.ipc.new_file(self.path / f"{kind}.spans", spans[0].schema) as file:
            file.write_table(pa.concat_tables(spans))

    def write_rest(self) -> None:
        """Add bars, coverage and the feeds' spans, and run maintenance."""
        spans = [pa.ipc.open_file(self.path / f"{kind}.spans").read_all().to_batches() for kind in FEEDS]
        # A file of a million bars holds a little over two days.
        bars = [
            bar_rows(self.tickers, range(start_ns, min(NOW_NS, start_ns + 2 * DAY_NS), 6 * HOUR_NS))
            for start_ns in range(self.start_ns, NOW_NS, 2 * DAY_NS)
        ]
        days = [Range(start_ns, start_ns + 5 * DAY_NS) for start_ns in range(self.start_ns, _TODAY_NS, 5 * DAY_NS)]
        quarters = [Range(start_ns, start_ns + _QUARTER_NS) for start_ns in range(_TODAY_NS, NOW_NS, _QUARTER_NS)]
        fetches = [coverage_of_fetch(ticker, span) for ticker in self.tickers for span in (*days, *quarters)]
        # Each quarter of an hour is first fetched as provisional.
        early = [row | {"covered": [], "provisional": row["covered"]} for row in fetches if row["rows"] == 15]
        with closing(open_catalog(self.settings.tables())) as catalog:
            by_day = [pa.Table.from_batches(batches) for batches in zip(*spans, strict=True)]
            _append(catalog, SPANS_TABLE, by_day)
            _append(catalog, OHLC_TABLE, bars[:-1])
            _append(catalog, OHLC_TABLE, bars[-1:])
            _append(catalog, COVERAGE_TABLE, [pa.Table.from_pylist([*fetches, *early], COVERAGE_COLUMNS)])
        with closing(self.maintenance([NOW_NS])) as maintenance:
            if not maintenance.run(MaintenanceWork(is_removing_orphans=False), stopping=threading.Event()):
                raise RuntimeError("maintenance of the aged folder has failed")


def _append(catalog: Catalog, name: str, parts: list[pa.Table]) -> None:
    table = existing_table(catalog, name)
    unsynced = PyArrowFileIO()
    files = [file for rows in parts for file in write_files(table.metadata, rows, unsynced)]
    with LeanTransaction(table) as change:
        append_files(change, table.io, files, {})
