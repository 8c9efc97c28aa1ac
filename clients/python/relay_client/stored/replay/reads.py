"""Reads what a replay plays: the stored items of one topic, and the ranges that they do not cover."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import cached_property
from itertools import takewhile
from operator import attrgetter
from typing import TYPE_CHECKING, Literal

from relay.errors import SettingsError
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, FUNDING, QUOTE, TICK
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range, intersect
from relay.model.time_arguments import SpanLike, parse_interval_ns
from relay.model.times import TimeUnit
from relay.protocol.codes import ErrorCode
from relay.protocol.topics import MarketTopic, split_feed
from relay_client.common.arguments import check_choice, checked_kind, flag
from relay_client.common.flow import Flow, call
from relay_client.common.times import TimeLike, parse_range
from relay_client.connection.context import ClientContext
from relay_client.engine.stored.completeness import unstored_ranges
from relay_client.stored.books.flows import UpdatePages, checked_depth
from relay_client.stored.fetching import fetch_rows
from relay_client.stored.flows import history_query, read_listed_history
from relay_client.stored.least_grade import check_gradable
from relay_client.stored.lives import (
    limit_report_to_lifetime,
    log_market_end,
    possibly_ended_tickers,
    read_omitted_funding_ranges,
)
from relay_client.stored.record_pages import RecordPages
from relay_client.stored.tick_flows import check_ticker_if_empty, read_reports
from relay_client.stored.units import read_unit_text
from relay_client.stored.verdicts import warn_if_differing
from relay_client.values.bar import Bar
from relay_client.values.completeness import Completeness
from relay_client.values.feed_events import Gap

if TYPE_CHECKING:
    from relay.tables.read.exchange_clock import ExchangeClock
    from relay_client.stored.quotes.dated_rows import DatedRows
    from relay_client.stored.replay.arrivals import Arrivals

__all__ = ["ReplayClock", "ReplayReads", "StoredTrack", "Track"]

_LOG = logging.getLogger(__name__)
ReplayClock = Literal["exchange", "receipt"]


@dataclass(frozen=True, slots=True)
class Track[T]:
    """The items of one topic, ascending, and its holes.

    Attributes:
        delay_ns: how much later than their own times they are played.
    """

    items: Iterable[T]
    holes: tuple[Gap, ...] = ()
    delay_ns: int = 0

    def __iter__(self) -> Iterator[T]:
        return iter(self.items)


@dataclass(frozen=True, slots=True)
class StoredTrack:
    """The rows of one ticker and kind, which are read while they are played, and its holes.

    Attributes:
        decimals: for scaled integers, the least decimals of price and amount.
        unit: of the amounts of quotes and books, as messages name it.
        arrivals: to play the rows as they were received; None to play them by the exchange's time.
        book_depth: to play books of so many levels (0 for all) instead of their updates.
        dated: estimates the exchange time of rows that have only a time of receipt; None to leave them unchanged.
        unsettled: the time after the market's end whose funding is not played.
        clock: converts times of receipt, to fill the exchange time columns of quotes.
    """

    pages: RecordPages
    ticker: str
    span: Range
    holes: tuple[Gap, ...]
    decimals: tuple[int, int] | None
    unit: str = ""
    arrivals: Arrivals | None = None
    book_depth: int | None = None
    dated: DatedRows | None = None
    unsettled: Sequence[Range] = ()
    clock: ExchangeClock | None = None


class ReplayReads:
    """Opens the stored data of each topic of a replay, all for the same range, even one that ends now."""

    def __init__(
        self,
        context: ClientContext,
        topics: Sequence[MarketTopic],
        *,
        start: TimeLike | None,
        end: TimeLike | None,
        last: SpanLike | None = None,
        numbers: str,
        timeout_s: float | None,
        fetch: bool = False,
        unit: TimeUnit | None = None,
        clock: ReplayClock = "exchange",
        latency: SpanLike | None = None,
        books: bool = False,
        depth: int | None = None,
        after_end: bool = False,
        grade: str = "received",
    ) -> None:
        check_choice("clock", clock, ("exchange", "receipt"))
        self._least = check_gradable(topics, grade)
        self._unit = unit
        self._is_by_receipt = clock == "receipt"
        self._latency_ns = _checked_latency(latency, topics, is_by_receipt=self._is_by_receipt)
        self._book_depth = _checked_book_depth(depth, topics, books=flag("books", books))
        self._after_end = flag("after_end", after_end)
        self._fetch = flag("fetch", fetch)
        check_choice("numbers", numbers, ("decimal", "scaled"))
        self._context = context
        self._start = start
        self._end = end
        self._last = last
        self._timeout_s = timeout_s
        self._topics = topics
        self._is_scaled = numbers == "scaled"
        self._opened: dict[str, tuple[RecordPages, dict[str, Completeness]]] = {}
        self._possibly_ended: set[str] | None = None
        self._checked_for_end: set[str] = set()

    @cached_property
    def _span(self) -> Range:
        now_ns = time.time_ns()
        return Range(*parse_range(start=self._start, end=self._end, last=self._last, unit=self._unit, now_ns=now_ns))

    def records(self, feed: str) -> Flow[StoredTrack]:
        """Open the stored records of ``TICKER|kind``, or a ticker's ticks."""
        context = self._context
        timeout_s = self._timeout_s
        (ticker, name) = split_feed(feed)
        if name not in self._opened:
            # Read the completeness of all tickers of this kind at once, before any row.
            kind = checked_kind(name)
            tickers = [str(one.ticker) for one in self._topics if one.kind == name]
            if self._fetch and kind in (TICK, BOOK):
                for one in tickers:
                    fetched = yield from fetch_rows(context, one, kind, self._span, timeout_s=timeout_s)
                    if fetched.warning:
                        _LOG.warning("%s|%s was not fetched in full: %s", one, name, fetched.warning)
            reports = yield from read_reports(context, kind, tickers, self._span, timeout_s=timeout_s)
            reply = yield from context.fetch_probe_reply(timeout_s=timeout_s)
            pages = UpdatePages(context, reply) if kind is BOOK else RecordPages(context, reply, kind)
            self._opened[name] = pages, reports
        pages, reports = self._opened[name]
        yield from check_ticker_if_empty(context, reports[ticker], timeout_s=timeout_s)
        yield from warn_if_differing(context, ticker, name, self._span, timeout_s)
        decimals = None
        if self._is_scaled and pages.kind is TICK:
            markets, _ = yield from context.read(lambda tables: tables.markets(ticker=ticker), timeout_s=timeout_s)
            price, amount = (markets[0].tick_denom, markets[0].base_denom) if markets else (1, 1)
            decimals = len(str(price)) - 1, len(str(amount)) - 1
        report = reports[ticker]
        unsettled: Sequence[Range] = ()
        if (yield from self._name_any_end(ticker)) or pages.kind.no_feed:
            report = yield from limit_report_to_lifetime(context, report, pages.kind)
        if pages.kind is FUNDING and not self._after_end:
            unsettled = yield from read_omitted_funding_ranges(context, ticker, self._span)
        missing: Sequence[Range] = unstored_ranges(report)
        below: Sequence[Range] = report.at_least(self._least).below_grade_ranges
        dated = None
        clock = (yield from self._open_exchange_clock(ticker)) if pages.kind.may_be_undated else None
        if clock is not None and not self._is_by_receipt and len(self._topics) > 1:
            dated, missing, below = yield from self._open_retimer_and_holes(pages, report, clock)
        depth = self._book_depth if pages.kind is BOOK else None
        has_unit = pages.kind is QUOTE or depth is not None
        unit = (yield from read_unit_text(context, ticker, timeout_s=timeout_s)) if has_unit else ""
        lower = (replace(gap, cause="BELOW_GRADE") for gap in _ranges_to_gaps(ticker, name, below))
        holes = tuple(sorted([*_ranges_to_gaps(ticker, name, missing), *lower], key=attrgetter("from_ns")))
        times = [Range(hole.from_ns, hole.to_ns) for hole in holes]
        arrivals = (yield from self._scan_arrival_times(ticker, pages.kind, times)) if self._is_by_receipt else None
        return StoredTrack(pages, ticker, self._span, holes, decimals, unit, arrivals, depth, dated, unsettled, clock)

    def _name_any_end(self, ticker: str) -> Flow[bool]:
        """Log a market's end within the range, once for all its topics. Return whether it may have ended."""
        if self._possibly_ended is None:
            tickers = {str(topic.ticker) for topic in self._topics}
            self._possibly_ended = yield from possibly_ended_tickers(self._context, tickers)
        if ticker not in self._possibly_ended:
            return False
        if ticker not in self._checked_for_end:
            self._checked_for_end.add(ticker)
            yield from log_market_end(self._context, ticker, self._span)
        return True

    def _open_exchange_clock(self, ticker: str) -> Flow[ExchangeClock]:
        from relay_client.stored.quotes.exchange_times import exchange_clock

        reply = yield from self._context.fetch_probe_reply(timeout_s=self._timeout_s)
        return exchange_clock(self._context, reply, ticker)

    def _open_retimer_and_holes(
        self, pages: RecordPages, report: Completeness, clock: ExchangeClock
    ) -> Flow[tuple[DatedRows, list[Range], list[Range]]]:
        """Return the converter of a topic's rows to exchange time, and in that time its holes and lower grades."""
        from relay_client.stored.quotes.dated_rows import DatedRows

        context = self._context
        ticker = report.ticker
        dated = yield from call(lambda: DatedRows(pages, ticker, self._span, clock))
        if dated.stored_span != self._span:
            reading = read_reports(context, pages.kind, [ticker], dated.stored_span, timeout_s=self._timeout_s)
            report = yield from limit_report_to_lifetime(context, (yield from reading)[ticker], pages.kind)
        missing = yield from call(lambda: dated.holes(unstored_ranges(report)))
        below = yield from call(lambda: dated.holes(report.at_least(self._least).below_grade_ranges))
        return dated, missing, below

    def _scan_arrival_times(self, ticker: str, kind: Kind, missing: Sequence[Range]) -> Flow[Arrivals]:
        """Scan all arrival times up front, so that a row without one fails a backtest at once, not after hours."""
        from relay.tables.rows.receipts import RECEIPT_COLUMNS
        from relay_client.stored.replay.arrivals import ArrivalClock

        pages = RecordPages(
            self._context, (yield from self._context.fetch_probe_reply(timeout_s=self._timeout_s)), kind
        )
        names = [name for name in RECEIPT_COLUMNS if name in kind.storage.columns.names]
        clock = ArrivalClock(ticker, kind.name, self._latency_ns)
        return (yield from call(lambda: clock.scan_arrival_times(pages.each(ticker, self._span, names), missing)))

    def bars(self, ticker: str, period_seconds: int) -> Flow[Track[Bar]]:
        """Fetch and read the bars that both start and close within the range."""
        span = self._span
        query = history_query(
            self._context,
            ticker,
            start=span.start_ns,
            end=span.end_ns,
            last=None,
            period=period_seconds,
            limit=None,
            unit="ns",
            after_end=self._after_end,
        )
        yield from self._name_any_end(ticker)
        closed_ns = align_down_ns(min(span.end_ns, time.time_ns()), period_seconds)
        found = yield from read_listed_history(self._context, query, timeout_s=self._timeout_s, on_progress=None)
        missing = intersect(Range(align_up_ns(span.start_ns, period_seconds), closed_ns), found.missing)
        bars = takewhile(lambda bar: int(bar.start.timestamp()) * SECOND_NS < closed_ns, found)
        return Track(bars, _ranges_to_gaps(ticker, "ohlc", missing, period_seconds), self._latency_ns or 0)


def _checked_latency(latency: SpanLike | None, topics: Sequence[MarketTopic], *, is_by_receipt: bool) -> int | None:
    if latency is None:
        bars = [topic for topic in topics if topic.period_seconds is not None]
        if is_by_receipt and bars:
            raise SettingsError(
                f"expected a latency for {bars[0]}, because stored bars have no time of receipt; "
                'state how long after its end a bar arrives, such as latency="50ms"'
            )
        return None
    if not is_by_receipt:
        raise SettingsError('expected latency only with clock="receipt"; add that, or leave latency out')
    if latency in ("0ms", "0s", timedelta(0)):
        return 0
    try:
        return parse_interval_ns(latency)
    except SettingsError:
        raise SettingsError(
            f"latency: expected a span such as 0ms, 50ms or 1s, got {latency!a:.80}", code=ErrorCode.INVALID_TIME
        ) from None


def _checked_book_depth(depth: int | None, topics: Sequence[MarketTopic], *, books: bool) -> int | None:
    if not books:
        if depth is not None:
            raise SettingsError("expected depth only with books=True; add that, or leave depth out")
        return None
    if not any(topic.kind == BOOK.name for topic in topics):
        raise SettingsError("expected a topic TICKER|book with books=True, got none", code=ErrorCode.INVALID_TOPIC)
    return checked_depth(depth)


def _ranges_to_gaps(
    ticker: str, kind: str, ranges: Iterable[Range], period_seconds: int | None = None
) -> tuple[Gap, ...]:
    return tuple(
        Gap(ticker, "UNFILLABLE", "NOT_STORED", "", "", r.start_ns, r.end_ns, period_seconds, kind) for r in ranges
    )
