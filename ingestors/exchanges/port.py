"""The interface that every exchange adapter implements."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Protocol

from ingestors.engine.markets.day_statistics import StatisticsPage
from ingestors.engine.values import BarsPage, Capabilities, Listing, TradesPage
from ingestors.exchanges.market_list import Listings
from ingestors.fetch.engine.trades_reader import TradesWanted
from ingestors.fetch.engine.values import BarsWanted

__all__ = ["ExchangeAdapter", "StatisticsCall"]

StatisticsCall = Callable[[], Awaitable[StatisticsPage | Sequence["StatisticsCall"]]]
"""One request for 24 h statistics, retried by itself. It returns rows, or the requests to make in its place."""


class ExchangeAdapter(Protocol):
    """One exchange's history. Every method raises ``ExchangeError`` with a classified outcome."""

    @property
    def capabilities(self) -> Capabilities:
        """What the endpoints can do."""

    async def server_time_ns(self) -> int:
        """Return the exchange's clock: "now" as far as its bars are concerned."""

    async def markets(self) -> Listings:
        """Return all markets by ticker, as the exchange lists them now."""

    async def fetch_bars_page(self, listing: Listing, wanted: BarsWanted) -> BarsPage:
        """Ask once for the bars of a window."""

    async def fetch_trades_page(self, listing: Listing, wanted: TradesWanted) -> TradesPage:
        """Ask once for trades from a time or a cursor on."""

    async def history_start_ns(self, listing: Listing, *, before_ns: int, period_seconds: int = 60) -> int | None:
        """Return when the data begins, or any time before ``before_ns`` that has data; None if unknown.

        ``period_seconds`` matters where an exchange keeps short bars for less time than long ones.
        """

    def statistics_calls(
        self, listings: Mapping[str, Listing], *, now_ns: Callable[[], int]
    ) -> Sequence[StatisticsCall]:
        """Return the calls that fetch the whole exchange's 24 h statistics: just one if it covers all markets.

        Args:
            listings: by ticker.
            now_ns: returns the time for rows that have no timestamp.
        """

    async def close(self) -> None:
        """Close connections."""
