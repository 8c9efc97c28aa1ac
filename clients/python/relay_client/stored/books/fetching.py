"""Reads of stored books that first fetch what is missing."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from itertools import groupby

from relay.model.kinds.registry import BOOK
from relay.model.periods import DAY_NS, MINUTE_NS
from relay.model.ranges import Range
from relay_client.common.arguments import callback, flag
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext
from relay_client.stored.books.flows import read_book, read_book_updates
from relay_client.stored.books.results import BookUpdates
from relay_client.stored.fetching import fetch_rows
from relay_client.stored.requests import OnProgress
from relay_client.values.book import Book, BookUnavailableError

__all__ = ["BookFetch", "daily_covering_ranges", "read_or_fetch_book", "read_or_fetch_book_updates"]


@dataclass(frozen=True, slots=True)
class BookFetch:
    """A call's arguments ``fetch`` and ``on_progress``."""

    is_on: bool = False
    on_progress: OnProgress | None = None

    def __post_init__(self) -> None:
        flag("fetch", self.is_on)
        callback("on_progress", self.on_progress)

    def run(self, context: ClientContext, ticker: str, spans: Iterable[Range], timeout_s: float | None) -> Flow[str]:
        """Fetch the ranges' missing books, if fetching is on. Return why some stay missing, or an empty text."""
        if not self.is_on:
            return ""
        warnings = []
        for span in spans:
            done = yield from fetch_rows(context, ticker, BOOK, span, timeout_s=timeout_s, on_progress=self.on_progress)
            warnings.append(done.warning)
        return "; ".join(filter(None, dict.fromkeys(warnings)))


def daily_covering_ranges(times: Iterable[int]) -> list[Range]:
    """Return one range of whole minutes per day that covers the given times, since archives have one file a day."""
    spans = []
    for _, group in groupby(sorted(times), lambda time_ns: time_ns // DAY_NS):
        minutes = [time_ns // MINUTE_NS for time_ns in group]
        spans.append(Range(minutes[0] * MINUTE_NS, (minutes[-1] + 1) * MINUTE_NS))
    return spans


def read_or_fetch_book(
    context: ClientContext, ticker: str, at_ns: int, depth: int, fetch: BookFetch, *, timeout_s: float | None
) -> Flow[Book]:
    """Read the book at a time. If it is not known, its minute is fetched."""
    try:
        return (yield from read_book(context, ticker, at_ns, depth, timeout_s=timeout_s))
    except BookUnavailableError:
        if not fetch.is_on:
            raise
    warning = yield from fetch.run(context, ticker, daily_covering_ranges([at_ns]), timeout_s)
    try:
        return (yield from read_book(context, ticker, at_ns, depth, timeout_s=timeout_s))
    except BookUnavailableError as error:
        if not warning:
            raise
        raise BookUnavailableError(f"{error}. It could not be fetched: {warning}", gap=error.gap) from None


def read_or_fetch_book_updates(
    context: ClientContext, ticker: str, span: Range, fetch: BookFetch, *, timeout_s: float | None
) -> Flow[BookUpdates]:
    """Read the updates of a range."""
    warning = yield from fetch.run(context, ticker, [span], timeout_s)
    return replace((yield from read_book_updates(context, ticker, span, timeout_s=timeout_s)), warning=warning)
