"""``relay job join-quotes`` and ``trade-bars``: the SDK's functions, on executors that read the files themselves."""

from __future__ import annotations

from collections import Counter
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
from relay.tables.rows.sized_bars import BarMeasure, sized_bars
from relay.tables.rows.trade_sums import TRADE_COLUMNS
from relay.tables.store.bulk import SeriesView
from spark_jobs.batch.shards import Counts, OutputFolder

__all__ = ["JoinJob", "TradeBarsJob", "TradeShard", "bar_shards", "plan_join_shards", "traded_times"]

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
    output: OutputFolder
    join: QuoteJoin
    books: SeriesView | None = None

    def run(self, shard: TradeShard) -> Counts:
        """Write a shard's file, and return its ticker and counts."""
        counts = Counter[str]()
        self.output.write(shard.ticker, shard.span.start_ns, self._trades_with_quotes(shard, counts))
        return shard.ticker, counts

    def _trades_with_quotes(self, shard: TradeShard, counts: Counter[str]) -> Iterator[pa.Table]:
        sources: list[QuoteSources] = []
        markets = [shard]
        if self.join.mid_of:
            markets.append(TradeShard(self.join.mid_of, shard.span, shard.mid_spans))
        for trades in _read_nonempty_pages(self.trades.snapshot(), shard, TICK.storage.columns):
            sources = sources or list(map(self._sources, markets))
            rows = self.join.apply(trades, *sources)
            known = rows["quote_clock"]
            if self.join.mid_of:
                # Count by the quote's prices, because quote_clock is also set if only the mid_of market has prices.
                known = rows["bid_price"].fill_null(rows["ask_price"])
                counts.update(without_mid=len(rows) - len(rows.select(list(self.join.markouts)).drop_null()))
            counts.update(trades=len(rows), without_quote=known.null_count)
            yield rows.cast(pa.schema([*TICK.storage.columns, *self.join.columns]))

    def _sources(self, shard: TradeShard) -> QuoteSources:
        quotes = self.quotes.snapshot()

        def quotes_before(within: Range, times: Times, names: Sequence[str]) -> tuple[pa.Table, int]:
            return quotes.before(shard.ticker, within, times, _PAGE_ROWS, _schema_for_columns(QUOTE, names))

        near = self.join.quote_span(shard.span)
        lookup = QuoteLookup(quotes_before, subtract(near, _missing_ranges(quotes, QUOTE, shard, near)))
        books = (self.books.snapshot() if self.books else SeriesSnapshot(None, BOOK.storage)).pages_of(shard.ticker)
        clock = ExchangeClock(self.trades.snapshot().pages_of(shard.ticker), books, quotes.pages_of(shard.ticker))
        return QuoteSources(lookup, clock, books)


@dataclass(frozen=True, slots=True)
class TradeBarsJob:
    """Makes bars by count, amount or value."""

    trades: SeriesView
    output: OutputFolder
    by: BarMeasure
    size: Decimal

    def run(self, shard: TradeShard) -> Counts:
        """Write a ticker's file, and return the ticker and its counts."""
        counts = Counter[str]()
        self.output.write(shard.ticker, shard.span.start_ns, self._bars(shard, counts))
        return shard.ticker, counts

    def _bars(self, shard: TradeShard, counts: Counter[str]) -> Iterator[pa.Table]:
        snapshot = self.trades.snapshot()
        holes = _missing_ranges(snapshot, TICK, shard, shard.span)
        trades = _read_nonempty_pages(snapshot, shard, _schema_for_columns(TICK, TRADE_COLUMNS))
        for bars in sized_bars(shard.ticker, trades, by=self.by, size=self.size, missing=holes):
            at_holes = pc.sum(pc.equal(bars["closed_by"], "hole")).as_py()
            counts.update(bars=len(bars), ended_by_hole=at_holes, incomplete=pc.sum(bars["incomplete"]).as_py())
            yield bars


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
