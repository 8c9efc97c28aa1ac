"""The clients' calls for historical bars."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import overload

from relay.model.times import TimeUnit
from relay_client.common.arguments import items
from relay_client.common.flow import run, run_async
from relay_client.common.times import PeriodLike, SpanLike, TimeLike
from relay_client.connection.context import ClientContext
from relay_client.stored.flows import (
    OnProgress,
    histories,
    history_query,
    request_status,
    submit,
    wait_for_requests,
)
from relay_client.stored.outcome import Outcome, Request, id_of
from relay_client.stored.result import Histories, History

__all__ = ["AsyncBarCalls", "BarCalls"]


class BarCalls:
    """The part of :class:`~relay_client.Client` that requests bars."""

    _context: ClientContext

    @overload
    def history(
        self,
        ticker: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        period: PeriodLike = "1m",
        limit: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        on_progress: OnProgress | None = None,
        refresh: bool = False,
        fetch: bool = True,
        last_bars: int | None = None,
        running: bool = False,
        after_end: bool = False,
    ) -> History: ...
    @overload
    def history(
        self,
        ticker: list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        period: PeriodLike = "1m",
        limit: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        on_progress: OnProgress | None = None,
        refresh: bool = False,
        fetch: bool = True,
        last_bars: int | None = None,
        running: bool = False,
        after_end: bool = False,
    ) -> Histories: ...
    def history(
        self,
        ticker: str | Iterable[str],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        period: PeriodLike = "1m",
        limit: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        on_progress: OnProgress | None = None,
        refresh: bool = False,
        fetch: bool = True,
        last_bars: int | None = None,
        running: bool = False,
        after_end: bool = False,
    ) -> History | Histories:
        """Return bars, after fetching those that are not stored yet.

        Args:
            ticker: ``BASE/QUOTE.EXCHANGE``, or a list of them, which gives a mapping of histories.
            start, end: bars that start in [start, end): aware datetimes, ISO text with a zone, or integers with
                ``unit``; ``end`` defaults to now.
            last: instead of ``start``, a duration before the end, such as ``1h`` or ``7d``.
            period: ``1m``, ``4h``, ``1d``, ``1w`` or whole seconds.
            limit: only the first N bars from start.
            unit: of integer times: ``s``, ``ms``, ``us``, ``ns``.
            timeout: seconds for the whole call, by default ``history_timeout_seconds``. An unreachable relay is
                reported after ``request_timeout_seconds``.
            on_progress: called in this thread about once a second while requests run.
            refresh: ask the exchange again for stored ranges too; see ``History.rows_changed``.
            fetch: False returns what is stored, and asks no exchange.
            last_bars: instead of ``start``, this many closed periods before the end.
            running: add the bar that has not closed yet, if the range reaches to now. Its ``is_final`` is False.
            after_end: include the candles without trades that an exchange publishes after a market's stated end.

        Raises:
            SettingsError: an argument is wrong.
            PeerError: UNKNOWN_SYMBOL if no ticker is listed or stored, or another error that a retry would not fix.
            RetryableError: a service is unavailable, or the deadline has passed; what was fetched is not fetched twice.
        """
        span = partial(history_query, self._context, start=start, end=end, last=last, unit=unit, after_end=after_end)
        query_of = partial(
            span, period=period, limit=limit, refresh=refresh, fetch=fetch, last_bars=last_bars, running=running
        )
        return run(histories(self._context, ticker, query_of, timeout_s=timeout, on_progress=on_progress), timeout)

    def submit(
        self,
        ticker: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        period: PeriodLike = "1m",
        limit: int | None = None,
        unit: TimeUnit | None = None,
        request_id: str | None = None,
        timeout: float | None = None,
    ) -> Request:
        """Submit a history request without waiting for its end; it is durable when this returns.

        Pass the same ``request_id`` (a UUID) to retry safely. The other arguments are those of :meth:`history`.
        """
        query = history_query(
            self._context, ticker, start=start, end=end, last=last, period=period, limit=limit, unit=unit
        )
        return run(submit(self._context, query, request_id=request_id, timeout_s=timeout), timeout)

    def request_status(self, request: str | Request, *, timeout: float | None = None) -> Outcome:
        """Return the state of a request, PENDING while it runs.

        Raises:
            PeerError: UNKNOWN_REQUEST; it was never submitted, or ended too long ago.
            RetryableError: the gateway or the manager is unavailable.
        """
        return run(request_status(self._context, id_of(request), timeout_s=timeout), timeout)

    def wait(
        self, request: str | Request, *, timeout: float | None = None, on_progress: OnProgress | None = None
    ) -> Outcome:
        """Wait for a request's outcome. ERROR is returned, not raised; see :meth:`Outcome.raise_for_status`.

        ``request`` is an id or the result of :meth:`submit`. The other arguments are those of :meth:`history`.

        Raises:
            PeerError: UNKNOWN_REQUEST.
            RetryableError: TIMEOUT; the request has not ended by the deadline, and continues.
        """
        return self.wait_all([request], timeout=timeout, on_progress=on_progress)[0]

    def wait_all(
        self,
        requests: Iterable[str | Request],
        *,
        timeout: float | None = None,
        on_progress: OnProgress | None = None,
    ) -> list[Outcome]:
        """Wait for several requests, and return their outcomes in order; see :meth:`wait`."""
        ids = [id_of(request) for request in items("requests", requests)]
        return run(wait_for_requests(self._context, ids, timeout_s=timeout, on_progress=on_progress), timeout)


class AsyncBarCalls:
    """The methods of :class:`~relay_client.AsyncClient` that request bars."""

    _context: ClientContext

    @overload
    async def history(
        self,
        ticker: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        period: PeriodLike = "1m",
        limit: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        on_progress: OnProgress | None = None,
        refresh: bool = False,
        fetch: bool = True,
        last_bars: int | None = None,
        running: bool = False,
        after_end: bool = False,
    ) -> History: ...
    @overload
    async def history(
        self,
        ticker: list[str] | tuple[str, ...],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        period: PeriodLike = "1m",
        limit: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        on_progress: OnProgress | None = None,
        refresh: bool = False,
        fetch: bool = True,
        last_bars: int | None = None,
        running: bool = False,
        after_end: bool = False,
    ) -> Histories: ...
    async def history(
        self,
        ticker: str | Iterable[str],
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        period: PeriodLike = "1m",
        limit: int | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
        on_progress: OnProgress | None = None,
        refresh: bool = False,
        fetch: bool = True,
        last_bars: int | None = None,
        running: bool = False,
        after_end: bool = False,
    ) -> History | Histories:
        """Return bars; see :meth:`relay_client.Client.history`. ``on_progress`` is called in the loop."""
        span = partial(history_query, self._context, start=start, end=end, last=last, unit=unit, after_end=after_end)
        query_of = partial(
            span, period=period, limit=limit, refresh=refresh, fetch=fetch, last_bars=last_bars, running=running
        )
        return await run_async(
            histories(self._context, ticker, query_of, timeout_s=timeout, on_progress=on_progress), timeout
        )

    async def submit(
        self,
        ticker: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        period: PeriodLike = "1m",
        limit: int | None = None,
        unit: TimeUnit | None = None,
        request_id: str | None = None,
        timeout: float | None = None,
    ) -> Request:
        """Submit a request; see :meth:`relay_client.Client.submit`."""
        query = history_query(
            self._context, ticker, start=start, end=end, last=last, period=period, limit=limit, unit=unit
        )
        return await run_async(submit(self._context, query, request_id=request_id, timeout_s=timeout), timeout)

    async def request_status(
        self,
        request: str | Request,
        *,
        timeout: float | None = None,
    ) -> Outcome:
        """Return the state of a request; see :meth:`relay_client.Client.request_status`."""
        return await run_async(request_status(self._context, id_of(request), timeout_s=timeout), timeout)

    async def wait(
        self,
        request: str | Request,
        *,
        timeout: float | None = None,
        on_progress: OnProgress | None = None,
    ) -> Outcome:
        """Return a request's outcome; see :meth:`relay_client.Client.wait`."""
        return (await self.wait_all([request], timeout=timeout, on_progress=on_progress))[0]

    async def wait_all(
        self,
        requests: Iterable[str | Request],
        *,
        timeout: float | None = None,
        on_progress: OnProgress | None = None,
    ) -> list[Outcome]:
        """Wait for several requests, and return their outcomes; see :meth:`relay_client.Client.wait_all`."""
        ids = [id_of(request) for request in items("requests", requests)]
        return await run_async(
            wait_for_requests(self._context, ids, timeout_s=timeout, on_progress=on_progress), timeout
        )
