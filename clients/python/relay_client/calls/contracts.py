"""The clients' calls for perpetuals and futures."""

from __future__ import annotations

from functools import partial

from relay.model.kinds.candles.value import PriceCandle
from relay.model.kinds.derivative.value import DerivativeTicker
from relay.model.kinds.funding.value import Funding
from relay.model.kinds.liquidation.value import Liquidation
from relay.model.kinds.openinterest.value import OpenInterest
from relay.model.kinds.registry import DERIVATIVE, FUNDING, INDEX, LIQUIDATION, MARK, OPEN_INTEREST
from relay.model.times import TimeUnit
from relay_client.calls.by_ticker import async_by_ticker, by_ticker
from relay_client.common.flow import run, run_async
from relay_client.common.times import SpanLike, TimeLike
from relay_client.connection.context import ClientContext
from relay_client.stored.fetching import resolve_time_range
from relay_client.stored.lives import records_in_life, with_lifetime_warnings
from relay_client.stored.price_candles import read_price_candles
from relay_client.stored.stored_records import StoredRecords
from relay_client.stored.tick_flows import read_records
from relay_client.ticker_lists import Tickers

__all__ = ["AsyncContractCalls", "ContractCalls"]


class ContractCalls:
    """The part of :class:`~relay_client.Client` for perpetuals and futures."""

    _context: ClientContext

    @by_ticker
    def funding(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        fetch: bool = True,
        timeout: float | None = None,
        after_end: bool = False,
    ) -> StoredRecords[Funding]:
        """Return a perpetual's funding settlements. What is not stored is fetched first, unless ``fetch`` is false.

        Those that an exchange publishes after the market's stated end are returned only with ``after_end``.
        """
        read = partial(records_in_life, limit=limit, fetch=fetch, after_end=after_end, timeout_s=timeout)
        return run(read(self._context, ticker, FUNDING.name, resolve_time_range(start, end, last, unit)), timeout)

    @by_ticker
    def open_interest(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        fetch: bool = True,
        timeout: float | None = None,
    ) -> StoredRecords[OpenInterest]:
        """Return a contract's open interest every five minutes. What is not stored is fetched, as by ``funding``."""
        read = partial(records_in_life, limit=limit, fetch=fetch, timeout_s=timeout)
        return run(read(self._context, ticker, OPEN_INTEREST.name, resolve_time_range(start, end, last, unit)), timeout)

    @by_ticker
    def mark_candles(
        self,
        ticker: Tickers,
        *,
        period: str | int = "1m",
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        fetch: bool = True,
        timeout: float | None = None,
    ) -> StoredRecords[PriceCandle]:
        """Return whole candles of a contract's mark price. Minutes that are not stored are fetched first."""
        read = partial(read_price_candles, period=period, limit=limit, fetch=fetch, timeout_s=timeout)
        return run(read(self._context, ticker, MARK.name, resolve_time_range(start, end, last, unit)), timeout)

    @by_ticker
    def index_candles(
        self,
        ticker: Tickers,
        *,
        period: str | int = "1m",
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        fetch: bool = True,
        timeout: float | None = None,
    ) -> StoredRecords[PriceCandle]:
        """Return whole candles of a contract's index price. Minutes that are not stored are fetched first."""
        read = partial(read_price_candles, period=period, limit=limit, fetch=fetch, timeout_s=timeout)
        return run(read(self._context, ticker, INDEX.name, resolve_time_range(start, end, last, unit)), timeout)

    @by_ticker
    def derivative_tickers(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        timeout: float | None = None,
    ) -> StoredRecords[DerivativeTicker]:
        """Return stored mark prices, funding and open interest; the arguments are those of :meth:`ticks`."""
        read = partial(read_records, start=start, end=end, last=last, limit=limit, unit=unit, timeout_s=timeout)
        return run(with_lifetime_warnings(self._context, read(self._context, ticker, DERIVATIVE.name)), timeout)

    @by_ticker
    def liquidations(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        timeout: float | None = None,
    ) -> StoredRecords[Liquidation]:
        """Return stored liquidations; the arguments are those of :meth:`ticks`."""
        read = partial(read_records, start=start, end=end, last=last, limit=limit, unit=unit, timeout_s=timeout)
        return run(with_lifetime_warnings(self._context, read(self._context, ticker, LIQUIDATION.name)), timeout)


class AsyncContractCalls:
    """The part of :class:`~relay_client.AsyncClient` for perpetuals and futures."""

    _context: ClientContext

    @async_by_ticker
    async def funding(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        fetch: bool = True,
        timeout: float | None = None,
        after_end: bool = False,
    ) -> StoredRecords[Funding]:
        """Return a perpetual's funding settlements. What is not stored is fetched first, unless ``fetch`` is false.

        Those that an exchange publishes after the market's stated end are returned only with ``after_end``.
        """
        read = partial(records_in_life, limit=limit, fetch=fetch, after_end=after_end, timeout_s=timeout)
        return await run_async(
            read(self._context, ticker, FUNDING.name, resolve_time_range(start, end, last, unit)), timeout
        )

    @async_by_ticker
    async def open_interest(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        fetch: bool = True,
        timeout: float | None = None,
    ) -> StoredRecords[OpenInterest]:
        """Return a contract's open interest every five minutes. What is not stored is fetched, as by ``funding``."""
        read = partial(records_in_life, limit=limit, fetch=fetch, timeout_s=timeout)
        return await run_async(
            read(self._context, ticker, OPEN_INTEREST.name, resolve_time_range(start, end, last, unit)), timeout
        )

    @async_by_ticker
    async def mark_candles(
        self,
        ticker: Tickers,
        *,
        period: str | int = "1m",
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        fetch: bool = True,
        timeout: float | None = None,
    ) -> StoredRecords[PriceCandle]:
        """Return whole candles of a contract's mark price. Minutes that are not stored are fetched first."""
        read = partial(read_price_candles, period=period, limit=limit, fetch=fetch, timeout_s=timeout)
        return await run_async(
            read(self._context, ticker, MARK.name, resolve_time_range(start, end, last, unit)), timeout
        )

    @async_by_ticker
    async def index_candles(
        self,
        ticker: Tickers,
        *,
        period: str | int = "1m",
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        fetch: bool = True,
        timeout: float | None = None,
    ) -> StoredRecords[PriceCandle]:
        """Return whole candles of a contract's index price. Minutes that are not stored are fetched first."""
        read = partial(read_price_candles, period=period, limit=limit, fetch=fetch, timeout_s=timeout)
        return await run_async(
            read(self._context, ticker, INDEX.name, resolve_time_range(start, end, last, unit)), timeout
        )

    @async_by_ticker
    async def derivative_tickers(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        timeout: float | None = None,
    ) -> StoredRecords[DerivativeTicker]:
        """Return stored mark prices, funding and open interest; the arguments are those of :meth:`ticks`."""
        read = partial(read_records, start=start, end=end, last=last, limit=limit, unit=unit, timeout_s=timeout)
        return await run_async(
            with_lifetime_warnings(self._context, read(self._context, ticker, DERIVATIVE.name)), timeout
        )

    @async_by_ticker
    async def liquidations(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        timeout: float | None = None,
    ) -> StoredRecords[Liquidation]:
        """Return stored liquidations; the arguments are those of :meth:`ticks`."""
        read = partial(read_records, start=start, end=end, last=last, limit=limit, unit=unit, timeout_s=timeout)
        return await run_async(
            with_lifetime_warnings(self._context, read(self._context, ticker, LIQUIDATION.name)), timeout
        )
