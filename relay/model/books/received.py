"""A stored book as its ingestor knew it, by the host's clock. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from relay.model.books.confirmation import StoredQuotes
from relay.model.books.stored import BookCursor, ReadPage, read_stretches
from relay.model.books.withdrawals import is_update
from relay.model.ranges import Range

__all__ = ["OFFSET_MAX_NS", "sample_books_by_receipt"]

OFFSET_MAX_NS = 300 * 10**9
"""The largest difference between exchange time and time of receipt that is used to estimate other messages' delay."""


def sample_books_by_receipt(
    read: ReadPage, times: Sequence[int], quotes: StoredQuotes | None
) -> Iterator[BookCursor | None]:
    """Yield the book after the updates that had arrived by each ascending time. No update overtakes another.

    It is None where the book is not known, or its last row was not received live.
    """
    span = Range(max(0, times[0] - OFFSET_MAX_NS), times[-1] + OFFSET_MAX_NS + 1)
    cursor = BookCursor(quotes)
    book: BookCursor | None = None
    done = 0
    arrived_ns = 0
    delay_ns = 0
    proved_ns = -1
    for stretch in read_stretches(read, span):
        rows = stretch.page.rows[stretch.start : stretch.end]
        stated = rows["time_ns"].to_numpy()
        received = rows["received_ns"].to_numpy()
        is_live = (received > 0) & rows["fetched_from"].is_null().to_numpy()
        arrivals = np.maximum.accumulate(np.maximum(np.where(is_live, received, stated), arrived_ns))
        played = 0
        while done < len(times) and times[done] < arrivals[-1]:
            count = int(arrivals.searchsorted(times[done], "right"))
            cursor.play(stretch.page, stretch.start + played, stretch.start + count)
            played = count
            if count:
                yield cursor if is_live[count - 1] else None
            else:
                yield book if stretch.is_continued or times[done] <= proved_ns else None
            done += 1
        if done == len(times):
            return
        cursor.play(stretch.page, stretch.start + played, stretch.end)
        book = cursor if is_live[-1] else None
        if arrivals[-1] > arrived_ns:
            # Measure the delay on the last real update. Checkpoints and empty deltas only copy that update's time of
            # receipt.
            arrived_ns = int(arrivals[-1])
            updates = np.flatnonzero((arrivals == arrived_ns) & is_update(rows))
            delay_ns = arrived_ns - int(stated[updates[-1] if len(updates) else arrivals.searchsorted(arrived_ns)])
        proved_ns = stretch.until_ns + max(delay_ns, -OFFSET_MAX_NS)
    for time_ns in times[done:]:
        yield book if time_ns <= proved_ns else None
