"""Leaves out the stored rows that a later row has disproved. The hole in the numbers then ends their run.

Stored rows are never rewritten, so the filter runs at read time. It therefore also applies to rows that earlier
releases wrote.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.journal import CHECKPOINT_NS, QUIET_NS
from relay.model.books.validity import STEP_NS, shows_loss, shows_skipped_update
from relay.model.ranges import Range

__all__ = [
    "KeptRows",
    "ReadPage",
    "WithdrawnRowFilter",
    "has_clamped_time",
    "is_update",
    "read_nonempty_pages",
    "sort_by_number",
]

ReadPage = Callable[[Range, pa.Schema | None], tuple[pa.Table, int]]
"""A function that reads a range's first page, by time and number. It returns the rows and the page's end time."""
_RECEIPT_SPREAD_MAX_NS = 2 * STEP_NS


def read_nonempty_pages(read: ReadPage, span: Range, columns: pa.Schema | None) -> Iterator[pa.Table]:
    """Yield the pages of a range that have rows."""
    while span:
        rows, end_ns = read(span, columns)
        span = Range(end_ns, span.end_ns)
        if len(rows):
            yield rows


def sort_by_number(rows: pa.Table) -> pa.Table:
    """Return rows in the order of their numbers."""
    numbers = rows["number"].to_numpy()
    return rows if (numbers[1:] > numbers[:-1]).all() else rows.sort_by("number")


def is_update(rows: pa.Table) -> Any:
    """Return which rows change the book. Checkpoints and empty deltas only say that it has not changed."""
    sizes = pc.add(pc.list_value_length(rows["bid_prices"]), pc.list_value_length(rows["ask_prices"])).to_numpy()
    return _is_kind(rows, "SNAPSHOT") | (_is_kind(rows, "DELTA") & (sizes > 0))


class KeptRows(NamedTuple):
    """The rows of a page that are not withdrawn.

    Attributes:
        before_losses: the numbers of the rows after which updates were lost. Those may have had the same timestamp.
    """

    rows: pa.Table
    before_losses: frozenset[int]


class WithdrawnRowFilter:
    """Removes the rows that a later row disproves from the consecutive pages of one read.

    Quiet rows (checkpoints and empty deltas) are removed if the next other row of their run shows that updates were
    lost, however much later that row is.

    Args:
        wanted_end_ns: the end of the read's range. No page is read only to judge an update from then on.
    """

    def __init__(self, read: ReadPage, wanted_end_ns: int) -> None:
        self._read = read
        self._wanted_end_ns = wanted_end_ns
        self._lookahead_cache: list[tuple[range, bool]] = []

    def without_withdrawn(self, rows: pa.Table, end_ns: int) -> KeptRows:
        """Return a page's rows without the withdrawn ones. ``end_ns`` is the time that the page reaches."""
        page = _ClassifiedPage(rows)
        is_withdrawn = page.is_fault & ~_is_kind(page.rows, "INVALID")
        for start, end in page.no_change_row_ranges():
            if page.has_successor(end - 1):
                is_withdrawn[start:end] = page.is_fault[end]
            else:
                is_withdrawn[start:end] = self._ends_in_fault(page, end - 1, end_ns)
        rows = page.rows.filter(~is_withdrawn) if is_withdrawn.any() else page.rows
        return KeptRows(rows, self._updates_before_losses(page, page.is_fault | is_withdrawn, end_ns))

    def _updates_before_losses(self, page: _ClassifiedPage, is_refuted: Any, end_ns: int) -> frozenset[int]:
        is_kept_update = page.is_update & ~is_refuted
        is_before_loss = is_kept_update & np.append(page.is_linked & is_refuted[1:], False)
        is_before_loss |= np.append(page.is_linked & page.is_skip[1:], False)
        is_undecided = is_kept_update & np.append(~page.is_linked, True) & (page.times < self._wanted_end_ns)
        for index in np.flatnonzero(is_undecided).tolist():
            is_before_loss[index] = self._ends_in_fault(page, index, end_ns)
        return frozenset(page.numbers[is_before_loss].tolist())

    def _ends_in_fault(self, page: _ClassifiedPage, index: int, start_ns: int) -> bool:
        """Read beyond the page; return whether a row that shows lost updates follows a row, after only quiet ones."""
        first = last = int(page.numbers[index])
        for numbers, is_fault in self._lookahead_cache:
            if first in numbers:
                return is_fault
        last_ns = int(page.times[index])
        window_ns = QUIET_NS
        is_fault = False
        # Stop searching after five minutes without a row, because a run that continues has one at least that often.
        while start_ns <= last_ns + CHECKPOINT_NS:
            rows, start_ns = self._read(Range(start_ns, start_ns + window_ns), None)
            window_ns = min(window_ns * 16, 12 * CHECKPOINT_NS)
            later = _ClassifiedPage(rows)
            at = int(later.numbers.searchsorted(last + 1))
            if at == len(later.numbers) or later.numbers[at] != last + 1:
                continue
            end = later.no_change_end_index(at)
            if end > at:
                last = int(later.numbers[end - 1])
                last_ns = int(later.times[end - 1])
            if end == at or later.has_successor(end - 1):
                is_fault = bool(later.is_fault[end])
                break
        self._lookahead_cache = [*self._lookahead_cache[-3:], (range(first, last + 1), is_fault)]
        return is_fault


class _ClassifiedPage:
    """A page's rows in the order of their numbers, with flags for rows that change nothing or show lost updates.

    Attributes:
        is_linked: for each row but the last, whether the next one continues its run.
        is_fault: the row shows that the book may have changed unseen since the update before it.
        is_skip: the row shows that an update was left out directly after the row before it.
    """

    def __init__(self, rows: pa.Table) -> None:
        self.rows = sort_by_number(rows)
        self.numbers = self.rows["number"].to_numpy()
        self.times = self.rows["time_ns"].to_numpy()
        self.is_linked = np.diff(self.numbers) == 1
        self.is_update = is_update(self.rows)
        is_end = _is_kind(self.rows, "INVALID")
        self._is_quiet = ~(self.is_update | is_end)
        self.is_fault = has_clamped_time(self.rows, self.is_linked, self.is_update)
        self.is_skip = np.zeros(len(rows), bool)
        for index in np.flatnonzero(is_end).tolist():
            reason = self.rows["reason"][index].as_py() or ""
            self.is_fault[index] = shows_loss(reason)
            self.is_skip[index] = shows_skipped_update(reason)

    def has_successor(self, index: int) -> bool:
        return index < len(self.is_linked) and bool(self.is_linked[index])

    def no_change_row_ranges(self) -> list[tuple[int, int]]:
        """Return the start and end of each series of quiet rows with consecutive numbers."""
        continues = self._is_quiet[:-1] & self._is_quiet[1:] & self.is_linked
        starts = np.flatnonzero(self._is_quiet & ~np.append(False, continues))
        ends = np.flatnonzero(self._is_quiet & ~np.append(continues, False)) + 1
        return list(zip(starts.tolist(), ends.tolist(), strict=True))

    def no_change_end_index(self, index: int) -> int:
        return next((end for start, end in self.no_change_row_ranges() if start <= index < end), index)


def has_clamped_time(rows: pa.Table, is_linked: Any, is_changed: Any) -> Any:
    """Return a mask of the deltas that have the same timestamp as a row that was received seconds apart.

    Up to release 0.3.0, a delta got the time of the row before it if that was later than its own. A pause between two
    updates of one timestamp looks alike, but the first of them is then no further ahead of its receipt than usual.

    Args:
        is_linked: for each row but the last, whether the next one continues its run.
        is_changed: from :func:`is_update`.
    """
    if not len(rows):
        return np.zeros(0, bool)
    is_delta = _is_kind(rows, "DELTA")
    received = rows["received_ns"].to_numpy()
    times = rows["time_ns"].to_numpy()
    is_first = np.append(True, ~is_linked | (np.diff(times) != 0))
    starts = np.flatnonzero(is_first)
    latest = np.maximum.reduceat(np.where(is_delta & is_changed, received, 0), starts)
    earliest = np.minimum.reduceat(np.where(is_delta, received, 2**62), starts)
    is_clamped = latest - earliest > _RECEIPT_SPREAD_MAX_NS
    if is_clamped.any():
        is_timely = is_delta & is_changed & ~_is_ahead(times - received, is_linked, is_changed)
        is_clamped &= ~is_timely[starts]
    return is_clamped[np.cumsum(is_first) - 1] & is_delta & is_changed


def _is_ahead(leads_ns: Any, is_linked: Any, is_changed: Any) -> Any:
    """Return which rows' timestamps lead their receipt by a second more than that of the update before them.

    A row without an earlier update in its run is compared with a lead of zero.
    """
    indexes = np.arange(len(leads_ns))
    previous = np.append(-1, np.maximum.accumulate(np.where(is_changed, indexes, -1))[:-1])
    run_starts = np.maximum.accumulate(np.where(np.append(True, ~is_linked), indexes, 0))
    return leads_ns > np.where(previous >= run_starts, leads_ns[previous], 0) + STEP_NS


def _is_kind(rows: pa.Table, kind: str) -> Any:
    return pc.equal(rows["kind"], kind).to_numpy().astype(bool)
