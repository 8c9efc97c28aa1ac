"""The asyncio client. It works in any running loop, including Jupyter's."""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any

from relay.errors import PeerError
from relay.model.times import TimeUnit
from relay_client.calls.assets import AsyncAssetCalls
from relay_client.calls.bars import AsyncBarCalls
from relay_client.calls.books import AsyncBookCalls
from relay_client.calls.contracts import AsyncContractCalls
from relay_client.calls.fetching import AsyncFetchCalls
from relay_client.calls.stored import AsyncStoredCalls
from relay_client.checks.api import AsyncBarChecks, AsyncDataChecks  # noqa: F401 - the first is a released alias
from relay_client.client import SYMBOLS_MAX
from relay_client.common.flow import run, run_async
from relay_client.common.settings import ClientSettings, Encoding, Idle, Transport
from relay_client.common.times import SpanLike, TimeLike
from relay_client.connection.context import ClientContext, open_context
from relay_client.events.stream import AsyncEventCalls
from relay_client.fetches.api import AsyncFetches
from relay_client.live.async_subscription import AsyncSubscription
from relay_client.live.core import Item
from relay_client.live.options import BUFFER_MAX, NumberKind, Order, Policy, SubscriptionPlan, TopicsLike, new_plan
from relay_client.market_flows import check_tickers, find_symbols, read_statistics, read_symbol_history
from relay_client.recordings.api import AsyncRecordings
from relay_client.sql.query import OnShare, read_sql
from relay_client.stored.inventory import Inventory, read_inventory
from relay_client.stored.past_symbols import read_symbols_at
from relay_client.ticker_lists import expand_tickers, expand_topics
from relay_client.triggers.api import AsyncTriggers
from relay_client.values.relay_info import RelayInfo
from relay_client.values.statistics import ExchangeStatistics
from relay_client.values.symbols import SymbolList, SymbolState

if TYPE_CHECKING:
    from relay_client.sql.result import SqlResult

__all__ = ["AsyncClient"]


class AsyncClient(
    AsyncAssetCalls,
    AsyncBarCalls,
    AsyncBookCalls,
    AsyncContractCalls,
    AsyncFetchCalls,
    AsyncStoredCalls,
    AsyncEventCalls,
):
    """An asyncio client of one relay; see :class:`relay_client.Client` for arguments and errors.

    Cancelling a call only stops the wait: a submitted request continues, and asking again fetches nothing twice.
    """

    def __init__(
        self,
        host: str | None = None,
        *,
        request_port: int | None = None,
        subscribe_port: int | None = None,
        transport: Transport | None = None,
        idle: Idle | None = None,
        encoding: Encoding | None = None,
        settings: ClientSettings | None = None,
        config_file: Path | None = None,
        key: Path | str | None = None,
    ) -> None:
        self._context = open_context(
            host,
            request_port,
            subscribe_port,
            transport=transport,
            idle=idle,
            encoding=encoding,
            settings=settings,
            config_file=config_file,
            key=key,
        )
        self._finalizer = weakref.finalize(self, ClientContext.close, self._context)

    @property
    def client_id(self) -> str:
        """UUID of this client."""
        return self._context.session.client_id

    @property
    def triggers(self) -> AsyncTriggers:
        """Triggers; see :attr:`relay_client.Client.triggers`."""
        return AsyncTriggers(self, self._context)

    @property
    def checks(self) -> AsyncDataChecks:
        """Read-only checks of stored data; see :attr:`relay_client.Client.checks`."""
        return AsyncDataChecks(self, self._context)

    @property
    def recordings(self) -> AsyncRecordings:
        """Standing recordings; see :attr:`relay_client.Client.recordings`."""
        return AsyncRecordings(self, self._context)

    @property
    def fetches(self) -> AsyncFetches:
        """The running and waiting fetches; see :attr:`relay_client.Client.fetches`."""
        return AsyncFetches(self, self._context)

    async def inventory(
        self,
        tickers: str | Iterable[str] = "*",
        *,
        kind: str | None = None,
        since: TimeLike | None = None,
        timeout: float | None = None,
    ) -> Inventory:
        """See :meth:`relay_client.Client.inventory`."""
        return await run_async(
            read_inventory(self._context, tickers, kind=kind, since=since, timeout_s=timeout), timeout
        )

    async def symbols(
        self,
        text: str = "",
        *,
        ticker: str = "",
        exchange: str = "",
        refresh: bool = False,
        contracts: bool = False,
        limit: int = SYMBOLS_MAX,
        timeout: float | None = None,
        at: TimeLike | None = None,
        unit: TimeUnit | None = None,
    ) -> SymbolList:
        """Return markets that match; see :meth:`relay_client.Client.symbols`."""
        read = find_symbols if at is None else partial(read_symbols_at, at=at, unit=unit)
        return await run_async(
            read(
                self._context,
                contracts=contracts,
                ticker=ticker,
                exchange=exchange,
                text=text,
                refresh=refresh,
                limit=limit,
                timeout_s=timeout,
            ),
            timeout,
        )

    async def tickers(
        self, patterns: str | Iterable[str], *, kind: str | None = None, timeout: float | None = None
    ) -> list[str]:
        """Return the tickers of patterns; see :meth:`relay_client.Client.tickers`."""
        return await run_async(expand_tickers(self._context, patterns, kind=kind, timeout_s=timeout), timeout)

    async def sql(
        self,
        query: str,
        parameters: Sequence[object] | Mapping[str, object] | None = None,
        *,
        tickers: str | Iterable[str] = "*",
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        timeout: float | None = None,
        on_progress: OnShare | None = None,
        after_end: bool = False,
    ) -> SqlResult:
        """Run a DuckDB query on the tables; see :meth:`relay_client.Client.sql`."""
        limits: dict[str, Any] = {"tickers": tickers, "start": start, "end": end, "last": last, "after_end": after_end}
        return await run_async(
            read_sql(self._context, query, parameters, **limits, on_progress=on_progress, timeout_s=timeout)
        )

    async def symbol_history(
        self,
        ticker: str,
        *,
        timeout: float | None = None,
    ) -> list[SymbolState]:
        """Return how a market's listing has changed; see :meth:`relay_client.Client.symbol_history`."""
        return await run_async(read_symbol_history(self._context, ticker, timeout_s=timeout), timeout)

    async def statistics(
        self,
        exchange: str,
        *,
        contracts: bool = False,
        timeout: float | None = None,
    ) -> ExchangeStatistics:
        """Return an exchange's 24 h statistics; see :meth:`relay_client.Client.statistics`."""
        return await run_async(
            read_statistics(self._context, exchange, contracts=contracts, timeout_s=timeout), timeout
        )

    def subscribe(
        self,
        topics: TopicsLike,
        *,
        start: TimeLike | None = None,
        order: Order = "arrival",
        numbers: NumberKind = "decimal",
        buffer_max: int = BUFFER_MAX,
        policy: Policy = "drop_oldest",
        conflate: bool = False,
        repair: bool = True,
        timeout: float | None = None,
        warmup: int | None = None,
        of: type[Item] | None = None,
    ) -> AsyncSubscription[Item]:
        """Subscribe to live data; see :meth:`relay_client.Client.subscribe`.

        ::

            async for tick in client.subscribe("BTC/USDT.BINANCE", of=Tick):
                print(tick.price, tick.amount)

        It starts, and raises its errors, when it is first iterated, awaited or entered (``async with``). A ticker
        pattern is the exception: it is looked up in this call, which blocks until the relay answers.
        """
        plan = new_plan(
            run(expand_topics(self._context, topics, timeout_s=timeout), timeout),
            start=start,
            order=order,
            numbers=numbers,
            buffer_max=buffer_max,
            policy=policy,
            conflate=conflate,
            repair=repair,
            settings=self._context.settings,
            warmup=warmup,
            of=of,
        )
        return AsyncSubscription(
            self._context.session, plan, self._check_tickers, timeout=timeout, context=self._context
        )

    async def _check_tickers(self, plan: SubscriptionPlan, timeout: float | None) -> dict[str, PeerError]:
        return await run_async(
            check_tickers(self._context, plan.tickers, exchanges=plan.exchanges, kinds=plan.kinds, timeout_s=timeout),
            timeout,
        )

    async def probe(self, *, timeout: float | None = None) -> RelayInfo:
        """Ask the relay about itself; see :meth:`relay_client.Client.probe`."""
        return await run_async(self._context.probe(timeout_s=timeout), timeout)

    def counters(self) -> Mapping[str, int]:
        """Return this client's counters."""
        return self._context.session.counters.snapshot()

    async def close(self) -> None:
        """Close the sockets and stop the thread. Safe to repeat."""
        await asyncio.to_thread(self._finalizer)

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()
