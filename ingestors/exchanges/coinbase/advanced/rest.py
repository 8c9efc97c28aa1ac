"""Coinbase Advanced Trade, its public market side: candles newest first, every number as text."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from ingestors.engine.markets.day_statistics import DayStatistics, StatisticsPage
from ingestors.engine.outcomes import CallOutcome, ExchangeError, OutcomeKind
from ingestors.engine.values import BarsPage, Capabilities, FetchedBar, Listing, RowOrder, TradesPage
from ingestors.exchanges.coinbase.rest import product_status
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.listing_search import ListingSearch
from ingestors.exchanges.market_list import LeftOutError, Listings, make_ticker, read_listings
from ingestors.exchanges.numbers import as_list, as_object, increment, number, optional_number, read_bars, whole
from ingestors.exchanges.port import StatisticsCall
from ingestors.exchanges.statistics_rows import by_native_symbol, read_statistics
from ingestors.fetch.engine.trades_reader import TradesWanted
from ingestors.fetch.engine.values import BarsWanted
from relay.model.periods import SECOND_NS
from relay.model.times import parse_iso_ns

__all__ = ["CoinbaseAdvancedAdapter", "read_advanced_product"]

_BASE = "/api/v3/brokerage"
_GRANULARITIES = {
    60: "ONE_MINUTE",
    300: "FIVE_MINUTE",
    900: "FIFTEEN_MINUTE",
    1_800: "THIRTY_MINUTE",
    3_600: "ONE_HOUR",
    7_200: "TWO_HOUR",
    21_600: "SIX_HOUR",
    86_400: "ONE_DAY",
}
_WINDOW_ROWS_MAX = 300
"""Candles per request: well below the documented 350, since it is undocumented whether both bounds are inclusive."""


class CoinbaseAdvancedAdapter:
    """Implements :class:`~ingestors.exchanges.port.ExchangeAdapter`."""

    def __init__(self, host: HostClient, *, exchange: str = "COINBASE") -> None:
        self._host = host
        self._search = ListingSearch(window_rows_max=_WINDOW_ROWS_MAX)
        self._capabilities = Capabilities(
            exchange=exchange,
            native_periods=tuple(_GRANULARITIES),
            page_rows_max=_WINDOW_ROWS_MAX,
            window_rows_max=_WINDOW_ROWS_MAX,
            order=RowOrder.DESCENDING,
        )

    @property
    def capabilities(self) -> Capabilities:
        return self._capabilities

    async def server_time_ns(self) -> int:
        answer = await self._host.get(f"{_BASE}/time")
        return parse_iso_ns(str(as_object(answer.json, "the server time").get("iso")))

    async def markets(self) -> Listings:
        """Return the spot products."""
        return read_listings(await self._fetch_products(), self._listing, name_key="product_id")

    async def fetch_bars_page(self, listing: Listing, wanted: BarsWanted) -> BarsPage:
        """Fetch a page of candles. Both bounds of the endpoint are inclusive."""
        last_ns = wanted.window.end_ns - wanted.period_seconds * SECOND_NS
        answer = await self._host.get(
            f"{_BASE}/market/products/{listing.native_symbol}/candles",
            {
                "granularity": _GRANULARITIES[wanted.period_seconds],
                "start": str(wanted.window.start_ns // SECOND_NS),
                "end": str(last_ns // SECOND_NS),
                "limit": str(min(wanted.rows_max, _WINDOW_ROWS_MAX)),
            },
            endpoint="candles",
        )
        rows = as_list(as_object(answer.json, "candles").get("candles"), "candles")
        return read_bars(rows, _parse_bar, start_ns=lambda row: whole(row["start"]) * SECOND_NS)

    async def fetch_trades_page(self, listing: Listing, wanted: TradesWanted) -> TradesPage:
        """Always raise: the endpoint drops a window's oldest trades, so it cannot prove completeness."""
        del wanted
        raise ExchangeError(
            CallOutcome(
                OutcomeKind.UNKNOWN, f"{listing.native_symbol}: trades cannot be paged here; use the Exchange API"
            )
        )

    async def history_start_ns(self, listing: Listing, *, before_ns: int, period_seconds: int = 60) -> int | None:
        """Search for the market's first bar by days, then hours, then minutes."""
        del period_seconds
        return await self._search.find(
            listing.native_symbol,
            lambda wanted: self.fetch_bars_page(listing, wanted),
            before_ns=before_ns,
            now=self.server_time_ns,
        )

    def statistics_calls(
        self, listings: Mapping[str, Listing], *, now_ns: Callable[[], int]
    ) -> Sequence[StatisticsCall]:
        """Return one call, for the product list, which includes the statistics."""
        known = by_native_symbol(listings)

        async def fetch() -> StatisticsPage:
            entries = await self._fetch_products()
            read = partial(read_advanced_product, time_ns=now_ns())
            spot = ((str(entry.get("product_id")), entry) for entry in entries if _is_spot(entry))
            return read_statistics(spot, known, read)

        return [fetch]

    async def close(self) -> None:
        await self._host.close()

    async def _fetch_products(self) -> list[Any]:
        answer = await self._host.get(f"{_BASE}/market/products", {"product_type": "SPOT"})
        return as_list(as_object(answer.json, "products").get("products"), "products")

    def _listing(self, entry: Mapping[str, Any]) -> Listing | None:
        if not _is_spot(entry):
            raise LeftOutError("not spot")
        exchange = self._capabilities.exchange
        ticker = make_ticker(str(entry["base_currency_id"]), str(entry["quote_currency_id"]), exchange)
        if ticker is None:
            return None
        alias = str(entry.get("alias") or "")
        alias_base, dash, alias_quote = alias.partition("-")
        alias_ticker = make_ticker(alias_base, alias_quote, exchange) if dash else None
        return Listing(
            ticker=ticker,
            native_symbol=str(entry["product_id"]),
            status=product_status(entry),
            price_increment=increment(entry.get("price_increment") or entry.get("quote_increment")),
            amount_increment=increment(entry.get("base_increment")),
            min_amount=increment(entry.get("base_min_size")),
            min_notional=increment(entry.get("quote_min_size")),
            alias_of=None if alias_ticker is None else str(alias_ticker),
            history_start_ns=self._search.known_ns(str(entry["product_id"])),
        )


def _is_spot(entry: Mapping[str, Any]) -> bool:
    return bool(entry.get("product_type", "SPOT") == "SPOT")


def _parse_bar(row: Mapping[str, Any]) -> FetchedBar:
    return FetchedBar(
        start_ns=whole(row["start"]) * SECOND_NS,
        open=number(row["open"]),
        high=number(row["high"]),
        low=number(row["low"]),
        close=number(row["close"]),
        volume=number(row["volume"]),
    )


def read_advanced_product(entry: Mapping[str, Any], listing: Listing, *, time_ns: int) -> DayStatistics:
    """Read a product of Coinbase Advanced; its quote volume is the exchange's own approximation, as sent."""
    change = entry.get("price_percentage_change_24h")
    return DayStatistics(
        ticker=listing.ticker,
        time_ns=time_ns,
        last=optional_number(entry.get("price")),
        change_percent=optional_number(change.removesuffix("%") if isinstance(change, str) else change),
        quote_volume=optional_number(entry.get("approximate_quote_24h_volume")),
        bid=optional_number(entry.get("best_bid_price")),
        ask=optional_number(entry.get("best_ask_price")),
        volume=optional_number(entry.get("volume_24h")),
        is_estimate=True,
    )
