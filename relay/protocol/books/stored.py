"""Rebuilds books from rows of ``market.books``, a page at a time. It reads through a function, and does no I/O.

A book is known from a run's first whole book up to and including its last row. Of overlapping runs, the newer counts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import pairwise
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.protocol.books.journal import CHECKPOINT_NS, QUIET_NS
from relay.protocol.books.levels import UNBOUNDED, LevelRows, PriceLevels, is_within
from relay.protocol.kinds.registry import BOOK
from relay.protocol.ranges import Range

__all__ = ["HEAD_COLUMNS", "BookCursor", "BookPage", "ReadPage", "Stretch", "pages_of", "sampled", "stretches_of"]

ReadPage = Callable[[Range, pa.Schema | None], tuple[pa.Table, int]]
"""Returns a range's first rows by time and number, in some columns or all, and the time up to which they reach."""
HEAD_COLUMNS = pa.schema(map(BOOK.storage.columns.field, ("number", "time_ns", "kind", "part")))
_WHOLE = pa.array(["SNAPSHOT", "CHECKPOINT"])


def _starts(rows: pa.Table) -> Any:
    return np.flatnonzero(pc.is_in(rows["kind"], _WHOLE).to_numpy() & (rows["part"].to_numpy() == 0))


class BookPage:
    """Rows in the order of their numbers.

    Attributes:
        starts: the indexes at which a whole book begins.
    """

    def __init__(self, rows: pa.Table) -> None:
        numbers = rows["number"].to_numpy()
        self.rows = (rows if (numbers[1:] > numbers[:-1]).all() else rows.sort_by("number")).combine_chunks()
        self.numbers, self.times, self.more = (self.rows[name].to_numpy() for name in ("number", "time_ns", "more"))
        self.starts = _starts(self.rows)

    @cached_property
    def levels(self) -> LevelRows:
        """The rows' levels."""

        def side(name: str) -> list[Any]:
            prices, amounts = (self.rows[f"{name}_{what}"].chunk(0) for what in ("prices", "amounts"))
            offsets = prices.offsets.to_numpy().astype(np.int64)
            return [offsets - offsets[0], prices.flatten().to_numpy(), amounts.flatten().to_numpy()]

        return LevelRows(side("bid"), side("ask"))

    def value(self, name: str, index: int) -> Any:
        """Return a cell."""
        return self.rows[name][index].as_py()


@dataclass(frozen=True, slots=True)
class Stretch:
    """Consecutive rows of a page, which prove the book up to and including ``until_ns``.

    Attributes:
        is_continued: they follow the stretch before, and prove the time since. Otherwise the first is a whole book.
    """

    page: BookPage
    start: int
    end: int
    is_continued: bool
    until_ns: int

    @property
    def first_ns(self) -> int:
        """The first row's time."""
        return int(self.page.times[self.start])

    def index_at(self, time_ns: int) -> int:
        """Return the index of its first row at or after a time."""
        return self.start + int(self.page.times[self.start : self.end].searchsorted(time_ns))


class BookCursor:
    """The book after the rows that were played."""

    def __init__(self) -> None:
        self.levels, self.bounds = PriceLevels(0, 0), UNBOUNDED
        self._last: tuple[BookPage, int] | None = None

    @property
    def is_complete(self) -> bool:
        """Whether its best levels are certainly the exchange's."""
        return is_within(self.levels.best(), self.bounds)

    def value(self, name: str) -> Any:
        """Return a cell of the last row."""
        return None if self._last is None else self._last[0].value(name, self._last[1])

    def play(self, page: BookPage, start: int, end: int) -> None:
        """Apply rows of a stretch. Those before the last whole book among them are skipped."""
        if start >= end:
            return
        if (count := int(page.starts.searchsorted(end))) and (whole := int(page.starts[count - 1])) >= start:
            start = whole
            self.levels = PriceLevels(page.value("price_decimals", whole), page.value("amount_decimals", whole))
            self.bounds = page.value("complete_from", whole), page.value("complete_to", whole)
        self.levels.apply_rows(page.levels, start, end)
        self._last = page, end - 1

    def each(self, stretch: Stretch, start: int, end: int) -> Iterator[int]:
        """Play rows one update at a time, and yield the time of each."""
        page = stretch.page
        starts, rows = set(page.starts.tolist()), page.levels
        for index, time_ns, more in zip(
            range(start, end), page.times[start:end].tolist(), page.more[start:end].tolist(), strict=True
        ):
            if index in starts:
                self.play(page, index, index + 1)
            else:
                self.levels.apply_rows(rows, index, index + 1)
            if not more:
                self._last = page, index
                yield time_ns


def pages_of(read: ReadPage, span: Range) -> Iterator[tuple[list[Stretch], int]]:
    """Yield the stretches of each page and the time that it reaches.

    They begin at the last whole book up to the range's start, and end with the first row from its end on.
    """
    start_ns, heads = span.start_ns, Range(max(0, span.start_ns - CHECKPOINT_NS), span.start_ns + 1)
    while heads:
        rows, end_ns = read(heads, HEAD_COLUMNS)
        if len(found := _starts(rows)):
            start_ns = rows["time_ns"][int(found[-1])].as_py()
        heads = Range(end_ns, heads.end_ns)
    following, newest_ns = None, 0
    for limit_ns in (span.end_ns + QUIET_NS // 5, span.end_ns + 3 * QUIET_NS, span.end_ns + CHECKPOINT_NS):
        while start_ns < limit_ns and newest_ns < span.end_ns - 1:
            rows, start_ns = read(Range(start_ns, limit_ns), None)
            stretches = _followed(BookPage(rows), following) if len(rows) else []
            if stretches:
                following = int(stretches[-1].page.numbers[stretches[-1].end - 1]) + 1
                newest_ns = stretches[-1].until_ns
            yield stretches, start_ns


def stretches_of(read: ReadPage, span: Range) -> Iterator[Stretch]:
    """Yield the stretches of :func:`pages_of`."""
    for stretches, _ in pages_of(read, span):
        yield from stretches


def sampled(stretches: Iterable[Stretch], times: Iterable[int]) -> Iterator[BookCursor | None]:
    """Yield the book at each of the ascending times, None where it is not known. The cursor moves on afterwards."""
    cursor, wanted = BookCursor(), iter(times)
    time_ns = next(wanted, None)
    for stretch in stretches:
        played, first_ns = stretch.start, stretch.first_ns
        while time_ns is not None and time_ns <= stretch.until_ns:
            cursor.play(stretch.page, played, played := stretch.index_at(time_ns + 1))
            yield cursor if stretch.is_continued or time_ns >= first_ns else None
            time_ns = next(wanted, None)
        if time_ns is None:
            return
        cursor.play(stretch.page, played, stretch.end)
    if time_ns is not None:
        yield None
        yield from (None for _ in wanted)


def _followed(page: BookPage, following: int | None) -> list[Stretch]:
    """Return the stretches of a page by time, without overlaps. ``following`` continues the page before."""
    ends = (np.diff(page.numbers) != 1) | pc.equal(page.rows["kind"], "INVALID").to_numpy()[:-1]
    cuts = [0, *(np.flatnonzero(ends) + 1).tolist(), len(page.numbers)]
    runs = (_stretch(page, start, end, following) for start, end in pairwise(cuts))
    kept: list[Stretch] = []
    for run in sorted(filter(None, runs), key=lambda run: (not run.is_continued, run.first_ns)):
        if not kept or run.first_ns > kept[-1].until_ns:
            kept.append(run)
        elif run.start > kept[-1].start and run.until_ns >= kept[-1].until_ns:
            before = kept.pop()
            if (end := before.index_at(run.first_ns)) > before.start:
                kept.append(replace(before, end=end, until_ns=run.first_ns - 1))
            kept.append(run)
        elif rest := _stretch(page, run.index_at(kept[-1].until_ns + 1), run.end, None):
            kept.append(rest)
    return kept


def _stretch(page: BookPage, start: int, end: int, following: int | None) -> Stretch | None:
    is_continued = start < end and page.numbers[start] == following
    if not is_continued:
        later = page.starts[page.starts.searchsorted(start) :]
        start = int(later[0]) if len(later) else end
    while end > start and (page.more[end - 1] or page.value("kind", end - 1) == "INVALID"):
        end -= 1
    return Stretch(page, start, end, bool(is_continued), int(page.times[end - 1])) if start < end else None
