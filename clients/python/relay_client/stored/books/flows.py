"""Flows that read stored order books."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from relay.model.books.journal import CHECKPOINT_NS
from relay.model.books.levels import LEVELS_MAX
from relay.model.kinds.registry import BOOK, QUOTE
from relay.model.ranges import Range, subtract, subtract_all, union
from relay.model.times import TIME_NS_MAX, format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import request_pb2
from relay_client.common.arguments import checked_ticker, whole
from relay_client.common.flow import Flow, call
from relay_client.connection.context import ClientContext
from relay_client.market_flows import check_readable, has_simulated_rows
from relay_client.stored.books.results import BookUpdates
from relay_client.stored.lives import read_empty_ranges
from relay_client.stored.record_pages import RecordPages
from relay_client.stored.units import read_unit_text
from relay_client.stored.verdicts import warn_if_differing
from relay_client.values.book import Book, BookUnavailableError

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.model.books.confirmation import StoredQuotes
    from relay.model.books.stored import ReadPage
    from relay_client.common.lake import Tables

__all__ = [
    "SAMPLE_DEPTH_MAX",
    "UpdatePages",
    "checked_depth",
    "open_book_rows",
    "open_quotes",
    "read_book",
    "read_book_updates",
    "read_incomplete_ranges",
    "read_update_pages",
]

SAMPLE_DEPTH_MAX = 1_000
_PAGE_ROWS = 16_384


def checked_depth(depth: int | None) -> int:
    """Return a number of levels, or 0 for all."""
    return 0 if depth is None else whole("depth", depth, low=1, high=LEVELS_MAX, code=ErrorCode.INVALID_LIMIT)


class UpdatePages(RecordPages):
    """Reads stored books for a replay, page by page: a snapshot of each ticker, followed by its updates."""

    def __init__(self, context: ClientContext, reply: request_pb2.ProbeReply) -> None:
        super().__init__(context, reply, BOOK)
        self._open: dict[str, Iterator[tuple[pa.Table, list[Range], int]]] = {}

    def rows_of(self, ticker: str) -> ReadPage:
        """Return the reader of a ticker's stored rows."""
        return lambda span, columns: RecordPages.read(self, ticker, span, _PAGE_ROWS * (16 if columns else 1), columns)

    def quotes_of(self, ticker: str) -> StoredQuotes:
        """Return the quotes that can confirm a ticker's best levels."""
        from relay.model.books.confirmation import StoredQuotes

        pages = RecordPages(self._context, self._reply, QUOTE)
        return StoredQuotes(lambda span, columns: pages.read(ticker, span, 16 * _PAGE_ROWS, columns))

    def read(self, ticker: str, span: Range, rows: int, columns: pa.Schema | None) -> tuple[pa.Table, int]:  # noqa: ARG002
        from relay.model.books.updates import update_pages

        # After an error, the next call starts again with a snapshot.
        pages = self._open.pop(ticker, None) or update_pages(self.rows_of(ticker), span)
        for updates, _, end_ns in pages:
            if len(updates):
                self._open[ticker] = pages
                return updates, min(end_ns, span.end_ns)
        return BOOK.storage.columns.empty_table(), span.end_ns


def read_book(context: ClientContext, ticker: str, at_ns: int, depth: int, *, timeout_s: float | None) -> Flow[Book]:
    """Read the book at a time."""
    from relay.model.books.stored import last_update_ns, read_stretches, sampled

    ticker, read = yield from open_book_rows(context, ticker, Range(at_ns, at_ns + 1), timeout_s)
    quotes = yield from open_quotes(context, ticker, timeout_s)
    [cursor] = yield from call(lambda: list(sampled(read_stretches(read, Range(at_ns, at_ns + 1)), [at_ns], quotes)))
    if cursor is None:
        error = yield from context.read(lambda tables: _unavailable_error(tables, ticker, at_ns), timeout_s=timeout_s)
        if error.gap == Range(0, TIME_NS_MAX):
            yield from check_readable(context, ticker, timeout_s=timeout_s)
        raise error
    time_ns = yield from call(lambda: last_update_ns(read, cursor))
    received_ns, sequence = map(cursor.value, ("received_ns", "sequence"))
    unit = yield from read_unit_text(context, ticker, timeout_s=timeout_s)
    bounds = yield from call(lambda: cursor.bounds)
    return Book(ticker, cursor.levels, depth, time_ns, received_ns, sequence, bounds, unit)


def read_book_updates(
    context: ClientContext, ticker: str, span: Range, *, timeout_s: float | None
) -> Flow[BookUpdates]:
    """Read the updates of a range."""
    import pyarrow as pa

    from relay.model.books.updates import update_pages

    ticker, read = yield from open_book_rows(context, ticker, span, timeout_s)
    is_simulated = yield from has_simulated_rows(context, ticker, timeout_s)
    pages = yield from call(lambda: list(update_pages(read, span)))
    rows = pa.concat_tables([BOOK.storage.columns.empty_table(), *(updates for updates, _, _ in pages)])
    if not len(rows):
        yield from check_readable(context, ticker, timeout_s=timeout_s)
    missing = subtract(span, union(one for _, proved, _ in pages for one in proved))
    if missing:
        missing = subtract_all(missing, (yield from read_empty_ranges(context, ticker, BOOK, span)))
    incomplete = yield from read_incomplete_ranges(context, ticker, span, timeout_s)
    unit = yield from read_unit_text(context, ticker, timeout_s=timeout_s)
    return BookUpdates(ticker, span, tuple(union([*missing, *incomplete])), is_simulated, rows, unit)


def read_update_pages(
    context: ClientContext, ticker: str, span: Range, *, timeout_s: float | None
) -> Flow[Iterator[pa.Table]]:
    """Open the updates of a range, which are read a page at a time while they are iterated."""
    from relay.model.books.updates import update_pages

    ticker, read = yield from open_book_rows(context, ticker, span, timeout_s)
    return (updates for updates, _, _ in update_pages(read, span))


def open_book_rows(
    context: ClientContext, ticker: str, span: Range, timeout_s: float | None
) -> Flow[tuple[str, ReadPage]]:
    """Return the checked ticker and a reader of its stored book rows. Warn if a verdict disputes the range."""
    context.session.check_usable()
    ticker = checked_ticker(ticker)
    reply = yield from context.fetch_probe_reply(timeout_s=timeout_s)
    yield from warn_if_differing(context, ticker, BOOK.name, span, timeout_s)
    return ticker, UpdatePages(context, reply).rows_of(ticker)


def open_quotes(context: ClientContext, ticker: str, timeout_s: float | None) -> Flow[StoredQuotes]:
    """Return a lazy reader of the stored quotes that can confirm a book's best levels."""
    reply = yield from context.fetch_probe_reply(timeout_s=timeout_s)
    return UpdatePages(context, reply).quotes_of(ticker)


def read_incomplete_ranges(
    context: ClientContext, ticker: str, span: Range, timeout_s: float | None
) -> Flow[list[Range]]:
    """Return the ranges in which a book's rows are stored, but a best level is unknown."""
    return context.read(lambda tables: tables.read_incomplete(ticker, within=span), timeout_s=timeout_s)


def _unavailable_error(tables: Tables, ticker: str, at_ns: int) -> BookUnavailableError:
    neighbors = tables.read_neighbors(BOOK, ticker, within=Range(at_ns, at_ns))
    times = neighbors["time_ns"].to_pylist()
    gap = Range(
        max((one + 1 for one in times if one < at_ns), default=0),
        min((one for one in times if one > at_ns), default=TIME_NS_MAX),
    )
    last = tables.read_records(BOOK, [ticker], within=Range(gap.start_ns - 1, gap.start_ns)) if gap.start_ns else None
    reasons = [] if last is None else last["reason"].drop_null().to_pylist()
    if not times:
        text = f"no book is stored near that time; record one with `relay record add {ticker} --kind book`"
    elif gap.end_ns == TIME_NS_MAX:
        text = f"the stored book ends at {format_ns(gap.start_ns - 1)}"
        text += "" if reasons or at_ns - gap.start_ns > CHECKPOINT_NS else "; a live one is stored some seconds later"
    elif not gap.start_ns:
        text = f"the stored book begins at {format_ns(gap.end_ns)}"
    else:
        text = f"it is missing from {format_ns(gap.start_ns - 1)} to {format_ns(gap.end_ns)}"
        if not reasons and _is_inside_a_run(times, neighbors["number"].to_pylist(), at_ns):
            text += ", in which an update was lost, misdated or deleted, or the book stayed crossed"
    why = f" ({reasons[-1]})" if reasons else ""
    return BookUnavailableError(f"the book of {ticker} is unavailable at {format_ns(at_ns)}: {text}{why}", gap=gap)


def _is_inside_a_run(times: Sequence[int], numbers: Sequence[int], at_ns: int) -> bool:
    """Return whether the rows on the two sides of a time have consecutive numbers."""
    before = [number for time_ns, number in zip(times, numbers, strict=True) if time_ns < at_ns]
    return max(before) + 1 in numbers
