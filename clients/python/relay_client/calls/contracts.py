"""The clients' calls for perpetuals and futures."""

from __future__ import annotations

from functools import partial

from relay.protocol.kinds.derivative.value import DerivativeTicker
from relay.protocol.kinds.funding.value import Funding
from relay.protocol.kinds.liquidation.value import Liquidation
from relay.protocol.kinds.registry import DERIVATIVE, LIQUIDATION
from relay.protocol.times import TimeUnit
from relay_client.common.flow import run, run_async
from relay_client.common.times import SpanLike, TimeLike
from relay_client.connection.context import ClientContext
from relay_client.history.funding import read_funding
from relay_client.history.past_trades import span_of
from relay_client.history.stored_records import StoredRecords
from relay_client.history.tick_flows import read_records

__all__ = ["AsyncContractCalls", "ContractCalls"]


class ContractCalls:
    """The part of :class:`~relay_client.Client` for perpetuals and futures."""

    _context: ClientContext

    def funding(
        self,
        ticker: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        fetch: bool = True,
        timeout: float | None = None,
    ) -> StoredRecords[Funding]:
        """Return a perpetual's funding settlements. What is not stored is fetched first, unless ``fetch`` is false."""
        span = span_of(start, end, last, unit)
        return run(read_funding(self._context, ticker, span, limit=limit, fetch=fetch, timeout_s=timeout))

    def derivative_tickers(
        self,
        ticker: str,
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
        return run(read(self._context, ticker, DERIVATIVE.name))

    def liquidations(
        self,
        ticker: str,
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
        return run(read(self._context, ticker, LIQUIDATION.name))


class AsyncContractCalls:
    """The part of :class:`~relay_client.AsyncClient` for perpetuals and futures."""

    _context: ClientContext

    async def funding(
        self,
        ticker: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        limit: int | None = None,
        fetch: bool = True,
        timeout: float | None = None,
    ) -> StoredRecords[Funding]:
        """Return a perpetual's funding settlements. What is not stored is fetched first, unless ``fetch`` is false."""
        span = span_of(start, end, last, unit)
        return await run_async(read_funding(self._context, ticker, span, limit=limit, fetch=fetch, timeout_s=timeout))

    async def derivative_tickers(
        self,
        ticker: str,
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
        return await run_async(read(self._context, ticker, DERIVATIVE.name))

    async def liquidations(
        self,
        ticker: str,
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
        return await run_async(read(self._context, ticker, LIQUIDATION.name))
