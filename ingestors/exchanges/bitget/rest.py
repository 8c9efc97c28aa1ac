"""Bitget's markets and past funding. The amounts of its linear contracts are in the base asset."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, ClassVar, cast

from ingestors.engine.budget import BudgetLimits
from ingestors.engine.values import BarsPage, Listing, ListingStatus
from ingestors.exchanges.ccxt.contracts import ContractRules
from ingestors.exchanges.ccxt.own_markets import OwnMarketsAdapter
from ingestors.exchanges.ccxt.rest import CcxtAdapter
from ingestors.exchanges.definition import AdapterContext, RestSide
from ingestors.exchanges.market_list import LeftOutError, Listings
from ingestors.exchanges.numbers import as_list, as_object, increment, number, stated_time_ns, whole
from ingestors.exchanges.past.funding import FundingPages
from ingestors.fetch.engine.funding import Settlement
from ingestors.fetch.engine.values import BarsWanted
from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.model.times import from_unit

__all__ = ["BitgetAdapter", "funding_sources"]

_CONTRACT_CATEGORIES = ("USDT-FUTURES", "USDC-FUTURES")
_STATUSES = {"online": ListingStatus.ACTIVE, "limit_open": ListingStatus.ACTIVE, "listed": ListingStatus.PRE}
_CANDLES_WINDOW_NS = 89 * DAY_NS
"""A request for a contract's candles may span 90 days, including the bar before its window."""
_FUNDING_PAGE_ROWS = 100
_FUNDING_PAGES_MAX = 100


class BitgetAdapter(OwnMarketsAdapter):
    """Bitget's REST adapter. An address may make 20 requests a second to an endpoint."""

    limits = BudgetLimits(720, 6)
    contracts = ContractRules(
        (5, 6), tickers=tuple({"type": "swap", "productType": one} for one in _CONTRACT_CATEGORIES)
    )
    assets: ClassVar[dict[str, str]] = {
        **OwnMarketsAdapter.assets,
        "APX": "ASTROPEPEX",
        "DEGEN": "DEGENREBORN",
        "EVA": "EVADORE",
        "TONCOIN": "TON",
    }

    def __init__(self, client: Any, **others: Any) -> None:
        super().__init__(client, **others)
        self._stock_tokens: set[str] = set()

    def _ccxt_market(self, listing: Listing) -> dict[str, Any]:
        """Mark stock tokens, for which ccxt asks API v3. Version 2 refuses their candles."""
        is_stock = not listing.segment and listing.listed_as in self._stock_tokens
        return super()._ccxt_market(listing) | {"stock": is_stock}

    async def _read_markets(self, listings: Listings) -> None:
        listings.read(await self._rows("SPOT"), self._parse_spot_market, name_key="symbol")
        for category in _CONTRACT_CATEGORIES:
            listings.read(await self._rows(category), self._parse_contract_market, name_key="symbol")

    async def _fetch(self, listing: Listing, wanted: BarsWanted) -> BarsPage:
        """Fetch a long window in parts. ccxt would ask only for the first, so that the rest would look empty."""
        window = wanted.window
        if not listing.segment or window.end_ns - window.start_ns <= _CANDLES_WINDOW_NS:
            return await super()._fetch(listing, wanted)
        pages = []
        for start_ns in range(window.start_ns, window.end_ns, _CANDLES_WINDOW_NS):
            part = Range(start_ns, min(start_ns + _CANDLES_WINDOW_NS, window.end_ns))
            pages.append(await super()._fetch(listing, BarsWanted(wanted.period_seconds, part, wanted.rows_max)))
        bars = {bar.start_ns: bar for page in pages for bar in page.rows}
        return BarsPage(tuple(bars.values()), tuple(row for page in pages for row in page.bad))

    async def _rows(self, category: str) -> list[Any]:
        answer = await self.call("publicUtaGetV3MarketInstruments", {"category": category})
        return as_list(as_object(answer, "instruments").get("data"), "instruments")

    # {"symbol": "BTCUSDT", "baseCoin": "BTC", "quoteCoin": "USDT", "pricePrecision": "2", "status": "online", …}
    def _parse_spot_market(self, row: Mapping[str, Any]) -> Listing:
        if str(row.get("isReality")).lower() == "yes":
            self._stock_tokens.add(row["symbol"])
        return _with_trading_rules(self._spot(row["symbol"], row["baseCoin"], row["quoteCoin"]), row)

    def _parse_contract_market(self, row: Mapping[str, Any]) -> Listing:
        if row["type"] not in ("perpetual", "delivery"):
            raise LeftOutError("of an unknown type")
        expiry_ms = whole(row["deliveryTime"]) if row["type"] == "delivery" else None
        quote = row["quoteCoin"]
        listing = self._contract(row["symbol"], row["baseCoin"], quote, quote, expiry_ms=expiry_ms)
        return _with_trading_rules(replace(listing, segment="usdc") if quote == "USDC" else listing, row)


def _with_trading_rules(listing: Listing, row: Mapping[str, Any]) -> Listing:
    # A "multiplier" is the step of an order, and not the size of a contract.
    return replace(
        listing,
        status=_STATUSES.get(str(row.get("status")), ListingStatus.HALTED),
        price_increment=increment(row.get("priceMultiplier") or f"1e-{row.get('pricePrecision')}"),
        amount_increment=increment(row.get("quantityMultiplier") or f"1e-{row.get('quantityPrecision')}"),
        listed_ns=stated_time_ns(row.get("launchTime")),
    )


def funding_sources(_context: AdapterContext[Any], rest: RestSide) -> list[FundingPages]:
    """Return the source of past funding. The API takes no times, so all pages down to a range count as one."""
    fetch = partial(_fetch_funding, cast("CcxtAdapter", rest.adapter))
    return [FundingPages(fetch, _FUNDING_PAGE_ROWS * _FUNDING_PAGES_MAX)]


async def _fetch_funding(adapter: CcxtAdapter, listing: Listing, within: Range) -> Sequence[Settlement]:
    found: list[Settlement] = []
    for page_number in range(1, _FUNDING_PAGES_MAX + 1):
        query = {"pageNo": page_number}
        rows = await adapter.call("fetch_funding_rate_history", listing.native_symbol, None, _FUNDING_PAGE_ROWS, query)
        page = [Settlement(from_unit(whole(row["timestamp"]), "ms"), number(row["fundingRate"])) for row in rows]
        found = page + found
        if not page or page[0].time_ns <= within.start_ns:
            break
    return found
