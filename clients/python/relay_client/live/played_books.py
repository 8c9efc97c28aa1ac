"""Builds books from a replay's stored updates, as a subscription does from live ones."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial

import numpy as np
import pyarrow as pa

from relay.model.books.confirmation import StoredQuotes
from relay.model.books.stored import BookCursor, BookPage, Stretch
from relay_client.values.book import Book

__all__ = ["PlayedBooks"]


class PlayedBooks:
    """Follows one ticker's book from page to page."""

    def __init__(self, ticker: str, depth: int, unit: str, quotes: StoredQuotes | None = None) -> None:
        self._ticker = ticker
        self._depth = depth
        self._unit = unit
        self._cursor = BookCursor(quotes)

    def add(self, updates: pa.Table) -> Callable[[int, int], Iterator[Book]]:
        """Apply the next page of updates. Return a function that yields the books for a range of its rows.

        Pages are read ahead and batches skip items, so each call starts from a copy of the book before the page.
        """
        # Renumber the rows to keep their order: ``BookPage`` sorts by number, which need not ascend across runs.
        page = BookPage(updates.drop_columns("number").append_column("number", pa.array(np.arange(len(updates)))))
        before = _copy(self._cursor)
        self._cursor.play(page, 0, len(updates))
        return partial(self._books, page, before)

    def _books(self, page: BookPage, before: BookCursor, start: int, end: int) -> Iterator[Book]:
        cursor = _copy(before)
        cursor.play(page, 0, start)
        heads = page.rows.slice(start, end - start)
        times = cursor.each(Stretch(page, start, end, is_continued=True, until_ns=0), start, end)
        for time_ns, received_ns, sequence in zip(
            times, heads["received_ns"].to_pylist(), heads["sequence"].to_pylist(), strict=True
        ):
            yield Book(
                self._ticker, cursor.levels, self._depth, time_ns, received_ns, sequence, cursor.bounds, self._unit
            )


def _copy(cursor: BookCursor) -> BookCursor:
    copy = BookCursor(cursor.quotes)
    copy.levels = cursor.levels.copy(0)
    copy.limits = cursor.limits
    return copy
