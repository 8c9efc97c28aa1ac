"""Deribit's markets, from its method ``public/get_instruments``."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ingestors.engine.budget import BudgetLimits
from ingestors.engine.values import BARS, Listing, ListingStatus
from ingestors.exchanges.ccxt.contracts import ContractRules
from ingestors.exchanges.ccxt.own_markets import OwnMarketsAdapter
from ingestors.exchanges.market_list import LeftOutError, Listings
from ingestors.exchanges.numbers import as_list, as_object, increment, stated_time_ns, whole

__all__ = ["DeribitAdapter"]

_UNSUPPORTED_KINDS = {"option": "options", "future_combo": "spreads", "option_combo": "spreads"}
_ROUTED_REASON = (
    "Deribit routes this market to another exchange and publishes no trades or candles; it has books and quotes"
)
_NO_LIQUIDATIONS = (("liquidation", "Deribit's live trades do not say which of them are liquidations"),)


class DeribitAdapter(OwnMarketsAdapter):
    """Deribit's REST adapter. Deribit allows 20 requests a second."""

    limits = BudgetLimits(1_080, 20)
    contracts = ContractRules((5, 6), (6, 6))

    async def _read_markets(self, listings: Listings) -> None:
        answer = as_object(await self.call("publicGetGetInstruments", {}), "instruments")
        listings.read(as_list(answer.get("result"), "instruments"), self._parse_market, name_key="instrument_name")

    # {"instrument_name": "BTC-PERPETUAL", "kind": "future", "base_currency": "BTC", "counter_currency": "USD", …}
    def _parse_market(self, row: Mapping[str, Any]) -> Listing:
        if row["kind"] not in ("spot", "future"):
            raise LeftOutError(_UNSUPPORTED_KINDS.get(row["kind"], "of an unknown type"))
        names = str(row["instrument_name"]), row["base_currency"], row["counter_currency"]
        unserved: tuple[tuple[str, str], ...]
        if row["kind"] == "spot":
            listing = self._spot(*names)
            unserved = (("tick", _ROUTED_REASON), (BARS, _ROUTED_REASON)) if row.get("is_cbe_routed") else ()
        else:
            expiry_ms = None if row["settlement_period"] == "perpetual" else whole(row["expiration_timestamp"])
            listing = self._contract(*names, row["settlement_currency"], expiry_ms=expiry_ms)
            unserved = _NO_LIQUIDATIONS
        return replace(
            listing,
            status=ListingStatus.HALTED if row.get("is_active") is False else ListingStatus.ACTIVE,
            price_increment=increment(row.get("tick_size")),
            amount_increment=increment(row.get("min_trade_amount")),
            unserved=unserved,
            listed_ns=stated_time_ns(row.get("creation_timestamp")),
        )
