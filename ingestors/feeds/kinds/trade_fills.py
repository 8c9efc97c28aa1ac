"""Fetches the trades of a live feed's gaps by REST."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from functools import partial

import structlog

from ingestors.engine.outcomes import ExchangeError, OutcomeKind
from ingestors.engine.values import Listing
from ingestors.exchanges.trade_paging import LiveFiller, not_shown
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.commands import FeedCommand, FetchMissingTrades
from ingestors.feeds.engine.trades import TradeEngine

__all__ = ["EngineStep", "TradeFills"]

EngineStep = Callable[[], Iterable[FeedCommand]]
"""A call of the engine, which must not be made while its lane is open."""

_LOG = structlog.get_logger(__name__)
_FINAL = (OutcomeKind.BAD_SYMBOL, OutcomeKind.BAD_INTERVAL, OutcomeKind.BLOCKED)


class TradeFills:
    """The running fetches of one feed.

    Args:
        apply: makes a call of the engine, and executes its commands.
        settling_ns: how long REST may lack a trade that it will show later.
    """

    def __init__(
        self,
        filler: LiveFiller,
        engine: TradeEngine,
        shared: FeedDependencies,
        *,
        apply: Callable[[EngineStep], None],
        settling_ns: int,
    ) -> None:
        self._filler = filler
        self._engine = engine
        self._shared = shared
        self._apply = apply
        self._settling_ns = settling_ns
        self._tasks: set[asyncio.Task[None]] = set()

    def start(self, fill: FetchMissingTrades, listing: Listing) -> None:
        """Start a fetch, which reports its trades and its result to the engine."""
        task = asyncio.get_running_loop().create_task(self._run(fill, listing))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def cancel(self) -> None:
        """End all fetches."""
        for task in self._tasks:
            task.cancel()

    async def _run(self, fill: FetchMissingTrades, listing: Listing) -> None:
        ticker = str(listing.ticker)
        try:
            await self._fetch(fill, listing)
        except ExchangeError as error:
            self._shared.counters.add("live.fills.failed")
            is_final = error.outcome.kind in _FINAL
            if is_final:
                _LOG.warning("fill_refused", ticker=ticker, code=error.code, reason=str(error))
            self._fail(fill, is_final=is_final)
        except Exception:  # noqa: BLE001 - one broken fetch must not end the feed
            _LOG.exception("fill_broke", ticker=ticker, first=fill.first, last=fill.last)
            self._fail(fill, is_final=False)
        else:
            # Trades within the settling time may still appear, so their absence proves nothing yet.
            if fill.gap is not None and abs(self._shared.wall_ns() - fill.gap.to_ns) < self._settling_ns:
                self._fail(fill, is_final=False)
            else:
                self._apply(partial(self._engine.on_fill_done, fill))

    def _fail(self, fill: FetchMissingTrades, *, is_final: bool) -> None:
        self._apply(partial(self._engine.on_fill_failed, fill, self._shared.monotonic_ns(), is_final=is_final))

    async def _fetch(self, fill: FetchMissingTrades, listing: Listing) -> None:
        first = self._engine.exchange_id(fill.first) - fill.is_overlapping
        last = None if fill.last is None else self._engine.exchange_id(fill.last)
        has_come = await self._fetch_id_range(fill, listing, first, last)
        if fill.gap is None and fill.is_overlapping and not has_come:
            await self._check_newest(fill, listing, first)

    async def _fetch_id_range(self, fill: FetchMissingTrades, listing: Listing, first: int, last: int | None) -> bool:
        """Fetch a range of exchange ids and pass the trades to the engine; return whether there were any."""
        has_come = False
        async for page in self._filler.fill(listing, first=first, last=last, after_time_ns=fill.after_ns):
            has_come |= bool(page)
            self._apply(partial(self._engine.on_filled, page, fill))
        return has_come

    async def _check_newest(self, poll: FetchMissingTrades, listing: Listing, ours: int) -> None:
        """Check the exchange's newest trade id after an empty poll. If it is below ours, trades may still be missing.

        Raises:
            ExchangeError: its newest trade has a lower id, and begins no new series.
        """
        newest = await self._filler.newest(listing)
        if newest is not None and newest >= ours:
            return
        if newest is not None:
            await self._fetch_id_range(poll, listing, newest, newest)
        if self._engine.last_number == poll.first - 1:
            raise not_shown(newest or 0, ours)
