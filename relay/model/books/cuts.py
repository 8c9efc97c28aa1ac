"""Keeps the rest of a run readable when its earlier rows are deleted or replaced. No I/O.

Updates need the whole book before them. Without one at the cut, they are of no use until the next checkpoint.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.books.journal import CHECKPOINT_NS
from relay.model.books.stored import BookCursor, ReadPage, read_stretches
from relay.model.books.updates import snapshot_row
from relay.model.books.withdrawals import read_nonempty_pages
from relay.model.kinds.book.storage import LEVEL_COLUMNS
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range

__all__ = ["checkpoint_at_cut"]

_COLUMNS = BOOK.storage.columns
_WITHOUT_LEVELS = pa.schema(column for column in _COLUMNS if column.name not in LEVEL_COLUMNS)
_RemovedMask = Callable[[pa.Table], Any]


def checkpoint_at_cut(read: ReadPage, end_ns: int, is_removed: _RemovedMask) -> pa.Table:
    """Return the whole book to store in place of a run's last removed row; no row if none is needed or possible.

    Args:
        read: reads the rows before any is removed.
        end_ns: the end of the removed time.
        is_removed: returns a mask of the rows that go. It does not get their levels.
    """
    # The time of a row with invalid levels is missing anyway, and must not keep that row from being deleted.
    with suppress(ValueError):
        row = _book_before_first_kept_row(read, end_ns, is_removed)
        if row is not None and not _follows_kept_row(read, row, is_removed):
            return row
    return _COLUMNS.empty_table()


def _book_before_first_kept_row(read: ReadPage, end_ns: int, is_removed: _RemovedMask) -> pa.Table | None:
    cursor = BookCursor()
    was_removed = False
    for stretch in read_stretches(read, Range(end_ns, end_ns + 1)):
        page = stretch.page
        first = stretch.index_at(end_ns)
        cursor.play(page, stretch.start, first)
        if first > stretch.start:
            was_removed = is_removed(page.rows[first - 1 : first])[0]
        elif not stretch.is_continued:
            return None
        if first == stretch.end:
            continue
        if not was_removed or first in page.starts:
            return None
        book = snapshot_row(cursor, end_ns)
        return book.set_column(_COLUMNS.get_field_index("kind"), _COLUMNS.field("kind"), [["CHECKPOINT"]])
    return None


def _follows_kept_row(read: ReadPage, row: pa.Table, is_removed: _RemovedMask) -> bool:
    """Return whether the row with the previous number stays. The run would then go on through the removed time."""
    time_ns = row["time_ns"][0].as_py()
    number = row["number"][0].as_py()
    # A run has a row at least every five minutes, and this row's own time has been moved by at most as much.
    earlier = Range(max(0, time_ns - 2 * CHECKPOINT_NS), time_ns + 1)
    for rows in read_nonempty_pages(read, earlier, _WITHOUT_LEVELS):
        previous = rows.filter(rows["number"].to_numpy() == number - 1)
        if len(previous) and not np.all(is_removed(previous)):
            return True
    return False
