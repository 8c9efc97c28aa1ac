"""Binance.US's recent and past trades. Its ids count up, but its feed has local numbers, and so do fetched trades."""

from __future__ import annotations

from ingestors.clock import Clock
from ingestors.engine.outcomes import ExchangeError
from ingestors.engine.values import Listing
from ingestors.exchanges.binance.fills import read_single_trade
from ingestors.exchanges.binanceus.socket import unnumbered
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.numbers import as_list, whole
from ingestors.exchanges.past.trade_pages import Page, PageCursor, TradePages
from ingestors.exchanges.trade_paging import read_recent
from relay.model.periods import MILLISECOND_NS
from relay.model.ranges import Range

__all__ = ["trade_pages"]

_PAGE_ROWS = 1_000
_ADVICE = "load the trades of Binance.US's downloads with `relay import`"


def trade_pages(host: HostClient, clock: Clock) -> TradePages:
    """Return the source of a market's trades."""
    calls = _TradeCalls(host, clock)
    return TradePages(
        calls.page,
        calls.recent,
        reached_ns=lambda: clock.wall_ns() - host.clock_lead_ns(),
        step_ns=MILLISECOND_NS,
        advice=_ADVICE,
    )


class _TradeCalls:
    def __init__(self, host: HostClient, clock: Clock) -> None:
        self._host = host
        self._clock = clock

    async def recent(self, listing: Listing) -> Page:
        """Return the newest trades, oldest first."""
        return await self._trades(listing, "/api/v3/trades", limit=_PAGE_ROWS)

    async def page(self, listing: Listing, window: Range, cursor: PageCursor | None) -> Page:
        """Return the newest trades before a window's end; nothing if the API wants a key for them."""
        end = await self._first_id_from(listing, window.end_ns) if cursor is None else int(cursor.before_id)
        if end is None:
            return await self.recent(listing)
        start = max(0, end - _PAGE_ROWS)
        if start == end:
            return ()
        try:
            return await self._trades(listing, "/api/v3/historicalTrades", fromId=start, limit=end - start)
        except ExchangeError as error:
            # The documents have asked for an API key at times. An aggregate would hide the amounts of its trades.
            if error.outcome.status == 401:
                return ()
            raise

    async def _first_id_from(self, listing: Listing, time_ns: int) -> int | None:
        """Return the id of the first trade at or after a time. Only aggregates can be looked up by time."""
        query: dict[str, str | int] = {"symbol": listing.native_symbol, "limit": 1}
        query["startTime"] = -(-time_ns // MILLISECOND_NS)
        rows = as_list((await self._host.get("/api/v3/aggTrades", query, weight=4)).json, "aggTrades")
        return whole(rows[0]["f"]) if rows else None

    async def _trades(self, listing: Listing, path: str, **query: int) -> Page:
        answer = await self._host.get(path, {"symbol": listing.native_symbol, **query}, weight=25)
        newest_first = as_list(answer.json, "trades")[::-1]
        trades = read_recent(newest_first, read_single_trade, listing=listing, received_ns=self._clock.wall_ns())
        return [unnumbered(trade) for trade in trades]
