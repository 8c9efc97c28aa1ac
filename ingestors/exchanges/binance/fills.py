"""Gap fills from Binance, which serves trades by id."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.feed_values import LiveTrade
from ingestors.engine.values import Listing
from ingestors.exchanges.binance.socket import BinanceStream
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.numbers import as_list, whole
from ingestors.exchanges.trade_paging import IdPage, page_by_id, read_rows
from ingestors.exchanges.trade_parsing import Scale, make_trade, ticks_ns

__all__ = ["BinanceFiller"]

_PAGE_ROWS_MAX = 1_000
_MICROSECONDS = {"X-MBX-TIME-UNIT": "MICROSECOND"}
"""As the socket sends them: one trade has one time, whichever way it came."""


class BinanceFiller:
    """Implements :class:`~ingestors.exchanges.trade_paging.LiveFiller`.

    Args:
        host: with the shared budget.
        clock: time.
        stream: whose ids the range is given in.
    """

    def __init__(self, host: HostClient, *, clock: Clock, stream: BinanceStream = "trade") -> None:
        self._host, self._clock = host, clock
        self._is_single = stream == "trade"
        self._path, self._weight = ("/api/v3/historicalTrades", 25) if self._is_single else ("/api/v3/aggTrades", 4)

    async def fill(
        self, listing: Listing, *, first: int, last: int | None, after_time_ns: int
    ) -> AsyncIterator[Sequence[LiveTrade]]:
        del after_time_ns

        async def fetch(wanted: int) -> IdPage:
            params = {"symbol": listing.native_symbol, "fromId": str(wanted), "limit": str(_PAGE_ROWS_MAX)}
            answer = await self._host.get(self._path, params, weight=self._weight, headers=_MICROSECONDS)
            rows = as_list(answer.json, "trades")
            read = _binance_trade if self._is_single else _binance_aggregate
            trades, _ = read_rows(rows, read, listing=listing, received_ns=self._clock.wall_ns())
            return IdPage(trades, is_end=len(rows) < _PAGE_ROWS_MAX)

        async for page in page_by_id(fetch, first=first, last=last):
            yield page

    async def newest(self, listing: Listing) -> int | None:
        """An aggregate names the last trade in it, and costs a sixth of asking for trades."""
        params = {"symbol": listing.native_symbol, "limit": "1"}
        answer = await self._host.get("/api/v3/aggTrades", params, weight=4)
        numbers = [whole(row["l" if self._is_single else "a"]) for row in as_list(answer.json, "aggTrades")]
        return max(numbers, default=None)


def _binance_trade(row: Mapping[str, Any], scale: Scale, received_ns: int) -> LiveTrade:
    return make_trade(
        scale,
        whole(row["id"]),
        ticks_ns(whole(row["time"])),
        price=str(row["price"]),
        amount=str(row["qty"]),
        taker_buy=row["isBuyerMaker"] is False,
        received_ns=received_ns,
    )


def _binance_aggregate(row: Mapping[str, Any], scale: Scale, received_ns: int) -> LiveTrade:
    return make_trade(
        scale,
        whole(row["a"]),
        ticks_ns(whole(row["T"])),
        price=str(row["p"]),
        amount=str(row["q"]),
        taker_buy=row["m"] is False,
        received_ns=received_ns,
    )
