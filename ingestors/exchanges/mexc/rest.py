"""The markets, candles, statistics and past funding of MEXC's contracts."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, ClassVar

from ingestors.engine.budget import BudgetLimits
from ingestors.engine.markets.day_statistics import DayStatistics
from ingestors.engine.values import EXACT, Listing, ListingStatus
from ingestors.exchanges.ccxt.contracts import ContractRules
from ingestors.exchanges.ccxt.own_markets import OwnMarketsAdapter
from ingestors.exchanges.definition import AdapterContext, RestSide
from ingestors.exchanges.market_list import LeftOutError, Listings
from ingestors.exchanges.numbers import as_list, as_object, increment, number, whole
from ingestors.exchanges.past.funding import ALL_ROWS, FundingPages
from ingestors.fetch.engine.funding import Settlement
from relay.model.periods import MILLISECOND_NS
from relay.model.ranges import Range

__all__ = ["MexcContractsAdapter", "open_funding"]

_STATUSES = {0: ListingStatus.ACTIVE, 2: ListingStatus.DELISTED, 3: ListingStatus.DELISTED}
_PERPETUAL = 1
_FUNDING_PAGES_MAX = 1_000


class MexcContractsAdapter(OwnMarketsAdapter):
    """The REST adapter of MEXC's contracts. An endpoint allows ten requests in two seconds."""

    limits = BudgetLimits(210, 2)
    contracts = ContractRules(linear=(5, 6), tickers=({"type": "swap"},), chart_quote_volume="amount")
    # These are ccxt's names, so that a contract is named like its spot market.
    assets: ClassVar[dict[str, str]] = {
        "BCHSV": "BSV",
        "BEYONDPROTOCOL": "BEYOND",
        "BIFI": "BIFIF",
        "BYN": "BEYONDFI",
        "COFI": "COFIX",
        "DFI": "DFISTARTER",
        "DFT": "DFUTURE",
        "EGC": "EGORASCREDIT",
        "FLUX1": "FLUX",
        "FLUX": "FLUX1",
        "FREE": "FREEROSSDAO",
        "GAS": "GASDAO",
        "GASNEO": "GAS",
        "GMT": "GMTTOKEN",
        "STEPN": "GMT",
        "HERO": "STEPHERO",
        "MIMO": "MIMOSA",
        "PROS": "PROSFINANCE",
        "SIN": "SINCITYTOKEN",
        "SOUL": "SOULSWAP",
    }

    def __init__(self, client: Any, **others: Any) -> None:
        super().__init__(client, **others)
        client.options["defaultType"] = "swap"
        # ccxt's own throttle would pause all calls for five seconds after each market list.
        client.enableRateLimit = False

    def _candle_parameters(self, end_ms: int) -> dict[str, int]:
        return {"end": end_ms // 1_000 - 1}

    def _contract_statistics(self, row: DayStatistics, sent: Mapping[str, Any], listing: Listing) -> DayStatistics:
        sized = EXACT.multiply(number(sent["volume24"]), listing.unit.size)
        return replace(row, volume=None, quote_volume=sized) if listing.unit.is_inverse else replace(row, volume=sized)

    async def _read_markets(self, listings: Listings) -> None:
        answer = as_object(await self.call("contractPublicGetDetail"), "contracts")
        listings.read(as_list(answer.get("data"), "contracts"), self._parse_market, name_key="symbol")

    # "Get the contract information": {"symbol": "ABC_USDT", "baseCoin": "ABC", "contractSize": 0.1, "state": 0, …}
    def _parse_market(self, row: Mapping[str, Any]) -> Listing:
        if row.get("futureType", _PERPETUAL) != _PERPETUAL:
            raise LeftOutError("not perpetual")
        assets = row["baseCoin"], row["quoteCoin"], row["settleCoin"]
        return replace(
            self._contract(str(row["symbol"]), *assets, expiry_ms=None, size=number(row["contractSize"])),
            status=_STATUSES.get(whole(row["state"]), ListingStatus.HALTED),
            unserved=(("liquidation", "the adapter knows no public channel for MEXC's liquidations"),),
            price_increment=increment(row.get("priceUnit")),
            amount_increment=increment(row.get("volUnit")),
            min_amount=increment(row.get("minVol")),
        )


def open_funding(_context: AdapterContext[Any], rest: RestSide) -> list[FundingPages]:
    """Return the source of past funding."""
    return [FundingPages(partial(_fetch_funding, rest), ALL_ROWS)]


# {"data": {"totalPage": 2, "resultList": [{"fundingRate": 0.0001, "settleTime": 1700006400000}]}}
async def _fetch_funding(rest: RestSide, listing: Listing, within: Range) -> Sequence[Settlement]:
    """Return the settlements from the newest back to a range's start, because pages are chosen only by number."""
    assert rest.host is not None  # noqa: S101 - rest_through_ccxt opens one
    found: list[Settlement] = []
    for page_number in range(1, _FUNDING_PAGES_MAX):
        query: dict[str, str | int] = {"symbol": listing.listed_as, "page_num": page_number, "page_size": 1_000}
        answer = await rest.host.get("/api/v1/contract/funding_rate/history", query)
        page = as_object(as_object(answer.json, "funding").get("data"), "funding")
        rows = [as_object(row, "a settlement") for row in as_list(page.get("resultList"), "settlements")]
        found += [
            Settlement(whole(row.get("settleTime")) * MILLISECOND_NS, number(row.get("fundingRate"))) for row in rows
        ]
        if not rows or found[-1].time_ns < within.start_ns or page_number >= whole(page.get("totalPage")):
            break
    return found
