"""Bybit's markets, from "Get Instruments Info" of its market API."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ingestors.engine.budget import BudgetLimits
from ingestors.engine.markets.day_statistics import DayStatistics
from ingestors.engine.values import Listing, ListingStatus
from ingestors.exchanges.ccxt.contracts import ContractRules
from ingestors.exchanges.ccxt.own_markets import OwnMarketsAdapter
from ingestors.exchanges.market_list import LeftOutError, Listings
from ingestors.exchanges.numbers import as_list, as_object, increment, stated_time_ns, whole

__all__ = ["BybitAdapter"]

_STATUSES = {"Trading": ListingStatus.ACTIVE, "PreLaunch": ListingStatus.PRE}
_CONTRACT_LISTS = (
    {"category": "linear", "limit": 1_000},
    {"category": "linear", "limit": 1_000, "status": "PreLaunch"},
    {"category": "inverse", "limit": 1_000},
)


class BybitAdapter(OwnMarketsAdapter):
    """Bybit's REST adapter. An address may make 600 requests in five seconds."""

    limits = BudgetLimits(3_600, 200)
    contracts = ContractRules((5, 6), (5, 5), tuple({"type": "swap", "subType": one} for one in ("linear", "inverse")))

    def _contract_statistics(self, row: DayStatistics, sent: Mapping[str, Any], listing: Listing) -> DayStatistics:
        del sent
        return replace(row, volume=row.quote_volume, quote_volume=row.volume) if listing.unit.is_inverse else row

    async def _read_markets(self, listings: Listings) -> None:
        listings.read(await self._rows({"category": "spot"}), self._parse_spot_market, name_key="symbol")
        for query in _CONTRACT_LISTS:
            listings.read(await self._rows(query), self._parse_contract_market, name_key="symbol")

    async def _rows(self, query: Mapping[str, object]) -> list[Any]:
        rows: list[Any] = []
        cursors: set[str] = set()
        while True:
            answer = as_object(await self.call("publicGetV5MarketInstrumentsInfo", dict(query)), "instruments")
            result = as_object(answer.get("result"), "instruments")
            page = as_list(result.get("list"), "instruments")
            rows += page
            cursor = str(result.get("nextPageCursor") or "")
            if not page or not cursor or cursor in cursors:
                return rows
            cursors.add(cursor)
            query = {**query, "cursor": cursor}

    # {"symbol": "BTCUSDT", "baseCoin": "BTC", "quoteCoin": "USDT", "status": "Trading", "priceFilter": {…}, …}
    def _parse_spot_market(self, row: Mapping[str, Any]) -> Listing:
        return _with_trading_rules(
            self._spot(str(row["symbol"]), row["baseCoin"], row["quoteCoin"]), row, "basePrecision"
        )

    def _parse_contract_market(self, row: Mapping[str, Any]) -> Listing:
        kind = str(row["contractType"])
        if not kind.endswith(("Perpetual", "Futures")):
            raise LeftOutError("of an unknown type")
        expiry_ms = whole(row["deliveryTime"]) if kind.endswith("Futures") else None
        assets = row["baseCoin"], row["quoteCoin"], row["settleCoin"]
        return _with_trading_rules(self._contract(str(row["symbol"]), *assets, expiry_ms=expiry_ms), row, "qtyStep")


def _with_trading_rules(listing: Listing, row: Mapping[str, Any], step_key: str) -> Listing:
    return replace(
        listing,
        status=_STATUSES.get(str(row.get("status")), ListingStatus.HALTED),
        price_increment=increment(row.get("priceFilter", {}).get("tickSize")),
        amount_increment=increment(row.get("lotSizeFilter", {}).get(step_key)),
        listed_ns=stated_time_ns(row.get("launchTime")),
        delisted_ns=None if listing.expires_ns else stated_time_ns(row.get("deliveryTime")),
    )
