"""Gap fills from Coinbase Advanced Trade, which serves trades by time window."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from contextlib import aclosing
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.values import Listing
from ingestors.exchanges.coinbase.socket import is_bought
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.numbers import as_list, as_object, whole
from ingestors.exchanges.trade_paging import PAGES_MAX, STEPS_BACK_NS, not_shown, read_rows
from ingestors.exchanges.trade_parsing import Scale, make_trade
from ingestors.feeds.engine.values import LiveTrade, TradeMark
from relay.model.periods import SECOND_NS
from relay.model.times import parse_iso_ns

__all__ = ["CoinbaseAdvancedFiller"]

_PAGE_ROWS_MAX = 1_000
_WINDOW_SECONDS_MAX = 3_600


class CoinbaseAdvancedFiller:
    """Implements :class:`~ingestors.exchanges.trade_paging.LiveFiller`.

    The endpoint returns only the newest trades of a window of whole seconds, so a window that fills a page is halved. A
    second with more than a page of trades cannot be fetched completely.

    Args:
        host: the REST client, with the exchange's shared rate budget.
    """

    def __init__(self, host: HostClient, *, clock: Clock) -> None:
        self._host = host
        self._clock = clock

    async def fill(
        self, listing: Listing, *, first: int, last: int | None, after_time_ns: int
    ) -> AsyncIterator[Sequence[LiveTrade]]:
        newest = await self._fetch_trades(listing, {"limit": 1})
        if not newest:
            return
        end = newest[-1].number if last is None else last
        start_ns = (
            after_time_ns
            if after_time_ns > 0
            else await self._find_time_before_trade(listing, first, newest[-1].time_ns)
        )
        start = start_ns // SECOND_NS
        seconds = 60
        reached = first - 1
        for _ in range(PAGES_MAX):
            if reached >= end or start > newest[-1].time_ns // SECOND_NS:
                break
            window = {"start": start, "end": start + seconds, "limit": _PAGE_ROWS_MAX}
            trades = await self._fetch_trades(listing, window)
            if len(trades) >= _PAGE_ROWS_MAX and trades[0].number > reached + 1:
                if seconds > 1:
                    seconds //= 2
                    continue
                # Both bounds are inclusive, so this window spans two seconds. Fetch its first second separately.
                head = await self._fetch_trades(listing, {**window, "end": start})
                trades = [*(t for t in head if t.number < trades[0].number), *trades]
            rows = [t for t in trades if reached < t.number <= end]
            if rows:
                yield rows
                reached = rows[-1].number
            if trades and trades[-1].number >= end:
                return
            start += seconds
            if len(trades) < _PAGE_ROWS_MAX // 2:
                seconds = min(seconds * 2, _WINDOW_SECONDS_MAX)
        if reached < end:
            raise not_shown(reached, end)

    async def newest(self, listing: Listing) -> int | None:
        trades = await self._fetch_trades(listing, {"limit": 1})
        return trades[-1].number if trades else None

    async def first_at(self, listing: Listing, time_ns: int) -> TradeMark | None:
        """Return the first trade at or after a time, by paging on from the preceding trade, which is cheap to find."""
        before = await self._fetch_trades(listing, {"start": 0, "end": time_ns // SECOND_NS - 1, "limit": 1})
        first = before[-1].number + 1 if before else 0
        async with aclosing(self._pages(listing, first, time_ns - SECOND_NS)) as pages:
            async for page in pages:
                if found := [trade for trade in page if trade.time_ns >= time_ns]:
                    return found[0].number, found[0].time_ns
        return None

    async def _pages(self, listing: Listing, first: int, after_ns: int) -> AsyncGenerator[Sequence[LiveTrade]]:
        async for page in self.fill(listing, first=first, last=None, after_time_ns=after_ns):
            yield page

    async def _find_time_before_trade(self, listing: Listing, first: int, newest_ns: int) -> int:
        """Search backwards for a time before the trade with the id ``first``."""
        for step_ns in STEPS_BACK_NS:
            end = max(0, newest_ns - step_ns) // SECOND_NS
            trades = await self._fetch_trades(listing, {"start": 0, "end": end, "limit": 1})
            if not trades or trades[-1].number <= first:
                return end * SECOND_NS
        return 0

    async def _fetch_trades(self, listing: Listing, params: Mapping[str, int]) -> Sequence[LiveTrade]:
        path = f"/api/v3/brokerage/market/products/{listing.native_symbol}/ticker"
        answer = await self._host.get(path, {name: str(value) for name, value in params.items()}, endpoint="ticker")
        rows = as_list(as_object(answer.json, "a ticker").get("trades"), "trades")
        return read_rows(rows, _parse_trade, listing=listing, received_ns=self._clock.wall_ns())[0]


def _parse_trade(row: Mapping[str, Any], scale: Scale, received_ns: int) -> LiveTrade:
    return make_trade(
        scale,
        whole(row["trade_id"]),
        parse_iso_ns(str(row["time"])),
        price=str(row["price"]),
        amount=str(row["size"]),
        taker_buy=is_bought(str(row["side"])),
        received_ns=received_ns,
    )
