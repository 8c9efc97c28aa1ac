"""Selects imported quotes, books and other rows of feeds.

Their numbers form runs, and two runs cannot be interleaved. So a file is stored as a whole or not at all.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.model.books.cuts import checkpoint_at_cut
from relay.model.kinds.matching import RECEIPT_LAG_NS
from relay.model.kinds.storage import LOG_POSITION, SOURCE_COLUMNS
from relay.model.ranges import Range, describe, intersect
from relay.tables.read.matching import is_well_inside, match_rows, range_indices
from relay.tables.store.batches import FileRunBatch
from relay.tables.store.extents import EQUAL, NEW, REPLACING, Extent, overlap_error
from relay.tables.store.pending import ADDED, REPLACED, UNCHANGED, MatchedRows, PendingWrite
from relay.tables.store.rules.contradictions import unexpected_rows_error
from relay.tables.store.rules.edge_copies import edge_copy_mask

__all__ = ["match_runs"]

_PAGE_ROWS = 16_384
_NOT_COMPARED = {"depth", "reason", *(column.name for column in (*LOG_POSITION, *SOURCE_COLUMNS))}
"""Columns that are ignored when rows are compared. Older releases stored no depth, and worded reasons differently."""


def match_runs(batch: FileRunBatch, *, replace: bool) -> MatchedRows:
    """Select all rows of each extent in a chunk, unless they equal the stored rows of its time.

    Raises:
        SettingsError: a file's time has other rows, or is proved to have none, and ``replace`` is off.
    """
    parts = batch.parts
    extents = [one for one in batch.extents if intersect(batch.span, [one.span])]
    nothing = next(iter(parts.values()))[:0]
    found = [
        _ExtentComparison(
            batch, extent, pa.concat_tables([nothing, *(parts[at] for at in extent.sources if at in parts)])
        )
        for extent in extents
    ]
    for earlier, later in pairwise(found):
        later.check_no_boundary_repeats(earlier)
    for within, page in _stored_pages(batch):
        for comparison in found:
            comparison.add(within, page, is_strict=replace)
    outcomes = {}
    counts = Counter[str]()
    taken = []
    for one in found:
        if one.is_equal:
            outcomes[one.extent] = EQUAL
            counts[UNCHANGED] += len(one.rows)
            continue
        if not replace:
            one.check_rows_can_be_added(batch.proved)
        outcomes[one.extent] = REPLACING if one.held else NEW
        counts += Counter({ADDED: len(one.rows), REPLACED: one.held})
        taken.append(one.rows)
    replaced = [one for one in found if outcomes[one.extent] == REPLACING]
    pending = PendingWrite(counts=counts, outcomes=list(outcomes.items()))
    if replaced:
        pending.replaced = [batch.span]
        cuts = [] if batch.distrusts_stored else [_cut_at_end(batch, one) for one in replaced]
        taken += [cut.book for cut in cuts if cut is not None]
        tails = np.concatenate([np.zeros(0, np.int64), *(cut.tail for cut in cuts if cut is not None)])
        # A replacement removes all rows of the chunk's time, so the others are written again.
        for _, page in _stored_pages(batch):
            is_replaced = np.logical_or.reduce([one.holds(page) for one in replaced])
            taken.append(page.filter(~(is_replaced | np.isin(page["number"].to_numpy(), tails))))
    return MatchedRows(pa.concat_tables([nothing, *taken]).sort_by("number"), pending)


class _Cut(NamedTuple):
    """The whole book with which a stored run goes on after a file, and the numbers of further rows that it replaces."""

    book: pa.Table
    tail: Any


def _cut_at_end(batch: FileRunBatch, replacing: _ExtentComparison) -> _Cut | None:
    """Return how the stored book goes on after a file that replaces a part of its run; None if nothing is needed."""
    extent = replacing.extent
    end_ns = extent.span.end_ns
    if batch.table is None or not extent.is_of_books or not batch.span.start_ns < end_ns <= batch.span.end_ns:
        return None
    stored = batch.table.snapshot()
    ticker = batch.table.ticker
    # The run's last updates in the file's time may have been received after it, as if they were the next file's.
    near = Range(max(batch.span.start_ns, end_ns - 2 * RECEIPT_LAG_NS), end_ns)
    rows = stored.read(ticker, near).sort_by("number")
    numbers = rows["number"].to_numpy()
    is_held = replacing.holds(rows)
    runs = numbers - np.arange(len(numbers))
    tail = numbers[np.isin(runs, runs[is_held]) & ~is_held & (numbers > numbers[is_held].max(initial=0))]

    def is_removed(some: pa.Table) -> Any:
        return replacing.holds(some) | np.isin(some["number"].to_numpy(), tail)

    book = checkpoint_at_cut(stored.pages_of(ticker), end_ns, is_removed)
    if not len(book):
        return None
    # It must neither share a number with a file's rows, nor lie in the time of the next file.
    number = book["number"][0].as_py()
    for other in batch.extents:
        if other.numbers.start_ns - 1 <= number <= other.numbers.end_ns or other.holds(book)[0]:
            return None
    return _Cut(book, tail)


def _stored_pages(batch: FileRunBatch) -> Iterator[tuple[Range, pa.Table]]:
    """Yield the chunk's time in parts, each with its stored rows. The table may have far more rows than the files."""
    if batch.table is None:
        yield batch.span, batch.kind.storage.columns.empty_table()
        return
    snapshot = batch.table.snapshot()
    left = batch.span
    while left:
        rows, end_ns = snapshot.page(batch.table.ticker, left, _PAGE_ROWS)
        yield Range(left.start_ns, end_ns), rows
        left = Range(end_ns, left.end_ns)


class _ExtentComparison:
    """Compares an extent's rows in one chunk with the stored rows, a page at a time.

    Attributes:
        held: how many stored rows are in the extent.
    """

    def __init__(self, batch: FileRunBatch, extent: Extent, rows: pa.Table) -> None:
        self._kind = batch.kind
        self._batch = batch
        self._ticker = ""
        self._has_neighbors = False
        self.extent = extent
        self.rows = rows
        self.held = 0
        self.is_equal = True

    def holds(self, page: pa.Table) -> Any:
        """Return a mask of the stored rows in the extent, except an adjacent file's rows at a shared timestamp."""
        is_held = self.extent.holds(page)
        if self.extent.is_of_books:
            return is_held
        if self.extent.has_receipts:
            return is_held | edge_copy_mask(self._batch, self.extent, self.rows, page)
        is_beyond = self.extent.boundary_run_mask(page)
        if is_beyond.any():
            is_beyond[is_beyond] = ~self._duplicate_mask(page.filter(is_beyond))
        return is_held & ~is_beyond

    def check_no_boundary_repeats(self, earlier: _ExtentComparison) -> None:
        """Raise if the previous file of this import ends with rows that this file repeats at its start."""
        start_ns = self.extent.span.start_ns
        times_ns = earlier.rows["time_ns"].to_numpy()
        if earlier.extent.has_receipts and not self._kind.has_state:
            shared = earlier.rows.filter(times_ns >= start_ns)
        elif earlier.extent.has_receipts or self.extent.is_of_books:
            return
        else:
            shared = earlier.rows.filter((times_ns == start_ns) & self.extent.directly_continues(earlier.extent))
        if len(shared) and self._duplicate_mask(shared).any():
            both = Range(start_ns, pc.max(shared["time_ns"]).as_py() + 1)
            raise overlap_error(self._kind, shared["ticker"][0].as_py(), both)

    def _duplicate_mask(self, others: pa.Table) -> Any:
        """Return which of ``others`` match one of the extent's rows."""
        near = self.rows.filter(pc.is_in(self.rows["time_ns"], pc.unique(others["time_ns"])))
        return match_rows(self._kind, near, others).is_offered

    def add(self, within: Range, page: pa.Table, *, is_strict: bool) -> None:
        """Compare a page. With ``is_strict``, equal rows also have the same numbers and times of receipt."""
        held = page.filter(self.holds(page))
        self.held += len(held)
        self._ticker = self._ticker or (held["ticker"][0].as_py() if len(held) else "")
        self._has_neighbors |= bool((range_indices([self.extent.span], page["time_ns"]) == 0).any())
        if self.is_equal:
            self.is_equal = self._equals_stored_rows(
                range_indices([within], self.rows["time_ns"]) == 0, held, is_strict=is_strict
            )

    def check_rows_can_be_added(self, proved: Sequence[Range]) -> None:
        """Raise if the rows cannot be added to the stored ones."""
        table = self._kind.storage.table
        if self.held:
            raise SettingsError(
                f"expected no other {table} of {self._ticker} in {describe([self.extent.span])}, found {self.held} "
                "stored rows; check --timezone and --ticker. If the file is right, pass --replace to overwrite them, "
                "or --fill for only the missing time. Nothing was stored"
            )
        if self._has_neighbors:
            return
        # A file of states may begin with a repeat of the last stored state.
        start_ns = self.extent.span.start_ns + 1 if self._kind.has_state else 0
        times_ns = self.rows["time_ns"].to_numpy()
        is_unexpected = is_well_inside(proved, times_ns) & (times_ns >= start_ns)
        if is_unexpected.any():
            raise unexpected_rows_error(table.replace("_", " "), times_ns[is_unexpected], ())

    def _equals_stored_rows(self, is_in_page: Any, held: pa.Table, *, is_strict: bool) -> bool:
        if is_in_page.sum() != len(held):
            return False
        own = self.rows.filter(is_in_page)
        names = [name for name in own.column_names if name not in _NOT_COMPARED]
        pairs = zip(*(rows.select(names).sort_by("number").columns for rows in (own, held)), strict=True)
        if all(ours.equals(theirs) for ours, theirs in pairs):
            return True
        # Book updates depend on earlier rows, so they are equal only if their numbers are equal too.
        if is_strict or self._kind.rule.rebuilding is not None:
            return False
        matches = match_rows(self._kind, own, held)
        return bool(matches.is_stored.all() and not matches.differs.any())
