"""Gap fills from Coinbase Exchange, which serves trades by id."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.values import Listing
from ingestors.exchanges.coinbase.socket import is_bought
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.numbers import as_list, whole
from ingestors.exchanges.trade_paging import IdPage, first_by_id, page_by_id, read_rows
from ingestors.exchanges.trade_parsing import Scale, make_trade
from ingestors.feeds.engine.values import LiveTrade, TradeMark
from relay.model.times import parse_iso_ns

__all__ = ["CoinbaseFiller"]

_PAGE_ROWS_MAX = 1_000


class CoinbaseFiller:
    """Implements :class:`~ingestors.exchanges.trade_paging.LiveFiller`.

    Args:
        host: the REST client, with the exchange's shared rate budget.
    """

    def __init__(self, host: HostClient, *, clock: Clock) -> None:
        self._host = host
        self._clock = clock

    async def fill(
        self, listing: Listing, *, first: int, last: int | None, after_time_ns: int
    ) -> AsyncIterator[Sequence[LiveTrade]]:
        del after_time_ns

        async def fetch(wanted: int) -> IdPage:
            # The endpoint returns the newest trades with ids below ``after``. Ids are consecutive, so this requests the
            # 1,000 trades from ``wanted`` on.
            after = wanted + _PAGE_ROWS_MAX
            trades = await self._fetch_trades(listing, {"after": after, "limit": _PAGE_ROWS_MAX})
            return IdPage(trades, is_end=not trades or trades[-1].number < after - 1)

        async for page in page_by_id(fetch, first=first, last=last):
            yield page

    async def newest(self, listing: Listing) -> int | None:
        trades = await self._fetch_trades(listing, {"limit": 1})
        return trades[-1].number if trades else None

    async def first_at(self, listing: Listing, time_ns: int) -> TradeMark | None:
        async def fetch_last_trade(params: Mapping[str, int]) -> LiveTrade | None:
            trades = await self._fetch_trades(listing, {"limit": 1, **params})
            return trades[-1] if trades else None

        return await first_by_id(
            lambda number: fetch_last_trade({"after": number + 1}), await fetch_last_trade({}), time_ns
        )

    async def _fetch_trades(self, listing: Listing, params: Mapping[str, int]) -> Sequence[LiveTrade]:
        answer = await self._host.get(f"/products/{listing.native_symbol}/trades", params, endpoint="trades")
        rows = as_list(answer.json, "trades")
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
