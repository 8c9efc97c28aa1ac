"""Reads what a replay plays: the stored items of one topic, and the ranges that they do not cover."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import takewhile
from typing import Generic, TypeVar

from relay.protocol.kinds.registry import BOOK, QUOTE, TICK
from relay.protocol.periods import NANOSECONDS, align_down_ns, align_up_ns
from relay.protocol.ranges import Range, intersect
from relay.protocol.topics import MarketTopic, split_feed
from relay_client.common.arguments import check_choice, checked_kind, flag
from relay_client.common.flow import Flow
from relay_client.common.times import TimeLike, parse_range
from relay_client.connection.context import ClientContext
from relay_client.history.book_flows import UpdatePages, read_book_missing
from relay_client.history.fetching import fetch_rows
from relay_client.history.flows import history_query, known_history
from relay_client.history.record_pages import RecordPages
from relay_client.history.tick_flows import check_reported, read_reports
from relay_client.history.units import read_unit_text
from relay_client.values.bar import Bar
from relay_client.values.completeness import Completeness
from relay_client.values.feed_events import Gap

__all__ = ["ReplayReads", "StoredTrack", "Track"]

T = TypeVar("T", covariant=True)  # noqa: PLC0105


@dataclass(frozen=True, slots=True)
class Track(Generic[T]):
    """The items of one topic, ascending, and its holes."""

    items: Iterable[T]
    holes: tuple[Gap, ...] = ()

    def __iter__(self) -> Iterator[T]:
        return iter(self.items)


@dataclass(frozen=True, slots=True)
class StoredTrack:
    """The rows of one ticker and kind, which are read while they are played, and its holes.

    Attributes:
        decimals: for scaled integers, the least decimals of price and amount.
        unit: of the amounts of quotes, as messages name it.
    """

    pages: RecordPages
    ticker: str
    span: Range
    holes: tuple[Gap, ...]
    decimals: tuple[int, int] | None
    unit: str = ""


class ReplayReads:
    """All reads of one replay cover the same range, also if it ends now."""

    def __init__(
        self,
        context: ClientContext,
        topics: Sequence[MarketTopic],
        *,
        start: TimeLike,
        end: TimeLike | None,
        numbers: str,
        timeout_s: float | None,
        fetch: bool = False,
    ) -> None:
        self._fetch = flag("fetch", fetch)
        check_choice("numbers", numbers, ("decimal", "scaled"))
        self._context, self._start, self._end, self._timeout_s = context, start, end, timeout_s
        self._topics, self._is_scaled = topics, numbers == "scaled"
        self._opened: dict[str, tuple[RecordPages, dict[str, Completeness]]] = {}

    @cached_property
    def _span(self) -> Range:
        return Range(*parse_range(start=self._start, end=self._end, last=None, unit=None, now_ns=time.time_ns()))

    def records(self, feed: str) -> Flow[StoredTrack]:
        """Open the stored records of ``TICKER|kind``, or a ticker's ticks."""
        context, timeout_s, (ticker, name) = self._context, self._timeout_s, split_feed(feed)
        if name not in self._opened:
            # The evidence of all tickers is read at once, and before any row.
            kind, tickers = checked_kind(name), [str(one.ticker) for one in self._topics if one.kind == name]
            if self._fetch and kind is TICK:
                for one in tickers:
                    yield from fetch_rows(context, one, kind, self._span, timeout_s=timeout_s)
            reports = yield from read_reports(context, kind, tickers, self._span, timeout_s=timeout_s)
            reply = yield from context.located(timeout_s=timeout_s)
            pages = UpdatePages(context, reply) if kind is BOOK else RecordPages(context, reply, kind)
            self._opened[name] = pages, reports
        pages, reports = self._opened[name]
        yield from check_reported(context, reports[ticker], timeout_s=timeout_s)
        decimals = None
        if self._is_scaled and pages.kind is TICK:
            markets, _ = yield from context.read(lambda tables: tables.markets(ticker=ticker), timeout_s=timeout_s)
            price, amount = (markets[0].tick_denom, markets[0].base_denom) if markets else (1, 1)
            decimals = len(str(price)) - 1, len(str(amount)) - 1
        missing: Sequence[Range] = reports[ticker].missing_ranges
        if pages.kind is BOOK:
            missing = yield from read_book_missing(context, ticker, self._span, timeout_s=timeout_s)
        unit = (yield from read_unit_text(context, ticker, timeout_s=timeout_s)) if pages.kind is QUOTE else ""
        return StoredTrack(pages, ticker, self._span, _holes(ticker, name, missing), decimals, unit)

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
        )
        closed_ns = align_down_ns(min(span.end_ns, time.time_ns()), period_seconds)
        found = yield from known_history(self._context, query, timeout_s=self._timeout_s, on_progress=None)
        missing = intersect(Range(align_up_ns(span.start_ns, period_seconds), closed_ns), found.missing)
        bars = takewhile(lambda bar: int(bar.start.timestamp()) * NANOSECONDS < closed_ns, found)
        return Track(bars, _holes(ticker, "ohlc", missing, period_seconds))


def _holes(ticker: str, kind: str, ranges: Iterable[Range], period_seconds: int | None = None) -> tuple[Gap, ...]:
    return tuple(
        Gap(ticker, "UNFILLABLE", "NOT_STORED", "", "", r.start_ns, r.end_ns, period_seconds, kind) for r in ranges
    )
