"""Compares the quotes of the last minutes with their books, and marks the losses as missing (decision 0094)."""

from __future__ import annotations

import threading
from collections.abc import Sequence
from contextlib import closing

import pyarrow as pa
import structlog

from relay.model.exchanges import facts_of
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, QUOTE
from relay.model.periods import HOUR_NS, MINUTE_NS, SECOND_NS
from relay.model.ranges import Range
from relay.observability import Counters
from relay.tables import TableSettings
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.reader import open_tables
from relay.tables.rows.loss_marks import loss_row
from relay.tables.rows.spans import spans_table
from relay.tables.verify.lost_quotes import BOOK_COLUMNS, QUOTE_COLUMNS, LostQuoteFinder
from relay.tables.writer import TableWriter, open_writable_tables

__all__ = ["RecentQuoteCheck"]

_LOG = structlog.get_logger(__name__)
_EVERY_NS = MINUTE_NS
_STEP_NS = 20 * SECOND_NS
"""The time whose rows are in memory at once."""
_DISORDER_NS = 15 * SECOND_NS
"""How far a market's stored rows may be behind the newest row of their table."""
_AT_START_NS = 5 * MINUTE_NS
_BEHIND_MAX_NS = HOUR_NS


class RecentQuoteCheck:
    """Follows the tables of quotes and books. One thread calls :meth:`poll` every few seconds."""

    def __init__(self, settings: TableSettings, counters: Counters, *, now_ns: int) -> None:
        self._settings = settings
        self._counters = counters
        self._finder = LostQuoteFinder()
        self._checked_ns = now_ns - _AT_START_NS
        self._polled_ns = now_ns
        self._writer: TableWriter | None = None

    def poll(self, now_ns: int, *, stopping: threading.Event) -> None:
        """Check the rows that were stored since the last time, if that is due.

        Raises:
            RelayError: the tables are unavailable. The next poll begins at the same rows.
        """
        if abs(now_ns - self._polled_ns) < _EVERY_NS:
            return
        self._polled_ns = now_ns
        self._checked_ns = min(max(self._checked_ns, now_ns - _BEHIND_MAX_NS), now_ns)
        with closing(open_tables(self._settings)) as tables:
            quotes = tables.snapshot(QUOTE)
            books = tables.snapshot(BOOK)
            recent = Range(self._checked_ns, now_ns)
            newest_quotes = _newest_times(quotes, recent)
            newest_books = _newest_times(books, recent) if newest_quotes else {}
            both = newest_quotes.keys() & newest_books.keys()
            tickers = sorted(ticker for ticker in both if not facts_of(ticker).has_quotes_from_books)
            if not tickers:
                return
            # The tables show how far the sinks have come, which the clock would not.
            stored_ns = min(max(newest_quotes.values()), max(newest_books.values()), now_ns) - _DISORDER_NS
            while self._checked_ns < stored_ns and not stopping.is_set():
                within = Range(self._checked_ns, min(stored_ns, self._checked_ns + _STEP_NS))
                own_quotes = _read(quotes, QUOTE, tickers, within, QUOTE_COLUMNS)
                self._mark(self._finder.add(own_quotes, _read(books, BOOK, tickers, within, BOOK_COLUMNS)))
                self._checked_ns = within.end_ns

    def _mark(self, lost: dict[str, list[Range]]) -> None:
        if not lost:
            return
        rows = [loss_row(ticker, QUOTE.name, span, "book") for ticker, spans in lost.items() for span in spans]
        if self._writer is None:
            self._writer = open_writable_tables(self._settings)
        self._writer.merge_spans(spans_table(rows))
        self._counters.add("maintenance.quotes.lost", len(rows))
        _LOG.warning("quotes_lost", times=len(rows), markets=len(lost), example=min(lost))


def _newest_times(snapshot: SeriesSnapshot, within: Range) -> dict[str, int]:
    runs = snapshot.summarized_runs(None, within)
    return {ticker: max(run.last_ns for run in own) for ticker, own in runs.items()}


def _read(
    snapshot: SeriesSnapshot, kind: Kind, tickers: Sequence[str], within: Range, names: Sequence[str]
) -> pa.Table:
    return snapshot.read_many(tickers, within, pa.schema(map(kind.storage.columns.field, names)))
