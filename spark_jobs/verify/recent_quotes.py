"""Compares the quotes of the last minutes with their books (decision 0094)."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import NamedTuple

import psutil
import pyarrow as pa

from relay.model.evidence import Run
from relay.model.exchanges import facts_of
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, QUOTE
from relay.model.periods import DAY_NS, HOUR_NS, MINUTE_NS, SECOND_NS
from relay.model.ranges import Range
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.reader import LocalTableReader
from relay.tables.verify.lost_quotes import BOOK_COLUMNS, QUOTE_COLUMNS, LostQuoteFinder
from relay.tables.verify.marks import Finding

__all__ = ["RecentQuoteCheck", "comparison_step_ns"]

_STEP_NS = 20 * SECOND_NS
"""The usual time whose rows are compared at once."""
_STEP_NS_MIN = 5 * SECOND_NS
"""A sink's file has this much, and is read whole."""
_STEP_NS_MAX = 4 * MINUTE_NS
_STEP_NS_PER_MARKET = SECOND_NS // 10
"""A step costs the same for each market however few rows it has, so many markets get longer ones."""
_STEP_ROWS_MAX = 400_000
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


class _RecentRows(NamedTuple):
    """What a table has of a range: each market's newest time, the first time of any, and about how many rows."""

    newest_ns: dict[str, int]
    first_ns: int
    rows: int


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
        of_books = _recent_rows(books, recent)
        tickers = sorted(ticker for ticker in of_books.newest_ns if not facts_of(ticker).has_quotes_from_books)
        if not tickers:
            return []
        of_quotes = _recent_rows(quotes, recent)
        tickers = [ticker for ticker in tickers if ticker in of_quotes.newest_ns or self._finder.knows(ticker)]
        if not tickers or not of_quotes.newest_ns:
            return []
        # The tables show how far the sinks have come, which the clock would not.
        stored_ns = min(max(of_quotes.newest_ns.values()), max(of_books.newest_ns.values()), now_ns) - _DISORDER_NS
        span_ns = now_ns - min(of_books.first_ns, of_quotes.first_ns)
        step_ns = comparison_step_ns(len(tickers), of_books.rows + of_quotes.rows, span_ns)
        comparison = _Comparison(self._finder, quotes, books, tickers)
        # The rest of a long step waits for the next call.
        due_ns = stored_ns - max(0, step_ns - _STEP_NS)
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
        self._checked_ns = self._began_ns - _STEP_NS

    def _take_row_budget(self) -> int:
        before_s = self._idle_s
        self._idle_s = self._idle_seconds()
        return max(_ROWS_A_CALL_MIN, int((self._idle_s - before_s) * _ROWS_PER_IDLE_SECOND))


class _Comparison:
    """Passes some markets' rows of consecutive times to a finder, and collects its results."""

    def __init__(
        self, finder: LostQuoteFinder, quotes: SeriesSnapshot, books: SeriesSnapshot, tickers: Sequence[str]
    ) -> None:
        self._finder = finder
        self._quotes = quotes
        self._books = books
        self._tickers = tickers
        self._agreeing = defaultdict[str, list[Range]](list)
        self._lost = defaultdict[str, list[Range]](list)

    @property
    def findings(self) -> list[Finding]:
        """One finding for each market of which something was decided."""
        return [Finding(ticker, QUOTE.name, own, lost=self._lost[ticker]) for ticker, own in self._agreeing.items()]

    def add(self, within: Range) -> int:
        """Compare the rows of the next time, and return how many there are."""
        quotes = _read(self._quotes, QUOTE, self._tickers, within, QUOTE_COLUMNS)
        books = _read(self._books, BOOK, self._tickers, within, BOOK_COLUMNS)
        for ticker, compared in self._finder.add(quotes, books).items():
            self._agreeing[ticker] += compared.agreeing
            self._lost[ticker] += compared.lost
        return len(quotes) + len(books)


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
        of_books = _recent_rows(books, left)
        tickers = sorted(ticker for ticker in of_books.newest_ns if not facts_of(ticker).has_quotes_from_books)
        step_ns = comparison_step_ns(len(tickers), of_books.rows + _recent_rows(quotes, left).rows, _UNCHECKED_NS)
        comparison = _Comparison(self._finder, quotes, books, tickers)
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
            stored = _recent_rows(quotes, Range(max(0, self._before_ns - back_ns), self._before_ns))
            if stored.newest_ns:
                end_ns = min(max(stored.newest_ns.values()) + _DISORDER_NS, self._before_ns)
                return Range(max(0, end_ns - _UNCHECKED_NS), end_ns)
        return Range(0, 0)


def comparison_step_ns(markets: int, rows: int, span_ns: int) -> int:
    """Return the time to compare at once, given the rows that are stored of a span."""
    fitting_ns = span_ns * _STEP_ROWS_MAX // max(1, rows)
    wanted_ns = min(max(markets * _STEP_NS_PER_MARKET, _STEP_NS), _STEP_NS_MAX)
    return max(_STEP_NS_MIN, min(wanted_ns, fitting_ns))


def _recent_rows(snapshot: SeriesSnapshot, within: Range) -> _RecentRows:
    runs = snapshot.summarized_runs(None, within)
    newest_ns = {ticker: max(run.last_ns for run in own) for ticker, own in runs.items()}
    all_runs = [run for own in runs.values() for run in own]
    first_ns = min((run.first_ns for run in all_runs), default=within.end_ns)
    return _RecentRows(
        newest_ns, max(within.start_ns, first_ns), sum(_rows_since(one, within.start_ns) for one in all_runs)
    )


def _rows_since(run: Run, start_ns: int) -> int:
    share = (run.last_ns - max(run.first_ns, start_ns) + 1) / (run.last_ns - run.first_ns + 1)
    return max(0, round((run.last - run.first + 1) * share))


def _read(
    snapshot: SeriesSnapshot, kind: Kind, tickers: Sequence[str], within: Range, names: Sequence[str]
) -> pa.Table:
    return snapshot.read_many(tickers, within, pa.schema(map(kind.storage.columns.field, names)))
