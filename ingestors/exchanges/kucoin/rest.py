"""KuCoin's markets.

An address has a weight of 2,000 in 30 seconds, and most requests weigh 3 to 5. Each adapter takes under half.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ingestors.engine.budget import BudgetLimits
from ingestors.engine.values import Listing, ListingStatus
from ingestors.exchanges.ccxt.contracts import ContractRules
from ingestors.exchanges.ccxt.own_markets import OwnMarketsAdapter
from ingestors.exchanges.ccxt.settings import CcxtSettings
from ingestors.exchanges.definition import AdapterContext
from ingestors.exchanges.market_list import LeftOutError, Listings
from ingestors.exchanges.numbers import as_list, as_object, increment, number, stated_time_ns, whole
from relay.model.periods import parse_period

__all__ = ["ASSETS", "KucoinContractsAdapter", "KucoinSpotAdapter"]

ASSETS = {
    **OwnMarketsAdapter.assets,
    "ALT": "APTOSLAUNCHTOKEN",
    "BIFI": "BIFIF",
    "KALT": "ALT",
    "VAI": "VAIOT",
    "WAX": "WAXP",
}
"""ccxt's names of the spot assets."""
_LIMITS = BudgetLimits(300, 30)
_CONTRACT_PAGE_ROWS = 198
_SPOT_ONLY_PERIODS = (parse_period("3m"), parse_period("6h"))


class KucoinSpotAdapter(OwnMarketsAdapter):
    """The REST adapter of KuCoin's spot markets."""

    limits = _LIMITS
    assets = ASSETS

    async def _read_markets(self, listings: Listings) -> None:
        listings.read(_rows(await self.call("publicGetSymbols")), self._parse_market, name_key="symbol")

    # {"symbol": "BTC-USDT", "priceIncrement": "0.1", "baseIncrement": "0.00000001", "enableTrading": true, …}
    def _parse_market(self, row: Mapping[str, Any]) -> Listing:
        base, quote = row["symbol"].split("-")
        return replace(
            self._spot(row["symbol"], base, quote),
            status=ListingStatus.HALTED if row.get("enableTrading") is False else ListingStatus.ACTIVE,
            price_increment=increment(row.get("priceIncrement")),
            amount_increment=increment(row.get("baseIncrement")),
        )


class KucoinContractsAdapter(OwnMarketsAdapter):
    """The REST adapter of KuCoin's contracts, whose candles have smaller pages and fewer periods."""

    limits = _LIMITS
    contracts = ContractRules((5, 6), tickers=({"type": "swap"},), may_lack_quote_volume=True)

    def __init__(self, client: Any, *, exchange: str, context: AdapterContext[CcxtSettings] | None = None) -> None:
        super().__init__(client, exchange=exchange, context=context)
        client.options["defaultType"] = "swap"
        usual = self._capabilities
        rows = min(usual.page_rows_max, _CONTRACT_PAGE_ROWS)
        periods = tuple(one for one in usual.native_periods if one not in _SPOT_ONLY_PERIODS)
        self._capabilities = replace(usual, native_periods=periods, page_rows_max=rows, window_rows_max=rows)

    async def _read_markets(self, listings: Listings) -> None:
        listings.read(_rows(await self.call("futuresPublicGetContractsActive")), self._parse_market, name_key="symbol")

    # {"symbol": "XBTUSDTM", "type": "FFWCSX", "baseCurrency": "XBT", "multiplier": 0.001, "status": "Open", …}
    def _parse_market(self, row: Mapping[str, Any]) -> Listing:
        if row.get("isInverse"):
            raise LeftOutError("inverse")
        # A perpetual has an "expireDate" too once its delisting is announced.
        is_perpetual = row["type"] == "FFWCSX"
        expiry_ms = None if is_perpetual else whole(row["expireDate"])
        assets = row["baseCurrency"], row["quoteCurrency"], row["settleCurrency"]
        return replace(
            self._contract(row["symbol"], *assets, expiry_ms=expiry_ms, size=number(row["multiplier"])),
            status=ListingStatus.ACTIVE if row.get("status") == "Open" else ListingStatus.HALTED,
            unserved=(("liquidation", "the adapter knows no public channel for KuCoin's liquidations"),),
            price_increment=increment(row.get("tickSize")),
            amount_increment=increment(row.get("lotSize")),
            listed_ns=stated_time_ns(row.get("firstOpenDate")),
        )


def _rows(answer: object) -> list[Any]:
    return as_list(as_object(answer, "markets").get("data"), "markets")
