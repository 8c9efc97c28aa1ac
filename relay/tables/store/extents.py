"""The ranges of times and numbers that an imported file of quotes, books or another feed's rows occupies."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import RECEIPT_LAG_NS
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range, describe
from relay.model.times import format_ns

__all__ = [
    "EQUAL",
    "NEW",
    "REPLACING",
    "Extent",
    "check_continuation",
    "extent_of",
    "merge_overlapping_extents",
    "overlap_error",
]

NEW = "new"
EQUAL = "equal"
REPLACING = "replaced"


@dataclass(frozen=True, slots=True)
class Extent:
    """The times, numbers and times of receipt of a file's rows, or of several files that overlap.

    Attributes:
        sources: the indexes of those files in the import.
        is_of_books: the rows are books. Such a file may end with the snapshot with which the next file begins.
    """

    span: Range
    numbers: Range
    received: Range
    sources: tuple[int, ...] = ()
    is_of_books: bool = False

    @property
    def has_receipts(self) -> bool:
        """Whether every row has a time of receipt."""
        return self.received.start_ns > 0

    def widened(self, other: Extent) -> Extent:
        """Return the smallest extent that contains both."""
        pairs = (self.span, other.span), (self.numbers, other.numbers), (self.received, other.received)
        span, numbers, received = (Range(min(a.start_ns, b.start_ns), max(a.end_ns, b.end_ns)) for a, b in pairs)
        return Extent(span, numbers, received, self.sources + other.sources, self.is_of_books)

    def overlaps(self, later: Extent) -> bool:
        """Return whether an extent that starts later overlaps this one by more than the tolerated edge."""
        if not self.has_receipts and not self.is_of_books and later.directly_continues(self):
            return False
        is_next = self.has_receipts and later.received.start_ns >= self.received.end_ns
        edge_ns = RECEIPT_LAG_NS if is_next and later.span.end_ns >= self.span.end_ns else 0
        return later.span.start_ns < self.span.end_ns - edge_ns

    def directly_continues(self, earlier: Extent) -> bool:
        """Return whether this extent begins at the last timestamp of an earlier one, and has higher numbers."""
        return self.span.start_ns == earlier.span.end_ns - 1 and self.numbers.start_ns >= earlier.numbers.end_ns

    def boundary_run_mask(self, rows: pa.Table) -> Any:
        """Return a mask of the stored rows that end a run at this extent's first time, or begin one at its last."""
        times = rows["time_ns"].to_numpy()
        numbers = rows["number"].to_numpy()
        is_inside = (times >= self.span.start_ns) & (times < self.span.end_ns)
        sides = (
            (numbers < self.numbers.start_ns, self.span.start_ns),
            (numbers >= self.numbers.end_ns, self.span.end_ns - 1),
        )
        found = np.zeros(len(rows), bool)
        for is_other, cut_ns in sides:
            if (times[is_inside & is_other] == cut_ns).all():
                found |= is_inside & is_other
        return found

    def holds(self, rows: pa.Table) -> Any:
        """Return a mask of the stored rows in this extent, excluding those of the previous or next file."""
        times = rows["time_ns"].to_numpy()
        is_inside = (times >= self.span.start_ns) & (times < self.span.end_ns)
        if not self.has_receipts:
            return is_inside & ~self._adjacent_file_row_mask(rows) if self.is_of_books else is_inside
        received = rows["received_ns"].to_numpy()
        is_before = (received > 0) & (received < self.received.start_ns) & (times < self.span.start_ns + RECEIPT_LAG_NS)
        is_after = (received >= self.received.end_ns) & (times >= self.span.end_ns - RECEIPT_LAG_NS)
        return is_inside & ~is_before & ~is_after

    def _adjacent_file_row_mask(self, rows: pa.Table) -> Any:
        """Return a mask of an adjacent file's rows by their numbers, which count from the start time of their run."""
        times = rows["time_ns"].to_numpy()
        numbers = rows["number"].to_numpy()
        # The usual tolerance would cover all of a short file, so only its first and last timestamps may be shared.
        edge_ns = RECEIPT_LAG_NS if self.span.end_ns - self.span.start_ns > 4 * RECEIPT_LAG_NS else 1
        is_before = (numbers < self.numbers.start_ns) & (times < self.span.start_ns + edge_ns)
        is_after = (numbers >= self.numbers.end_ns) & (times >= self.span.end_ns - edge_ns)
        return is_before | is_after


def extent_of(rows: pa.Table) -> Extent:
    """Return the extent of table rows."""
    span, numbers, received = (_column_value_range(rows[name]) for name in ("time_ns", "number", "received_ns"))
    return Extent(span, numbers, received)


def merge_overlapping_extents(extents: Iterable[Extent], ticker: str, kind: Kind) -> tuple[Extent, ...]:
    """Merge overlapping extents. The others stay separate, so that rows stored between them are left alone.

    Raises:
        SettingsError: two files were recorded at the same time. Only books may overlap, as a read follows one run.
    """
    kept: list[Extent] = []
    for one in sorted(extents, key=lambda one: one.span.start_ns):
        if not kept or not kept[-1].overlaps(one):
            kept.append(one)
            continue
        by_receipt = one.has_receipts and kept[-1].has_receipts
        first, second = (each.received if by_receipt else each.span for each in (kept[-1], one))
        both = Range(max(first.start_ns, second.start_ns), min(first.end_ns, second.end_ns))
        if both and kind is not BOOK:
            raise overlap_error(kind, ticker, both)
        kept[-1] = kept[-1].widened(one)
    return tuple(kept)


def overlap_error(kind: Kind, ticker: str, both: Range) -> SettingsError:
    """Return the error for two files of one import that have rows of the same time."""
    return SettingsError(
        f"expected files that follow one another, found {kind.storage.table} of {ticker} in two of them in "
        f"{describe([both])}, which would be doubled; import one of them. Nothing was stored"
    )


def check_continuation(extent: Extent, times_up_to: Callable[[int], pa.ChunkedArray], ticker: str, kind: Kind) -> None:
    """Raise if stored rows after the file continue its numbers. A read would apply them to the wrong book.

    Args:
        times_up_to: returns the times of the stored rows from the extent's first number up to and including another.
    """
    times = times_up_to(extent.numbers.end_ns)
    if (times.to_numpy() >= extent.span.end_ns).any():
        # A deletion gives the number of its last row to a whole book, so it must take one more.
        later = times_up_to(extent.numbers.end_ns + 1) if kind is BOOK else times
        raise SettingsError(
            f"the stored {kind.storage.table} of {ticker} go on after the file's end, and would be mistaken for its "
            f"continuation; first run `relay data delete {ticker} --kind {kind.name} "
            f"--start {format_ns(extent.span.start_ns)} --end {format_ns(_column_value_range(later).end_ns)}`. "
            "Nothing was stored"
        )


def _column_value_range(column: pa.ChunkedArray) -> Range:
    found = pc.min_max(column).as_py()
    return Range(found["min"], found["max"] + 1)
