"""Compares the quotes of the last minutes with their books (decision 0094)."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Sequence

import pyarrow as pa

from relay.model.evidence import Run
from relay.model.exchanges import facts_of
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, QUOTE
from relay.model.periods import HOUR_NS, MINUTE_NS, SECOND_NS
from relay.model.ranges import Range
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.reader import LocalTableReader
from relay.tables.verify.lost_quotes import BOOK_COLUMNS, QUOTE_COLUMNS, LostQuoteFinder
from relay.tables.verify.marks import Finding

__all__ = ["RecentQuoteCheck", "comparison_step_ns"]

_STEP_NS = 20 * SECOND_NS
"""The shortest time whose rows are compared at once."""
_STEP_NS_MAX = 4 * MINUTE_NS
_STEP_NS_PER_MARKET = SECOND_NS // 10
"""A step costs the same for each market however few rows it has, so many markets get longer ones."""
_STEP_ROWS_MAX = 400_000
_DISORDER_NS = 15 * SECOND_NS
"""How far a market's stored rows may be behind the newest row of their table."""
_AT_START_NS = 15 * MINUTE_NS
_BEHIND_MAX_NS = HOUR_NS


class RecentQuoteCheck:
    """Follows the tables of quotes and books."""

    def __init__(self, *, now_ns: int) -> None:
        self._finder = LostQuoteFinder()
        self._began_ns = now_ns - _AT_START_NS
        self._checked_ns = self._began_ns

    def findings(self, tables: LocalTableReader, now_ns: int, *, stopping: threading.Event) -> list[Finding]:
        """Compare the rows that were stored since the last call. Call :meth:`restart` if that has failed."""
        if not now_ns - _BEHIND_MAX_NS <= self._checked_ns <= now_ns:
            self._checked_ns = min(max(self._checked_ns, now_ns - _BEHIND_MAX_NS), now_ns)
            self._finder = LostQuoteFinder()
        self._began_ns = self._checked_ns
        quotes = tables.snapshot(QUOTE)
        books = tables.snapshot(BOOK)
        recent = Range(self._checked_ns, now_ns)
        newest_books, book_rows = _newest_times(books, recent)
        tickers = sorted(ticker for ticker in newest_books if not facts_of(ticker).has_quotes_from_books)
        newest_quotes, quote_rows = _newest_times(quotes, recent) if tickers else ({}, 0)
        tickers = [ticker for ticker in tickers if ticker in newest_quotes or self._finder.knows(ticker)]
        if not tickers or not newest_quotes:
            return []
        # The tables show how far the sinks have come, which the clock would not.
        stored_ns = min(max(newest_quotes.values()), max(newest_books.values()), now_ns) - _DISORDER_NS
        agreeing = defaultdict[str, list[Range]](list)
        lost = defaultdict[str, list[Range]](list)
        step_ns = comparison_step_ns(len(tickers), book_rows + quote_rows, now_ns - self._checked_ns)
        # The rest of a long step waits for the next call.
        while self._checked_ns + step_ns - _STEP_NS < stored_ns and not stopping.is_set():
            within = Range(self._checked_ns, min(stored_ns, self._checked_ns + step_ns))
            own_quotes = _read(quotes, QUOTE, tickers, within, QUOTE_COLUMNS)
            own_books = _read(books, BOOK, tickers, within, BOOK_COLUMNS)
            for ticker, compared in self._finder.add(own_quotes, own_books).items():
                agreeing[ticker] += compared.agreeing
                lost[ticker] += compared.lost
            self._checked_ns = within.end_ns
        return [Finding(ticker, QUOTE.name, agreeing[ticker], lost=lost[ticker]) for ticker in agreeing]

    def restart(self) -> None:
        """Compare the rows of the last call again."""
        self._finder = LostQuoteFinder()
        self._checked_ns = self._began_ns - _STEP_NS


def comparison_step_ns(markets: int, rows: int, span_ns: int) -> int:
    """Return the time to compare at once, given the rows that are stored of a span."""
    fitting_ns = span_ns * _STEP_ROWS_MAX // max(1, rows)
    return max(_STEP_NS, min(markets * _STEP_NS_PER_MARKET, fitting_ns, _STEP_NS_MAX))


def _newest_times(snapshot: SeriesSnapshot, within: Range) -> tuple[dict[str, int], int]:
    """Return each market's newest time, and about how many rows all have in the range."""
    runs = snapshot.summarized_runs(None, within)
    newest = {ticker: max(run.last_ns for run in own) for ticker, own in runs.items()}
    return newest, sum(_rows_since(run, within.start_ns) for own in runs.values() for run in own)


def _rows_since(run: Run, start_ns: int) -> int:
    share = (run.last_ns - max(run.first_ns, start_ns) + 1) / (run.last_ns - run.first_ns + 1)
    return max(0, round((run.last - run.first + 1) * share))


def _read(
    snapshot: SeriesSnapshot, kind: Kind, tickers: Sequence[str], within: Range, names: Sequence[str]
) -> pa.Table:
    return snapshot.read_many(tickers, within, pa.schema(map(kind.storage.columns.field, names)))
