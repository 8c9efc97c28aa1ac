"""An adapter that reads the market list itself and passes it to ccxt, so that no market's name depends on ccxt."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import replace
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, ClassVar

from ingestors.engine.values import Listing
from ingestors.exchanges.ccxt.rest import CcxtAdapter
from ingestors.exchanges.market_list import LeftOutError, Listings, make_ticker
from relay.model.contracts import AmountUnit
from relay.model.times import from_unit

__all__ = ["OwnMarketsAdapter"]


class _Market(dict[str, Any]):
    """A market in which an absent key reads as None.

    ccxt's parsers add keys for their own exchange, and any release may read a new one. ccxt is translated from
    TypeScript, where an absent key is undefined, so its code takes None for the ordinary case.
    """

    def __missing__(self, key: str) -> None:
        return None


class OwnMarketsAdapter(CcxtAdapter, ABC):
    """A ccxt adapter that reads the exchange's market list itself.

    ``native_symbol`` is the key under which a market is registered with ccxt. It is derived from the exchange's id.

    Attributes:
        assets: the exchange's names of assets that tickers spell otherwise. Stored tickers depend on them.
    """

    assets: ClassVar[dict[str, str]] = {"XBT": "BTC", "BCHSV": "BSV"}

    async def markets(self) -> Listings:
        """Return what the exchange lists."""
        listings = Listings()
        listings.with_aliases = True
        await self._read_markets(listings)
        if listings:
            self._register([self._ccxt_market(one) for one in (*listings.values(), *listings.twins)])
        return listings

    @abstractmethod
    async def _read_markets(self, listings: Listings) -> None:
        """Fetch the exchange's markets and add them to ``listings``."""

    def _register(self, markets: list[dict[str, Any]]) -> None:
        client = self.client
        client.set_markets(markets)
        # ccxt has copied the markets into plain dictionaries.
        client.markets = {symbol: _Market(market) for symbol, market in client.markets.items()}
        for same_id in client.markets_by_id.values():
            same_id[:] = [client.markets[market["symbol"]] for market in same_id]

    def _spot(self, market_id: str, base: str, quote: str) -> Listing:
        return self._build_listing(market_id, base, quote, "")

    def _contract(
        self, market_id: str, base: str, quote: str, settle: str, *, expiry_ms: int | None, size: Decimal = Decimal(1)
    ) -> Listing:
        """Return a linear or an inverse contract.

        Raises:
            LeftOutError: the contract is neither linear nor inverse.
        """
        if settle not in (base, quote):
            raise LeftOutError("quanto")
        if size <= 0:
            raise ValueError(f"expected a positive contract size, got {size}")
        suffix = self._canonical_asset_name(settle)
        if expiry_ms is not None:
            suffix += f"-{datetime.fromtimestamp(expiry_ms // 1_000, UTC):%y%m%d}"
        is_inverse = settle != quote
        return replace(
            self._build_listing(market_id, base, quote, suffix),
            unit=AmountUnit(size, is_inverse),
            expires_ns=None if expiry_ms is None else from_unit(expiry_ms, "ms"),
            segment="inverse" if is_inverse else "linear",
        )

    def _build_listing(self, market_id: str, base: str, quote: str, settle: str) -> Listing:
        ticker = make_ticker(
            self._canonical_asset_name(base), self._canonical_asset_name(quote), self._exchange, settle
        )
        if ticker is None or not market_id:
            raise LeftOutError("no valid ticker")
        key = f"{'contract' if settle else 'spot'} {market_id}"
        return Listing(ticker, key, socket_symbol=market_id, listed_as=market_id)

    def _canonical_asset_name(self, name: str) -> str:
        return self.assets.get(name.upper(), name)

    def _ccxt_market(self, listing: Listing) -> dict[str, Any]:
        """Return as much of ccxt's market structure as its calls for candles, funding and tickers read."""
        ticker = listing.ticker
        is_contract = ticker.settle is not None
        kind = "spot" if not is_contract else "swap" if listing.expires_ns is None else "future"
        assets = {"base": ticker.base, "quote": ticker.quote, "settle": ticker.settle_asset}
        return {
            "id": listing.listed_as,
            "baseName": listing.listed_as,
            "symbol": listing.native_symbol,
            **assets,
            **{f"{role}Id": asset for role, asset in assets.items()},
            "type": kind,
            **{name: name == kind for name in ("spot", "swap", "future", "option")},
            "contract": is_contract,
            "linear": not listing.unit.is_inverse if is_contract else None,
            "inverse": listing.unit.is_inverse if is_contract else None,
            "contractSize": str(listing.unit.size) if is_contract else None,
            "info": {},
        }
