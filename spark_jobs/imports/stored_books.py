"""Reads the stored book that the updates of a capture continue."""

from __future__ import annotations

from contextlib import closing

import pyarrow as pa
import pyarrow.compute as pc

from relay.files.raw.extract import StoredBook
from relay.model.books.stored import read_stretches, sampled
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range
from relay.tables import TableSettings
from relay.tables.folder_source import FolderSource
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.reader import open_tables

__all__ = ["book_before", "last_real_book"]

_PAGE_ROWS = 16_384


def book_before(stored: SeriesSnapshot, ticker: str, end_ns: int, *, may_have_ended: bool = False) -> StoredBook | None:
    """Return the book of the last row before a time.

    Args:
        may_have_ended: also return a book whose run ends with that row.
    """

    def read(within: Range, columns: pa.Schema | None) -> tuple[pa.Table, int]:
        rows, until_ns = stored.page(ticker, within, _PAGE_ROWS, columns)
        if may_have_ended:
            rows = rows.filter((pc.field("kind") != "INVALID") | (pc.field("time_ns") < time_ns))
        return rows, until_ns

    times = stored.neighbors(ticker, Range(end_ns, end_ns))["time_ns"].to_pylist()
    time_ns = max((one for one in times if one < end_ns), default=0)
    cursor = next(sampled(read_stretches(read, Range(time_ns, time_ns + 1)), [time_ns])) if time_ns else None
    if cursor is None:
        return None
    return StoredBook(time_ns, cursor.value("received_ns"), cursor.value("sequence"), cursor.levels, *cursor.limits)


def last_real_book(tables: TableSettings, ticker: str, time_ns: int) -> StoredBook | None:
    """Return the book of the last stored update up to a time, unless its prices are simulated."""
    with closing(open_tables(tables)) as lake:
        if FolderSource.of(tables).simulates(ticker) and not lake.is_imported(ticker):
            return None
        return book_before(lake.snapshot(BOOK), ticker, time_ns + 1, may_have_ended=True)
