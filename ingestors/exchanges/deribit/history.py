"""Past trades from Deribit's history host, which has every trade of contracts since 2016.

The host's responses are unsorted, may include a trade outside the requested range, and may lack one inside it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from functools import partial

from ingestors.engine.values import Listing
from ingestors.exchanges.deribit.fills import DeribitFiller
from ingestors.exchanges.trade_paging import first_by_id
from ingestors.feeds.engine.values import LiveTrade, TradeMark

__all__ = ["DeribitHistory"]

_PAGE_ROWS = 1_000
_PROBE_ROWS = 5
_TRIES = 3


class DeribitHistory(DeribitFiller):
    """Implements :class:`~ingestors.exchanges.trade_paging.PastTradeSource`, by ``trade_seq`` alone."""

    async def fill(
        self, listing: Listing, *, first: int, last: int | None, after_time_ns: int
    ) -> AsyncIterator[Sequence[LiveTrade]]:
        del after_time_ns
        if last is None:
            last = await self.newest(listing) or 0
        for start in range(first, last + 1, _PAGE_ROWS):
            if trades := await self._fetch_by_sequence(listing, range(start, min(start + _PAGE_ROWS, last + 1))):
                yield trades

    async def newest(self, listing: Listing) -> int | None:
        trade = await self._newest_trade(listing)
        return None if trade is None else trade.number

    async def first_at(self, listing: Listing, time_ns: int) -> TradeMark | None:
        return await first_by_id(partial(self._trade_at_or_before, listing), await self._newest_trade(listing), time_ns)

    async def _newest_trade(self, listing: Listing) -> LiveTrade | None:
        trades = (await self._page(listing, count=_PROBE_ROWS, sorting="desc")).trades
        return trades[-1] if trades else None

    async def _trade_at_or_before(self, listing: Listing, number: int) -> LiveTrade | None:
        for rows in (_PROBE_ROWS, _PAGE_ROWS):
            if trades := await self._fetch_by_sequence(listing, range(max(1, number + 1 - rows), number + 1)):
                return trades[-1]
        return None

    async def _fetch_by_sequence(self, listing: Listing, numbers: range) -> list[LiveTrade]:
        """Fetch the trades with these sequence numbers, ascending. Trades that a response omits are requested again."""
        found: dict[int, LiveTrade] = {}
        for _ in range(_TRIES):
            if not (lacking := [number for number in numbers if number not in found]):
                break
            # Ask for extra rows, so that a trade from outside the range does not displace a requested one.
            page = await self._page(listing, start_seq=lacking[0], end_seq=lacking[-1], count=2 * _PAGE_ROWS)
            found |= {trade.number: trade for trade in page.trades if trade.number in numbers}
        return [found[number] for number in sorted(found)]
