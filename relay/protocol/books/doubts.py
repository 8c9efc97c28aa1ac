"""Finds in the rows of one file the times at which a book may be unknown although its numbers have no hole.

Each stretch that :mod:`~relay.protocol.books.stored` leaves out of a run touches one of these doubts, so a report needs
to rebuild the book only there. A doubt too many costs time, and changes no answer.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.protocol.books.stored import BookCursor, BookPage, seconds_of, whole_starts
from relay.protocol.books.validity import CROSSED_NS, is_crossed, shows_loss
from relay.protocol.books.withdrawals import is_raised, is_update
from relay.protocol.periods import NANOSECONDS
from relay.protocol.ranges import Range, union

__all__ = ["doubts_of", "is_fresh"]

_FRESH_MICROSECONDS = 500_000
_REACH_NS = CROSSED_NS + 2 * NANOSECONDS
"""Missing time begins at most this long after the row that shows its cause."""
_PAGE_ROWS = 32_768


def is_fresh(number: Any, time_ns: Any) -> Any:
    """Return whether a row may begin its run, which is numbered from the time in microseconds and then falls behind."""
    return abs(number - time_ns // 1_000) <= _FRESH_MICROSECONDS


def doubts_of(rows: pa.Table) -> dict[str, list[Range]]:
    """Return the doubts of each ticker that has any.

    Raises:
        ValueError: the levels of a row are not those of a book.
    """
    tickers = rows["ticker"].combine_chunks().cast(pa.string()).dictionary_encode()
    codes = tickers.indices.to_numpy()
    numbers = rows["number"].to_numpy()
    if not ((np.diff(codes) > 0) | ((np.diff(codes) == 0) & (np.diff(numbers) > 0))).all():
        return doubts_of(rows.take(_ordered(codes, numbers)))
    is_linked = (np.diff(codes) == 0) & (np.diff(numbers) == 1)
    times = rows["time_ns"].to_numpy()
    wholes = whole_starts(rows)
    found = defaultdict[int, list[Range]](list)
    for index in np.flatnonzero(_is_doubtful(rows, is_linked, wholes)).tolist():
        found[codes[index]].append(_doubt(int(times[index]), int(times[index])))
    ends = np.append(np.flatnonzero(~is_linked) + 1, len(rows))
    runs, firsts = np.unique(ends.searchsorted(wholes, "right"), return_index=True)
    for start, end in zip(wholes[firsts].tolist(), ends[runs].tolist(), strict=True):
        found[codes[start]] += _crossings(rows.slice(start, end - start))
    return {tickers.dictionary[code].as_py(): union(doubts) for code, doubts in found.items() if doubts}


def _ordered(codes: Any, numbers: Any) -> Any:
    """Return the indices of the rows by ticker and number, each once."""
    order = np.lexsort((numbers, codes))
    return order[np.append(True, (np.diff(codes[order]) != 0) | (np.diff(numbers[order]) != 0))]


def _doubt(first_ns: int, last_ns: int) -> Range:
    return Range(max(0, first_ns - 1), last_ns + _REACH_NS)


def _is_doubtful(rows: pa.Table, is_linked: Any, wholes: Any) -> Any:
    """Return the rows that raise a doubt without a look at their levels."""
    times = rows["time_ns"].to_numpy()
    is_last = np.append(~is_linked, True)
    is_headless = np.append(True, ~is_linked)
    is_headless[wholes] = False
    # Readers check the beginning of a run themselves, unless its number says that nothing came before.
    found = is_headless & is_fresh(rows["number"].to_numpy(), times)
    found |= is_last & rows["more"].to_numpy()
    found |= is_raised(rows, is_linked, is_update(rows))
    for index in np.flatnonzero(pc.equal(rows["kind"], "INVALID").to_numpy()).tolist():
        is_plain_end = is_last[index] and not is_headless[index] and times[index] == times[index - 1]
        found[index] |= not is_plain_end or shows_loss(rows["reason"][index].as_py() or "")
    return found


def _crossings(rows: pa.Table) -> Iterator[Range]:
    """Yield the crossings that last long, or may reach beyond these rows, which begin with a whole book.

    The rows before a file's first whole book cannot be played. A long crossing there has a whole book of its own from
    the journal, so a crossed one is a doubt however little of the crossing follows it.
    """
    cursor = BookCursor()
    since_ns = crossed_ns = 0
    has_whole = False
    for at in range(0, len(rows), _PAGE_ROWS):
        page = BookPage(rows.slice(at, _PAGE_ROWS))
        whole_seconds = set((page.times[page.starts] // NANOSECONDS).tolist())
        times = page.times.tolist()
        for start, end in seconds_of(page, 0, len(times)):
            is_whole = times[start] // NANOSECONDS in whole_seconds
            if is_whole:
                cursor.play(page, start, end)
            else:
                # Every writer pays for this, and it takes a third of the time.
                cursor.levels.apply_rows(page.levels, start, end)
            if is_crossed(cursor.levels.best()):
                since_ns = since_ns or times[start]
                crossed_ns = times[end - 1]
                has_whole |= is_whole
            elif since_ns:
                if has_whole or times[end - 1] >= since_ns + CROSSED_NS:
                    yield _doubt(since_ns, crossed_ns)
                since_ns = 0
                has_whole = False
    if since_ns:
        yield _doubt(since_ns, crossed_ns)
