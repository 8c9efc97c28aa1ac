"""Gap fills from Kraken, which serves trades by time with text cursors."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.outcomes import CallOutcome, ExchangeError, OutcomeKind
from ingestors.engine.values import Listing
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.kraken.rest import cursor_before, pair_parameters
from ingestors.exchanges.numbers import as_list, as_object, seconds_ns, whole
from ingestors.exchanges.trade_paging import PAGES_MAX, STEPS_BACK_NS, not_shown, read_rows
from ingestors.exchanges.trade_parsing import Scale, make_trade
from ingestors.feeds.engine.values import LiveTrade, TradeMark

__all__ = ["KrakenFiller"]

_PAGE_ROWS_MAX = 1_000


class KrakenFiller:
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
        """Yield the missing trades in pages. Cursors are passed back to the exchange unchanged."""
        since = cursor_before(after_time_ns)
        reached = first - 1
        if after_time_ns <= 0:
            since = await self._cursor_before_id(listing, first)
        if last is None:
            # Fix the last id before paging: a busy market trades faster than the rate budget lets us page.
            last = await self.newest(listing)
            if last is None or last < first:
                return
        for _ in range(PAGES_MAX):
            trades, cursor = await self._fetch_trades(listing, since)
            rows = [t for t in trades if reached < t.number <= last]
            if rows:
                yield rows
                reached = rows[-1].number
            if trades and trades[-1].number >= last:
                return
            if not trades or cursor == since:
                # Short pages occur in the middle of history, so only an empty one is an end.
                raise not_shown(reached, last)
            since = cursor
        raise ExchangeError(
            CallOutcome(OutcomeKind.UNKNOWN, f"expected the end within {PAGES_MAX} pages, got to {since}")
        )

    async def newest(self, listing: Listing) -> int | None:
        trades, _ = await self._fetch_trades(listing, None)
        return trades[-1].number if trades else None

    async def first_at(self, listing: Listing, time_ns: int) -> TradeMark | None:
        trades, _ = await self._fetch_trades(listing, cursor_before(time_ns))
        return next(((trade.number, trade.time_ns) for trade in trades if trade.time_ns >= time_ns), None)

    async def _cursor_before_id(self, listing: Listing, first: int) -> str:
        """Search backwards for a cursor before the trade id ``first``, without paging through all of history."""
        newest, _ = await self._fetch_trades(listing, None)
        if not newest or newest[0].number <= first:
            return cursor_before(newest[0].time_ns) if newest else "0"
        for step_ns in STEPS_BACK_NS:
            since = str(max(0, newest[-1].time_ns - step_ns))
            trades, _ = await self._fetch_trades(listing, since, count=1)
            if trades and trades[0].number <= first:
                return since
        return "0"

    async def _fetch_trades(
        self, listing: Listing, since: str | None, *, count: int = _PAGE_ROWS_MAX
    ) -> tuple[Sequence[LiveTrade], str]:
        params: dict[str, str | int] = {**pair_parameters(listing), "count": count}
        if since is not None:
            params["since"] = since
        answer = await self._host.get("/0/public/Trades", params)
        result = as_object(as_object(answer.json, "an envelope").get("result"), "Trades")
        rows = next((value for key, value in result.items() if key != "last"), None)
        received_ns = self._clock.wall_ns()
        trades, _ = read_rows(as_list(rows, "trades"), _parse_trade, listing=listing, received_ns=received_ns)
        return trades, str(result.get("last", since))


def _parse_trade(row: Sequence[Any], scale: Scale, received_ns: int) -> LiveTrade:
    return make_trade(
        scale,
        whole(row[6]),
        # REST is finer than the socket's microseconds. Truncate, so that a trade has the same time from both.
        seconds_ns(row[2]) // 1_000 * 1_000,
        price=str(row[0]),
        amount=str(row[1]),
        taker_buy=row[3] == "b",
        received_ns=received_ns,
    )
