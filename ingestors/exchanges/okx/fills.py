"""Trades by REST from OKX, which pages backwards by id or time and keeps three months."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.outcomes import CallOutcome, ExchangeError, OutcomeKind
from ingestors.engine.values import Listing
from ingestors.exchanges.channels import side_of
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.numbers import as_list, as_object, whole
from ingestors.exchanges.trade_paging import IdPage, page_by_id, read_rows
from ingestors.exchanges.trade_parsing import Scale, make_trade, ticks_ns
from ingestors.feeds.engine.values import LiveTrade, TradeMark
from relay.model.times import format_ns

__all__ = ["OkxFiller"]

_PAGE_ROWS = 100
_BY_ID = 1
_BY_TIME = 2


class OkxFiller:
    """Implements :class:`~ingestors.exchanges.trade_paging.PastTradeSource`.

    Args:
        advice: how to get the trades that the API has dropped.
    """

    def __init__(self, host: HostClient, *, clock: Clock, advice: str = "") -> None:
        self._advice = advice
        self._host = host
        self._clock = clock

    def fill(
        self, listing: Listing, *, first: int, last: int | None, after_time_ns: int
    ) -> AsyncIterator[Sequence[LiveTrade]]:
        del after_time_ns
        return page_by_id(lambda number: self._fetch_trade_page(listing, number), first=first, last=last)

    async def newest(self, listing: Listing) -> int | None:
        trades = await self._trades_before(listing, limit=1)
        return trades[-1].number if trades else None

    async def first_at(self, listing: Listing, time_ns: int) -> TradeMark | None:
        """Return the first trade at or after a time.

        Raise if no earlier trade exists, since OKX may have dropped some.
        """
        earlier = await self._trades_before(listing, type=_BY_TIME, after=time_ns // 1_000_000)
        if not earlier:
            text = f"OKX has no trade of {listing.ticker} before {format_ns(time_ns)}; it keeps three months of trades"
            if self._advice:
                text += f". {self._advice}"
            raise ExchangeError(CallOutcome(OutcomeKind.BAD_INTERVAL, text))
        page = await self._fetch_trade_page(listing, earlier[-1].number + 1)
        return next(((trade.number, trade.time_ns) for trade in page.trades if trade.time_ns >= time_ns), None)

    async def _fetch_trade_page(self, listing: Listing, first: int) -> IdPage:
        last = first + _PAGE_ROWS - 1
        trades = await self._trades_before(listing, type=_BY_ID, after=last + 1)
        if trades and trades[-1].number == last:
            return IdPage(trades, False)
        # The page's last id is missing: either no newer trade exists, or the exchange lacks that id.
        later = await self._trades_before(listing, limit=1)
        if not later or later[-1].number <= last:
            return IdPage(trades, True)
        beyond = await self._trades_before(listing, type=_BY_ID, after=last + 2, limit=1)
        return IdPage([*trades, *(trade for trade in beyond if trade.number > last)], False)

    async def _trades_before(self, listing: Listing, **bounds: int) -> Sequence[LiveTrade]:
        params: dict[str, str | int] = {"instId": listing.socket_symbol, "limit": _PAGE_ROWS, **bounds}
        answer = await self._host.get("/api/v5/market/history-trades", params)
        rows = as_list(as_object(answer.json, "an envelope").get("data"), "trades")
        return read_rows(rows, _parse_trade, listing=listing, received_ns=self._clock.wall_ns())[0]


def _parse_trade(row: Mapping[str, Any], scale: Scale, received_ns: int) -> LiveTrade:
    return make_trade(
        scale,
        whole(row["tradeId"]),
        ticks_ns(whole(row["ts"])),
        price=str(row["px"]),
        amount=str(row["sz"]),
        taker_buy=side_of(str(row["side"]), "buy", "sell"),
        received_ns=received_ns,
    )
