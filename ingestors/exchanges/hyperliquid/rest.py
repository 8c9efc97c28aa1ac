"""Hyperliquid's markets and their statistics, from the pages "Spot" and "Perpetuals" of its info endpoint."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from decimal import Decimal
from functools import partial
from typing import Any

from ingestors.engine.budget import BudgetLimits
from ingestors.engine.markets.day_statistics import DayStatistics, StatisticsPage
from ingestors.engine.values import Listing, ListingStatus
from ingestors.exchanges.ccxt.contracts import ContractRules
from ingestors.exchanges.ccxt.own_markets import OwnMarketsAdapter
from ingestors.exchanges.hyperliquid.tokens import SpotToken, read_tokens
from ingestors.exchanges.hyperliquid.weights import query_weight
from ingestors.exchanges.market_list import Listings, make_ticker
from ingestors.exchanges.numbers import as_list, as_object, optional_number, whole
from ingestors.exchanges.port import StatisticsCall
from ingestors.exchanges.statistics_rows import read_statistics
from relay.errors import PeerError
from relay.protocol.codes import ErrorCode

__all__ = ["HyperliquidAdapter"]

_SPOT_DECIMALS = 8
_PERPETUAL_DECIMALS = 6
_PRICE_DIGITS = 5
_NO_LIQUIDATIONS = (("liquidation", "Hyperliquid has no public channel for liquidations"),)
_Row = Mapping[str, Any]


class HyperliquidAdapter(OwnMarketsAdapter):
    """Hyperliquid's REST adapter.

    Third-party perpetuals (HIP-3) are in separate lists. Their ``xyz:TSLA`` becomes ``XYZ-TSLA`` in a ticker.
    """

    # The burst and a minute's refill together stay within Hyperliquid's limit of 1,200 weight a minute.
    limits = BudgetLimits(890, 300)
    contracts = ContractRules()

    @staticmethod
    def weight_of(body: str) -> int:
        """Return the weight of the query in a request's body."""
        return query_weight(json.loads(body or "{}"))

    def statistics_calls(
        self, listings: Mapping[str, Listing], *, now_ns: Callable[[], int]
    ) -> Sequence[StatisticsCall]:
        """Return one call for spot, and one for each list of perpetuals."""
        known = {listing.listed_as: listing for listing in listings.values()}

        async def fetch(dex: str | None) -> StatisticsPage:
            _, rows = await (self._spot_rows() if dex is None else self._perpetual_rows(dex))
            listed = ((row["name"], row) for row in rows if row.get("name") in known)
            return read_statistics(listed, known, partial(_parse_day_statistics, time_ns=now_ns()))

        dexes = {name.rpartition(":")[0] for name, listing in known.items() if listing.ticker.settle}
        return [partial(fetch, dex) for dex in (None, *sorted(dexes))]

    def _candle_parameters(self, end_ms: int) -> dict[str, int]:
        """Return the end time. Without it the answer runs to the present, and every 60 rows weigh 1."""
        return {"until": end_ms}

    async def _read_markets(self, listings: Listings) -> None:
        meta, rows = await self._spot_rows()
        tokens = read_tokens(as_list(meta.get("tokens"), "tokens"))
        listings.read(rows, partial(self._parse_spot_market, tokens), name_key="name")
        # Skip the first entry, a null that represents Hyperliquid's own perpetuals.
        others = [str(dex["name"]) for dex in as_list(await self._query_info(type="perpDexs"), "dexes") if dex]
        for dex in ("", *others):
            meta, rows = await self._perpetual_rows(dex)
            collateral = tokens.get(whole(meta.get("collateralToken", 0))) if dex else None
            settle = "USDC" if not dex else collateral.listed_as if collateral else ""
            listings.read(rows, partial(self._parse_perpetual_market, settle), name_key="name")

    async def _query_info(self, **query: str) -> Any:
        return await self.call("publicPostInfo", query)

    # [{"tokens": [{"index": 7, "name": "ABC"}], "universe": [{"name": "@5", "tokens": [7, 0]}]}, [{"coin": "@5"}]]
    async def _spot_rows(self) -> tuple[_Row, list[_Row]]:
        meta, universe, states = _split_market_response(await self._query_info(type="spotMetaAndAssetCtxs"))
        by_coin = {state.get("coin"): state for state in states}
        return meta, [{**by_coin.get(row.get("name"), {}), **row} for row in universe]

    # [{"universe": [{"name": "xyz:ABC", "szDecimals": 2}], "collateralToken": 0}, [{"markPx": "1.5", …}]]
    async def _perpetual_rows(self, dex: str) -> tuple[_Row, list[_Row]]:
        query = {"dex": dex} if dex else {}
        meta, universe, states = _split_market_response(await self._query_info(type="metaAndAssetCtxs", **query))
        return meta, [{**(states[at] if at < len(states) else {}), **row} for at, row in enumerate(universe)]

    def _parse_spot_market(self, tokens: Mapping[int, SpotToken], row: _Row) -> Listing:
        base, quote = (tokens[whole(index)] for index in row["tokens"])
        listing = self._spot(str(row["name"]), base.asset, quote.asset)
        released_as = make_ticker(base.released_as, quote.released_as, self._exchange)
        return replace(
            listing,
            released_as=None if released_as == listing.ticker else released_as,
            price_increment=_price_step(row.get("midPx"), _SPOT_DECIMALS - base.size_decimals),
            amount_increment=Decimal(1).scaleb(-base.size_decimals),
        )

    def _parse_perpetual_market(self, settle: str, row: _Row) -> Listing:
        name = str(row["name"])
        size_decimals = whole(row["szDecimals"])
        return replace(
            self._contract(name, name.replace(":", "-"), settle, settle, expiry_ms=None),
            status=ListingStatus.HALTED if row.get("isDelisted") else ListingStatus.ACTIVE,
            price_increment=_price_step(row.get("markPx"), _PERPETUAL_DECIMALS - size_decimals),
            amount_increment=Decimal(1).scaleb(-size_decimals),
            unserved=_NO_LIQUIDATIONS,
        )


def _split_market_response(answer: object) -> tuple[_Row, list[_Row], list[_Row]]:
    parts = as_list(answer, "markets and their states")
    if len(parts) < 2:
        raise PeerError(f"expected markets and their states, got {answer!r:.80}", code=ErrorCode.BAD_ANSWER)
    meta = as_object(parts[0], "markets")
    universe = as_list(meta.get("universe"), "markets")
    states = as_list(parts[1], "states")
    return meta, list(map(_object_or_empty, universe)), list(map(_object_or_empty, states))


def _object_or_empty(row: object) -> _Row:
    return row if isinstance(row, dict) else {}


def _price_step(price: object, decimals_max: int) -> Decimal:
    """Return the price step. A price has five significant digits, but at most ``decimals_max`` decimals."""
    known = optional_number(price)
    decimals = min(decimals_max, _PRICE_DIGITS - 1 - known.adjusted()) if known else decimals_max
    return Decimal(1).scaleb(-max(0, decimals))


def _parse_day_statistics(row: _Row, listing: Listing, *, time_ns: int) -> DayStatistics:
    bid, ask = row.get("impactPxs") or (None, None)
    return DayStatistics(
        ticker=listing.ticker,
        time_ns=time_ns,
        last=optional_number(row.get("midPx")),
        open=optional_number(row.get("prevDayPx")),
        bid=optional_number(bid),
        ask=optional_number(ask),
        volume=optional_number(row.get("dayBaseVlm")),
        quote_volume=optional_number(row.get("dayNtlVlm")),
    )
