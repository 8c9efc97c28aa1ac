"""Merges the topics of a replay by their time columns, a window at a time."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import cache
from itertools import groupby
from operator import itemgetter
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa

from relay.model.kinds.kind import Kind
from relay.model.scaled import INT64_MAX
from relay_client.stored.tick_page import TickPage, merged_ticks

__all__ = ["MergedSlices", "Page", "PageSlice", "TrackMerger", "item_page_reader"]

_WINDOW_ROWS = 65_536
_FIRST_WINDOW_ROWS = 4_096
_PAGE_ITEMS = 1_024


@dataclass(frozen=True, slots=True)
class Page:
    """Items of one topic. The next page begins at ``end_ns`` or later.

    Attributes:
        items: a function that yields the objects for a range of rows.
        kind, rows, ticks: its columns, if it comes from the table of a kind.
    """

    times: np.ndarray
    end_ns: int
    items: Callable[[int, int], Iterator[Any]]
    kind: Kind | None = None
    rows: pa.Table | None = None
    ticks: TickPage | None = None
    is_events: bool = False


class PageSlice(NamedTuple):
    """The rows [start, end) of a page."""

    page: Page
    start: int
    end: int


@dataclass(slots=True)
class MergedSlices:
    """Slices of several pages, merged by time. ``order`` holds the sorted indices into their concatenated rows."""

    parts: Sequence[PageSlice] = ()
    order: np.ndarray = field(default_factory=lambda: np.empty(0, np.int64))

    @classmethod
    def of(cls, parts: Sequence[PageSlice]) -> MergedSlices:
        """Merge slices by time. Rows with equal times keep the order of the slices."""
        if not (parts := [part for part in parts if part.start < part.end]):
            return cls()
        times = np.concatenate([page.times[start:end] for page, start, end in parts])
        first_ns = int(times.min())
        bits = len(times).bit_length()
        if (int(times.max()) - first_ns) >> (63 - bits):
            return cls(parts, np.argsort(times, kind="stable"))
        # Pack each row's index into the low bits of its time. A plain sort of these keys gives the same order as a
        # stable argsort, and is several times faster.
        keys = (times - first_ns) << bits | np.arange(len(times))
        keys.sort()
        return cls(parts, keys & (1 << bits) - 1)

    def __len__(self) -> int:
        return len(self.order)

    def times(self) -> np.ndarray:
        """Return, for each item in order, the time at which it is played."""
        times: np.ndarray = np.concatenate([page.times[start:end] for page, start, end in self.parts])
        ordered: np.ndarray = times.take(self.order)
        return ordered

    def part_indices(self) -> np.ndarray:
        """Return, for each item in order, the index of its part."""
        indices = np.repeat(np.arange(len(self.parts)), [end - start for _, start, end in self.parts])
        ordered: np.ndarray = indices.take(self.order)
        return ordered

    def items(self) -> tuple[list[Any], Iterator[Any], Iterator[Any]]:
        """Return a list with one entry per item, an iterator over that list, and an iterator over the items.

        Each item consumes one list entry. The caller can thus count the remaining items, or end the iteration by
        clearing the list, without any overhead per item.
        """
        ticks = [(page.ticks, start, end) for page, start, end in self.parts if page.ticks is not None]
        if ticks and len(ticks) == len(self.parts):
            entries = self.times().tolist()
            return entries, (left := iter(entries)), merged_ticks(ticks, self.order, left)
        of_parts = np.fromiter((page.items(start, end) for page, start, end in self.parts), object, len(self.parts))
        entries = of_parts[self.part_indices()].tolist() if self.parts else []
        return entries, (left := iter(entries)), map(next, left)

    def count_within(self, span_ns: float) -> int:
        """Return how many items are at most this much later than the first."""
        if not self.parts:
            return 0
        last_ns = min(
            INT64_MAX, min(int(page.times[start]) for page, start, _ in self.parts) + int(min(span_ns, 2**63))
        )
        return sum(int(page.times[start:end].searchsorted(last_ns, "right")) for page, start, end in self.parts)

    def split(self, count: int) -> tuple[MergedSlices, MergedSlices]:
        """Return the first items, and the rest."""
        if not 0 < count < len(self):
            return (self, MergedSlices()) if count else (MergedSlices(), self)
        taken = list(
            zip(self.parts, np.bincount(self.part_indices()[:count], minlength=len(self.parts)).tolist(), strict=True)
        )
        head = MergedSlices.of([part._replace(end=part.start + rows) for part, rows in taken])
        return head, MergedSlices.of([part._replace(start=part.start + rows) for part, rows in taken])


class _Track:
    def __init__(self, read: Callable[[int], Page], *, is_slow: bool) -> None:
        self._read = read
        self._is_slow = is_slow
        self._next: Future[Page] | None = None
        self.page = Page(np.empty(0, np.int64), -1, lambda *_: iter(()))
        self.at = 0

    def read_ahead(self) -> None:
        if self._is_slow and self._next is None and self.page.end_ns < INT64_MAX:
            self._next = _read_pool().submit(self._read, self.page.end_ns)

    def fill(self) -> bool:
        """Load the next page if needed, and return whether items are left. A failed page is read again next time."""
        while self.at == len(self.page.times) and self.page.end_ns < INT64_MAX:
            ahead = self._next
            self._next = None
            self.page = ahead.result() if ahead else self._read(self.page.end_ns)
            self.at = 0
        return self.at < len(self.page.times)


class TrackMerger:
    """Holds a page of each topic, and reads the next ones in the background.

    Args:
        readers: for each topic, a page reader and whether it does I/O. The reader is given the previous page's end time
            (-1 at first), and returns the next page.
    """

    def __init__(self, readers: Iterable[tuple[Callable[[int], Page], bool]]) -> None:
        self._tracks = [_Track(read, is_slow=is_slow) for read, is_slow in readers]
        self._rows = _FIRST_WINDOW_ROWS

    def next(self) -> MergedSlices:
        """Return the next window, which is empty at the end."""
        for track in self._tracks:
            track.read_ahead()
        self._tracks = [track for track in self._tracks if track.fill()]
        if not self._tracks:
            return MergedSlices()
        share = max(256, self._rows // len(self._tracks))
        self._rows = _WINDOW_ROWS
        last_ns = min(
            int(one.page.times[one.at + share]) if one.at + share < len(one.page.times) else one.page.end_ns - 1
            for one in self._tracks
        )
        parts = [
            PageSlice(one.page, one.at, int(one.page.times.searchsorted(last_ns, "right"))) for one in self._tracks
        ]
        for track, part in zip(self._tracks, parts, strict=True):
            track.at = part.end
        return MergedSlices.of(parts)


def item_page_reader(timed: Iterable[tuple[int, Any]], *, is_events: bool) -> Callable[[int], Page]:
    """Return a reader of pages for objects with their ascending times."""

    def pages() -> Iterator[Page]:
        times = list[int]()
        held = list[Any]()

        def page(end_ns: int) -> Page:
            return Page(np.array(times, np.int64), end_ns, lambda a, b, of=held: iter(of[a:b]), is_events=is_events)  # type: ignore[misc]

        reached_ns = 0
        for time_ns, alike in groupby(timed, itemgetter(0)):
            if len(held) >= _PAGE_ITEMS and time_ns > reached_ns:
                yield page(time_ns)
                times = []
                held = []
            reached_ns = max(reached_ns, time_ns)
            held += map(itemgetter(1), alike)
            times += [reached_ns] * (len(held) - len(times))
        yield page(INT64_MAX)

    made = pages()
    return lambda _: next(made)


@cache
def _read_pool() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(min(4, pa.cpu_count()), "relay-replay")


if hasattr(os, "register_at_fork"):
    # Recreate the thread pool after a fork, which copies no threads. Backtests often run in forked processes.
    os.register_at_fork(after_in_child=_read_pool.cache_clear)
