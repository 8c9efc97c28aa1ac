"""Reads a range of a series page by page, so that memory does not grow with the range."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TYPE_CHECKING

from relay.errors import RetryableError
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range
from relay.protocol.v1 import request_pb2
from relay.tables.time_limits import bind_current_time_limit, time_limit, time_limit_s
from relay_client.connection.context import ClientContext

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.tables.read.rows_before import Times
    from relay.tables.read.series_snapshot import SeriesSnapshot
    from relay_client.common.lake import Tables

__all__ = ["PAGE_ROWS", "DistinctPages", "RecordPages", "without_duplicate_books"]

PAGE_ROWS = 250_000


class RecordPages:
    """Reads one data kind's rows page by page. It holds no connection between pages, and is thread-safe.

    A page that is read after the call has returned, as batches are, gets that call's timeout for itself.
    """

    def __init__(self, context: ClientContext, reply: request_pb2.ProbeReply, kind: Kind) -> None:
        self._context = context
        self._reply = reply
        self.kind = kind
        self._timeout_s = time_limit_s()
        self._snapshot: SeriesSnapshot | None = None

    def read(self, ticker: str, span: Range, rows: int, columns: pa.Schema | None) -> tuple[pa.Table, int]:
        """Return about this many of a range's first rows, possibly none, and the time that they reach."""
        with time_limit(self._timeout_s):
            return self._read_page(ticker, span, rows, columns)

    def _read_page(self, ticker: str, span: Range, rows: int, columns: pa.Schema | None) -> tuple[pa.Table, int]:
        # If the snapshot's files have expired during a slow read, continue with the newest snapshot.
        with suppress(RetryableError):
            if self._snapshot is not None:
                return self._snapshot.page(ticker, span, rows, columns)
        with self._context.lake.reader(self._reply) as tables:
            if (snapshot := tables.snapshot(self.kind)) is None:
                return tables.read_page(self.kind, ticker, within=span, rows=rows, columns=columns)
        self._snapshot = snapshot
        return snapshot.page(ticker, span, rows, columns)

    def before(self, ticker: str, span: Range, times: Times, names: Sequence[str]) -> tuple[pa.Table, int]:
        """Like :meth:`SeriesSnapshot.before`, but also works when the tables are read through a reader process."""
        import pyarrow as pa

        from relay.tables.read.rows_before import last_rows_before

        columns = pa.schema(map(self.kind.storage.columns.field, names))
        with suppress(RetryableError):
            if self._snapshot is not None:
                return self._snapshot.before(ticker, span, times, PAGE_ROWS, columns)
        page, end_ns = self.read(ticker, span, PAGE_ROWS, columns)
        return last_rows_before(page, times, end_ns), end_ns

    def each(
        self, ticker: str, span: Range, names: Sequence[str] | None = None, *, rows: int | None = None
    ) -> Iterator[pa.Table]:
        """Yield the pages of a range that have rows. The next one is read while the caller works on this one."""
        import pyarrow as pa

        columns = None if names is None else pa.schema(map(self.kind.storage.columns.field, names))

        def read_from(start_ns: int) -> tuple[pa.Table, int]:
            return self.read(ticker, Range(start_ns, span.end_ns), rows or PAGE_ROWS, columns)

        if not span:
            return
        page, end_ns = read_from(span.start_ns)
        ahead = ThreadPoolExecutor(1, "relay-pages")
        try:
            while end_ns < span.end_ns:
                coming = ahead.submit(bind_current_time_limit(read_from), end_ns)
                if len(page):
                    yield page
                page, end_ns = coming.result()
        finally:
            # Do not wait: the garbage collector may close an abandoned generator in the pool's own thread.
            ahead.shutdown(wait=False)
        if len(page):
            yield page


class DistinctPages(RecordPages):
    """Pages of records without the duplicate book rows of overlapping recordings."""

    def _read_page(self, ticker: str, span: Range, rows: int, columns: pa.Schema | None) -> tuple[pa.Table, int]:
        if self.kind is not BOOK:
            return super()._read_page(ticker, span, rows, columns)
        if columns is not None and "number" not in columns.names:
            page, end_ns = self._read_page(ticker, span, rows, columns.append(BOOK.storage.columns.field("number")))
            return page.select(columns.names), end_ns
        page, end_ns = super()._read_page(ticker, span, rows, columns)
        with self._context.lake.reader(self._reply) as tables:
            return without_duplicate_books(tables, BOOK, ticker, Range(span.start_ns, end_ns), page), end_ns


def without_duplicate_books(tables: Tables, kind: Kind, ticker: str, span: Range, rows: pa.Table) -> pa.Table:
    """Return the rows of a range without the duplicate book rows of overlapping recordings."""
    if kind is not BOOK or not len(rows):
        return rows
    from relay.model.books.overlaps import without_numbers

    return without_numbers(rows, tables.read_repeats(ticker, within=span))
