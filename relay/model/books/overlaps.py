"""Finds the book rows that an overlapping run duplicates, as after a takeover. No I/O.

Like a read of the book, it keeps the run that ends later, or else the one with the higher numbers.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.journal import QUIET_NS
from relay.model.books.withdrawals import ReadPage, is_update, read_nonempty_pages
from relay.model.evidence import Run
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range, intersect, union

__all__ = ["overlapping_run_pairs", "repeated_numbers", "without_numbers"]


def overlapping_run_pairs(runs: Iterable[Run]) -> Iterator[tuple[Run, Run]]:
    """Yield each pair of runs that overlap for more than an instant: the run to drop, then the run to keep."""
    running: list[Run] = []
    for run in sorted(runs, key=lambda run: run.first_ns):
        running = [one for one in running if one.last_ns > run.first_ns]
        for other in running:
            yield (other, run) if (other.last_ns, other.first) < (run.last_ns, run.first) else (run, other)
        running.append(run)


def repeated_numbers(read: ReadPage, runs: Iterable[Run], within: Range) -> list[Range]:
    """Return the numbers of the rows in a time range that an overlapping run duplicates."""
    found: list[Range] = []
    for repeated, kept in overlapping_run_pairs(runs):
        shared = Range(max(repeated.first_ns, kept.first_ns), repeated.last_ns + 1)
        for asked in intersect(within, [shared]):
            for span in intersect(asked, [_range_until_last_update(read, kept, asked)]):
                found += _run_number_ranges(read, repeated, span)
    return union(found)


def without_numbers(rows: pa.Table, numbers: Sequence[Range]) -> pa.Table:
    """Return the rows whose number is in none of some ascending ranges."""
    if not numbers:
        return rows
    edges = [edge for one in numbers for edge in (one.start_ns, one.end_ns)]
    return rows.filter(np.searchsorted(edges, rows["number"].to_numpy(), "right") % 2 == 0)


def _range_until_last_update(read: ReadPage, run: Run, near: Range) -> Range:
    """Return a run's time up to its last update near a range. Later time may be invalidated by lost updates.

    The first instant is included only if it has a delta, because a whole book does not repeat the preceding update.
    """
    start_ns = run.first_ns + 1
    end_ns = start_ns
    for page in read_nonempty_pages(read, Range(near.start_ns, near.end_ns + QUIET_NS), None):
        updates = _rows_in_run(run, page.filter(is_update(page)))
        times = updates["time_ns"].to_numpy()
        is_delta = pc.equal(updates["kind"], "DELTA").to_numpy().astype(bool)
        start_ns = int(times[is_delta].min(initial=start_ns))
        end_ns = int((times + 1).max(initial=end_ns))
    return Range(start_ns, end_ns)


def _run_number_ranges(read: ReadPage, run: Run, span: Range) -> Iterator[Range]:
    for page in read_nonempty_pages(read, span, BOOK.storage.number_columns):
        numbers = _rows_in_run(run, page)["number"].to_numpy()
        if len(numbers):
            yield Range(int(numbers.min()), int(numbers.max()) + 1)


def _rows_in_run(run: Run, rows: pa.Table) -> pa.Table:
    numbers = rows["number"].to_numpy()
    return rows.filter((numbers >= run.first) & (numbers <= run.last))
