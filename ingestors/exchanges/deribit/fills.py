"""Gap fills from Deribit, by ``trade_seq``. Its main host keeps only recent trades; see ``history.py``."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.values import Listing
from ingestors.exchanges.channels import side_of
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.numbers import as_list, as_object, whole
from ingestors.exchanges.trade_paging import IdPage, page_by_id, read_rows
from ingestors.exchanges.trade_parsing import Scale, make_trade, ticks_ns
from ingestors.feeds.engine.values import LiveTrade

__all__ = ["DeribitFiller"]


class DeribitFiller:
    """Implements :class:`~ingestors.exchanges.trade_paging.LiveFiller`."""

    def __init__(self, host: HostClient, *, clock: Clock) -> None:
        self._host = host
        self._clock = clock

    def fill(
        self, listing: Listing, *, first: int, last: int | None, after_time_ns: int
    ) -> AsyncIterator[Sequence[LiveTrade]]:
        del after_time_ns
        return page_by_id(
            lambda number: self._page(listing, start_seq=number, count=1_000, sorting="asc"), first=first, last=last
        )

    async def newest(self, listing: Listing) -> int | None:
        trades = (await self._page(listing, count=1, sorting="desc")).trades
        return trades[-1].number if trades else None

    async def _page(self, listing: Listing, **bounds: int | str) -> IdPage:
        params = {"instrument_name": listing.socket_symbol, **bounds}
        answer = await self._host.get("/api/v2/public/get_last_trades_by_instrument", params)
        result = as_object(as_object(answer.json, "an envelope").get("result"), "a result")
        rows = as_list(result.get("trades"), "trades")
        trades, _ = read_rows(rows, _parse_trade, listing=listing, received_ns=self._clock.wall_ns())
        return IdPage(trades, not result.get("has_more"))


def _parse_trade(row: Mapping[str, Any], scale: Scale, received_ns: int) -> LiveTrade:
    return make_trade(
        scale,
        whole(row["trade_seq"]),
        ticks_ns(whole(row["timestamp"])),
        price=str(row["price"]),
        amount=str(row["amount"]),
        taker_buy=side_of(str(row["direction"]), "buy", "sell"),
        is_block=True if row.get("block_trade_id") else None,
        received_ns=received_ns,
    )
