"""Compares the stored quotes of a time with their books, in steps that fit into memory (decision 0094)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

import pyarrow as pa

from relay.model.evidence import Run
from relay.model.exchanges import facts_of
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, QUOTE
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.ranges import Range
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.verify.lost_quotes import BOOK_COLUMNS, QUOTE_COLUMNS, LostQuoteFinder
from relay.tables.verify.marks import Finding

__all__ = ["STEP_NS", "QuoteComparison", "RecentRows", "compare_quotes", "comparison_step_ns", "recent_rows"]

STEP_NS = 20 * SECOND_NS
"""The usual time whose rows are compared at once."""
_STEP_NS_MIN = 5 * SECOND_NS
"""A sink's file has this much, and is read whole."""
_STEP_NS_MAX = 4 * MINUTE_NS
_STEP_NS_PER_MARKET = SECOND_NS // 10
"""A step costs the same for each market however few rows it has, so many markets get longer ones."""
_STEP_ROWS_MAX = 400_000
_MARGIN_NS = MINUTE_NS
"""A delay of quotes may begin before a range, or end after it."""


class RecentRows(NamedTuple):
    """What a table has of a range: each market's newest time, the first time of any, and about how many rows."""

    newest_ns: dict[str, int]
    first_ns: int
    rows: int


class QuoteComparison:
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


def compare_quotes(quotes: SeriesSnapshot, books: SeriesSnapshot, ticker: str, within: Range) -> list[Finding]:
    """Compare a market's quotes of an earlier time with its book, as for rows that were stored afterwards."""
    within = Range(max(0, within.start_ns - _MARGIN_NS), within.end_ns + _MARGIN_NS)
    of_books = recent_rows(books, within, ticker)
    of_quotes = recent_rows(quotes, within, ticker)
    if facts_of(ticker).has_quotes_from_books or not of_books.newest_ns or not of_quotes.newest_ns:
        return []
    start_ns = min(of_books.first_ns, of_quotes.first_ns)
    end_ns = min(within.end_ns, max(of_books.newest_ns[ticker], of_quotes.newest_ns[ticker]) + 1)
    step_ns = _fitting_step_ns(_STEP_NS_MAX, of_books.rows + of_quotes.rows, end_ns - start_ns)
    comparison = QuoteComparison(LostQuoteFinder(), quotes, books, [ticker])
    for at_ns in range(start_ns, end_ns, step_ns):
        comparison.add(Range(at_ns, min(end_ns, at_ns + step_ns)))
    return comparison.findings


def comparison_step_ns(markets: int, rows: int, span_ns: int) -> int:
    """Return the time to compare at once, given the rows that are stored of a span."""
    wanted_ns = min(max(markets * _STEP_NS_PER_MARKET, STEP_NS), _STEP_NS_MAX)
    return _fitting_step_ns(wanted_ns, rows, span_ns)


def _fitting_step_ns(wanted_ns: int, rows: int, span_ns: int) -> int:
    fitting_ns = span_ns * _STEP_ROWS_MAX // max(1, rows)
    return max(_STEP_NS_MIN, min(wanted_ns, fitting_ns))


def recent_rows(snapshot: SeriesSnapshot, within: Range, ticker: str | None = None) -> RecentRows:
    """Return what a table has of a range, from the summaries of its files."""
    runs = snapshot.summarized_runs(ticker, within)
    newest_ns = {ticker: max(run.last_ns for run in own) for ticker, own in runs.items()}
    all_runs = [run for own in runs.values() for run in own]
    first_ns = min((run.first_ns for run in all_runs), default=within.end_ns)
    return RecentRows(
        newest_ns, max(within.start_ns, first_ns), sum(_rows_since(one, within.start_ns) for one in all_runs)
    )


def _rows_since(run: Run, start_ns: int) -> int:
    share = (run.last_ns - max(run.first_ns, start_ns) + 1) / (run.last_ns - run.first_ns + 1)
    return max(0, round((run.last - run.first + 1) * share))


def _read(
    snapshot: SeriesSnapshot, kind: Kind, tickers: Sequence[str], within: Range, names: Sequence[str]
) -> pa.Table:
    return snapshot.read_many(tickers, within, pa.schema(map(kind.storage.columns.field, names)))
