"""The ccxt methods for a market's current state: tickers, best prices, the funding rate and open interest."""

from __future__ import annotations

from decimal import Decimal
from time import monotonic
from typing import Any

from .markets import Markets
from .steps import Steps, error_of

__all__ = ["StateCalls"]

_LIVE_SYMBOLS_MAX = 20
"""The most symbols for which one call starts live feeds. More would use up slots that recordings need."""
_AGE_S_MAX = 1
_UNKNOWN_FUNDING_FIELDS = (
    "interestRate",
    "estimatedSettlePrice",
    *(f"{when}Funding{what}" for when in ("next", "previous") for what in ("Rate", "Timestamp", "Datetime")),
)
_QUOTE_FIELDS = ("timestamp", "bid", "bidVolume", "ask", "askVolume")


class StateCalls(Markets):
    """Serves tickers, best prices, funding rates and open interest. What the relay lacks is fetched by ccxt."""

    def fetch_ticker(self, symbol: str, params: Any = None) -> Steps:
        if params:
            return (yield self._ccxt_call("fetch_ticker", symbol, params))
        return (yield from self._with_fallback(self._live_ticker(symbol), "fetch_ticker", symbol, {}))

    def fetch_tickers(self, symbols: Any = None, params: Any = None) -> Steps:
        steps = self._tickers_by_symbol(symbols, self._live_ticker, params)
        return (yield from self._with_fallback(steps, "fetch_tickers", symbols, params or {}))

    def fetch_bids_asks(self, symbols: Any = None, params: Any = None) -> Steps:
        steps = self._tickers_by_symbol(symbols, self._best_prices, params)
        return (yield from self._with_fallback(steps, "fetch_bids_asks", symbols, params or {}))

    def fetch_funding_rate(self, symbol: str, params: Any = None) -> Steps:
        # Deribit falls back to ccxt, whose rates for it are averages over the past.
        if params or self._name == "DERIBIT":
            return (yield self._ccxt_call("fetch_funding_rate", symbol, params or {}))
        return (yield from self._with_fallback(self._funding_rate(symbol), "fetch_funding_rate", symbol, {}))

    def fetch_open_interest(self, symbol: str, params: Any = None) -> Steps:
        # The relay counts one side of the open positions, and ccxt returns the exchange's own figure. The two agree for
        # Binance and OKX, so only those are served.
        if params or self._name not in ("BINANCE", "OKX"):
            return (yield self._ccxt_call("fetch_open_interest", symbol, params or {}))
        return (yield from self._with_fallback(self._open_interest(symbol), "fetch_open_interest", symbol, {}))

    def _tickers_by_symbol(self, symbols: Any, live: Any, params: Any) -> Steps:
        """Return ccxt tickers by symbol: from live feeds for a few symbols, otherwise from the 24-hour statistics.

        Statistics may be a minute old, so with real prices a request for many markets is left to the exchange.
        """
        if symbols and len(symbols) <= _LIVE_SYMBOLS_MAX and not params:
            began_s = monotonic()
            found = yield from _collect_tickers_by_symbol(symbols, live)
            if len(symbols) > 1 and monotonic() - began_s > _AGE_S_MAX:
                # Read again, because the first prices became stale while the other feeds were starting.
                found = yield from _collect_tickers_by_symbol(symbols, live)
            return found
        if not self._is_simulated:
            raise error_of("NotSupported", "only a few markets are served")
        if not self._exchange.markets:
            yield self._exchange.load_markets
        rows = yield {"call": "statistics", "of": self._name}
        wanted = symbols or [
            one["symbol"] for one in self._exchange.markets.values() if self._has_requested_type(one, params)
        ]
        markets = map(self._exchange.market, wanted)
        return {
            one["symbol"]: self._to_ccxt_ticker(rows[one["symbol"]], one) for one in markets if one["symbol"] in rows
        }

    def _has_requested_type(self, market: dict[str, Any], params: Any) -> bool:
        wanted = (params or {}).get("type") or self._exchange.options.get("defaultType", "spot")
        return bool(market["spot"]) == (wanted in ("spot", "margin"))

    def _live_ticker(self, symbol: str) -> Steps:
        market = yield from self._market(symbol)
        if market.get("inverse"):
            raise error_of("NotSupported", f"the relay lacks the base volume of inverse {symbol}")
        return self._to_ccxt_ticker((yield {"call": "ticker_now", "ticker": self._ticker(market)}), market)

    def _best_prices(self, symbol: str) -> Steps:
        market = yield from self._market(symbol)
        quote = yield {"call": "quote", "ticker": self._ticker(market)}
        return self._to_ccxt_ticker({name: quote[name] for name in _QUOTE_FIELDS}, market)

    def _to_ccxt_ticker(self, fields: dict[str, Any], market: dict[str, Any]) -> Any:
        given = {"symbol": market["symbol"], **fields, **self._time_fields(fields["timestamp"]), "info": {}}
        return self._exchange.safe_ticker(given, market)

    def _funding_rate(self, symbol: str) -> Steps:
        market = yield from self._market(symbol)
        if not market.get("swap"):
            raise error_of("BadSymbol", f"expected a perpetual for fetch_funding_rate(), got {symbol}")
        state = yield {"call": "derivative", "ticker": self._ticker(market), "needs": "funding_rate"}
        return {
            "info": {},
            "symbol": market["symbol"],
            **self._time_fields(state["timestamp"]),
            "markPrice": _optional_float(state["mark_price"]),
            "indexPrice": _optional_float(state["index_price"]),
            "fundingRate": _optional_float(state["funding_rate"]),
            "fundingTimestamp": state["funding_time"],
            "fundingDatetime": self._exchange.iso8601(state["funding_time"]),
            "interval": state["interval"] and f"{state['interval'] // 3_600}h",
            **dict.fromkeys(_UNKNOWN_FUNDING_FIELDS),
        }

    def _open_interest(self, symbol: str) -> Steps:
        market = yield from self._market(symbol)
        if not market.get("linear"):
            raise error_of("NotSupported", f"expected a linear contract for fetch_open_interest(), got {symbol}")
        state = yield {"call": "derivative", "ticker": self._ticker(market), "needs": "open_interest"}
        base = Decimal(state["open_interest"]) * Decimal(str(market.get("contractSize") or 1))
        value = state["mark_price"] and base * Decimal(state["mark_price"])
        return {
            "info": {},
            "symbol": market["symbol"],
            **self._time_fields(state["timestamp"]),
            "openInterestAmount": _optional_float(state["open_interest"]),
            "openInterestValue": _optional_float(value),
            "baseVolume": _optional_float(base),
            "quoteVolume": _optional_float(value),
        }


def _collect_tickers_by_symbol(symbols: Any, live: Any) -> Steps:
    found = {}
    for symbol in symbols:
        ticker = yield from live(symbol)
        found[ticker["symbol"]] = ticker
    return found


def _optional_float(exact: str | Decimal | None) -> float | None:
    return None if exact is None else float(exact)
