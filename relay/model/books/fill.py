"""Cuts a book's rows to a hole, as self-contained runs that fit between the stored ones. No I/O."""

from __future__ import annotations

from collections.abc import Iterator

import pyarrow as pa

from relay.model.books.stored import BookCursor, ReadPage, missing_of, read_stretches
from relay.model.books.updates import snapshot_row
from relay.model.books.withdrawals import is_update, read_nonempty_pages
from relay.model.kinds.book.storage import LEVEL_COLUMNS
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range

__all__ = ["has_several_updates_at", "in_memory_page_reader", "runs_within"]


def in_memory_page_reader(rows: pa.Table) -> ReadPage:
    """Return a reader of rows in memory, which are ordered by time and number."""
    times = rows["time_ns"].to_numpy()

    def read(within: Range, columns: pa.Schema | None) -> tuple[pa.Table, int]:
        start, end = times.searchsorted([within.start_ns, within.end_ns]).tolist()
        found = rows.slice(start, end - start)
        return found if columns is None else found.select(columns.names), within.end_ns

    return read


def has_several_updates_at(read: ReadPage, time_ns: int) -> bool:
    """Return whether several updates share a timestamp, and the book is known both then and directly afterwards."""
    pages = read_nonempty_pages(read, Range(time_ns, time_ns + 1), None)
    count = sum(int((is_update(rows) & ~rows["more"].to_numpy()).sum()) for rows in pages)
    return count > 1 and not missing_of(read, Range(time_ns, time_ns + 2))


def runs_within(read: ReadPage, hole: Range, *, follows_rows: bool = False) -> Iterator[pa.Table]:
    """Yield the runs of rows that fill parts of a hole and that a read accepts. The caller must renumber them.

    Each begins with a whole book. One that is cut short ends with an empty delta at its last known moment.

    Args:
        follows_rows: some updates of the hole's first timestamp are stored. The first whole book then includes all
            updates of that timestamp, so that none is stored twice.
    """
    cursor = BookCursor()
    run: list[pa.Table] = []
    until_ns = 0
    for stretch in read_stretches(read, hole):
        if run and not stretch.is_continued:
            yield _with_closing_delta(run, until_ns)
            run = []
        until_ns = min(stretch.until_ns, hole.end_ns - 1)
        start = stretch.index_at(hole.start_ns + follows_rows)
        end = stretch.index_at(until_ns + 1)
        if not run:
            cursor.play(stretch.page, stretch.start, start)
            if stretch.until_ns < hole.start_ns:
                continue
            if start > stretch.start or stretch.is_continued:
                run.append(snapshot_row(cursor, hole.start_ns))
        if start < end:
            run.append(stretch.page.rows.slice(start, end - start))
        if stretch.until_ns >= hole.end_ns:
            break
    if run:
        yield _with_closing_delta(run, until_ns)


def _with_closing_delta(run: list[pa.Table], until_ns: int) -> pa.Table:
    [row] = run[-1][-1:].to_pylist()
    if row["time_ns"] >= until_ns:
        return pa.concat_tables(run)
    row |= {name: [] for name in LEVEL_COLUMNS}
    row |= dict.fromkeys(("complete_from", "complete_to", "depth"))
    row |= {"kind": "DELTA", "time": until_ns // 1000, "time_ns": until_ns, "part": 0}
    return pa.concat_tables([*run, pa.Table.from_pylist([row], BOOK.storage.columns)])
