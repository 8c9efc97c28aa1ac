"""Fills order books. Each new run begins with a whole book, so the updates of two sources never mix."""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal

import pyarrow as pa

from relay.model.books.stored import BookCursor, ReadPage, read_stretches, sampled
from relay.model.kinds.registry import BOOK
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, common, intersect, subtract, union
from relay.model.scaled import from_scaled
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.store.batches import CopyBatch
from relay.tables.store.hole_fills import RunNumberAllocator, book_holes, book_runs_for_holes

__all__ = ["BookFill"]

_PAGE_ROWS = 16_384
_PART_NS = 900 * SECOND_NS
"""The maximum length of a run, which is held in memory."""
_SAMPLE_NS = 60 * SECOND_NS
_LEVELS_COMPARED = 10


class BookFill:
    """Fills a ticker's order book. Where both sides have it, their best levels are compared once a minute.

    Attributes:
        filled: the missing ranges that are complete once the rows of :meth:`tables` are stored.
    """

    def __init__(self, batch: CopyBatch) -> None:
        self._batch = batch
        self._ticker = batch.offered.ticker
        self._stored = batch.table.snapshot()
        self._read_source = _page_reader(batch.source.snapshot(BOOK), self._ticker)
        self.filled: list[Range] = []

    def tables(self) -> Iterator[pa.Table]:
        """Yield the rows to store."""
        for shared in self._batch.shared:
            self._compare_sampled_books(shared)
        numbers = RunNumberAllocator(self._stored, self._ticker, BOOK.storage.number, is_copy=True)
        for missing in self._fillable_ranges():
            holes = book_holes(self._stored, self._ticker, [missing])
            # The book is known at the first and the last row of a run, although its numbers do not prove that.
            known = subtract(missing, holes)
            for run in book_runs_for_holes(self._read_source, _split_holes(holes), numbers):
                known.append(Range(run["time_ns"][0].as_py(), run["time_ns"][-1].as_py() + 1))
                yield run
            self.filled += intersect(missing, union(known))
        self.filled = union(self.filled)

    def _fillable_ranges(self) -> list[Range]:
        """Return the missing time that the source covers, including the instants at both ends of its runs."""
        offered = union(Range(one.start_ns - 1, one.end_ns + 1) for one in self._batch.offered.covered)
        return common(self._batch.missing, offered)

    def _compare_sampled_books(self, shared: Range) -> None:
        first_ns = min(shared.start_ns + _SAMPLE_NS, (shared.start_ns + shared.end_ns) // 2)
        times = range(first_ns, shared.end_ns, _SAMPLE_NS)
        readers = _page_reader(self._stored, self._ticker), self._read_source
        ours, theirs = (sampled(read_stretches(read, shared), times) for read in readers)
        differing = [
            time_ns for time_ns, *books in zip(times, ours, theirs, strict=True) if _do_best_levels_differ(*books)
        ]
        if differing:
            self._batch.on_disagreement(len(differing), differing[0], "sampled books with other best levels")


def _page_reader(snapshot: SeriesSnapshot, ticker: str) -> ReadPage:
    return lambda within, columns: snapshot.page(ticker, within, _PAGE_ROWS, columns)


def _split_holes(holes: list[Range]) -> Iterator[Range]:
    for hole in holes:
        for start_ns in range(hole.start_ns, hole.end_ns, _PART_NS):
            yield Range(start_ns, min(hole.end_ns, start_ns + _PART_NS))


def _do_best_levels_differ(ours: BookCursor | None, theirs: BookCursor | None) -> bool:
    """Return whether the best levels differ. Books at different sequence numbers are not compared."""
    if ours is None or theirs is None or len({ours.value("sequence"), theirs.value("sequence")} - {None}) > 1:
        return False
    sides = (zip(_top_levels(ours, is_ask), _top_levels(theirs, is_ask), strict=False) for is_ask in (False, True))
    return any(one != other for side in sides for one, other in side)


def _top_levels(book: BookCursor, is_ask: bool) -> list[tuple[Decimal, ...]]:
    levels = book.levels
    return [
        tuple(map(from_scaled, level, levels.decimals, strict=False))
        for level in levels.side(is_ask, 0, _LEVELS_COMPARED)
    ]
