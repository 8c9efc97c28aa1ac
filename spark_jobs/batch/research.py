"""Trades with quotes, and bars by size: the SDK's functions, on executors that read the files themselves."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.evidence import Span
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.periods import DAY_NS
from relay.model.ranges import Range, intersect, subtract
from relay.tables.read.exchange_clock import ExchangeClock
from relay.tables.read.feed_reads import FeedReads
from relay.tables.read.missing import missing, read_evidence
from relay.tables.read.quote_joins import QuoteJoin, QuoteLookup, QuoteSources
from relay.tables.read.rows_before import Times
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.rows.sized_bars import SIZED_BAR_COLUMNS, BarMeasure, sized_bars
from relay.tables.rows.trade_sums import TRADE_COLUMNS
from relay.tables.store.bulk import SeriesView

__all__ = ["JoinJob", "TradeBarsJob", "TradeShard", "bar_shards", "plan_join_shards", "quote_sources", "traded_times"]

_PAGE_ROWS = 250_000


class TradeShard(NamedTuple):
    """The ticker and time range of one Spark task.

    Attributes:
        spans: the spans of the quotes (for a join) or the trades (for bars). They are read before the table versions
            are pinned, so that no span covers rows that the task cannot see.
        mid_spans: the spans of the quotes of the ``mid_of`` market.
    """

    ticker: str
    span: Range
    spans: Sequence[Span]
    mid_spans: Sequence[Span] = ()


@dataclass(frozen=True, slots=True)
class JoinJob:
    """Adds quotes and markouts to trades. The views are at one version, whatever is committed while the job runs."""

    trades: SeriesView
    quotes: SeriesView
    join: QuoteJoin
    books: SeriesView | None = None

    @property
    def columns(self) -> pa.Schema:
        """The columns of the rows."""
        return pa.schema([*TICK.storage.columns, *self.join.columns])

    def rows(self, shard: TradeShard) -> Iterator[pa.Table]:
        """Yield a shard's trades with the added columns."""
        sources: list[QuoteSources] = []
        markets = [shard]
        if self.join.mid_of:
            markets.append(TradeShard(self.join.mid_of, shard.span, shard.mid_spans))
        for trades in _read_nonempty_pages(self.trades.snapshot(), shard, TICK.storage.columns):
            sources = sources or list(map(self._sources, markets))
            yield self.join.apply(trades, *sources).cast(self.columns)

    def count(self, rows: pa.Table) -> dict[str, int]:
        """Return what the command reports of some rows."""
        if not self.join.mid_of:
            return {"trades": len(rows), "without_quote": rows["quote_clock"].null_count}
        # Count by the quote's prices, because quote_clock is also set if only the mid_of market has prices.
        known = rows["bid_price"].fill_null(rows["ask_price"])
        without_mid = len(rows) - len(rows.select(list(self.join.markouts)).drop_null())
        return {"without_mid": without_mid, "trades": len(rows), "without_quote": known.null_count}

    def _sources(self, shard: TradeShard) -> QuoteSources:
        quotes = self.quotes.snapshot()
        books = self.books.snapshot() if self.books else SeriesSnapshot(None, BOOK.storage)
        near = self.join.quote_span(shard.span)
        proved = subtract(near, _missing_ranges(quotes, QUOTE, shard, near))
        return quote_sources(shard.ticker, proved, trades=self.trades.snapshot(), quotes=quotes, books=books)


@dataclass(frozen=True, slots=True)
class TradeBarsJob:
    """Makes bars by count, amount or value."""

    trades: SeriesView
    by: BarMeasure
    size: Decimal

    @property
    def columns(self) -> pa.Schema:
        """The columns of the bars."""
        return SIZED_BAR_COLUMNS

    def rows(self, shard: TradeShard) -> Iterator[pa.Table]:
        """Yield a ticker's bars."""
        snapshot = self.trades.snapshot()
        holes = _missing_ranges(snapshot, TICK, shard, shard.span)
        trades = _read_nonempty_pages(snapshot, shard, _schema_for_columns(TICK, TRADE_COLUMNS))
        yield from sized_bars(shard.ticker, trades, by=self.by, size=self.size, missing=holes)

    def count(self, rows: pa.Table) -> dict[str, int]:
        """Return what the command reports of some bars."""
        at_holes = pc.sum(pc.equal(rows["closed_by"], "hole")).as_py()
        return {"bars": len(rows), "ended_by_hole": at_holes, "incomplete": pc.sum(rows["incomplete"]).as_py()}


def quote_sources(
    ticker: str, proved: Sequence[Range], *, trades: SeriesSnapshot, quotes: SeriesSnapshot, books: SeriesSnapshot
) -> QuoteSources:
    """Return what a join reads of a market, given the time in which its quotes are complete."""

    def quotes_before(within: Range, times: Times, names: Sequence[str]) -> tuple[pa.Table, int]:
        return quotes.before(ticker, within, times, _PAGE_ROWS, _schema_for_columns(QUOTE, names))

    clock = ExchangeClock(trades.pages_of(ticker), books.pages_of(ticker), quotes.pages_of(ticker))
    return QuoteSources(QuoteLookup(quotes_before, proved), clock, books.pages_of(ticker))


def traded_times(tables: FeedReads, patterns: Iterable[str], within: Range) -> dict[str, Range]:
    """Return, for the tickers that match, the part of a range from their first stored trade to their last."""
    stored = (one for pattern in patterns for one in tables.inventory(pattern, kind=TICK.name))
    return {one.ticker: part for one in stored for part in intersect(within, [one.span])}


def plan_join_shards(tables: FeedReads, traded: dict[str, Range], join: QuoteJoin) -> list[TradeShard]:
    """Return a task for each ticker and day."""
    shards = []
    for ticker, span in sorted(traded.items()):
        spans = tables.unrefuted_spans(QUOTE, ticker, within=join.quote_span(span))
        mid_spans = tables.unrefuted_spans(QUOTE, join.mid_of, within=join.quote_span(span)) if join.mid_of else []
        for day_ns in range(span.start_ns // DAY_NS * DAY_NS, span.end_ns, DAY_NS):
            [day] = intersect(span, [Range(day_ns, day_ns + DAY_NS)])
            near = join.quote_span(day)
            shards.append(TradeShard(ticker, day, _spans_touching(spans, near), _spans_touching(mid_spans, near)))
    return shards


def bar_shards(tables: FeedReads, tickers: Iterable[str], within: Range) -> list[TradeShard]:
    """Return one task for each ticker, because a bar begins where the one before has ended."""
    return [
        TradeShard(ticker, within, tables.unrefuted_spans(TICK, ticker, within=within)) for ticker in sorted(tickers)
    ]


def _spans_touching(spans: Iterable[Span], near: Range) -> list[Span]:
    return [one for one in spans if one.start_ns <= near.end_ns and one.end_ns >= near.start_ns]


def _missing_ranges(snapshot: SeriesSnapshot, kind: Kind, shard: TradeShard, within: Range) -> list[Range]:
    return missing(kind, read_evidence(snapshot, kind, shard.ticker, within, shard.spans), within)


def _read_nonempty_pages(snapshot: SeriesSnapshot, shard: TradeShard, columns: pa.Schema) -> Iterator[pa.Table]:
    left = shard.span
    while left:
        rows, end_ns = snapshot.page(shard.ticker, left, _PAGE_ROWS, columns)
        left = Range(end_ns, left.end_ns)
        if len(rows):
            yield rows


def _schema_for_columns(kind: Kind, names: Sequence[str]) -> pa.Schema:
    return pa.schema(map(kind.storage.columns.field, names))
