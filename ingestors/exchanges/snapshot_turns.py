"""Which books of a host fetch their snapshots next, and how deep (decision 0088)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from heapq import nlargest

from ingestors.engine.request_plan import Need
from relay.model.periods import MINUTE_NS, SECOND_NS

__all__ = ["BookDemand", "SnapshotTurns"]

_AT_ONCE = {Need.FEED: 4, Need.SPARE: 2}
_BACKLOG = 16
"""While more books wait, only the busy ones get their full depth."""
_BUSY_BOOKS = 56
_OBSERVED_NS = 2 * SECOND_NS


@dataclass(slots=True, eq=False)
class BookDemand:
    """What the turns know of one book; times are monotonic.

    Attributes:
        is_shadow: returns whether another attempt has the book.
        has_depth: it is valid, from a snapshot of the full depth.
        is_deepening: it is valid, and only waits for the full depth.
        size: bytes of its deltas since ``since_ns``. The busiest book loses the most while it waits.
        asked_ns: when it began to wait.
    """

    since_ns: int
    is_shadow: Callable[[], bool] = lambda: False
    has_depth: bool = False
    is_deepening: bool = False
    size: int = 0
    asked_ns: int = 0

    def activity(self, now_ns: int) -> int:
        """Return the bytes a second."""
        return self.size * SECOND_NS // (now_ns - self.since_ns + SECOND_NS)

    def forget_old(self, now_ns: int) -> None:
        """Let the last minute or two count."""
        if now_ns - self.since_ns > 2 * MINUTE_NS:
            self.size = self.size * MINUTE_NS // (now_ns - self.since_ns)
            self.since_ns = now_ns - MINUTE_NS


class SnapshotTurns:
    """Admits a few fetches at a time, because a book keeps all its deltas while its fetch lasts.

    Books that lose data and those that do not take turns apart, each the busiest first.

    Args:
        weights: of a snapshot of the full depth, and of a shallow one.
    """

    def __init__(self, weights: tuple[int, int] = (0, 0)) -> None:
        self._full_weight, self._shallow_weight = weights
        self._books: dict[BookDemand, None] = {}
        self._busy: set[BookDemand] = set()
        self._waiting: dict[BookDemand, asyncio.Future[Need]] = {}
        self._queues: dict[Need, list[BookDemand]] = {need: [] for need in _AT_ONCE}
        """Of those that wait, the next last."""
        self._running: dict[BookDemand, Need] = {}
        self._ranked_ns: int | None = None
        self._weights = dict.fromkeys(_AT_ONCE, 0)
        """What the waiting books need, as of the last ranking."""

    def add(self, book: BookDemand) -> None:
        """Count a book among those whose activity is compared."""
        self._books[book] = None

    def remove(self, book: BookDemand) -> None:
        """A book has ended."""
        self._books.pop(book, None)
        self._busy.discard(book)

    def is_full_depth(self, book: BookDemand) -> bool:
        """Return whether a book whose turn has come should fetch its full depth."""
        if book.has_depth or book.is_deepening or book in self._busy or book.is_shadow():
            return True
        return len(self._waiting) < _BACKLOG

    def wait_ns(self, need: Need, per_minute: int, now_ns: int) -> int:
        """Return how long the books of a class will take, if it gets so much weight a minute."""
        # A shadow that has taken over meanwhile gets its turn by this.
        self._admit(now_ns)
        return self._weights[need] * MINUTE_NS // max(1, per_minute)

    @asynccontextmanager
    async def turn(self, book: BookDemand, monotonic_ns: Callable[[], int]) -> AsyncIterator[Need]:
        """Wait for a turn, and yield the class of its request."""
        admitted = self._waiting[book] = asyncio.get_running_loop().create_future()
        book.asked_ns = monotonic_ns()
        self._queues[self._need_of(book)].insert(0, book)
        self._admit(book.asked_ns)
        try:
            yield await admitted
        finally:
            if self._waiting.pop(book, None) is not None:
                next(queue for queue in self._queues.values() if book in queue).remove(book)
            self._running.pop(book, None)
            self._admit(monotonic_ns())

    def _need_of(self, book: BookDemand) -> Need:
        is_spare = book.is_shadow() or (book.is_deepening and book not in self._busy)
        return Need.SPARE if is_spare else Need.FEED

    def _may_prove_busy(self, book: BookDemand, now_ns: int) -> bool:
        """Return whether a book should stay in the queue, from which it can still move to the other class."""
        return book.is_deepening and bool(self._queues[Need.FEED]) and now_ns - book.asked_ns < MINUTE_NS

    def _weight_of(self, book: BookDemand) -> int:
        return self._full_weight if self.is_full_depth(book) else self._shallow_weight

    def _rank(self, now_ns: int) -> None:
        """Order the books anew, at most once a second."""
        if self._ranked_ns is not None and now_ns - self._ranked_ns < SECOND_NS:
            return
        self._ranked_ns = now_ns
        for book in self._books:
            book.forget_old(now_ns)
        observed = (one for one in self._books if one.size and now_ns - one.since_ns >= _OBSERVED_NS)
        own = (one for one in observed if not one.is_shadow())
        self._busy = set(nlargest(_BUSY_BOOKS, own, key=lambda one: one.activity(now_ns)))
        self._queues = {need: [] for need in _AT_ONCE}
        # Each second of its wait counts like a byte a second, so that a silent book gets its turn too.
        ranked = sorted(self._waiting, key=lambda one: -one.activity(now_ns) - (now_ns - one.asked_ns) // SECOND_NS)
        for book in reversed(ranked):
            self._queues[self._need_of(book)].append(book)
        self._weights = {need: sum(map(self._weight_of, queue)) for need, queue in self._queues.items()}

    def _admit(self, now_ns: int) -> None:
        self._rank(now_ns)
        for need, queue in self._queues.items():
            while queue and sum(one is need for one in self._running.values()) < _AT_ONCE[need]:
                if need is Need.SPARE and self._may_prove_busy(queue[-1], now_ns):
                    break
                book = queue.pop()
                self._running[book] = need
                if not (admitted := self._waiting.pop(book)).cancelled():
                    admitted.set_result(need)
