"""The clients' calls for order books and quotes."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from decimal import Decimal
from functools import partial
from typing import cast, overload

from relay.errors import PeerError, SettingsError
from relay.model.contracts import AmountUnit
from relay.model.kinds.quote.value import Quote
from relay.model.kinds.registry import BOOK, QUOTE
from relay.model.ranges import Range
from relay.model.times import TimeUnit
from relay_client.calls.by_ticker import async_by_ticker, by_ticker
from relay_client.common.arguments import checked_ticker, seconds
from relay_client.common.flow import Flow, run, run_async
from relay_client.common.times import SpanLike, TimeLike, parse_range, parse_time_ns
from relay_client.connection.context import ClientContext
from relay_client.live.async_subscription import AsyncSubscription
from relay_client.live.options import SubscriptionPlan, TopicsLike, books_plan
from relay_client.live.subscription import Subscription
from relay_client.stored.books.fetching import BookFetch, read_or_fetch_book, read_or_fetch_book_updates
from relay_client.stored.books.flows import checked_depth
from relay_client.stored.books.results import BookSamples, BookUpdates, QuoteSamples
from relay_client.stored.books.samples import (
    Amounts,
    BookBatches,
    SampleClock,
    SampleTimes,
    Sampling,
    read_book_batches,
    read_book_samples,
    sample_times,
)
from relay_client.stored.least_grade import with_least_grade
from relay_client.stored.lives import with_lifetime_warnings
from relay_client.stored.quotes.clocks import QuoteClock, records_with_quote_clock
from relay_client.stored.quotes.samples import read_quote_samples
from relay_client.stored.requests import OnProgress
from relay_client.stored.stored_records import StoredRecords
from relay_client.stored.tick_flows import read_records
from relay_client.stored.units import read_unit
from relay_client.ticker_lists import ByTicker, Tickers, accept_multiple_tickers, expand_topics
from relay_client.values.book import Book, BookUnavailableError
from relay_client.values.feed_events import BookUnavailable

__all__ = ["AsyncBookCalls", "BookCalls"]

_NO_ANSWER_REASON = "no ingestor has answered"


class BookCalls:
    """The part of :class:`~relay_client.Client` for order books and quotes."""

    _context: ClientContext

    def _check_tickers(self, plan: SubscriptionPlan, timeout: float | None) -> dict[str, PeerError]:
        raise NotImplementedError

    def books(
        self, tickers: TopicsLike, *, depth: int | None = None, conflate: bool = True, timeout: float | None = None
    ) -> Subscription[Book]:
        """Subscribe to live order books.

        Iterating yields each :class:`Book` after it has changed. No book is yielded while it may differ from the
        exchange's; a :class:`BookUnavailable` event gives the reason.

        Args:
            depth: levels of each side; all by default, which costs more.
            conflate: a slow reader gets only the newest book of each ticker. Otherwise it gets every one.
            timeout: seconds for the check that the tickers are known.
        """
        plan = books_plan(
            run(expand_topics(self._context, tickers, timeout_s=timeout), timeout),
            depth=checked_depth(depth),
            conflate=conflate,
            settings=self._context.settings,
        )
        return Subscription(self._context.session, plan, self._check_tickers, self._check_tickers(plan, timeout))

    def book(
        self,
        ticker: str,
        *,
        at: TimeLike | None = None,
        depth: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
    ) -> Book:
        """Return the live book, or the stored one at an exchange time.

        Args:
            at, unit: a time as in :meth:`history`. The book includes the updates of that very time.
            depth: levels of each side; all by default.
            timeout: seconds to wait for a live book, or for the whole read of a stored one.
            fetch, on_progress: if the book of that time is not stored, fetch its minute from the exchange's archive.

        Raises:
            BookUnavailableError: no book is known for that time. It names the missing range, or why none is live.
        """
        if at is not None:
            at_ns = parse_time_ns(at, unit=unit, what="at")
            fetching = BookFetch(fetch, on_progress)
            return run(
                read_or_fetch_book(self._context, ticker, at_ns, checked_depth(depth), fetching, timeout_s=timeout),
                timeout,
            )
        _check_not_fetched(fetch=fetch)
        timeout_s = _timeout_seconds(self._context, timeout)
        with self.books(checked_ticker(ticker), depth=depth, timeout=timeout) as books:
            if (book := books.next(timeout=timeout_s)) is not None:
                return book
            reasons = [event.reason for event in books.events() if isinstance(event, BookUnavailable)]
        raise _no_live_book_error(ticker, timeout_s, reasons[-1] if reasons else _NO_ANSWER_REASON)

    @overload
    def book_samples(
        self,
        ticker: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        depth: int = 10,
        timeout: float | None = None,
        at: SampleTimes | None = None,
        amounts: Amounts = "market",
        cost_amount: int | float | str | Decimal | None = None,
        cost_value: int | float | str | Decimal | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        beyond_range: bool = False,
        clock: SampleClock = "exchange",
        grade: str = "received",
    ) -> BookSamples: ...
    @overload
    def book_samples(
        self,
        ticker: list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        depth: int = 10,
        timeout: float | None = None,
        at: SampleTimes | None = None,
        amounts: Amounts = "market",
        cost_amount: int | float | str | Decimal | None = None,
        cost_value: int | float | str | Decimal | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        beyond_range: bool = False,
        clock: SampleClock = "exchange",
        grade: str = "received",
    ) -> ByTicker[BookSamples]: ...
    def book_samples(
        self,
        ticker: str | list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        depth: int = 10,
        timeout: float | None = None,
        at: SampleTimes | None = None,
        amounts: Amounts = "market",
        cost_amount: int | float | str | Decimal | None = None,
        cost_value: int | float | str | Decimal | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        beyond_range: bool = False,
        clock: SampleClock = "exchange",
        grade: str = "received",
    ) -> BookSamples | ByTicker[BookSamples]:
        """Return the stored book's best levels and mid price at regular times, or at given ones.

        Args:
            ticker: one; or a list or a pattern, whose books are all sampled at the same times.
            start, end, last, unit: as in :meth:`history`.
            every: such as ``100ms``, ``1s`` or ``1m``. The times are its multiples.
            at: exchange times instead of a range, in any order, which the result keeps.
            amounts: with ``base``, the frame's amounts and ``cost_amount`` are in the base asset.
            cost_amount, cost_value: add to the frame ``buy_price`` and ``sell_price``, the mean prices of a market
                order as in :meth:`Book.cost`. It takes every known level, whatever ``depth`` is.
            fetch, on_progress: first fetch what is missing, as :meth:`fetch_records` does. With ``at``, that is the
                time from each day's first sample to its last.
            beyond_range: also return received levels outside the price range ``complete_from`` to ``complete_to``.
                Outside that range some levels may be missing, so ``is_valid``, ``mid`` and costs do not use it.
            clock: with ``receipt``, all times are the host's, and a sample has what had arrived by then. Rows that
                were not received live count as missing.
            grade: as in :meth:`ticks`. A range below it is missing if it holds a sample, which keeps its values.
        """
        sampling = Sampling.of(
            start=start,
            end=end,
            last=last,
            unit=unit,
            every=every,
            at=at,
            depth=depth,
            amounts=amounts,
            cost_amount=cost_amount,
            cost_value=cost_value,
            fetch=BookFetch(fetch, on_progress),
            beyond_range=beyond_range,
            clock=clock,
        )
        reading = read_book_samples(self._context, ticker, sampling, timeout_s=timeout)
        return run(with_least_grade(self._context, reading, grade), timeout)

    def book_batches(
        self,
        ticker: str | list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        depth: int = 10,
        timeout: float | None = None,
        at: SampleTimes | None = None,
        amounts: Amounts = "market",
        cost_amount: int | float | str | Decimal | None = None,
        cost_value: int | float | str | Decimal | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        beyond_range: bool = False,
        clock: SampleClock = "exchange",
    ) -> BookBatches:
        """Return the rows of :meth:`book_samples` as Arrow batches, in flat memory and without a limit.

        The arguments are the same, but the times of ``at`` must ascend, and there is no ``grade``.
        """
        sampling = Sampling.of(
            start=start,
            end=end,
            last=last,
            unit=unit,
            every=every,
            at=at,
            depth=depth,
            amounts=amounts,
            cost_amount=cost_amount,
            cost_value=cost_value,
            fetch=BookFetch(fetch, on_progress),
            beyond_range=beyond_range,
            clock=clock,
        )
        return run(read_book_batches(self._context, ticker, sampling, timeout_s=timeout), timeout)

    @by_ticker
    def book_updates(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        grade: str = "received",
    ) -> BookUpdates:
        """Return a range's first book and its updates.

        The result is held in memory; :meth:`replay` streams the same updates. ``fetch`` first fetches what is missing.
        ``grade`` is that of :meth:`ticks`.
        """
        span = _parse_time_range(start, end, last, unit)
        flow = _read_updates(
            self._context, ticker, BOOK.name, span, fetch=fetch, on_progress=on_progress, timeout_s=timeout
        )
        return run(with_least_grade(self._context, flow, grade), timeout)

    @by_ticker
    def quotes(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        timeout: float | None = None,
        clock: QuoteClock | None = None,
        grade: str = "received",
    ) -> StoredRecords[Quote]:
        """Return stored best bids and asks, each with ``exchange_time_ns`` and ``quote_clock``.

        Args:
            start, end, last, unit, limit, timeout, grade: as in :meth:`ticks`.
            clock: how quotes without an exchange time are dated. With ``exchange``, their ``time``, the range and
                ``missing`` use an estimated exchange time. ``stored`` keeps the time of receipt; so does the default,
                but with a :class:`ClockWarning`.
        """
        read = partial(read_records, start=start, end=end, last=last, limit=limit, unit=unit, timeout_s=timeout)
        reading = with_lifetime_warnings(self._context, read(self._context, ticker, QUOTE.name))
        reading = with_least_grade(self._context, reading, grade)
        return run(records_with_quote_clock(self._context, reading, clock, limit), timeout)

    @overload
    def quote_samples(
        self,
        ticker: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        at: SampleTimes | None = None,
        clock: SampleClock = "exchange",
        timeout: float | None = None,
        grade: str = "received",
    ) -> QuoteSamples: ...
    @overload
    def quote_samples(
        self,
        ticker: list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        at: SampleTimes | None = None,
        clock: SampleClock = "exchange",
        timeout: float | None = None,
        grade: str = "received",
    ) -> ByTicker[QuoteSamples]: ...
    def quote_samples(
        self,
        ticker: str | list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        at: SampleTimes | None = None,
        clock: SampleClock = "exchange",
        timeout: float | None = None,
        grade: str = "received",
    ) -> QuoteSamples | ByTicker[QuoteSamples]:
        """Return the stored best bid and ask, and their mid price, at regular times or at given ones.

        The arguments are those of :meth:`book_samples`, and give the same times. Missing time gives nulls.
        """
        times = sample_times(start=start, end=end, last=last, unit=unit, every=every, at=at)
        read = partial(read_quote_samples, clock=clock, timeout_s=timeout)
        reading = read(self._context, cast("str", ticker), QUOTE.name, *times)
        return run(with_least_grade(self._context, reading, grade), timeout)

    def amount_unit(self, ticker: str, *, timeout: float | None = None) -> AmountUnit | None:
        """Return the unit of the amounts in a market's trades, books and bars, such as 0.01 BTC.

        It is None for an imported contract whose size no market list states.
        """
        return run(read_unit(self._context, checked_ticker(ticker), timeout_s=timeout), timeout)


class AsyncBookCalls:
    """The part of :class:`~relay_client.AsyncClient` for order books and quotes."""

    _context: ClientContext

    async def _check_tickers(self, plan: SubscriptionPlan, timeout: float | None) -> dict[str, PeerError]:
        raise NotImplementedError

    def books(
        self, tickers: TopicsLike, *, depth: int | None = None, conflate: bool = True, timeout: float | None = None
    ) -> AsyncSubscription[Book]:
        """Subscribe to live order books; see :meth:`relay_client.Client.books`."""
        plan = books_plan(
            run(expand_topics(self._context, tickers, timeout_s=timeout), timeout),
            depth=checked_depth(depth),
            conflate=conflate,
            settings=self._context.settings,
        )
        return AsyncSubscription(self._context.session, plan, self._check_tickers, timeout=timeout)

    async def book(
        self,
        ticker: str,
        *,
        at: TimeLike | None = None,
        depth: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
    ) -> Book:
        """Return the live book, or the stored one at an exchange time; see :meth:`relay_client.Client.book`."""
        if at is not None:
            at_ns = parse_time_ns(at, unit=unit, what="at")
            fetching = BookFetch(fetch, on_progress)
            flow = read_or_fetch_book(self._context, ticker, at_ns, checked_depth(depth), fetching, timeout_s=timeout)
            return await run_async(flow, timeout)
        _check_not_fetched(fetch=fetch)
        timeout_s = _timeout_seconds(self._context, timeout)
        reason = _NO_ANSWER_REASON
        async with self.books(checked_ticker(ticker), depth=depth, timeout=timeout) as books:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    async for item in books.items():
                        if isinstance(item, Book):
                            return item
                        reason = item.reason if isinstance(item, BookUnavailable) else reason
        raise _no_live_book_error(ticker, timeout_s, reason)

    @overload
    async def book_samples(
        self,
        ticker: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        depth: int = 10,
        timeout: float | None = None,
        at: SampleTimes | None = None,
        amounts: Amounts = "market",
        cost_amount: int | float | str | Decimal | None = None,
        cost_value: int | float | str | Decimal | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        beyond_range: bool = False,
        clock: SampleClock = "exchange",
        grade: str = "received",
    ) -> BookSamples: ...
    @overload
    async def book_samples(
        self,
        ticker: list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        depth: int = 10,
        timeout: float | None = None,
        at: SampleTimes | None = None,
        amounts: Amounts = "market",
        cost_amount: int | float | str | Decimal | None = None,
        cost_value: int | float | str | Decimal | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        beyond_range: bool = False,
        clock: SampleClock = "exchange",
        grade: str = "received",
    ) -> ByTicker[BookSamples]: ...
    async def book_samples(
        self,
        ticker: str | list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        depth: int = 10,
        timeout: float | None = None,
        at: SampleTimes | None = None,
        amounts: Amounts = "market",
        cost_amount: int | float | str | Decimal | None = None,
        cost_value: int | float | str | Decimal | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        beyond_range: bool = False,
        clock: SampleClock = "exchange",
        grade: str = "received",
    ) -> BookSamples | ByTicker[BookSamples]:
        """Return the stored book's best levels at some times; see :meth:`relay_client.Client.book_samples`."""
        sampling = Sampling.of(
            start=start,
            end=end,
            last=last,
            unit=unit,
            every=every,
            at=at,
            depth=depth,
            amounts=amounts,
            cost_amount=cost_amount,
            cost_value=cost_value,
            fetch=BookFetch(fetch, on_progress),
            beyond_range=beyond_range,
            clock=clock,
        )
        reading = read_book_samples(self._context, ticker, sampling, timeout_s=timeout)
        return await run_async(with_least_grade(self._context, reading, grade), timeout)

    async def book_batches(
        self,
        ticker: str | list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        depth: int = 10,
        timeout: float | None = None,
        at: SampleTimes | None = None,
        amounts: Amounts = "market",
        cost_amount: int | float | str | Decimal | None = None,
        cost_value: int | float | str | Decimal | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        beyond_range: bool = False,
        clock: SampleClock = "exchange",
    ) -> BookBatches:
        """Return samples of books for ``async for``; see :meth:`relay_client.Client.book_batches`."""
        sampling = Sampling.of(
            start=start,
            end=end,
            last=last,
            unit=unit,
            every=every,
            at=at,
            depth=depth,
            amounts=amounts,
            cost_amount=cost_amount,
            cost_value=cost_value,
            fetch=BookFetch(fetch, on_progress),
            beyond_range=beyond_range,
            clock=clock,
        )
        return await run_async(read_book_batches(self._context, ticker, sampling, timeout_s=timeout), timeout)

    @async_by_ticker
    async def book_updates(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        grade: str = "received",
    ) -> BookUpdates:
        """Return a range's first book and its updates; see :meth:`relay_client.Client.book_updates`."""
        span = _parse_time_range(start, end, last, unit)
        flow = _read_updates(
            self._context, ticker, BOOK.name, span, fetch=fetch, on_progress=on_progress, timeout_s=timeout
        )
        return await run_async(with_least_grade(self._context, flow, grade), timeout)

    @async_by_ticker
    async def quotes(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        timeout: float | None = None,
        clock: QuoteClock | None = None,
        grade: str = "received",
    ) -> StoredRecords[Quote]:
        """Return stored best bids and asks; see :meth:`relay_client.Client.quotes`."""
        read = partial(read_records, start=start, end=end, last=last, limit=limit, unit=unit, timeout_s=timeout)
        reading = with_lifetime_warnings(self._context, read(self._context, ticker, QUOTE.name))
        reading = with_least_grade(self._context, reading, grade)
        return await run_async(records_with_quote_clock(self._context, reading, clock, limit), timeout)

    @overload
    async def quote_samples(
        self,
        ticker: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        at: SampleTimes | None = None,
        clock: SampleClock = "exchange",
        timeout: float | None = None,
        grade: str = "received",
    ) -> QuoteSamples: ...
    @overload
    async def quote_samples(
        self,
        ticker: list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        at: SampleTimes | None = None,
        clock: SampleClock = "exchange",
        timeout: float | None = None,
        grade: str = "received",
    ) -> ByTicker[QuoteSamples]: ...
    async def quote_samples(
        self,
        ticker: str | list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        at: SampleTimes | None = None,
        clock: SampleClock = "exchange",
        timeout: float | None = None,
        grade: str = "received",
    ) -> QuoteSamples | ByTicker[QuoteSamples]:
        """Return the stored best bid and ask at some times; see :meth:`relay_client.Client.quote_samples`."""
        times = sample_times(start=start, end=end, last=last, unit=unit, every=every, at=at)
        read = partial(read_quote_samples, clock=clock, timeout_s=timeout)
        reading = read(self._context, cast("str", ticker), QUOTE.name, *times)
        return await run_async(with_least_grade(self._context, reading, grade), timeout)

    async def amount_unit(self, ticker: str, *, timeout: float | None = None) -> AmountUnit | None:
        """Return the unit of a market's amounts; see :meth:`relay_client.Client.amount_unit`."""
        return await run_async(read_unit(self._context, checked_ticker(ticker), timeout_s=timeout), timeout)


def _parse_time_range(
    start: TimeLike | None, end: TimeLike | None, last: SpanLike | None, unit: TimeUnit | None
) -> Range:
    return Range(*parse_range(start=start, end=end, last=last, unit=unit, now_ns=time.time_ns()))


def _check_not_fetched(*, fetch: bool) -> None:
    if fetch:
        raise SettingsError("expected at with fetch, got none; a live book is not fetched")


def _timeout_seconds(context: ClientContext, timeout: float | None) -> float:
    return seconds("timeout", timeout, context.settings.request_timeout_seconds)


def _no_live_book_error(ticker: str, timeout_s: float, reason: str) -> BookUnavailableError:
    return BookUnavailableError(f"the book of {ticker} is unavailable after {timeout_s:g} s: {reason}")


@accept_multiple_tickers
def _read_updates(
    context: ClientContext,
    ticker: str,
    _kind: str,
    span: Range,
    *,
    fetch: bool,
    on_progress: OnProgress | None,
    timeout_s: float | None,
) -> Flow[BookUpdates]:
    return read_or_fetch_book_updates(context, ticker, span, BookFetch(fetch, on_progress), timeout_s=timeout_s)
