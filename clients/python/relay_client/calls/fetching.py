"""The clients' calls that fetch past rows without reading them."""

from __future__ import annotations

from typing import Any

from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.model.times import TimeUnit
from relay_client.calls.by_ticker import async_by_ticker, by_ticker
from relay_client.common.arguments import checked_kind, flag
from relay_client.common.flow import Flow, run, run_async
from relay_client.common.times import SpanLike, TimeLike
from relay_client.connection.context import ClientContext
from relay_client.stored.fetching import RecordFetch, TickFetch, estimate_fetch_cost, fetch_rows, resolve_time_range
from relay_client.stored.requests import OnProgress
from relay_client.ticker_lists import Tickers, accept_multiple_tickers

__all__ = ["AsyncFetchCalls", "FetchCalls"]


class FetchCalls:
    """The part of :class:`~relay_client.Client` that fetches past rows."""

    _context: ClientContext

    @by_ticker
    def fetch_ticks(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        dry_run: bool = False,
        timeout: float | None = None,
        on_progress: OnProgress | None = None,
    ) -> TickFetch:
        """Store the trades that a range lacks, without reading them. The range is given as for :meth:`history`.

        A list, a pattern or an asset gives a mapping by ticker, as in :meth:`ticks`.

        Args:
            dry_run: only ask the exchange how many there are.
            timeout: seconds for the whole call. By default it grows with the number of trades.

        Raises:
            PeerError: TOO_MANY_ROWS; REQUEST_CONFLICT if stored trades have another kind of id; NOT_IMPLEMENTED if
                the exchange serves no past trades.
            RetryableError: a service is unavailable, or the timeout expired. What was fetched is not fetched again.
        """
        span = resolve_time_range(start, end, last, unit)
        flow = _fetch_ticks(self._context, ticker, span, dry_run=dry_run, timeout_s=timeout, on_progress=on_progress)
        return run(flow, timeout)

    @by_ticker
    def fetch_records(
        self,
        ticker: Tickers,
        *,
        kind: str,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        dry_run: bool = False,
        timeout: float | None = None,
        on_progress: OnProgress | None = None,
    ) -> RecordFetch:
        """Store the records of a data kind, such as "funding", that a range lacks. Otherwise like ``fetch_ticks``."""
        span = resolve_time_range(start, end, last, unit)
        flow = _fetch(self._context, ticker, kind, span, dry_run=dry_run, timeout_s=timeout, on_progress=on_progress)
        return run(flow, timeout)


class AsyncFetchCalls:
    """The methods of :class:`~relay_client.AsyncClient` that fetch past rows."""

    _context: ClientContext

    @async_by_ticker
    async def fetch_ticks(
        self,
        ticker: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        dry_run: bool = False,
        timeout: float | None = None,
        on_progress: OnProgress | None = None,
    ) -> TickFetch:
        """Store the trades that a range lacks; see :meth:`relay_client.Client.fetch_ticks`."""
        span = resolve_time_range(start, end, last, unit)
        flow = _fetch_ticks(self._context, ticker, span, dry_run=dry_run, timeout_s=timeout, on_progress=on_progress)
        return await run_async(flow, timeout)

    @async_by_ticker
    async def fetch_records(
        self,
        ticker: Tickers,
        *,
        kind: str,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        dry_run: bool = False,
        timeout: float | None = None,
        on_progress: OnProgress | None = None,
    ) -> RecordFetch:
        """Store the records of a data kind, such as "funding", that a range lacks. Otherwise like ``fetch_ticks``."""
        span = resolve_time_range(start, end, last, unit)
        flow = _fetch(self._context, ticker, kind, span, dry_run=dry_run, timeout_s=timeout, on_progress=on_progress)
        return await run_async(flow, timeout)


@accept_multiple_tickers
def _fetch(
    context: ClientContext,
    ticker: str,
    kind: str,
    span: Range,
    *,
    dry_run: bool,
    timeout_s: float | None,
    on_progress: OnProgress | None,
) -> Flow[RecordFetch]:
    if flag("dry_run", dry_run):
        return estimate_fetch_cost(context, ticker, checked_kind(kind), span, timeout_s=timeout_s)
    return fetch_rows(context, ticker, checked_kind(kind), span, timeout_s=timeout_s, on_progress=on_progress)


@accept_multiple_tickers
def _fetch_ticks(context: ClientContext, ticker: str, /, span: Range, **options: Any) -> Flow[TickFetch]:
    done = yield from _fetch(context, ticker, TICK.name, span, **options)
    return TickFetch(done.ticker, done.ranges, done.rows, done.cost, done.warning)
