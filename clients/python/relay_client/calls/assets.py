"""The clients' calls that compare an asset over exchanges."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Generator, Iterable, Mapping
from contextlib import aclosing, closing
from decimal import Decimal
from functools import partial
from typing import Any

from relay.model.time_arguments import parse_interval_ns
from relay.model.times import TimeUnit
from relay.tables.assets.query import AssetQuery
from relay_client.assets.flows import (
    asset_times,
    read_asset,
    read_funding_spreads,
    read_live_plan,
    spread_time_or_range,
    warned,
)
from relay_client.assets.live import LiveSampler
from relay_client.assets.results import AssetSamples, AssetSummary
from relay_client.common.flow import run, run_async
from relay_client.common.times import SpanLike, TimeLike
from relay_client.connection.context import ClientContext
from relay_client.live.async_subscription import AsyncSubscription
from relay_client.live.subscription import Subscription
from relay_client.stored.books.samples import SampleClock

__all__ = ["AssetCalls", "AsyncAssetCalls"]

Multipliers = Mapping[str, int | float | str | Decimal]


class AssetCalls:
    """The part of :class:`~relay_client.Client` that compares exchanges."""

    _context: ClientContext
    subscribe: Callable[..., Subscription[Any]]
    books: Callable[..., Subscription[Any]]

    def across(
        self,
        asset: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1m",
        quote: str | None = None,
        depth_bps: int | Iterable[int] = (),
        funding_period: SpanLike = "8h",
        clock: SampleClock = "exchange",
        include: Multipliers | None = None,
        exclude: str | Iterable[str] = (),
        fetch: bool = False,
        timeout: float | None = None,
    ) -> AssetSamples:
        """Return all stored markets of an asset in common units.

        Each row has the price, spread, basis, funding and open interest at its time, and the volume and liquidations
        since the previous one. What is missing is null. An :class:`AssetWarning` names markets that are left out.

        Args:
            asset: such as ``PEPE``, which includes ``1000PEPE``.
            start, end, last, unit, every, clock: as in :meth:`book_samples`. By default the range ends a minute ago.
            quote: convert prices to this currency, where a stored spot market has the rate.
            depth_bps: add the coins within each of these distances from the mid price, in basis points.
            funding_period: the time that funding rates are for; ``365d`` annualizes them.
            include: markets that count whatever their name and price, each with the coins that its price is for.
            exclude: tickers or patterns that do not count.
            fetch: first fetch the funding, open interest and prices that the exchanges have of the range.

        Raises:
            PeerError: UNKNOWN_SYMBOL, if no market of the asset is stored.
        """
        query = AssetQuery.of(
            asset,
            quote=quote,
            depth_bps=depth_bps,
            funding_period=funding_period,
            clock=clock,
            include=include,
            exclude=exclude,
        )
        times = asset_times(start, end, last, unit, every)
        return warned(run(read_asset(self._context, query, times, fetch=fetch, timeout_s=timeout), timeout))

    def best_quotes(
        self,
        asset: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        quote: str | None = None,
        clock: SampleClock = "receipt",
        include: Multipliers | None = None,
        exclude: str | Iterable[str] = (),
        timeout: float | None = None,
    ) -> AssetSummary:
        """Return the stored best bid and offer over all exchanges.

        Spot markets and perpetuals have their own rows, and so has each currency. The arguments are those of
        :meth:`across`, but the default clock is that of the host, since the clocks of exchanges differ.
        """
        query = AssetQuery.of(asset, quote=quote, clock=clock, include=include, exclude=exclude)
        times = asset_times(start, end, last, unit, every)
        reading = read_asset(self._context, query, times, only_quotes=True, timeout_s=timeout)
        return warned(run(reading, timeout)).best_quotes()

    def funding_spreads(
        self,
        *,
        at: TimeLike | None = None,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        funding_period: SpanLike = "8h",
        exclude: str | Iterable[str] = (),
        timeout: float | None = None,
    ) -> AssetSummary:
        """Rank all stored assets by their spread of funding.

        Args:
            at, unit: the time; by default a minute ago.
            start, end, last: a range instead. Each rate is then the mean of the funding that was paid in it.
            funding_period, exclude: as in :meth:`across`.
        """
        template = AssetQuery.of_all_assets(funding_period=funding_period, exclude=exclude)
        when = spread_time_or_range(at, start, end, last, unit)
        reading = read_funding_spreads(self._context, template, when, timeout_s=timeout)
        return warned(run(reading, timeout))

    def live_across(
        self,
        asset: str,
        *,
        every: SpanLike = "1s",
        quote: str | None = None,
        depth_bps: int | Iterable[int] = (),
        funding_period: SpanLike = "8h",
        include: Multipliers | None = None,
        exclude: str | Iterable[str] = (),
        timeout: float | None = None,
    ) -> Generator[AssetSamples]:
        """Yield the rows of ``across`` for the present.

        It subscribes to the markets and kinds that are stored when it starts, and ends when it is closed. Volume and
        liquidations are for an interval that ends 5 s before the sample, because an outage takes that long to show.
        """
        query = AssetQuery.of(
            asset, quote=quote, depth_bps=depth_bps, funding_period=funding_period, include=include, exclude=exclude
        )
        every_ns = parse_interval_ns(every)
        plan, is_simulated = run(read_live_plan(self._context, query, timeout_s=timeout), timeout)
        sampler = LiveSampler(plan, every_ns, is_simulated=is_simulated, only_quotes=False)
        with closing(sampler.samples(*_subscribers(self, timeout))) as samples:
            for sample in samples:
                yield warned(sample)

    def live_best_quotes(
        self,
        asset: str,
        *,
        every: SpanLike = "100ms",
        quote: str | None = None,
        include: Multipliers | None = None,
        exclude: str | Iterable[str] = (),
        timeout: float | None = None,
    ) -> Generator[AssetSummary]:
        """Yield the rows of ``best_quotes`` for the present.

        A market whose feed is down, mute or late is absent.
        """
        query = AssetQuery.of(asset, quote=quote, include=include, exclude=exclude)
        every_ns = parse_interval_ns(every)
        plan, is_simulated = run(read_live_plan(self._context, query, timeout_s=timeout), timeout)
        sampler = LiveSampler(plan, every_ns, is_simulated=is_simulated, only_quotes=True)
        with closing(sampler.samples(*_subscribers(self, timeout))) as samples:
            for sample in samples:
                yield warned(sample).best_quotes()


class AsyncAssetCalls:
    """The part of :class:`~relay_client.AsyncClient` that compares exchanges."""

    _context: ClientContext
    subscribe: Callable[..., AsyncSubscription[Any]]
    books: Callable[..., AsyncSubscription[Any]]

    async def across(
        self,
        asset: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1m",
        quote: str | None = None,
        depth_bps: int | Iterable[int] = (),
        funding_period: SpanLike = "8h",
        clock: SampleClock = "exchange",
        include: Multipliers | None = None,
        exclude: str | Iterable[str] = (),
        fetch: bool = False,
        timeout: float | None = None,
    ) -> AssetSamples:
        """Return all stored markets of an asset in common units; see :meth:`relay_client.Client.across`."""
        query = AssetQuery.of(
            asset,
            quote=quote,
            depth_bps=depth_bps,
            funding_period=funding_period,
            clock=clock,
            include=include,
            exclude=exclude,
        )
        times = asset_times(start, end, last, unit, every)
        return warned(await run_async(read_asset(self._context, query, times, fetch=fetch, timeout_s=timeout), timeout))

    async def best_quotes(
        self,
        asset: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        every: SpanLike = "1s",
        quote: str | None = None,
        clock: SampleClock = "receipt",
        include: Multipliers | None = None,
        exclude: str | Iterable[str] = (),
        timeout: float | None = None,
    ) -> AssetSummary:
        """Return the stored best bid and offer over all exchanges; see :meth:`relay_client.Client.best_quotes`."""
        query = AssetQuery.of(asset, quote=quote, clock=clock, include=include, exclude=exclude)
        times = asset_times(start, end, last, unit, every)
        reading = read_asset(self._context, query, times, only_quotes=True, timeout_s=timeout)
        return warned(await run_async(reading, timeout)).best_quotes()

    async def funding_spreads(
        self,
        *,
        at: TimeLike | None = None,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        funding_period: SpanLike = "8h",
        exclude: str | Iterable[str] = (),
        timeout: float | None = None,
    ) -> AssetSummary:
        """Rank all stored assets by their spread of funding; see :meth:`relay_client.Client.funding_spreads`."""
        template = AssetQuery.of_all_assets(funding_period=funding_period, exclude=exclude)
        when = spread_time_or_range(at, start, end, last, unit)
        reading = read_funding_spreads(self._context, template, when, timeout_s=timeout)
        return warned(await run_async(reading, timeout))

    async def live_across(
        self,
        asset: str,
        *,
        every: SpanLike = "1s",
        quote: str | None = None,
        depth_bps: int | Iterable[int] = (),
        funding_period: SpanLike = "8h",
        include: Multipliers | None = None,
        exclude: str | Iterable[str] = (),
        timeout: float | None = None,
    ) -> AsyncGenerator[AssetSamples]:
        """Yield the rows of ``across`` for the present; see :meth:`relay_client.Client.live_across`."""
        query = AssetQuery.of(
            asset, quote=quote, depth_bps=depth_bps, funding_period=funding_period, include=include, exclude=exclude
        )
        every_ns = parse_interval_ns(every)
        plan, is_simulated = await run_async(read_live_plan(self._context, query, timeout_s=timeout), timeout)
        sampler = LiveSampler(plan, every_ns, is_simulated=is_simulated, only_quotes=False)
        async with aclosing(sampler.async_samples(*_subscribers(self, timeout))) as samples:
            async for sample in samples:
                yield warned(sample)

    async def live_best_quotes(
        self,
        asset: str,
        *,
        every: SpanLike = "100ms",
        quote: str | None = None,
        include: Multipliers | None = None,
        exclude: str | Iterable[str] = (),
        timeout: float | None = None,
    ) -> AsyncGenerator[AssetSummary]:
        """Yield the rows of ``best_quotes`` for the present; see :meth:`relay_client.Client.live_best_quotes`."""
        query = AssetQuery.of(asset, quote=quote, include=include, exclude=exclude)
        every_ns = parse_interval_ns(every)
        plan, is_simulated = await run_async(read_live_plan(self._context, query, timeout_s=timeout), timeout)
        sampler = LiveSampler(plan, every_ns, is_simulated=is_simulated, only_quotes=True)
        async with aclosing(sampler.async_samples(*_subscribers(self, timeout))) as samples:
            async for sample in samples:
                yield warned(sample).best_quotes()


def _subscribers(client: AssetCalls | AsyncAssetCalls, timeout: float | None) -> tuple[Callable[..., Any], ...]:
    return partial(client.subscribe, timeout=timeout), partial(client.books, timeout=timeout)
