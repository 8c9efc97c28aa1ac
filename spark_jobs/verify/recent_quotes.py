"""Compares the quotes of the last minutes with their books (decision 0094)."""

from __future__ import annotations

import threading
from collections.abc import Callable

import psutil

from relay.model.exchanges import facts_of
from relay.model.kinds.registry import BOOK, QUOTE
from relay.model.periods import DAY_NS, HOUR_NS, MINUTE_NS, SECOND_NS
from relay.model.ranges import Range
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.reader import LocalTableReader
from relay.tables.verify.lost_quotes import LostQuoteFinder
from relay.tables.verify.marks import Finding
from relay.tables.verify.quote_comparison import STEP_NS, QuoteComparison, comparison_step_ns, recent_rows

__all__ = ["RecentQuoteCheck"]

_DISORDER_NS = 15 * SECOND_NS
"""How far a market's stored rows may be behind the newest row of their table."""
_AT_START_NS = 15 * MINUTE_NS
_UNCHECKED_NS = 6 * MINUTE_NS
"""How much of the newest time a platform may not have checked yet when it is stopped or backed up."""
_LOOK_BACK_NS = (HOUR_NS, DAY_NS, 30 * DAY_NS)
_BEHIND_MAX_NS = HOUR_NS
_LATE_NS = 20 * MINUTE_NS
_ROWS_A_CALL_MIN = 500_000
_ROWS_PER_IDLE_SECOND = 300_000
"""With this, a call takes about half of the processor time that the machine has left unused since the one before."""


class RecentQuoteCheck:
    """Follows the tables of quotes and books, with the processor time that the recording does not need.

    Attributes:
        warning: says that the check does not keep up; otherwise empty.
    """

    def __init__(self, *, now_ns: int, idle_seconds: Callable[[], float] = lambda: psutil.cpu_times().idle) -> None:
        self._idle_seconds = idle_seconds
        self._idle_s = idle_seconds()
        self.warning = ""
        self._finder = LostQuoteFinder()
        self._began_ns = now_ns - _AT_START_NS
        self._checked_ns = self._began_ns
        self._earlier = _LastMinutes(before_ns=self._began_ns)
        self._rows_left = 0

    def findings(self, tables: LocalTableReader, now_ns: int, *, stopping: threading.Event) -> list[Finding]:
        """Compare the rows that were stored since the last call. Call :meth:`restart` if that has failed."""
        self._rows_left = self._take_row_budget()
        found = self._compare_new_rows(tables, now_ns, stopping)
        return found + self._earlier.findings(tables, self._rows_left, stopping)

    def _compare_new_rows(self, tables: LocalTableReader, now_ns: int, stopping: threading.Event) -> list[Finding]:
        if not now_ns - _BEHIND_MAX_NS <= self._checked_ns <= now_ns:
            self._checked_ns = min(max(self._checked_ns, now_ns - _BEHIND_MAX_NS), now_ns)
            self._finder = LostQuoteFinder()
        self._began_ns = self._checked_ns
        self.warning = ""
        quotes = tables.snapshot(QUOTE)
        books = tables.snapshot(BOOK)
        recent = Range(self._checked_ns, now_ns)
        of_books = recent_rows(books, recent)
        tickers = sorted(ticker for ticker in of_books.newest_ns if not facts_of(ticker).has_quotes_from_books)
        if not tickers:
            return []
        of_quotes = recent_rows(quotes, recent)
        tickers = [ticker for ticker in tickers if ticker in of_quotes.newest_ns or self._finder.knows(ticker)]
        if not tickers or not of_quotes.newest_ns:
            return []
        # The tables show how far the sinks have come, which the clock would not.
        stored_ns = min(max(of_quotes.newest_ns.values()), max(of_books.newest_ns.values()), now_ns) - _DISORDER_NS
        span_ns = now_ns - min(of_books.first_ns, of_quotes.first_ns)
        step_ns = comparison_step_ns(len(tickers), of_books.rows + of_quotes.rows, span_ns)
        comparison = QuoteComparison(self._finder, quotes, books, tickers)
        # The rest of a long step waits for the next call.
        due_ns = stored_ns - max(0, step_ns - STEP_NS)
        while self._checked_ns < due_ns and self._rows_left > 0 and not stopping.is_set():
            within = Range(self._checked_ns, min(stored_ns, self._checked_ns + step_ns))
            self._rows_left -= comparison.add(within)
            self._checked_ns = within.end_ns
        if stored_ns - self._checked_ns > _LATE_NS:
            self.warning = (
                'new quotes stay at the grade "received", because the machine has no spare time to compare them with '
                "their books; give it more cores, or record fewer markets"
            )
        return comparison.findings

    def restart(self) -> None:
        """Compare the rows of the last call again."""
        self._finder = LostQuoteFinder()
        self._checked_ns = self._began_ns - STEP_NS

    def _take_row_budget(self) -> int:
        before_s = self._idle_s
        self._idle_s = self._idle_seconds()
        return max(_ROWS_A_CALL_MIN, int((self._idle_s - before_s) * _ROWS_PER_IDLE_SECOND))


class _LastMinutes:
    """Compares the last rows before a time, which a stopped or restored platform has not checked."""

    def __init__(self, *, before_ns: int) -> None:
        self._before_ns = before_ns
        self._left: Range | None = None
        self._finder = LostQuoteFinder()

    def findings(self, tables: LocalTableReader, rows_left: int, stopping: threading.Event) -> list[Finding]:
        """Compare about so many rows. A failure is not repeated, so that a damaged old file stops no newer check."""
        left = self._left
        if left is not None and not left:
            return []
        self._left = Range(0, 0)
        quotes = tables.snapshot(QUOTE)
        books = tables.snapshot(BOOK)
        left = left or self._find(quotes)
        of_books = recent_rows(books, left)
        tickers = sorted(ticker for ticker in of_books.newest_ns if not facts_of(ticker).has_quotes_from_books)
        step_ns = comparison_step_ns(len(tickers), of_books.rows + recent_rows(quotes, left).rows, _UNCHECKED_NS)
        comparison = QuoteComparison(self._finder, quotes, books, tickers)
        while tickers and left and rows_left > 0 and not stopping.is_set():
            within = Range(left.start_ns, min(left.end_ns, left.start_ns + step_ns))
            rows_left -= comparison.add(within)
            left = Range(within.end_ns, left.end_ns)
        if tickers and left:
            self._left = left
        else:
            self._finder = LostQuoteFinder()
        return comparison.findings

    def _find(self, quotes: SeriesSnapshot) -> Range:
        for back_ns in _LOOK_BACK_NS:
            stored = recent_rows(quotes, Range(max(0, self._before_ns - back_ns), self._before_ns))
            if stored.newest_ns:
                end_ns = min(max(stored.newest_ns.values()) + _DISORDER_NS, self._before_ns)
                return Range(max(0, end_ns - _UNCHECKED_NS), end_ns)
        return Range(0, 0)
