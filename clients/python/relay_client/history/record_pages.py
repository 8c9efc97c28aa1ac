"""Reads a range of a series page by page, so that memory does not grow with the range."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from relay.errors import RetryableError
from relay.protocol.kinds.kind import Kind
from relay.protocol.ranges import Range
from relay.protocol.v1 import request_pb2
from relay_client.connection.context import ClientContext

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.tables.series_snapshot import SeriesSnapshot

__all__ = ["PAGE_ROWS", "RecordPages"]

PAGE_ROWS = 250_000


class RecordPages:
    """The pages of one kind. It holds no connection between them, and may be used by several threads."""

    def __init__(self, context: ClientContext, reply: request_pb2.ProbeReply, kind: Kind) -> None:
        self._context, self._reply, self.kind = context, reply, kind
        self._snapshot: SeriesSnapshot | None = None

    def read(self, ticker: str, span: Range, rows: int, columns: pa.Schema | None) -> tuple[pa.Table, int]:
        """Return about this many of a range's first rows, possibly none, and the time that they reach."""
        # A slow reader outlives the files of a version, and then continues in the newest.
        with suppress(RetryableError):
            if self._snapshot is not None:
                return self._snapshot.page(ticker, span, rows, columns)
        with self._context.lake.reader(self._reply) as tables:
            if (snapshot := tables.snapshot(self.kind)) is None:
                page, end_ns = tables.read_page(self.kind, ticker, within=span, rows=rows)
                return page if columns is None else page.select(columns.names), end_ns
        self._snapshot = snapshot
        return snapshot.page(ticker, span, rows, columns)
