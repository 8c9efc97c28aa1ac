"""OKX's markets, from "Get instruments" of its public data API."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, ClassVar

from ingestors.engine.budget import BudgetLimits
from ingestors.engine.markets.day_statistics import DayStatistics
from ingestors.engine.values import EXACT, Listing, ListingStatus
from ingestors.exchanges.ccxt.contracts import ContractRules
from ingestors.exchanges.ccxt.own_markets import OwnMarketsAdapter
from ingestors.exchanges.market_list import Listings
from ingestors.exchanges.numbers import as_list, as_object, increment, number, optional_number, stated_time_ns, whole

__all__ = ["OkxAdapter"]

_STATUSES = {"live": ListingStatus.ACTIVE, "preopen": ListingStatus.PRE}


class OkxAdapter(OwnMarketsAdapter):
    """OKX's REST adapter. Each endpoint has its own limit; the budget follows the strictest, 20 requests in 2 s."""

    limits = BudgetLimits(480, 4)
    contracts = ContractRules((5, 7), (5, 7), ({"type": "swap"}, {"type": "future"}))
    assets: ClassVar[dict[str, str]] = OwnMarketsAdapter.assets | {"AE": "AET"}

    def _contract_statistics(self, row: DayStatistics, sent: Mapping[str, Any], listing: Listing) -> DayStatistics:
        unit = listing.unit
        quote_volume = EXACT.multiply(row.volume, unit.size) if unit.is_inverse and row.volume is not None else None
        return replace(row, volume=optional_number(sent.get("volCcy24h")), quote_volume=quote_volume)

    async def _read_markets(self, listings: Listings) -> None:
        for kind in ("SPOT", "SWAP", "FUTURES"):
            answer = as_object(await self.call("publicGetPublicInstruments", {"instType": kind}), "instruments")
            listings.read(as_list(answer.get("data"), "instruments"), self._parse_market, name_key="instId")

    # {"instId": "BTC-USD_UM-SWAP", "instType": "SWAP", "uly": "BTC-USD", "settleCcy": "USD", "ctVal": "0.01", …}
    def _parse_market(self, row: Mapping[str, Any]) -> Listing:
        name = str(row["instId"])
        if row["instType"] == "SPOT":
            # A market that is not open yet may lack its assets.
            base, _, quote = name.partition("-")
            listing = self._spot(name, row.get("baseCcy") or base, row.get("quoteCcy") or quote)
        else:
            base, quote = row["uly"].split("-")[:2]
            size = EXACT.multiply(number(row["ctVal"]), number(row.get("ctMult") or "1"))
            expiry_ms = whole(row["expTime"]) if row["instType"] == "FUTURES" else None
            listing = replace(
                self._contract(name, base, quote, row["settleCcy"], expiry_ms=expiry_ms, size=size),
                index_symbol=row["uly"],
                has_dated_funding=row.get("ruleType") == "xperp",
            )
        return replace(
            listing,
            status=_STATUSES.get(str(row.get("state")), ListingStatus.HALTED),
            price_increment=increment(row.get("tickSz") or None),
            amount_increment=increment(row.get("lotSz") or None),
            listed_ns=stated_time_ns(row.get("listTime")),
            delisted_ns=None if listing.expires_ns else stated_time_ns(row.get("expTime")),
        )
