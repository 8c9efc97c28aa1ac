"""Coinbase Exchange: candles newest first in windows of 300, numbers as JSON numbers, no row without trades."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from ingestors.engine.markets.day_statistics import DayStatistics, StatisticsPage
from ingestors.engine.outcomes import CallOutcome, ExchangeError, OutcomeKind
from ingestors.engine.request_plan import Need
from ingestors.engine.values import (
    BarsPage,
    Capabilities,
    FetchedBar,
    Listing,
    ListingStatus,
    RowOrder,
    Trade,
    TradesPage,
)
from ingestors.exchanges.host_gate import needed_as, optional_endpoint
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.listing_search import ListingSearch
from ingestors.exchanges.market_list import Listings, make_ticker, read_listings
from ingestors.exchanges.numbers import (
    as_list,
    as_object,
    increment,
    number,
    optional_number,
    read_bars,
    read_trades,
    whole,
)
from ingestors.exchanges.port import StatisticsCall
from ingestors.exchanges.statistics_rows import by_native_symbol, read_statistics
from ingestors.fetch.engine.trades_reader import TradesWanted
from ingestors.fetch.engine.values import BarsWanted
from relay.model.periods import SECOND_NS
from relay.model.times import format_ns, parse_iso_ns

__all__ = ["CoinbaseAdapter", "product_status", "read_coinbase_stats"]

_PERIODS = (60, 300, 900, 3_600, 21_600, 86_400)
_WINDOW_ROWS_MAX = 300
_TRADES_MAX = 1_000


class CoinbaseAdapter:
    """Implements :class:`~ingestors.exchanges.port.ExchangeAdapter`."""

    def __init__(self, host: HostClient, *, exchange: str = "COINBASE") -> None:
        self._host = host
        self._search = ListingSearch(window_rows_max=_WINDOW_ROWS_MAX)
        self._capabilities = Capabilities(
            exchange=exchange,
            native_periods=_PERIODS,
            page_rows_max=_WINDOW_ROWS_MAX,
            window_rows_max=_WINDOW_ROWS_MAX,
            sends_rows_before_start=True,
            order=RowOrder.DESCENDING,
        )

    @property
    def capabilities(self) -> Capabilities:
        return self._capabilities

    async def server_time_ns(self) -> int:
        answer = await self._host.get("/time")
        return parse_iso_ns(str(as_object(answer.json, "the server time").get("iso")))

    async def markets(self) -> Listings:
        answer = await self._host.get("/products")
        return read_listings(as_list(answer.json, "products"), self._listing, name_key="id")

    async def fetch_bars_page(self, listing: Listing, wanted: BarsWanted) -> BarsPage:
        """Fetch a page of candles. Both bounds are inclusive, and the endpoint ignores one without the other."""
        last_ns = wanted.window.end_ns - wanted.period_seconds * SECOND_NS
        answer = await self._host.get(
            f"/products/{listing.native_symbol}/candles",
            {
                "granularity": wanted.period_seconds,
                "start": format_ns(wanted.window.start_ns),
                "end": format_ns(last_ns),
            },
            endpoint="candles",
        )
        return read_bars(as_list(answer.json, "candles"), _parse_bar, start_ns=lambda row: whole(row[0]) * SECOND_NS)

    async def fetch_trades_page(self, listing: Listing, wanted: TradesWanted) -> TradesPage:
        """Fetch a page of trades. Paging is by trade id only: the cursor is the newest known id."""
        if wanted.cursor is None:
            raise ExchangeError(CallOutcome(OutcomeKind.UNKNOWN, "trades are served by trade id, not from a time on"))
        # Trades come newest first below ``after``; ids have no gaps, so this asks for the thousand after the cursor.
        after = whole(wanted.cursor) + _TRADES_MAX + 1
        answer = await self._host.get(
            f"/products/{listing.native_symbol}/trades", {"after": after, "limit": _TRADES_MAX}, endpoint="trades"
        )
        rows = as_list(answer.json, "trades")
        trades, bad = read_trades(rows, _parse_trade, time_ns=lambda row: parse_iso_ns(row["time"]))
        newest = max((whole(trade.trade_id) for trade in trades), default=whole(wanted.cursor))
        return TradesPage(trades, str(newest), is_end=newest < after - 1, bad=bad)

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
        """Return one call for all products. It is undocumented, so if it fails, each product is fetched alone.

        The documented ``/products/volume-summary`` has no prices.
        """
        known = by_native_symbol(listings)

        async def fetch(symbol: str) -> StatisticsPage:
            with needed_as(Need.POLL):
                answer = await self._host.get(f"/products/{symbol}/stats", endpoint="stats")
            entry = as_object(answer.json, "24 h statistics")
            return read_statistics([(symbol, entry)], known, partial(read_coinbase_stats, time_ns=now_ns()))

        async def fetch_all() -> StatisticsPage | Sequence[StatisticsCall]:
            trading = [symbol for symbol, listing in known.items() if listing.status is ListingStatus.ACTIVE]
            with optional_endpoint():
                entries = as_object((await self._host.get("/products/stats")).json, "24 h statistics")
                rows = [(s, entries[s].get("stats_24hour")) for s in trading if isinstance(entries.get(s), dict)]
                page = read_statistics(rows, known, partial(read_coinbase_stats, time_ns=now_ns()))
                if page.rows:
                    return page
            return [partial(fetch, symbol) for symbol in trading]

        return [fetch_all]

    async def close(self) -> None:
        await self._host.close()

    def _listing(self, entry: Mapping[str, Any]) -> Listing | None:
        exchange = self._capabilities.exchange
        ticker = make_ticker(str(entry["base_currency"]), str(entry["quote_currency"]), exchange)
        if ticker is None:
            return None
        return Listing(
            ticker=ticker,
            native_symbol=str(entry["id"]),
            status=product_status(entry),
            price_increment=increment(entry.get("quote_increment")),
            amount_increment=increment(entry.get("base_increment")),
            min_amount=increment(entry.get("base_min_size")),
            min_notional=increment(entry.get("min_market_funds")),
            history_start_ns=self._search.known_ns(str(entry["id"])),
        )


def product_status(entry: Mapping[str, Any]) -> ListingStatus:
    """Return the listing status of a product of the Exchange or the Advanced Trade API."""
    status = str(entry.get("status") or "online")
    if status == "delisted":
        return ListingStatus.DELISTED
    is_halted = any(entry.get(flag) for flag in ("trading_disabled", "is_disabled", "cancel_only", "view_only"))
    if status != "online" or is_halted:
        return ListingStatus.HALTED
    # Orders are accepted in these modes, but nothing is matched.
    return ListingStatus.PRE if entry.get("post_only") or entry.get("auction_mode") else ListingStatus.ACTIVE


def _parse_bar(row: list[Any]) -> FetchedBar:
    """Read a candle, whose columns have an unusual order: time, low, high, open, close, volume."""
    return FetchedBar(
        start_ns=whole(row[0]) * SECOND_NS,
        open=number(row[3]),
        high=number(row[2]),
        low=number(row[1]),
        close=number(row[4]),
        volume=number(row[5]),
    )


def _parse_trade(row: Mapping[str, Any]) -> Trade:
    return Trade(
        trade_id=str(whole(row["trade_id"])),
        time_ns=parse_iso_ns(row["time"]),
        price=number(row["price"]),
        amount=number(row["size"]),
        # ``side`` is the maker's.
        taker_buy=row["side"] == "sell",
    )


def read_coinbase_stats(entry: Mapping[str, Any], listing: Listing, *, time_ns: int) -> DayStatistics:
    """Read ``/products/{id}/stats`` of Coinbase Exchange, which knows no quote volume."""
    return DayStatistics(
        ticker=listing.ticker,
        time_ns=time_ns,
        last=optional_number(entry.get("last")),
        open=optional_number(entry.get("open")),
        high=optional_number(entry.get("high")),
        low=optional_number(entry.get("low")),
        volume=optional_number(entry.get("volume")),
    )
