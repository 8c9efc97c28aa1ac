"""Bars and samples of books: one task for each ticker and hour, which starts at a checkpoint."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import pyarrow as pa

from relay.model.books.bars import BOOK_BAR_COLUMNS, bar_table
from relay.model.books.confirmation import StoredQuotes
from relay.model.books.journal import CHECKPOINT_NS
from relay.model.books.samples import grid_of, sample_table
from relay.model.kinds.registry import BOOK
from relay.model.periods import HOUR_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.store.bulk import SeriesView

__all__ = ["BookJob", "BookShard"]

_PAGE_ROWS = 16_384
_SAMPLED_LEVELS_MAX = 1_000_000
_KEYS = pa.schema(map(BOOK.storage.columns.field, ("ticker", "time_ns")))


class BookShard(NamedTuple):
    """The ticker and time range of one Spark task."""

    ticker: str
    span: Range


@dataclass(frozen=True, slots=True)
class BookJob:
    """Computes book bars of ``period_seconds``, or if that is 0, samples of ``depth`` levels every ``every_ns``.

    Attributes:
        view: ``market.books`` at one version, whatever is committed while the job runs.
        quotes: ``market.quotes``, which can confirm a best level beyond a book's known range.
    """

    view: SeriesView
    period_seconds: int = 0
    every_ns: int = 0
    depth: int = 0
    quotes: SeriesView | None = None

    @property
    def columns(self) -> pa.Schema:
        """The columns of the rows."""
        if self.period_seconds:
            return BOOK_BAR_COLUMNS
        return sample_table(SeriesSnapshot(None, BOOK.storage).pages_of(""), "", [], self.depth).schema

    def shards(self, tickers: Sequence[str], within: Range) -> list[BookShard]:
        """Return the tasks for the hours that have stored rows. Empty ``tickers`` selects all."""
        shards = []
        period = self.period_seconds
        for ticker, spans in sorted(self._stored_ranges(tickers, within).items()):
            first_ns = min(one.start_ns for one in spans)
            last_ns = max(one.end_ns for one in spans)
            first_ns = max(within.start_ns, align_down_ns(first_ns, period) if period else first_ns)
            hours = {hour for one in spans for hour in range(one.start_ns // HOUR_NS, (one.end_ns - 1) // HOUR_NS + 1)}
            hours |= {align_down_ns(hour * HOUR_NS, period) // HOUR_NS for hour in hours if period}
            for hour in sorted(hours):
                start_ns = max(hour * HOUR_NS, first_ns)
                end_ns = min((hour + 1) * HOUR_NS, last_ns, within.end_ns)
                if period:
                    start_ns = align_up_ns(start_ns, period)
                    end_ns = align_up_ns(end_ns, period)
                step_ns = _SAMPLED_LEVELS_MAX // self.depth * self.every_ns if self.depth else max(1, end_ns - start_ns)
                shards += [
                    BookShard(ticker, Range(at, min(at + step_ns, end_ns))) for at in range(start_ns, end_ns, step_ns)
                ]
        return shards

    def rows(self, shard: BookShard) -> Iterator[pa.Table]:
        """Yield a shard's bars or samples."""
        snapshot = self.view.snapshot()
        (ticker, span) = shard

        def read(within: Range, columns: pa.Schema | None) -> tuple[pa.Table, int]:
            return snapshot.page(ticker, within, _PAGE_ROWS, columns)

        quotes = None if self.quotes is None else StoredQuotes(self.quotes.snapshot().pages_of(ticker))
        if self.period_seconds:
            yield bar_table(read, ticker, span, self.period_seconds, quotes)
        else:
            yield sample_table(read, ticker, grid_of(span, self.every_ns), self.depth, quotes=quotes)

    def count(self, rows: pa.Table) -> dict[str, int]:
        """Return what the command reports of some rows."""
        if self.period_seconds:
            gaps = sum(seconds < self.period_seconds for seconds in rows["valid_seconds"].to_pylist())
            return {"bars": len(rows), "with_gaps": gaps}
        return {"samples": len(rows), "in_gaps": rows["is_valid"].to_pylist().count(False)}

    def _stored_ranges(self, tickers: Sequence[str], within: Range) -> dict[str, list[Range]]:
        snapshot = self.view.snapshot()
        found = dict[str, list[Range]]()
        # Search a wider range, because a quiet book's rows may all lie just outside the requested one.
        near = Range(max(0, within.start_ns - CHECKPOINT_NS), within.end_ns + CHECKPOINT_NS)
        for wanted in list[str | None](tickers) or [None]:
            for group in snapshot.groups(wanted, near):
                if group.ticker is not None:
                    found.setdefault(group.ticker, []).append(Range(group.first_ns, group.last_ns + 1))
                    continue
                rows = snapshot.rows_of(group, wanted, near, _KEYS)
                for one in rows.group_by("ticker").aggregate([("time_ns", "min"), ("time_ns", "max")]).to_pylist():
                    found.setdefault(one["ticker"], []).append(Range(one["time_ns_min"], one["time_ns_max"] + 1))
        return found
