"""``client.recordings``, blocking and async."""

from __future__ import annotations

import builtins
from typing import overload

from relay_client.common.flow import run, run_async
from relay_client.common.times import TimeLike
from relay_client.connection.context import ClientContext
from relay_client.recordings import flows
from relay_client.recordings.requests import Names, Periods
from relay_client.ticker_lists import ByTicker
from relay_client.values.recording import Recording

__all__ = ["AsyncRecordings", "Recordings"]


class Recordings:
    """The list of standing recordings. It belongs to the platform and survives every restart."""

    def __init__(self, owner: object, context: ClientContext) -> None:
        # Keep the client alive, since it closes when it is garbage-collected.
        self._owner = owner
        self._context = context

    @overload
    def add(
        self,
        ticker: str,
        *,
        kinds: Names = (),
        bars: Periods = (),
        since: TimeLike | None = None,
        standby: bool = False,
        notify_user: str | None = None,
        timeout: float | None = None,
    ) -> Recording: ...
    @overload
    def add(
        self,
        ticker: builtins.list[str] | tuple[str, ...],
        *,
        kinds: Names = (),
        bars: Periods = (),
        since: TimeLike | None = None,
        standby: bool = False,
        notify_user: str | None = None,
        timeout: float | None = None,
    ) -> ByTicker[Recording]: ...
    def add(
        self,
        ticker: Names,
        *,
        kinds: Names = (),
        bars: Periods = (),
        since: TimeLike | None = None,
        standby: bool = False,
        notify_user: str | None = None,
        timeout: float | None = None,
    ) -> Recording | ByTicker[Recording]:
        """Start a recording, or extend your recording of that ticker. With neither kinds nor bars it records trades.

        Args:
            ticker: a ticker, or a pattern such as ``*/USDT.BINANCE``, which follows new listings. An asset such as
                ``ADA`` gets a recording for each of its markets, also for later ones. For an asset or a list, the
                result is a ``ByTicker``.
            kinds: data kinds to record, such as ``"tick"``. Those without a feed, such as ``"funding"``, are fetched.
            bars: periods to fetch from the exchange, such as ``["1m", "1d"]``.
            since: also fetch the past of these kinds and bars, back to this time or for a span such as ``30d``. With an
                asset's default kinds, that concerns only funding, open interest and bars of 1h.
            standby: keep a second connection in another ingestor, which takes over without a gap.
            notify_user: who gets its stall events. With keys, a user whom you may not notify is replaced by you.

        Raises:
            PeerError: UNKNOWN_SYMBOL or UNKNOWN_EXCHANGE.
        """
        return run(
            flows.add(
                self._context,
                ticker,
                kinds=kinds,
                bars=bars,
                since=since,
                standby=standby,
                notify_user=notify_user,
                timeout_s=timeout,
            ),
            timeout,
        )

    def remove(self, ticker: Names, *, timeout: float | None = None) -> bool:
        """Stop recordings and their fetches, keeping their data; return False if there is none.

        A pattern stands for the recording that was added under it, or else for all whose names it matches.
        """
        return run(flows.remove(self._context, ticker, timeout_s=timeout), timeout)

    def completeness(self, recording: Recording, *, timeout: float | None = None) -> dict[str, float | None]:
        """Return the share of time that is known to be stored, such as ``{"tick": 1.0, "ohlc:1m": 0.42}``.

        Without ``since``, data kinds are judged over the last 24 hours. A share is None while nothing is due.
        """
        return run(flows.completeness(self._context, recording, timeout_s=timeout), timeout)

    def list(self, ticker: Names | None = None, *, timeout: float | None = None) -> list[Recording]:
        """Return your recordings by name; for an administrator, and without keys, everyone's.

        Args:
            ticker: only those of these tickers, patterns or assets.
        """
        return run(flows.find_named(self._context, ticker, timeout_s=timeout), timeout)


class AsyncRecordings:
    """The asyncio version of :class:`Recordings`."""

    def __init__(self, owner: object, context: ClientContext) -> None:
        self._owner = owner
        self._context = context

    @overload
    async def add(
        self,
        ticker: str,
        *,
        kinds: Names = (),
        bars: Periods = (),
        since: TimeLike | None = None,
        standby: bool = False,
        notify_user: str | None = None,
        timeout: float | None = None,
    ) -> Recording: ...
    @overload
    async def add(
        self,
        ticker: builtins.list[str] | tuple[str, ...],
        *,
        kinds: Names = (),
        bars: Periods = (),
        since: TimeLike | None = None,
        standby: bool = False,
        notify_user: str | None = None,
        timeout: float | None = None,
    ) -> ByTicker[Recording]: ...
    async def add(
        self,
        ticker: Names,
        *,
        kinds: Names = (),
        bars: Periods = (),
        since: TimeLike | None = None,
        standby: bool = False,
        notify_user: str | None = None,
        timeout: float | None = None,
    ) -> Recording | ByTicker[Recording]:
        """See :meth:`Recordings.add`."""
        return await run_async(
            flows.add(
                self._context,
                ticker,
                kinds=kinds,
                bars=bars,
                since=since,
                standby=standby,
                notify_user=notify_user,
                timeout_s=timeout,
            ),
            timeout,
        )

    async def remove(self, ticker: Names, *, timeout: float | None = None) -> bool:
        """See :meth:`Recordings.remove`."""
        return await run_async(flows.remove(self._context, ticker, timeout_s=timeout), timeout)

    async def completeness(self, recording: Recording, *, timeout: float | None = None) -> dict[str, float | None]:
        """See :meth:`Recordings.completeness`."""
        return await run_async(flows.completeness(self._context, recording, timeout_s=timeout), timeout)

    async def list(self, ticker: Names | None = None, *, timeout: float | None = None) -> list[Recording]:
        """See :meth:`Recordings.list`."""
        return await run_async(flows.find_named(self._context, ticker, timeout_s=timeout), timeout)
