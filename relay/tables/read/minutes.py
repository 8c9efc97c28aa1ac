"""The table ``market.minutes``: a cache of each market's readings at the end of every minute (decision 0098).

A day's rows name the data files and the complete time that they were made from, and count only while both are the same.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from pyiceberg.table import Table

from relay.model.periods import DAY_NS, MINUTE_NS
from relay.model.ranges import Range
from relay.tables.errors import DamagedFileError
from relay.tables.read.series_index import indexed_files
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.rows.minute_versions import version_of, with_adjacent_days
from relay.tables.schema import MINUTE_STATES, MINUTE_SUMS, MINUTES_COLUMNS, MINUTES_READ_COLUMNS, conform_to_schema

__all__ = [
    "DAY_MINUTES",
    "SUMMARIZED_KINDS",
    "FileVersions",
    "read_minute_file",
    "read_minutes",
]

SUMMARIZED_KINDS = ("quote", "book", "derivative", "tick", "liquidation", "mark", "openinterest", "funding")
DAY_MINUTES = DAY_NS // MINUTE_NS
_FORMAT = b"1"
"""Change this with the way in which a reading is computed, so that all summaries are made again."""


class FileVersions:
    """Tells whether the data files that a day's readings depend on have changed.

    Args:
        snapshots: by kind, the tables of ``SUMMARIZED_KINDS``.
    """

    def __init__(self, snapshots: Mapping[str, SeriesSnapshot | None], week: Range) -> None:
        tables = [snapshot for kind in SUMMARIZED_KINDS if (snapshot := snapshots[kind]) is not None]
        self._week = with_adjacent_days(week)
        self._files = [file for table in tables for file in table.files(self._week)]
        self._deletes = "".join(table.delete_files_version for table in tables).encode()

    def of_days(self, ticker: str, days_ns: Iterable[int]) -> dict[int, str]:
        """Return the version of each of a market's days."""
        own = [file for file in self._files if file.may_hold(ticker, self._week)]
        found = {}
        for day_ns in days_ns:
            near = with_adjacent_days(Range(day_ns, day_ns + DAY_NS))
            names = sorted(file.path.rpartition("/")[2] for file in own if file.may_hold(None, near))
            found[day_ns] = version_of([_FORMAT, self._deletes, *map(str.encode, names)])
        return found


def read_minutes(
    table: Table | None, snapshots: Mapping[str, SeriesSnapshot], tickers: Sequence[str], week: Range, step_ns: int
) -> pa.Table:
    """Return the readings of the days whose files are unchanged, at each multiple of a step that divides a day."""
    paths = {file.path for ticker in tickers for file in indexed_files(table, ticker, week)} if table else set()
    parts = [MINUTES_READ_COLUMNS.empty_table()]
    if table is None or not paths:
        return parts[0]
    versions = FileVersions(snapshots, week)
    days_ns = range(week.start_ns, week.end_ns, DAY_NS)
    current = {(ticker, *pair) for ticker in tickers for pair in versions.of_days(ticker, days_ns).items()}
    for path in sorted(paths):
        rows = read_minute_file(table, path)
        heads = rows.select(("ticker", "time_ns", "files_version")).take(np.arange(0, len(rows), DAY_MINUTES))
        keys = list(zip(*(column.to_pylist() for column in heads.columns), strict=True))
        days = np.flatnonzero([key in current for key in keys])
        current.difference_update(keys)
        parts.append(_at_steps(rows, days, step_ns // MINUTE_NS))
    return pa.concat_tables(parts)


def read_minute_file(table: Table, path: str, names: Sequence[str] = MINUTES_COLUMNS.names) -> pa.Table:
    """Return a file's rows, which are whole days; none if it is damaged or has just been replaced."""
    columns = pa.schema(map(MINUTES_COLUMNS.field, names))
    with suppress(DamagedFileError, FileNotFoundError), table.io.new_input(path).open() as source:
        rows = conform_to_schema(pq.ParquetFile(source, pre_buffer=True).read(list(names), use_threads=False), columns)
        if not len(rows) % DAY_MINUTES:
            return rows
    return columns.empty_table()


def _at_steps(rows: pa.Table, days: np.ndarray, minutes: int) -> pa.Table:
    """Return the last state and the sums of each step of some days. A sum is NaN if one of its minutes is."""
    lasts = (days[:, None] * DAY_MINUTES + np.arange(minutes - 1, DAY_MINUTES, minutes)).ravel()
    found = rows.select(("ticker", "time_ns", "evidence_version", *MINUTE_STATES)).take(lasts)
    columns = dict(zip(found.column_names, found.columns, strict=True))
    columns["time_ns"] = pc.add(columns["time_ns"], MINUTE_NS)
    for name in MINUTE_SUMS:
        columns[name] = rows[name].to_numpy().reshape(-1, DAY_MINUTES)[days].reshape(-1, minutes).sum(axis=1)
    return pa.table(columns).select(MINUTES_READ_COLUMNS.names).cast(MINUTES_READ_COLUMNS)
