"""Fits rows of another source into the holes of a series whose numbers are local. Stored rows never change."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import numpy as np
import pyarrow as pa

from relay.errors import SettingsError
from relay.model.books.fill import has_several_updates_at, runs_within
from relay.model.books.stored import ReadPage
from relay.model.evidence import Run, find_consecutive_runs, joined
from relay.model.kinds.matching import RECEIPT_LAG_NS
from relay.model.kinds.registry import BOOK
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.tables.read.missing import missing, read_evidence
from relay.tables.read.series_snapshot import SeriesSnapshot

__all__ = ["RunNumberAllocator", "book_holes", "book_runs_for_holes", "with_free_numbers"]


_NEAR_NS = SECOND_NS
_UNSEEN_NUMBERS = 10**7
"""Only the near end of a neighboring run is read. The run is assumed to extend by this many numbers."""


class RunNumberAllocator:
    """Numbers new runs of one ticker, so that no run overlaps or continues the numbers of another.

    Args:
        column: the series' column of numbers.
        is_copy: the rows are another recording's, whose runs may have begun at the same time as a feed's.
    """

    def __init__(self, stored: SeriesSnapshot, ticker: str, column: str, *, is_copy: bool = False) -> None:
        self._stored = stored
        self._ticker = ticker
        self._column = column
        self._is_copy = is_copy
        self._assigned_runs: list[Run] = []

    def numbered(self, rows: pa.Table, *, is_below_time: bool = False, is_newest: bool = False) -> pa.Table:
        """Give consecutive numbers to rows that ascend in time. Like a feed's, the numbers start near their time.

        Args:
            is_below_time: end below the numbers of any feed's run that begins in the rows' first millisecond or later.
            is_newest: begin above the numbers of the stored rows that have the first row's timestamp.
        """
        first_ns = rows["time_ns"][0].as_py()
        last_ns = rows["time_ns"][-1].as_py()
        wanted = first_ns // 1_000
        if is_below_time:
            wanted -= 1_000 + len(rows)
        earlier = [run for run in self._assigned_runs[-1:] if run.last_ns == first_ns]
        if is_newest:
            earlier += self._runs_at(first_ns)
        lowest = max((run.last for run in earlier), default=None)
        first = next(self._free_start_numbers(first_ns, last_ns, len(rows), wanted, lowest))
        self._assigned_runs.append(Run(first, first + len(rows) - 1, first_ns, last_ns))
        at = rows.schema.get_field_index(self._column)
        return rows.set_column(at, rows.schema.field(at), pa.array(np.arange(first, first + len(rows))))

    def first_between(self, time_ns: int, count: int, above: int | None, below: int | None) -> int | None:
        """Take numbers between two others for rows of one timestamp. Return the first, or None if there is no room."""
        if above is not None and below is not None and below - above <= count:
            return None
        for first in self._free_start_numbers(time_ns, time_ns, count, time_ns // 1_000, above):
            if below is None or first + count < below:
                # Inserted first, because :meth:`numbered` continues the last run.
                self._assigned_runs.insert(0, Run(first, first + count - 1, time_ns, time_ns))
                return first
        return None

    def has_rows_at(self, time_ns: int) -> bool:
        """Return whether a stored row has a timestamp."""
        return bool(self._runs_at(time_ns))

    def _runs_at(self, time_ns: int) -> Sequence[Run]:
        runs, _ = self._stored.runs(self._ticker, Range(time_ns, time_ns + 1))
        return runs

    def _free_start_numbers(
        self, first_ns: int, last_ns: int, count: int, wanted: int, lowest: int | None
    ) -> Iterator[int]:
        near = Range(first_ns - _NEAR_NS, last_ns + _NEAR_NS)
        inside, _ = self._stored.runs(self._ticker, near)
        outside = find_consecutive_runs(self._stored.neighbors(self._ticker, near), self._column)
        taken = [(run.first, run.last) for run in self._assigned_runs]
        stored = joined([*inside, *outside])
        # A feed's rows may still wait for the sink. They may continue the last stored run, or begin another one with
        # the same message as these rows.
        may_precede_feed = self._is_copy and lowest is None and all(run.last_ns < first_ns for run in stored)
        for run in stored:
            low = run.first - (_UNSEEN_NUMBERS if run.first_ns < near.start_ns else 0)
            high = run.last + (_UNSEEN_NUMBERS if may_precede_feed or run.last_ns >= near.end_ns else 0)
            taken.append((low, high))
        above = [high + 2 for _, high in taken]
        if may_precede_feed:
            wanted -= RECEIPT_LAG_NS // 1_000 + count
            above = []
        choices = [wanted, *above, *(low - count - 1 for low, _ in taken)]
        if lowest is not None:
            choices = [one for one in choices if one > lowest]
        choices.sort(key=lambda one: abs(one - wanted))
        return (one for one in choices if all(one > high + 1 or one + count < low for low, high in taken))


def with_free_numbers(new: pa.Table, used: Any, is_taken: Any, starts_ns: Sequence[int]) -> pa.Table:
    """Change generated numbers that stored trades already use, as when two files share one timestamp's trades.

    If the file begins at the shared timestamp, its trades there come after the stored ones. Otherwise they come before.

    Raises:
        SettingsError: another installation assigned the numbers. They are evidence, so they cannot be changed.
    """
    numbers = new["trade_number"].to_numpy().copy()
    clashing = np.flatnonzero(is_taken & np.isin(numbers, used))
    if not len(clashing):
        return new
    if numbers[clashing[-1]] >= 0:
        raise SettingsError(
            f"expected the number {numbers[clashing[-1]]} to be the stored trade's, found it on another trade; "
            "pass --fill, which gives the file's trades new numbers"
        )
    times_ns = new["time_ns"].to_numpy()
    is_moved = is_taken & np.isin(times_ns, times_ns[clashing])
    occupied = {*used.tolist(), *numbers[is_taken & ~is_moved].tolist()}
    for time_ns in np.unique(times_ns[clashing]).tolist():
        moment = np.flatnonzero(times_ns == time_ns)
        free = int(numbers[moment[0]])
        if time_ns not in starts_ns:
            free -= int(np.logical_and.accumulate(is_taken[moment]).sum())
        for at in moment[is_taken[moment]].tolist():
            while free in occupied:
                free += 1
            occupied.add(free)
            numbers[at] = free
    place = new.schema.get_field_index("trade_number")
    return new.set_column(place, new.schema.field(place), pa.array(numbers))


def book_holes(stored: SeriesSnapshot, ticker: str, wanted: Iterable[Range]) -> list[Range]:
    """Return the parts of ascending ranges in which the stored book is not known."""
    return [hole for one in wanted for hole in missing(BOOK, read_evidence(stored, BOOK, ticker, one, ()), one)]


def book_runs_for_holes(source: ReadPage, holes: Iterable[Range], numbers: RunNumberAllocator) -> Iterator[pa.Table]:
    """Yield the runs to store. Each is held in memory, so cut long holes into parts.

    A run proves the time from its first row to its last. The caller must also store a span without row numbers for that
    time, widened by a nanosecond where it meets another run, because row numbers alone do not prove the moment between
    two runs.

    The stored rows before a hole may end between two updates of one timestamp. If the source has several updates with
    that timestamp, the run begins with the source's book of that instant, which reads then prefer.
    """
    for hole in holes:
        last_ns = hole.start_ns - 1
        shares_instant = last_ns >= 0 and has_several_updates_at(source, last_ns) and numbers.has_rows_at(last_ns)
        filled = Range(last_ns, hole.end_ns) if shares_instant else hole
        for run in runs_within(source, filled, follows_rows=numbers.has_rows_at(filled.start_ns)):
            yield numbers.numbered(run, is_newest=shares_instant)
