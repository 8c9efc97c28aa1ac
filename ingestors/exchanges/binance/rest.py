"""Binance spot: klines and aggregated trades, everything as text or whole numbers."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, ClassVar, NamedTuple

from ingestors.engine.budget import BudgetLimits
from ingestors.engine.markets.day_statistics import DayStatistics, StatisticsPage
from ingestors.engine.values import EXACT, BarsPage, Capabilities, FetchedBar, Listing, ListingStatus, Trade, TradesPage
from ingestors.exchanges.host_gate import optional_endpoint
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.market_list import Listings, make_ticker, read_listings
from ingestors.exchanges.numbers import (
    as_list,
    as_object,
    increment,
    number,
    optional_number,
    plain_numbers,
    read_bars,
    read_trades,
    whole,
)
from ingestors.exchanges.port import StatisticsCall
from ingestors.exchanges.statistics_rows import by_native_symbol, read_statistics, trade_count
from ingestors.fetch.engine.trades_reader import TradesWanted
from ingestors.fetch.engine.values import BarsWanted
from relay.errors import PeerError
from relay.model.periods import DAY_NS, MILLISECOND_NS
from relay.model.times import from_unit, magnitude_unit

__all__ = ["INTERVALS", "BinanceAdapter", "Endpoints", "bars_page", "parse_binance_statistics"]

INTERVALS = {
    1: "1s",
    60: "1m",
    180: "3m",
    300: "5m",
    900: "15m",
    1_800: "30m",
    3_600: "1h",
    7_200: "2h",
    14_400: "4h",
    21_600: "6h",
    28_800: "8h",
    43_200: "12h",
    86_400: "1d",
    604_800: "1w",
}
"""Interval names by seconds. 3d is omitted: its alignment is undocumented, so such bars are built from days."""
_PAGE_ROWS_MAX = 1_000
_MARKETS_ON_LOOP_MAX = 200
"""A longer market list is read on a thread, so that live ticks do not wait for it."""
_UNIT_NS = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
_STATUSES = {"TRADING": ListingStatus.ACTIVE, "PRE_TRADING": ListingStatus.PRE}
"""Listing statuses by Binance's names. END_OF_DAY, HALT, BREAK and CANCEL_ONLY match no orders and map to HALTED."""
_DELISTED_AFTER_NS = 7 * DAY_NS


class Endpoints(NamedTuple):
    """The path prefix and request weights of a Binance API. The defaults are those of spot."""

    prefix: str = "/api/v3"
    klines_weight: int = 2
    trades_weight: int = 4
    statistics_weight: int = 80


class BinanceAdapter:
    """Implements :class:`~ingestors.exchanges.port.ExchangeAdapter`."""

    markets_query: ClassVar[Mapping[str, str]] = {"showPermissionSets": "false"}

    def __init__(self, host: HostClient, *, exchange: str = "BINANCE", endpoints: Endpoints | None = None) -> None:
        self._host = host
        self._api = endpoints or Endpoints()
        self._long_idle: set[str] = set()
        self._listed_ns: dict[str, int | None] = {}
        self._capabilities = Capabilities(
            exchange=exchange,
            native_periods=tuple(INTERVALS),
            page_rows_max=_PAGE_ROWS_MAX,
            trades_by_time=True,
            sends_empty_buckets=True,
        )

    @property
    def capabilities(self) -> Capabilities:
        return self._capabilities

    async def server_time_ns(self) -> int:
        answer = await self._host.get(f"{self._api.prefix}/time")
        return _time_ns(as_object(answer.json, "the server time").get("serverTime"))

    async def markets(self) -> Listings:
        answer = await self._host.get("/api/v3/exchangeInfo", self.markets_query, weight=20)
        info = as_object(answer.json, "exchangeInfo")
        self._learn_limits(info.get("rateLimits") or [])
        entries = as_list(info.get("symbols"), "symbols")
        read = partial(read_listings, entries, self._listing, name_key="symbol")
        listings = await asyncio.to_thread(read) if len(entries) > _MARKETS_ON_LOOP_MAX else read()
        in_break = {str(e.get("symbol")) for e in entries if isinstance(e, dict) and e.get("status") == "BREAK"}
        if in_break:
            with optional_endpoint():
                self._long_idle = await self._fetch_idle_symbols()
        for ticker, listing in listings.items():
            if listing.native_symbol in in_break and listing.native_symbol in self._long_idle:
                listings[ticker] = replace(listing, status=ListingStatus.DELISTED)
        return listings

    async def fetch_bars_page(self, listing: Listing, wanted: BarsWanted) -> BarsPage:
        """Fetch a page of klines. Both bounds of the endpoint are inclusive."""
        rows = await self._fetch_klines(
            listing.native_symbol,
            INTERVALS[wanted.period_seconds],
            {
                "startTime": wanted.window.start_ns // MILLISECOND_NS,
                "endTime": wanted.window.end_ns // MILLISECOND_NS - 1,
                "limit": wanted.rows_max,
            },
        )
        return bars_page(rows)

    async def fetch_trades_page(self, listing: Listing, wanted: TradesWanted) -> TradesPage:
        """Fetch a page of aggregated trades. The cursor is the first id of the next page."""
        start = {"startTime": str(-(-wanted.start_ns // MILLISECOND_NS))}
        params = start if wanted.cursor is None else {"fromId": wanted.cursor}
        answer = await self._host.get(
            f"{self._api.prefix}/aggTrades",
            {"symbol": listing.native_symbol, "limit": str(_PAGE_ROWS_MAX), **params},
            weight=self._api.trades_weight,
        )
        rows = as_list(answer.json, "aggTrades")
        trades, bad = read_trades(rows, _parse_trade, time_ns=lambda row: _time_ns(row["T"]))
        last_id = max((int(trade.trade_id) for trade in trades), default=None)
        cursor = (wanted.cursor or "") if last_id is None else str(last_id + 1)
        return TradesPage(trades, cursor, is_end=len(rows) < _PAGE_ROWS_MAX, bad=bad)

    async def history_start_ns(self, listing: Listing, *, before_ns: int, period_seconds: int = 60) -> int | None:
        """Return the start of the market's first kline."""
        del before_ns, period_seconds
        symbol = listing.native_symbol
        if symbol not in self._listed_ns:
            # Ask twice with different limits, so that one faulty answer is not cached.
            start = {"startTime": self._first_klines_start_ms(listing)}
            found = [await self._fetch_klines(symbol, "1m", start | {"limit": limit}) for limit in (1, 2)]
            if not all(found) or found[0][0][0] != found[1][0][0]:
                return None
            self._listed_ns[symbol] = _time_ns(found[0][0][0])
        return self._listed_ns[symbol]

    def statistics_calls(
        self, listings: Mapping[str, Listing], *, now_ns: Callable[[], int]
    ) -> Sequence[StatisticsCall]:
        """Return the one call that fetches the statistics of all markets."""
        del now_ns
        known = by_native_symbol(listings)

        async def fetch() -> StatisticsPage:
            answer = await self._host.get(f"{self._api.prefix}/ticker/24hr", weight=self._api.statistics_weight)
            rows = as_list(answer.json, "24 h statistics")
            return read_statistics(((str(row.get("symbol")), row) for row in rows), known, self._statistics)

        return [fetch]

    async def close(self) -> None:
        await self._host.close()

    def _first_klines_start_ms(self, listing: Listing) -> int:  # noqa: ARG002 - for APIs that bound a request's span
        return 0

    def _statistics(self, row: Mapping[str, Any], listing: Listing) -> DayStatistics:
        return parse_binance_statistics(row, listing)

    async def _fetch_idle_symbols(self) -> set[str]:
        """Return the symbols whose statistics stopped a week ago: BREAK alone may be a pause or a delisting."""
        answer = await self._host.get(f"{self._api.prefix}/ticker/24hr", weight=self._api.statistics_weight)
        closed: dict[str, int] = {}
        for row in as_list(answer.json, "24 h statistics"):
            with contextlib.suppress(PeerError, LookupError, TypeError):
                closed[str(row["symbol"])] = _time_ns(row["closeTime"])
        before_ns = max(closed.values(), default=0) - _DELISTED_AFTER_NS
        return {symbol for symbol, closed_ns in closed.items() if closed_ns < before_ns}

    async def _fetch_klines(self, symbol: str, interval: str, params: Mapping[str, int]) -> list[Any]:
        query: dict[str, str | int] = {"symbol": symbol, "interval": interval, **params}
        answer = await self._host.get(f"{self._api.prefix}/klines", query, weight=self._api.klines_weight)
        return as_list(answer.json, "klines")

    def _learn_limits(self, rate_limits: list[Any]) -> None:
        for limit in rate_limits:
            if limit.get("rateLimitType") != "REQUEST_WEIGHT" or limit.get("interval") != "MINUTE":
                continue
            weight = whole(limit.get("limit")) // max(1, whole(limit.get("intervalNum", 1)))
            if weight > 0:
                self._host.budget.set_limits(BudgetLimits(weight_per_minute=weight, burst_weight=weight))

    def _listing(self, entry: Mapping[str, Any]) -> Listing | None:
        ticker = make_ticker(str(entry["baseAsset"]), str(entry["quoteAsset"]), self._capabilities.exchange)
        if ticker is None:
            return None
        filters = {item.get("filterType"): item for item in entry.get("filters", ())}
        notional = filters.get("NOTIONAL") or filters.get("MIN_NOTIONAL") or {}
        return Listing(
            ticker=ticker,
            native_symbol=str(entry["symbol"]),
            status=_STATUSES.get(str(entry.get("status")), ListingStatus.HALTED),
            price_increment=increment(filters.get("PRICE_FILTER", {}).get("tickSize")),
            amount_increment=increment(filters.get("LOT_SIZE", {}).get("stepSize")),
            min_amount=increment(filters.get("LOT_SIZE", {}).get("minQty")),
            min_notional=increment(notional.get("minNotional", notional.get("notional"))),
            history_start_ns=self._listed_ns.get(str(entry["symbol"])),
        )


def _time_ns(value: object) -> int:
    """Convert a time in ms or us to ns. Binance once switched units, so the magnitude decides the unit."""
    units = whole(value)
    return units * _UNIT_NS[magnitude_unit(units)]


def bars_page(rows: Sequence[Any]) -> BarsPage:
    """Read the API's klines."""
    try:
        return BarsPage(_read_bars_by_column(rows))
    except PeerError, LookupError, TypeError, ValueError:
        return read_bars(rows, _parse_bar, start_ns=lambda row: _time_ns(row[0]))


def _read_bars_by_column(rows: Sequence[Any]) -> tuple[FetchedBar, ...]:
    """Read a page by column, which fails on any unusual value."""
    if set(map(type, rows)) != {list}:
        raise TypeError("expected arrays")
    columns = list(zip(*rows, strict=True))
    times = list(map(whole, columns[0]))
    [unit] = {magnitude_unit(min(times)), magnitude_unit(max(times))}
    starts_ns = [time * _UNIT_NS[unit] for time in times]
    prices = [plain_numbers(texts) for texts in columns[1:5]]
    volumes = plain_numbers(columns[5])
    quotes = plain_numbers(columns[7])
    bought = plain_numbers(columns[9])
    sold = map(EXACT.subtract, volumes, bought, strict=False)
    return tuple(
        map(FetchedBar, starts_ns, *prices, volumes, quotes, bought, sold, map(whole, columns[8]), strict=False)
    )


def _parse_bar(row: list[Any]) -> FetchedBar:
    volume = number(row[5])
    buy_volume = optional_number(row[9])
    return FetchedBar(
        start_ns=_time_ns(row[0]),
        open=number(row[1]),
        high=number(row[2]),
        low=number(row[3]),
        close=number(row[4]),
        volume=volume,
        quote_volume=optional_number(row[7]),
        buy_volume=buy_volume,
        sell_volume=None if buy_volume is None else EXACT.subtract(volume, buy_volume),
        trades=None if row[8] is None else whole(row[8]),
    )


def _parse_trade(row: Mapping[str, Any]) -> Trade:
    return Trade(
        trade_id=str(whole(row["a"])),
        time_ns=_time_ns(row["T"]),
        price=number(row["p"]),
        amount=number(row["q"]),
        # m says that the buyer was the maker, so the taker sold.
        taker_buy=not row["m"],
    )


def parse_binance_statistics(row: Mapping[str, Any], listing: Listing) -> DayStatistics:
    """Read a row of ``/api/v3/ticker/24hr``."""
    closed = whole(row["closeTime"])
    return DayStatistics(
        ticker=listing.ticker,
        time_ns=from_unit(closed, magnitude_unit(closed)),
        last=optional_number(row.get("lastPrice")),
        change_percent=optional_number(row.get("priceChangePercent")),
        quote_volume=optional_number(row.get("quoteVolume")),
        bid=optional_number(row.get("bidPrice")),
        ask=optional_number(row.get("askPrice")),
        open=optional_number(row.get("openPrice")),
        high=optional_number(row.get("highPrice")),
        low=optional_number(row.get("lowPrice")),
        volume=optional_number(row.get("volume")),
        trades=trade_count(row.get("count")),
    )
