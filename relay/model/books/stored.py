"""Rebuilds books from rows of ``market.books``, a page at a time. It reads through a function, and does no I/O.

A book is known from a run's first whole book up to and including its last row. Where runs overlap, the newer is used.
The book is unknown while it stays crossed. If a row shows that updates were lost, it is unknown from the timestamp of
the last update on, because the lost ones may have shared it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import pairwise
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.confirmation import StoredQuotes
from relay.model.books.journal import CHECKPOINT_NS, QUIET_NS
from relay.model.books.levels import (
    UNBOUNDED,
    Bounds,
    LevelRows,
    PriceLevels,
    guessed_depth,
    is_best_within_bounds,
    narrow_bounds_to_depth,
)
from relay.model.books.validity import CROSSED_NS, is_crossed
from relay.model.books.withdrawals import ReadPage, WithdrawnRowFilter, is_update, read_nonempty_pages, sort_by_number
from relay.model.kinds.registry import BOOK
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, intersect, subtract, union

__all__ = [
    "HEAD_COLUMNS",
    "BookCursor",
    "BookPage",
    "ReadPage",
    "Stretch",
    "incomplete_book_ranges",
    "is_whole_book_start",
    "last_update_ns",
    "level_rows",
    "missing_of",
    "read_stretch_pages",
    "read_stretches",
    "sampled",
    "whole_book_start_indexes",
]

HEAD_COLUMNS = pa.schema(map(BOOK.storage.columns.field, ("number", "time_ns", "kind", "part")))
_BOUND_COLUMNS = pa.schema(map(BOOK.storage.columns.field, ("time_ns", "complete_from", "complete_to")))
_STEPS_BACK_MAX = 4
"""The most crossed whole books that a read steps back over, so that it does not replay all of a long trading halt."""
_DEFERRED_ROWS_MAX = 50_000
_WHOLE_BOOK_KINDS = pa.array(["SNAPSHOT", "CHECKPOINT"])


def whole_book_start_indexes(rows: pa.Table) -> Any:
    """Return the indices at which a whole book begins."""
    return np.flatnonzero(pc.is_in(rows["kind"], _WHOLE_BOOK_KINDS).to_numpy() & (rows["part"].to_numpy() == 0))


def level_rows(rows: pa.Table) -> LevelRows:
    """Return the levels of rows whose columns have one chunk each."""

    def side(name: str) -> list[Any]:
        prices, amounts = (rows[f"{name}_{what}"].chunk(0) for what in ("prices", "amounts"))
        offsets = prices.offsets.to_numpy().astype(np.int64)
        return [offsets - offsets[0], prices.flatten().to_numpy(), amounts.flatten().to_numpy()]

    return LevelRows(side("bid"), side("ask"))


class BookPage:
    """Rows in the order of their numbers.

    Attributes:
        before_losses: see :class:`~relay.model.books.withdrawals.KeptRows`.
        starts: the indexes at which a whole book begins.
    """

    def __init__(self, rows: pa.Table, before_losses: frozenset[int] = frozenset()) -> None:
        self.before_losses = before_losses
        self.rows = sort_by_number(rows).combine_chunks()
        self.numbers, self.times, self.more = (self.rows[name].to_numpy() for name in ("number", "time_ns", "more"))
        self.starts = whole_book_start_indexes(self.rows)

    @cached_property
    def levels(self) -> LevelRows:
        """The rows' levels."""
        return level_rows(self.rows)

    def value(self, name: str, index: int) -> Any:
        """Return a cell."""
        return self.rows[name][index].as_py()

    def limits(self, index: int) -> tuple[Bounds, int]:
        """Return the bounds and the depth of the whole book that begins at an index."""
        bounds = self.value("complete_from", index), self.value("complete_to", index)
        if (depth := self.value("depth", index)) is not None:
            return bounds, depth
        return bounds, guessed_depth(bounds, (len(self.rows["bid_prices"][index]), len(self.rows["ask_prices"][index])))


@dataclass(frozen=True, slots=True)
class Stretch:
    """Consecutive rows of a page, which prove the book up to and including ``until_ns``.

    Attributes:
        is_continued: the rows continue the previous stretch without a hole. Otherwise the first row is a whole book.
        until_ns: lies just before the last row if updates were lost after it, or the next run begins at its time.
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
    """A book that is rebuilt by applying stored rows in order.

    Attributes:
        limits: the bounds and the depth of the last whole book.
        quotes: stored quotes, which can confirm a best level outside the bounds.
    """

    def __init__(self, quotes: StoredQuotes | None = None) -> None:
        self.quotes = quotes
        self.levels = PriceLevels(0, 0)
        self.limits = UNBOUNDED, 0
        self._last: tuple[BookPage, int] | None = None

    @property
    def bounds(self) -> Bounds:
        """The prices between which no level is missing now."""
        return narrow_bounds_to_depth(self.levels, self._confirmed_bounds(), self.limits[1])

    @property
    def is_complete(self) -> bool:
        """Whether the best bid and ask are certain: within the known price range, or confirmed by a quote."""
        best = self.levels.best()
        return is_best_within_bounds(best, self.limits[0]) or is_best_within_bounds(best, self._confirmed_bounds())

    @property
    def is_at_update(self) -> bool:
        """Whether the last row has changed the book."""
        return self._last is not None and bool(is_update(self._last[0].rows.slice(self._last[1], 1))[0])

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
            self.limits = page.limits(whole)
        self.levels.apply_rows(page.levels, start, end)
        self._last = page, end - 1

    def each(self, stretch: Stretch, start: int, end: int) -> Iterator[int]:
        """Play rows one update at a time, and yield the time of each."""
        page = stretch.page
        starts = set(page.starts.tolist())
        rows = page.levels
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

    def _confirmed_bounds(self) -> Bounds:
        bounds = self.limits[0]
        if self.quotes is None or is_best_within_bounds(self.levels.best(), bounds):
            return bounds
        return self.quotes.confirmed(self.levels, bounds, self.value("time_ns"), self.value("sequence"))


def _row_ranges_by_second(page: BookPage, start: int, end: int) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each second's rows."""
    seconds = page.times[start:end] // SECOND_NS
    return pairwise([start, *(np.flatnonzero(np.diff(seconds)) + start + 1).tolist(), end])


class _CrossedBookFilter:
    """Removes from stretches the time in which the book stays crossed, checked at the end of each second.

    The journal ends such a book itself, but not in a halted market or a silent file, and not before release 0.4.0.
    """

    def __init__(self) -> None:
        self._cursor = BookCursor()
        self._since_ns: int | None = None
        self._is_cut = False

    def uncrossed_parts(self, stretch: Stretch) -> Iterator[Stretch]:
        """Yield the parts of the next stretch in which the book does not stay crossed."""
        page = stretch.page
        if not stretch.is_continued:
            self._since_ns = None
            self._is_cut = _begins_in_a_crossing(stretch)
        kept = stretch
        for start, end in _row_ranges_by_second(page, stretch.start, stretch.end):
            if not self._is_cut and self._since_ns is not None and page.times[end - 1] >= self._since_ns + CROSSED_NS:
                self._is_cut = True
                if start > kept.start:
                    yield replace(kept, end=start, until_ns=int(page.times[start - 1]))
            self._cursor.play(page, start, end)
            if is_crossed(self._cursor.levels.best()):
                self._since_ns = self._since_ns or int(page.times[start])
                continue
            self._since_ns = None
            if not self._is_cut:
                continue
            wholes = page.starts[(page.starts >= start) & (page.starts < end)]
            if len(wholes):
                self._is_cut = False
                kept = replace(stretch, start=int(wholes[-1]), is_continued=False)
        if not self._is_cut:
            yield kept


def _begins_in_a_crossing(stretch: Stretch) -> bool:
    """Return whether a stretch begins with a checkpoint that stays crossed. The crossing's start may be lost."""
    page = stretch.page
    if page.value("kind", stretch.start) != "CHECKPOINT":
        return False
    cursor = BookCursor()
    cursor.play(page, *next(_row_ranges_by_second(page, stretch.start, stretch.end)))
    return is_crossed(cursor.levels.best())


def read_stretch_pages(read: ReadPage, span: Range) -> Iterator[tuple[list[Stretch], int]]:
    """Yield each page's stretches of valid rows, and the time up to which the page was read.

    They begin at a whole book early enough to show whether the book has stayed crossed until the range's start, and
    end with the first row from its end on.
    """
    limits_ns = span.end_ns + QUIET_NS // 5, span.end_ns + 3 * QUIET_NS, span.end_ns + CHECKPOINT_NS
    start_ns, ahead = _first_page(read, span.start_ns, limits_ns[0])
    held: list[pa.Table] = []
    next_number = None
    newest_ns = 0
    withdrawals = WithdrawnRowFilter(read, span.end_ns)
    crossings = _CrossedBookFilter()
    for limit_ns in limits_ns:
        while start_ns < limit_ns and newest_ns < span.end_ns - 1:
            rows, start_ns = ahead.pop() if ahead else read(Range(start_ns, limit_ns), None)
            rows = pa.concat_tables([held.pop(), rows]) if held else rows
            is_short = start_ns == limit_ns and len(rows) > 0 and rows["time_ns"][-1].as_py() < span.end_ns - 1
            if start_ns < limits_ns[-1] and (is_short or _may_newest_run_go_on(rows, start_ns)):
                # Defer this page, because only the next rows show which of two overlapping runs continues.
                held.append(rows)
                continue
            rows, before_losses = withdrawals.without_withdrawn(rows, start_ns) if len(rows) else (rows, frozenset())
            stretches = _disjoint_stretches(BookPage(rows, before_losses), next_number) if len(rows) else []
            if stretches:
                next_number = int(stretches[-1].page.numbers[stretches[-1].end - 1]) + 1
                newest_ns = stretches[-1].until_ns
            yield [part for stretch in stretches for part in crossings.uncrossed_parts(stretch)], start_ns


def _may_newest_run_go_on(rows: pa.Table, end_ns: int) -> bool:
    """Return whether a page's newest run stops before an older one does, but may have further rows after the page.

    A quiet book's snapshot can have the time of its last change, long before the next row of its run.
    """
    if not 0 < len(rows) <= _DEFERRED_ROWS_MAX:
        return False
    newest = int(rows["number"].to_numpy().argmax())
    time_ns = rows["time_ns"][newest].as_py()
    is_passed = end_ns - CHECKPOINT_NS <= time_ns < rows["time_ns"][-1].as_py()
    return bool(is_passed and rows["kind"][newest].as_py() != "INVALID")


def _first_page(read: ReadPage, time_ns: int, limit_ns: int) -> tuple[int, list[tuple[pa.Table, int]]]:
    """Return the time from which a read must apply rows, and its first page.

    It steps back past crossed whole books, because they do not show when the crossing began.
    """
    for _ in range(_STEPS_BACK_MAX):
        time_ns = _whole_book_before(read, max(0, time_ns - CROSSED_NS - SECOND_NS))
        if time_ns >= limit_ns:
            return time_ns, []
        rows, end_ns = read(Range(time_ns, limit_ns), None)
        if not len(rows) or not _ends_crossed(rows, time_ns // SECOND_NS):
            break
    return time_ns, [(rows, end_ns)]


def _ends_crossed(rows: pa.Table, second: int) -> bool:
    """Return whether the book is crossed at the end of the second with which some rows begin."""
    count = int(rows["time_ns"].to_numpy().searchsorted((second + 1) * SECOND_NS))
    if not count:
        return False
    cursor = BookCursor()
    for stretch in _disjoint_stretches(BookPage(rows.slice(0, count)), None):
        cursor.play(stretch.page, stretch.start, stretch.end)
    return is_crossed(cursor.levels.best())


def _whole_book_before(read: ReadPage, time_ns: int) -> int:
    """Return the time of the whole book from which to rebuild the book at ``time_ns``; ``time_ns`` if there is none."""
    heads = Range(max(0, time_ns - CHECKPOINT_NS), time_ns + 1)
    pages = [rows.select(HEAD_COLUMNS.names) for rows in read_nonempty_pages(read, heads, HEAD_COLUMNS)]
    if not pages:
        return time_ns
    rows = sort_by_number(pa.concat_tables(pages))
    wholes = whole_book_start_indexes(rows)
    if not len(wholes):
        return time_ns
    times = rows["time_ns"].to_numpy()
    run_ends = np.append(np.flatnonzero(np.diff(rows["number"].to_numpy()) != 1), len(rows) - 1)
    last_wholes = dict(zip(run_ends[run_ends.searchsorted(wholes)].tolist(), times[wholes].tolist(), strict=True))
    # Where runs overlap, only later rows show which one goes on: a paused ingestor can begin the newest run and end
    # it at once. So the read begins early enough for each run that may not have ended.
    open_from_ns = times.max() - 3 * QUIET_NS
    open_runs = [end for end in last_wholes if times[end] >= open_from_ns and rows["kind"][end].as_py() != "INVALID"]
    return int(min(last_wholes[end] for end in [max(last_wholes), *open_runs]))


def is_whole_book_start(read: ReadPage, number: int, time_ns: int) -> bool:
    """Return whether a whole book begins with the row of this number and time."""
    rows, _ = read(Range(time_ns, time_ns + 1), HEAD_COLUMNS)
    return len(rows) > 0 and number in rows["number"].to_numpy()[whole_book_start_indexes(rows)]


def read_stretches(read: ReadPage, span: Range) -> Iterator[Stretch]:
    """Yield the stretches of :func:`read_stretch_pages`."""
    for stretches, _ in read_stretch_pages(read, span):
        yield from stretches


def missing_of(read: ReadPage, span: Range) -> list[Range]:
    """Return the parts of a range in which the book is not known."""
    proved: list[Range] = []
    for stretch in read_stretches(read, span):
        start_ns = proved.pop().start_ns if stretch.is_continued else stretch.first_ns
        proved.append(Range(start_ns, stretch.until_ns + 1))
    return list(subtract(span, union(proved)))


def incomplete_book_ranges(read: ReadPage, span: Range, quotes: StoredQuotes | None = None) -> list[Range]:
    """Return the parts of a range in which the book is known, but one of its best levels is not."""
    heads = read_nonempty_pages(read, Range(max(0, span.start_ns - CHECKPOINT_NS), span.end_ns), _BOUND_COLUMNS)
    if all(rows["complete_from"].null_count == rows["complete_to"].null_count == len(rows) for rows in heads):
        return []
    found: list[Range] = []
    # Ignore a row with invalid levels, because its time is reported as missing anyway.
    with suppress(ValueError):
        found.extend(_iter_incomplete_ranges(read, span, BookCursor(quotes)))
    return intersect(span, union(found))


def _iter_incomplete_ranges(read: ReadPage, span: Range, cursor: BookCursor) -> Iterator[Range]:
    since_ns: int | None = None
    for stretch in read_stretches(read, span):
        if not stretch.is_continued:
            since_ns = None
        start = stretch.index_at(span.start_ns)
        if start > stretch.start:
            cursor.play(stretch.page, stretch.start, start)
            since_ns = None if cursor.is_complete else cursor.value("time_ns")
        for time_ns in cursor.each(stretch, start, stretch.end):
            if not cursor.is_complete:
                since_ns = since_ns or time_ns
            elif since_ns is not None:
                yield Range(since_ns, time_ns)
                since_ns = None
        if since_ns is not None:
            yield Range(since_ns, stretch.until_ns + 1)


def last_update_ns(read: ReadPage, cursor: BookCursor) -> int:
    """Return the time of the last update to the cursor's book, ignoring checkpoints and empty deltas."""
    row_ns: int = cursor.value("time_ns")
    if cursor.is_at_update:
        return row_ns
    end_ns = row_ns + 1
    window_ns = CHECKPOINT_NS
    while True:
        left = Range(max(0, end_ns - window_ns), end_ns)
        end_ns = left.start_ns
        window_ns *= 2
        times: list[int] = []
        is_repeated = False
        while left:
            rows, reached_ns = read(left, None)
            left = Range(reached_ns, left.end_ns)
            # Find the update by its time of receipt, which the checkpoints and empty deltas after it have copied.
            is_alike = pc.equal(rows["received_ns"], cursor.value("received_ns"))
            rows = rows.filter(pc.and_(is_alike, pc.less_equal(rows["number"], cursor.value("number"))))
            is_repeated |= len(rows) > 0
            times += rows["time_ns"].filter(is_update(rows)).to_pylist()
        if times or not is_repeated:
            return max(times, default=row_ns)


def sampled(
    stretches: Iterable[Stretch], times: Iterable[int], quotes: StoredQuotes | None = None
) -> Iterator[BookCursor | None]:
    """Yield the book at each ascending time, or None where it is unknown. The same cursor is reused for all."""
    cursor = BookCursor(quotes)
    wanted = iter(times)
    time_ns = next(wanted, None)
    for stretch in stretches:
        played = stretch.start
        first_ns = stretch.first_ns
        while time_ns is not None and time_ns <= stretch.until_ns:
            reached = stretch.index_at(time_ns + 1)
            cursor.play(stretch.page, played, reached)
            played = reached
            yield cursor if stretch.is_continued or time_ns >= first_ns else None
            time_ns = next(wanted, None)
        if time_ns is None:
            return
        cursor.play(stretch.page, played, stretch.end)
    if time_ns is not None:
        yield None
        yield from (None for _ in wanted)


def _disjoint_stretches(page: BookPage, next_number: int | None) -> list[Stretch]:
    """Return a page's stretches by time, without overlaps. ``next_number`` is the row number expected next."""
    ends = (np.diff(page.numbers) != 1) | pc.equal(page.rows["kind"], "INVALID").to_numpy()[:-1]
    cuts = [0, *(np.flatnonzero(ends) + 1).tolist(), len(page.numbers)]
    runs = (_build_stretch(page, start, end, next_number) for start, end in pairwise(cuts))
    kept: list[Stretch] = []
    for run in sorted(filter(None, runs), key=_stretch_order):
        if not kept or run.first_ns > kept[-1].until_ns:
            kept.append(run)
        elif run.start > kept[-1].start and run.first_ns == kept[-1].until_ns and _has_ended(kept[-1]):
            # The newer run gives the book of their shared instant. The older one's updates of it are still read.
            kept[-1] = replace(kept[-1], until_ns=run.first_ns - 1)
            kept.append(run)
        elif (run.start > kept[-1].start and run.until_ns >= kept[-1].until_ns) or _resumes_and_outlasts(run, kept[-1]):
            before = kept.pop()
            end = before.index_at(run.first_ns)
            if end > before.start:
                kept.append(replace(before, end=end, until_ns=run.first_ns - 1))
            # The older run proves the time since the previous page even if the newer run replaces all its rows in this
            # page. So the newer run continues without a hole.
            is_continued = end == before.start and before.is_continued and page.value("kind", run.start) == "SNAPSHOT"
            kept.append(replace(run, is_continued=is_continued))
        elif rest := _build_stretch(page, run.index_at(kept[-1].until_ns + 1), run.end, None):
            kept.append(rest)
    return kept


def _resumes_and_outlasts(run: Stretch, other: Stretch) -> bool:
    """Return whether a run resumes after lost rows, and goes on long after the other has ended.

    It must count from its checkpoint on, even if it is the older one, because its next may be five minutes away.
    """
    return run.page.value("kind", run.start) == "CHECKPOINT" and run.until_ns > other.until_ns + 3 * QUIET_NS


def _has_ended(run: Stretch) -> bool:
    return run.end < len(run.page.numbers) and run.page.value("kind", run.end) == "INVALID"


def _stretch_order(run: Stretch) -> tuple[bool, int, bool]:
    """Of the runs that begin together, one that proves no time comes first, so that no other hides its rows."""
    return not run.is_continued, run.first_ns, run.until_ns >= run.first_ns


def _build_stretch(page: BookPage, start: int, end: int, next_number: int | None) -> Stretch | None:
    is_continued = start < end and page.numbers[start] == next_number
    if not is_continued:
        later = page.starts[page.starts.searchsorted(start) :]
        start = int(later[0]) if len(later) else end
    while end > start and (page.more[end - 1] or page.value("kind", end - 1) == "INVALID"):
        end -= 1
    if start >= end:
        return None
    until_ns = int(page.times[end - 1])
    if int(page.numbers[end - 1]) in page.before_losses:
        until_ns -= 1
    return Stretch(page, start, end, bool(is_continued), until_ns)
