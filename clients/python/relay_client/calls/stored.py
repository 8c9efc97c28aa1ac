"""The clients' calls for what live feeds have recorded."""

from __future__ import annotations

from decimal import Decimal
from functools import partial
from typing import Any, Literal, cast, overload

from relay.errors import SettingsError
from relay.model.times import TimeUnit
from relay.protocol.topics import MarketTopic
from relay_client.calls.by_ticker import async_by_ticker, by_ticker
from relay_client.common.flow import run, run_async
from relay_client.common.times import SpanLike, TimeLike
from relay_client.connection.context import ClientContext
from relay_client.live.async_tick_player import AsyncTickPlayer
from relay_client.live.options import NumberKind, TopicsLike
from relay_client.live.tick_player import TickPlayer, open_player, parse_stored_topic, parse_stored_topics
from relay_client.stored.fetching import fetched_ticks, resolve_time_range
from relay_client.stored.least_grade import with_least_grade
from relay_client.stored.lives import (
    batches_within_lifetime,
    completeness_within_lifetime,
    records_in_life,
    with_lifetime_warnings,
)
from relay_client.stored.quotes.clocks import QuoteClock, batches_with_quote_clock, records_with_quote_clock
from relay_client.stored.quotes.quoted_ticks import Markouts, checked_join, join_quotes_to_batches, join_quotes_to_ticks
from relay_client.stored.replay.reads import ReplayClock, ReplayReads
from relay_client.stored.requests import OnProgress
from relay_client.stored.sized_bars import TradeBars, read_trade_bars
from relay_client.stored.stored_batches import StoredBatches, read_batches
from relay_client.stored.stored_records import StoredRecords
from relay_client.stored.stored_ticks import StoredTicks
from relay_client.stored.tick_flows import read_completeness, read_filled_gaps
from relay_client.ticker_lists import ByTicker, Tickers, expand_topics
from relay_client.values.completeness import Completeness, KnownGap

__all__ = ["AsyncStoredCalls", "StoredCalls"]


class StoredCalls:
    """The part of :class:`~relay_client.Client` that reads and replays recorded data."""

    _context: ClientContext

    @overload
    def ticks(
        self,
        ticker: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        limit: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        with_quote: bool = False,
        markouts: Markouts = (),
        mid_of: str | None = None,
        grade: str = "received",
    ) -> StoredTicks: ...
    @overload
    def ticks(
        self,
        ticker: list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        limit: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        with_quote: bool = False,
        markouts: Markouts = (),
        mid_of: str | None = None,
        grade: str = "received",
    ) -> ByTicker[StoredTicks]: ...
    def ticks(
        self,
        ticker: str | list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        limit: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        with_quote: bool = False,
        markouts: Markouts = (),
        mid_of: str | None = None,
        grade: str = "received",
    ) -> StoredTicks | ByTicker[StoredTicks]:
        """Return stored ticks of a span by exchange time, and how complete they are.

        Ticks are stored a few seconds after they happened, while the ticker is subscribed or in a recording.

        Args:
            ticker, start, end, last, unit, limit: as in :meth:`history`.
            timeout: seconds for the whole call. By default the read has no limit, and an unreachable relay is
                reported after ``request_timeout_seconds``.
            fetch, on_progress: first ask the exchange for what is missing, as :meth:`fetch_ticks` does.
            with_quote: add the columns ``bid_price``, ``bid_amount``, ``ask_price``, ``ask_amount`` and
                ``quote_clock``. They come from the quote strictly before each trade, or else from the book's best
                levels, and are null where neither quotes nor book are complete.
            markouts: spans such as ``["1s", "1m"]``; add the mid price so long after each trade, as ``mid_1s``.
            mid_of: another ticker, whose mid price is used for the markouts. The quote is still from the trade's
                market.
            grade: ``checked`` or ``proved`` also reports stored time with a lower grade as missing, and ``warning``
                names it. Its rows are still returned, and it is not fetched.
        """
        join = checked_join(with_quote=with_quote, markouts=markouts, mid_of=mid_of)
        read = partial(fetched_ticks, limit=limit, fetch=fetch, on_progress=on_progress, timeout_s=timeout)
        reading = with_lifetime_warnings(
            self._context, read(self._context, cast("str", ticker), resolve_time_range(start, end, last, unit))
        )
        reading = with_least_grade(self._context, reading, grade)
        return run(join_quotes_to_ticks(self._context, reading, join, timeout_s=timeout), timeout)

    @by_ticker
    def records(
        self,
        ticker: Tickers,
        *,
        kind: str,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        limit: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        fetch: bool = False,
        after_end: bool = False,
        grade: str = "received",
    ) -> StoredRecords[Any]:
        """Return the stored records of a data kind, such as "tick".

        The other arguments are those of :meth:`ticks`, and ``after_end`` is that of :meth:`funding`.
        """
        read = partial(records_in_life, limit=limit, fetch=fetch, after_end=after_end, timeout_s=timeout)
        reading = read(self._context, ticker, kind, resolve_time_range(start, end, last, unit))
        reading = with_least_grade(self._context, reading, grade)
        return run(records_with_quote_clock(self._context, reading, None, limit), timeout)

    def batches(
        self,
        topic: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        with_quote: bool = False,
        markouts: Markouts = (),
        mid_of: str | None = None,
        clock: QuoteClock | None = None,
        after_end: bool = False,
        grade: str = "received",
    ) -> StoredBatches:
        """Return a stored range of any size as an iterable of Arrow batches, in constant memory. Nothing is fetched.

        Args:
            topic: ``TICKER`` for its ticks, ``TICKER|KIND`` or ``TICKER|ohlc:1m``.
            start, end, last, unit, timeout, with_quote, markouts, mid_of: as in :meth:`ticks`.
            clock: as in :meth:`quotes`.
            grade: as in :meth:`ticks`; not for bars.
            after_end: as in :meth:`history` and :meth:`funding`.
        """
        join = checked_join(with_quote=with_quote, markouts=markouts, mid_of=mid_of)
        read = partial(read_batches, start=start, end=end, last=last, unit=unit, timeout_s=timeout)
        wanted = _parse_single_topic(topic)
        reading = batches_within_lifetime(self._context, wanted, read(self._context, wanted), after_end=after_end)
        reading = with_least_grade(self._context, reading, grade)
        reading = batches_with_quote_clock(self._context, reading, clock)
        return run(join_quotes_to_batches(self._context, reading, join, timeout_s=timeout), timeout)

    @by_ticker
    def trade_bars(
        self,
        ticker: Tickers,
        *,
        by: Literal["count", "amount", "value"],
        size: int | float | str | Decimal,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
    ) -> TradeBars:
        """Return bars that each close with the stored trade that reaches a count, an amount or a value.

        Missing time ends a bar early, which its column ``closed_by`` shows, and the next bar starts after it.

        Args:
            by: ``count`` of trades, their ``amount``, or their ``value`` in the quote asset.
            size: the count, amount or value at which a bar closes.
            start, end, last, unit, timeout: as in :meth:`ticks`.
        """
        span = resolve_time_range(start, end, last, unit)
        return run(read_trade_bars(self._context, ticker, span, by=by, size=size, timeout_s=timeout), timeout)

    @by_ticker
    def completeness(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        kind: str = "tick",
        grade: str = "received",
    ) -> Completeness:
        """Return how complete a range's stored ticks are, without reading them: missing ids, gaps and covered time.

        The arguments are those of :meth:`records`.

        Raises:
            SettingsError: an argument is wrong.
            PeerError: UNKNOWN_SYMBOL, UNKNOWN_EXCHANGE; the ticker is neither stored nor listed.
            RetryableError: the gateway or the tables are unavailable.
        """
        read = partial(read_completeness, start=start, end=end, last=last, unit=unit, timeout_s=timeout)
        reading = completeness_within_lifetime(self._context, kind, read(self._context, ticker, kind))
        return run(with_least_grade(self._context, reading, grade), timeout)

    @by_ticker
    def filled_gaps(self, ticker: Tickers, *, timeout: float | None = None) -> list[KnownGap]:
        """Return the gaps in a ticker's live feed whose trades were fetched afterwards."""
        return run(read_filled_gaps(self._context, ticker, timeout_s=timeout), timeout)

    def replay(
        self,
        topics: TopicsLike,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        speed: float | None = None,
        numbers: NumberKind = "decimal",
        timeout: float | None = None,
        fetch: bool = False,
        unit: TimeUnit | None = None,
        clock: ReplayClock = "exchange",
        latency: SpanLike | None = None,
        books: bool = False,
        depth: int | None = None,
        after_end: bool = False,
        grade: str = "received",
    ) -> TickPlayer:
        """Replay stored data of any kind like :meth:`subscribe`, so that a live strategy runs unchanged on past data.

        Only stored rows are played. Missing bars are fetched first, as in :meth:`history`. Each range
        that stays missing is a ``Gap`` event. A bar that closes after ``end`` is not played.

        Args:
            topics: one or more of ``TICKER``, ``TICKER|tick``, ``TICKER|ohlc:SECONDS``; merged by the time at which
                each item was known (a bar at its end).
            start, end, last, unit: exchange times as in :meth:`history`, whatever the clock; ``end`` defaults to now.
            speed: seconds of market time per second; unlimited by default.
            numbers: ``decimal``, or ``scaled`` integers with their decimals.
            timeout: seconds for each read.
            fetch: first ask the exchanges for the ticks and books that are missing.
            clock: ``receipt`` plays all topics in the order in which the ingestor received them.
            latency: with ``clock="receipt"``, the delay after the exchange time, such as ``50ms``, to assume for rows
                without a time of receipt (fetched rows, bars and some imports). If it is omitted, such rows are
                refused.
            books, depth: ``TICKER|book`` yields each :class:`Book` as :meth:`books` does, instead of its updates.
            grade: as in :meth:`ticks`; not for bars. Time below it is a ``Gap`` with the cause BELOW_GRADE.
            after_end: as in :meth:`history` and :meth:`funding`.
        """
        wanted = parse_stored_topics(
            run(expand_topics(self._context, topics, is_stored=not fetch, timeout_s=timeout), timeout)
        )
        topics = [str(topic) for topic in wanted]
        reads = ReplayReads(
            self._context,
            wanted,
            start=start,
            end=end,
            last=last,
            numbers=numbers,
            timeout_s=timeout,
            fetch=fetch,
            unit=unit,
            clock=clock,
            latency=latency,
            books=books,
            depth=depth,
            after_end=after_end,
            grade=grade,
        )
        return open_player(
            topics,
            ticks=lambda feed: run(reads.records(feed), timeout),
            bars=lambda ticker, period: run(reads.bars(ticker, period), timeout),
            speed=speed,
            is_scaled=numbers == "scaled",
        )


class AsyncStoredCalls:
    """The methods of :class:`~relay_client.AsyncClient` that read and replay recorded data."""

    _context: ClientContext

    @overload
    async def ticks(
        self,
        ticker: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        limit: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        with_quote: bool = False,
        markouts: Markouts = (),
        mid_of: str | None = None,
        grade: str = "received",
    ) -> StoredTicks: ...
    @overload
    async def ticks(
        self,
        ticker: list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        limit: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        with_quote: bool = False,
        markouts: Markouts = (),
        mid_of: str | None = None,
        grade: str = "received",
    ) -> ByTicker[StoredTicks]: ...
    async def ticks(
        self,
        ticker: str | list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        limit: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        fetch: bool = False,
        on_progress: OnProgress | None = None,
        with_quote: bool = False,
        markouts: Markouts = (),
        mid_of: str | None = None,
        grade: str = "received",
    ) -> StoredTicks | ByTicker[StoredTicks]:
        """Return stored ticks; see :meth:`relay_client.Client.ticks`."""
        join = checked_join(with_quote=with_quote, markouts=markouts, mid_of=mid_of)
        read = partial(fetched_ticks, limit=limit, fetch=fetch, on_progress=on_progress, timeout_s=timeout)
        reading = with_lifetime_warnings(
            self._context, read(self._context, cast("str", ticker), resolve_time_range(start, end, last, unit))
        )
        reading = with_least_grade(self._context, reading, grade)
        return await run_async(join_quotes_to_ticks(self._context, reading, join, timeout_s=timeout), timeout)

    @async_by_ticker
    async def records(
        self,
        ticker: Tickers,
        *,
        kind: str,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        limit: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        fetch: bool = False,
        after_end: bool = False,
        grade: str = "received",
    ) -> StoredRecords[Any]:
        """Return stored records; see :meth:`relay_client.Client.records`."""
        read = partial(records_in_life, limit=limit, fetch=fetch, after_end=after_end, timeout_s=timeout)
        reading = read(self._context, ticker, kind, resolve_time_range(start, end, last, unit))
        reading = with_least_grade(self._context, reading, grade)
        return await run_async(records_with_quote_clock(self._context, reading, None, limit), timeout)

    async def batches(
        self,
        topic: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        with_quote: bool = False,
        markouts: Markouts = (),
        mid_of: str | None = None,
        clock: QuoteClock | None = None,
        after_end: bool = False,
        grade: str = "received",
    ) -> StoredBatches:
        """Return a stored range for ``async for``; see :meth:`relay_client.Client.batches`."""
        join = checked_join(with_quote=with_quote, markouts=markouts, mid_of=mid_of)
        read = partial(read_batches, start=start, end=end, last=last, unit=unit, timeout_s=timeout)
        wanted = _parse_single_topic(topic)
        reading = batches_within_lifetime(self._context, wanted, read(self._context, wanted), after_end=after_end)
        reading = with_least_grade(self._context, reading, grade)
        reading = batches_with_quote_clock(self._context, reading, clock)
        return await run_async(join_quotes_to_batches(self._context, reading, join, timeout_s=timeout), timeout)

    @async_by_ticker
    async def trade_bars(
        self,
        ticker: Tickers,
        *,
        by: Literal["count", "amount", "value"],
        size: int | float | str | Decimal,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
    ) -> TradeBars:
        """Return bars by count, amount or value; see :meth:`relay_client.Client.trade_bars`."""
        span = resolve_time_range(start, end, last, unit)
        return await run_async(
            read_trade_bars(self._context, ticker, span, by=by, size=size, timeout_s=timeout), timeout
        )

    @async_by_ticker
    async def completeness(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        kind: str = "tick",
        grade: str = "received",
    ) -> Completeness:
        """Return how complete stored ticks are; see :meth:`relay_client.Client.completeness`."""
        read = partial(read_completeness, start=start, end=end, last=last, unit=unit, timeout_s=timeout)
        reading = completeness_within_lifetime(self._context, kind, read(self._context, ticker, kind))
        return await run_async(with_least_grade(self._context, reading, grade), timeout)

    @async_by_ticker
    async def filled_gaps(self, ticker: Tickers, *, timeout: float | None = None) -> list[KnownGap]:
        """Return the gaps that were filled; see :meth:`relay_client.Client.filled_gaps`."""
        return await run_async(read_filled_gaps(self._context, ticker, timeout_s=timeout), timeout)

    def replay(
        self,
        topics: TopicsLike,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        speed: float | None = None,
        numbers: NumberKind = "decimal",
        timeout: float | None = None,
        fetch: bool = False,
        unit: TimeUnit | None = None,
        clock: ReplayClock = "exchange",
        latency: SpanLike | None = None,
        books: bool = False,
        depth: int | None = None,
        after_end: bool = False,
        grade: str = "received",
    ) -> AsyncTickPlayer:
        """Play stored data as :meth:`subscribe` would give them; see :meth:`relay_client.Client.replay`.

        ::

            async for tick in client.replay("BTC/USDT.BINANCE", start="2026-01-01T00:00Z", end="2026-01-02T00:00Z"):
                await strategy(tick)

        It starts reading, and raises read errors, when it is first iterated, awaited or entered (``async with``).
        """
        wanted = parse_stored_topics(
            run(expand_topics(self._context, topics, is_stored=not fetch, timeout_s=timeout), timeout)
        )
        topics = [str(topic) for topic in wanted]
        reads = ReplayReads(
            self._context,
            wanted,
            start=start,
            end=end,
            last=last,
            numbers=numbers,
            timeout_s=timeout,
            fetch=fetch,
            unit=unit,
            clock=clock,
            latency=latency,
            books=books,
            depth=depth,
            after_end=after_end,
            grade=grade,
        )
        return AsyncTickPlayer(
            topics,
            ticks=lambda feed: run_async(reads.records(feed), timeout),
            bars=lambda ticker, period: run_async(reads.bars(ticker, period), timeout),
            speed=speed,
            is_scaled=numbers == "scaled",
        )


def _parse_single_topic(topic: str) -> MarketTopic:
    if not isinstance(topic, str):
        raise SettingsError(f"expected one topic as text, got {type(topic).__name__}; replay() merges several")
    return parse_stored_topic(topic)
