"""What the replaced methods share: the relay's name of a market, and its rows in ccxt's shapes."""

from __future__ import annotations

from decimal import Decimal
from typing import Any

from .steps import CcxtCall, Steps, error_of

__all__ = ["DEFAULT_DEPTH", "Markets"]

DEFAULT_DEPTH = 100
_EXCHANGE_NAMES = {
    "binanceusdm": "BINANCE",
    "binancecoinm": "BINANCE",
    "coinbaseadvanced": "COINBASE",
    "coinbaseexchange": "COINBASE",
}


class Markets:
    """Base class of the replacement methods: maps ccxt symbols to tickers, and converts rows to ccxt's formats."""

    def __init__(self, exchange: Any, *, is_simulated: bool) -> None:
        self._exchange = exchange
        self._is_simulated = is_simulated
        self._name = _EXCHANGE_NAMES.get(exchange.id, exchange.id.upper())
        self._tickers: dict[tuple[str, str], str] = {}

    def _ccxt_call(self, name: str, *arguments: Any, **options: Any) -> CcxtCall:
        return CcxtCall(getattr(type(self._exchange), name), self._exchange, *arguments, **options)

    def _with_fallback(self, steps: Steps, name: str, *arguments: Any) -> Steps:
        """Run ``steps``; fall back to ccxt's method if the relay fails, as for an unknown market or no free slot."""
        try:
            return (yield from steps)
        except Exception as error:
            if self._is_simulated or not type(error).__module__.startswith("ccxt."):
                raise
        return (yield self._ccxt_call(name, *arguments))

    def _time_fields(self, at_ms: int | None) -> dict[str, Any]:
        return {"timestamp": at_ms, "datetime": self._exchange.iso8601(at_ms)}

    def _market(self, symbol: str) -> Steps:
        if not self._exchange.markets:
            yield self._exchange.load_markets
        market = self._exchange.market(symbol)
        if _market_cache_key(market) not in self._tickers:
            ticker = f"{market['symbol'].upper()}.{self._name}"
            if market.get("spot") and not self._is_simulated:
                # Look up the ticker by market id, because ccxt's symbols change between its versions and tickers do
                # not.
                ticker = yield {"call": "ticker", "ticker": ticker, "market_id": str(market["id"])}
            self._tickers[_market_cache_key(market)] = ticker
        return market

    def _ticker(self, market: dict[str, Any]) -> str:
        return self._tickers[_market_cache_key(market)]

    def _period(self, timeframe: str) -> int:
        try:
            if timeframe[-1] not in "My":
                return int(self._exchange.parse_timeframe(timeframe))
        except ValueError, IndexError:
            pass
        raise error_of("BadRequest", f"expected a timeframe such as 1m, 4h or 1w, got {timeframe!r}")

    def _with_base_volume(self, candles: list[Any], market: dict[str, Any]) -> list[Any]:
        """Convert the volume of OKX's candles from contracts to the base asset, which ccxt uses."""
        if self._name != "OKX" or not market.get("contractSize"):
            return candles
        size = Decimal(str(market["contractSize"]))
        return [[*row[:5], row[5] and float(Decimal(str(row[5])) * size)] for row in candles]

    def _trade(self, row: list[Any], market: dict[str, Any]) -> Any:
        at, number, side, price, amount = row
        # Deribit's amounts are not in contracts, so keep ccxt from multiplying the cost by the contract size.
        market = market | {"contractSize": 1} if self._name == "DERIBIT" else market
        fields = {"id": number, "timestamp": at, "datetime": self._exchange.iso8601(at), "symbol": market["symbol"]}
        absent = dict.fromkeys(("order", "type", "takerOrMaker", "cost", "fee"))
        return self._exchange.safe_trade(
            {"info": {}, **fields, **absent, "side": side, "price": price, "amount": amount}, market
        )

    def _book(self, book: dict[str, Any], market: dict[str, Any]) -> dict[str, Any]:
        return {"symbol": market["symbol"], **book, "datetime": self._exchange.iso8601(book["timestamp"])}


def _market_cache_key(market: dict[str, Any]) -> tuple[str, str]:
    """Return a market's cache key. It includes the id, as a symbol may name another market after a reload."""
    return market["symbol"], market["id"]
